package fence

import (
	"context"
	"errors"
	"testing"
)

func TestCauseReplacesTheErrorOnceTheContextEnds(t *testing.T) {
	failure, cause := errors.New("connection refused"), errors.New("no response within 5s")
	for name, prefer := range map[string]func(context.Context, error) error{
		"PreferCause": PreferCause, "PreferCauseIfEnded": PreferCauseIfEnded,
	} {
		ctx, cancel := context.WithCancelCause(t.Context())
		if got := prefer(ctx, failure); !errors.Is(got, failure) {
			t.Errorf("%s before the end: got %v, want %v", name, got, failure)
		}
		cancel(cause)
		if got := prefer(ctx, failure); !errors.Is(got, cause) {
			t.Errorf("%s after the end: got %v, want %v", name, got, cause)
		}
	}
}
