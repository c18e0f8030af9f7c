package cluster_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/stall"
	"github.com/drm-cluster/drm/internal/base/times"
)

// stallingRunner runs resources whose deliveries get no answer on the nodes that their specs name.
type stallingRunner struct{ starts, retries, marked atomic.Int32 }

func (*stallingRunner) Check(json.RawMessage) error { return nil }

func (r *stallingRunner) Run(ctx context.Context, c cluster.Claim) error {
	var spec struct {
		On         string
		Pinned     bool
		Unbuffered bool
	}
	_ = json.Unmarshal(c.Spec, &spec) // any other spec is healthy
	r.starts.Add(1)
	e := stall.Error{Err: errors.New("no route"), Pinned: spec.Pinned, Retry: func() { r.retries.Add(1) }}
	if spec.Unbuffered {
		e.Retry = nil
	}
	if c.Hooks.IsRetry() {
		r.marked.Add(1)
	}
	for strings.Contains(spec.On, c.Node) && times.Sleep(ctx, time.Second) == nil {
		e.Unanswered.Add("sink:443", e.Err, time.Now())
		c.Report(cluster.Condition{State: "sink_blocked", Err: new(e)})
	}
	if ctx.Err() == nil {
		c.Report(cluster.Condition{State: "connected"})
	}
	<-ctx.Done()
	return nil
}

func playStalls(t *testing.T, scenario func(*moveRig, *stallingRunner)) {
	t.Helper()
	r := &stallingRunner{}
	playMoves(t, func(m *moveRig) { scenario(m, r) }, func(_ *rigNode, c *cluster.Config) { c.Runners["x"] = r })
}

// The trials make the node ailing, and neither they nor its lower weight move a resource that has much to lose.
func TestUnansweredDeliveriesAreTriedElsewhere(t *testing.T) {
	playStalls(t, func(m *moveRig, _ *stallingRunner) {
		own := m.heldBy("a", 10)
		m.putAll(own[:3], `{"on":"a"}`)
		m.putAll(own[3:], `{"on":"a","pinned":true}`)
		if n := m.movesAfter(stall.TrialAfter); n != 0 {
			t.Errorf("%d moves in a short outage, want none", n)
		}
		if n := m.movesAfter(3 * time.Minute); n != 3 || m.movesAfter(0, own[:3]...) != 0 || m.nodeRecord("a").Ailing == nil {
			t.Errorf("the moves are %v, and a is %+v; want one each for %v, and a ailing", m.moved, m.nodeRecord("a").Ailing, own[:3])
		}
	})
}

// Nodes recognize a shared sink although their feeds have different sources.
func TestASinkThatIsDownForAllCausesNoTrials(t *testing.T) {
	playStalls(t, func(m *moveRig, _ *stallingRunner) {
		for _, node := range []string{"a", "b", "c"} {
			m.putAll(m.heldBy(node, 2), fmt.Sprintf(`{"on":"abc","url":"wss://%s/"}`, node))
		}
		if n := m.movesAfter(5 * time.Minute); n != 0 {
			t.Errorf("%d moves, want none", n)
		}
	})
}

func TestRetryDoesNotRestartARunWithABuffer(t *testing.T) {
	playStalls(t, func(m *moveRig, r *stallingRunner) {
		own, before := m.heldBy("a", 1), r.starts.Load()
		for i, spec := range []string{`{"on":"a"}`, `{"on":"a"}`, `{"on":"ab"}`} {
			m.putAll(own, spec)
			time.Sleep(3 * time.Second)
			if got, want := r.starts.Load()-before, []int32{1, 1, 2}[i]; got != want || i == 1 && r.retries.Load() != 1 {
				t.Errorf("put %d: %d starts and %d retries, want %d starts, and a retry for the second put", i+1, got, r.retries.Load(), want)
			}
		}
	})
}

// Neither an edit, nor the same spec for a healthy resource, is a retry.
func TestOnlyTheRunAfterARetryIsMarked(t *testing.T) {
	playStalls(t, func(m *moveRig, r *stallingRunner) {
		const healthy, failing = `{"on":""}`, `{"on":"a","unbuffered":true}`
		own := m.heldBy("a", 1)
		for i, spec := range []string{healthy, healthy, failing, failing, healthy} {
			m.putAll(own, spec)
			time.Sleep(3 * time.Second)
			if got, want := r.marked.Load(), []int32{0, 0, 0, 1, 1}[i]; got != want {
				t.Errorf("put %d: %d marked runs, want %d", i+1, got, want)
			}
		}
	})
}
