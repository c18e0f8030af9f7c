package cluster_test

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/cluster/clustertest"
	"github.com/drm-cluster/drm/internal/base/stall"
	"github.com/drm-cluster/drm/internal/base/times"
)

// bufferingRunner runs feeds with an endless backlog if their specs have a sink. They refuse optional moves.
type bufferingRunner struct {
	stallingRunner
	atStop func() // may be nil

	mu     sync.Mutex
	events []string
}

func (r *bufferingRunner) record(format string, args ...any) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.events = append(r.events, fmt.Sprintf(format, args...))
}

func (r *bufferingRunner) describeEvents() string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return strings.Join(r.events, ", ")
}

func (r *bufferingRunner) Run(ctx context.Context, c cluster.Claim) error {
	if !strings.Contains(string(c.Spec), "sink") {
		return r.stallingRunner.Run(ctx, c)
	}
	hooks := c.Hooks
	hooks.SetJudge(func() stall.MoveVerdict { return stall.Stay })
	if hooks.TakeLeftover() != nil {
		r.record("taken on %s", c.Node)
	}
	<-ctx.Done()
	stop := hooks.FindStop()
	if !stop.KeepsBuffer {
		left := time.Until(stop.FlushUntil)
		if times.Sleep(c.Held, left) == nil {
			r.record("flushed for %s", left.Round(time.Second))
		}
		return nil
	}
	if r.atStop != nil {
		r.atStop()
	}
	hooks.PutLeftover(&stall.Leftover{Discard: func() { r.record("discarded") }})
	return times.Sleep(c.Held, 3*time.Second)
}

func TestWhatAPlannedStopDoesWithABuffer(t *testing.T) {
	const flushed, newSink = "flushed for 19s", `{"sink":2,"buffer":{}}`
	type action func(*moveRig, []cluster.Key)
	put := func(spec string) action { return func(m *moveRig, own []cluster.Key) { m.putAll(own, spec) } }
	drainNode := func(m *moveRig, _ []cluster.Key) { m.memory.Put(cluster.CordonPath("a"), drain) }
	for name, c := range map[string]struct {
		stop, meanwhile action
		want            string
	}{
		"a drain":                   {drainNode, nil, flushed},
		"a pause":                   {put(`{"sink":1,"paused":true}`), nil, flushed},
		"an edit of the source":     {put(`{"sink":2,"url":"b"}`), nil, flushed},
		"an edit of the sink":       {put(newSink), nil, "taken on a"},
		"and another":               {put(newSink), put(`{"sink":3}`), "taken on a"},
		"and an edit of the source": {put(newSink), put(`{"sink":2,"url":"b"}`), "discarded"},
		"and a pause":               {put(newSink), put(`{"sink":2,"paused":true}`), "discarded"},
		"and a drain":               {put(newSink), drainNode, "discarded"},
	} {
		r := &bufferingRunner{}
		playMoves(t, func(m *moveRig) {
			own := m.heldBy("a", 1)
			m.putAll(own, `{"sink":1}`)
			if c.meanwhile != nil {
				r.atStop = func() { c.meanwhile(m, own) }
			}
			time.Sleep(5 * time.Second)
			c.stop(m, own)
			time.Sleep(25 * time.Second)
			if got := r.describeEvents(); got != c.want {
				t.Errorf("%s: want %q, got %q", name, c.want, got)
			}
		}, func(_ *rigNode, config *cluster.Config) {
			observe := config.Observe
			config.Runners["x"], config.Observe = r, func(e cluster.Event) {
				if observe(e); e.Type == cluster.Stuck {
					r.record("stuck")
				}
			}
		})
	}
}

// The node keeps asking feeds that have refused a move, and an edit must not be its chance.
func TestAnEditOfTheSinkPermitsNoMove(t *testing.T) {
	r := &bufferingRunner{}
	playMoves(t, func(m *moveRig) {
		own := m.heldBy("a", 10)
		m.putAll(own, `{"sink":1}`)
		time.Sleep(5 * time.Second)
		m.join("d")
		time.Sleep(5 * time.Second)
		m.putAll(own, `{"sink":2}`)
		if n, events := m.countMovesOf(own, 10*time.Second), r.describeEvents(); n != 0 || strings.Count(events, "taken on a") != len(own) {
			t.Errorf("want no move, and each buffer taken; got %d, and %s", n, events)
		}
	}, func(_ *rigNode, c *cluster.Config) { c.Runners["x"] = r })
}

// More feeds deliver their buffers than the node moves at a time.
func TestFlushesHoldUpNoHandOff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const feeds = 600
		var handedOff atomic.Int32
		r, runner := newRig(t, 0), &bufferingRunner{}
		change := func(_ *rigNode, c *cluster.Config) {
			c.Runners, c.Observe = map[string]cluster.Runner{"x": runner}, func(e cluster.Event) {
				if e.Type == cluster.HandedOff {
					handedOff.Add(1)
				}
			}
		}
		a := r.start("a", clustertest.Network{}, change)
		r.putSpecs(feeds, `{"sink":1}`)
		time.Sleep(10 * time.Second)
		b := r.start("b", clustertest.Network{}, change)
		time.Sleep(5 * time.Second)
		a.leave()
		time.Sleep(21 * time.Second)
		if got := strings.Count(runner.describeEvents(), "flushed for 1"); got != feeds || handedOff.Load() != feeds {
			t.Errorf("want %d flushes of over 10 s and as many hand-offs, got %d and %d", feeds, got, handedOff.Load())
		}
		r.end(a, b)
	})
}
