package fence

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/drm-cluster/drm/internal/base/limit"
)

// expiredContext is a context whose Err can be set without closing Done.
type expiredContext struct {
	context.Context
	err error
}

func (c *expiredContext) Err() error { return c.err }

// A context with a timeout still reports the error of its parent.
func TestWithTimeoutReportsTheParentError(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		parent, late := &expiredContext{Context: t.Context()}, errors.New("late")
		ctx, cancel := limit.WithTimeout(parent, time.Minute, late).FixDeadline()
		defer cancel()
		if err := Cause(ctx); err != nil {
			t.Error(err)
		}
		parent.err = errors.New("over")
		if err := Cause(ctx); !errors.Is(err, parent.err) {
			t.Errorf("%v", err)
		}
		parent.err = nil
		<-ctx.Done()
		if err := Cause(ctx); !errors.Is(err, late) || !errors.Is(ctx.Err(), context.DeadlineExceeded) {
			t.Errorf("%v, %v", err, ctx.Err())
		}
	})
}

// Wait returns the context's cause when the context ends.
func TestWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		begin := time.Now()
		if err := Wait(t.Context(), time.Minute); err != nil || time.Since(begin) != time.Minute {
			t.Errorf("%v after %s", err, time.Since(begin))
		}
		cause := errors.New("why")
		ctx, cancel := context.WithCancelCause(t.Context())
		time.AfterFunc(time.Second, func() { cancel(cause) })
		if err := Wait(ctx, time.Hour); !errors.Is(err, cause) {
			t.Errorf("ended with %v", err)
		}
	})
}
