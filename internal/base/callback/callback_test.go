package callback

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"runtime"
	"strings"
	"testing"
)

func TestFailuresBecomeErrors(t *testing.T) {
	var none *fs.PathError
	for name, test := range map[string]struct {
		f    func() error
		want string
	}{
		"error":               {func() error { return errors.New("refused") }, "refused"},
		"panic":               {func() error { panic("bug") }, "Check: panic: bug"},
		"nil pointer":         {func() error { return none }, "Check: panic: runtime error"},
		"wrapped nil pointer": {func() error { return fmt.Errorf("open: %w", none) }, "Check: panic: runtime error"},
		"Goexit":              {func() error { runtime.Goexit(); return nil }, "Check: its goroutine exited"},
	} {
		if err := Await(t.Context(), "Check", test.f); err == nil || !strings.HasPrefix(err.Error(), test.want) {
			t.Errorf("%s: got %v, want %q", name, err, test.want)
		}
	}
}

func TestAwaitReturnsWhenTheContextEnds(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	release := make(chan struct{})
	defer close(release)
	err := Await(ctx, "Check", func() error {
		cancel()
		<-release
		return nil
	})
	if !errors.Is(err, context.Canceled) {
		t.Errorf("got %v, want %v", err, context.Canceled)
	}
}
