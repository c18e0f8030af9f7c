package cluster_test

import (
	"context"
	"testing"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/stall"
	"github.com/drm-cluster/drm/internal/base/times"
)

func TestOnlyALongFlushIsAnnounced(t *testing.T) {
	r := &bufferingRunner{}
	playMoves(t, func(m *moveRig) {
		own := m.heldBy("a", 2)
		m.putAll(own[:1], `{"sink":1}`)
		time.Sleep(5 * time.Second)
		m.putAll(own, `{"paused":true}`)
		time.Sleep(25 * time.Second)
		if got, want := r.describeEvents(), "announced as unwanted, flushed for 19s"; got != want {
			t.Errorf("want %q, got %q", want, got)
		}
	}, func(_ *rigNode, config *cluster.Config) {
		config.Runners["x"], config.Observe = r, func(e cluster.Event) {
			if e.Type == cluster.Flushing {
				r.record("announced as %s", e.Reason)
			}
		}
	})
}

// losingRunner runs feeds that have 7 messages at each stop, and can't deliver them.
type losingRunner struct{ bufferingRunner }

func (r *losingRunner) Run(ctx context.Context, c cluster.Claim) error {
	hooks := c.Hooks
	hooks.SetJudge(func() stall.MoveVerdict { return stall.Stay })
	hooks.TakeLeftover()
	if lost := hooks.TakeLost(); lost > 0 {
		r.record("lost %d", lost)
	}
	if <-ctx.Done(); !hooks.FindStop().KeepsBuffer {
		hooks.AddLost(7)
		return nil
	}
	r.atStop()
	hooks.PutLeftover(&stall.Leftover{Count: 7, Discard: func() {}})
	return times.Sleep(c.Held, time.Second)
}

func TestTheNextRunLearnsWhatAStopHasLost(t *testing.T) {
	for name, c := range map[string]struct{ edit, meanwhile, want string }{
		"an edit of the source":              {`{"url":"b"}`, "", "lost 7"},
		"an edit of the sink":                {`{"sink":2}`, `{"sink":3}`, ""},
		"of the sink and then of the source": {`{"sink":2}`, `{"url":"b"}`, "lost 7"},
	} {
		r := &losingRunner{}
		playMoves(t, func(m *moveRig) {
			own := m.heldBy("a", 1)
			r.atStop = func() { m.putAll(own, c.meanwhile) }
			m.putAll(own, c.edit)
			time.Sleep(10 * time.Second)
			if got := r.describeEvents(); got != c.want {
				t.Errorf("%s: want %q, got %q", name, c.want, got)
			}
		}, func(_ *rigNode, config *cluster.Config) { config.Runners["x"] = r })
	}
}
