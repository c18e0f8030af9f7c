package times

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"
)

func TestPause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		if err := Sleep(t.Context(), time.Minute); err != nil || time.Since(began) != time.Minute {
			t.Errorf("after %v: %v", time.Since(began), err)
		}
		over := errors.New("over")
		ctx, cancel := context.WithCancelCause(t.Context())
		time.AfterFunc(time.Second, func() { cancel(over) })
		began = time.Now()
		if err := Sleep(ctx, time.Hour); !errors.Is(err, over) || time.Since(began) != time.Second {
			t.Errorf("after %v: %v, want the cause after a second", time.Since(began), err)
		}
		if err := Sleep(ctx, 0); !errors.Is(err, over) {
			t.Errorf("without a time to wait: %v, want the cause", err)
		}
	})
}

func TestLaterAndEarlier(t *testing.T) {
	a, b := time.Unix(1, 0), time.Unix(2, 0)
	if Later(a, b) != b || Later(b, a) != b || Earlier(a, b) != a || Earlier(b, a) != a {
		t.Error("not in the order of time")
	}
}
