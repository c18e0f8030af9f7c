package control

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/cluster/clustertest"
)

// firstAnswerLost commits every request, but fails the first.
type firstAnswerLost struct {
	cluster.Store
	lost bool
}

func (s *firstAnswerLost) Commit(ctx context.Context, ops []cluster.Op) (cluster.Answer, error) {
	answer, err := s.Store.Commit(ctx, ops)
	if !s.lost {
		s.lost = true
		return cluster.Answer{}, errors.New("no answer")
	}
	return answer, err
}

func TestMarkOnceHasOneWinnerPerPeriod(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		memory := clustertest.NewMemory(1)
		for i, want := range []bool{true, false, false, true, false} {
			first, err := MarkOnce(t.Context(), &firstAnswerLost{Store: memory.Client("a")}, "job", "a", 5*time.Minute)
			if leases := len(memory.Leases()); first != want || err != nil || leases != 1 {
				t.Errorf("after %d minutes: first is %t, want %t; %d leases; error: %v", 2*i, first, want, leases, err)
			}
			time.Sleep(2 * time.Minute)
		}
	})
}

// answersLost commits every request, and fails all of them.
type answersLost struct{ cluster.Store }

func (s answersLost) Commit(ctx context.Context, ops []cluster.Op) (cluster.Answer, error) {
	_, _ = s.Store.Commit(ctx, ops)
	return cluster.Answer{}, errors.New("no answer")
}

// A caller that never learns that it has won must not use up the period.
func TestMarkOnceWithdrawsAMarkerInDoubt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		memory := clustertest.NewMemory(1)
		if first, err := MarkOnce(t.Context(), answersLost{memory.Client("a")}, "job", "a", time.Hour); first || err == nil {
			t.Fatalf("without responses: first is %t, and the error %v; want an error", first, err)
		}
		if first, err := MarkOnce(t.Context(), memory.Client("b"), "job", "b", time.Hour); !first || err != nil {
			t.Errorf("the next caller: first is %t, and the error %v; want it to be the first", first, err)
		}
	})
}
