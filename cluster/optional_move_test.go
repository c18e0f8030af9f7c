package cluster_test

import (
	"context"
	"encoding/json"
	"sync/atomic"
	"testing"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/stall"
	"github.com/drm-cluster/drm/internal/base/times"
)

// guardedRunner is a stallingRunner that judges the moves of resources with "guarded" in their specs. Their flushes
// for such a move last for as long as the node allows.
type guardedRunner struct {
	stallingRunner
	judge           func(asked int) stall.MoveVerdict
	flushing, stuck atomic.Int32
}

func (r *guardedRunner) Run(ctx context.Context, c cluster.Claim) error {
	var spec struct{ Guarded bool }
	hooks, asked := c.Hooks, 0
	if json.Unmarshal(c.Spec, &spec) == nil && spec.Guarded {
		hooks.SetJudge(func() stall.MoveVerdict { asked++; return r.judge(asked) })
	}
	err := r.stallingRunner.Run(ctx, c)
	r.flushing.Add(1)
	defer r.flushing.Add(-1)
	for stop := hooks.FindStop(); stop.IsOptional && stop.MayFlush() && times.Sleep(c.Held, time.Second/10) == nil; {
		stop = hooks.FindStop()
	}
	return err
}

// playGuarded runs a scenario with the first n resources of node a, which get the given spec.
func playGuarded(t *testing.T, r *guardedRunner, n int, spec string, scenario func(*moveRig, []cluster.Key)) {
	t.Helper()
	playMoves(t, func(m *moveRig) {
		own := m.heldBy("a", n)
		m.putAll(own, spec)
		time.Sleep(5 * time.Second)
		scenario(m, own)
	}, func(_ *rigNode, c *cluster.Config) {
		c.DrainTimeout = 2 * time.Second // an optional move has more
		observe := c.Observe
		c.Runners["x"], c.Observe = r, func(e cluster.Event) {
			if observe(e); e.Type == cluster.Stuck {
				r.stuck.Add(1)
			}
		}
	})
}

const guarded = `{"guarded":true}`

func judgeAlways(v stall.MoveVerdict) *guardedRunner {
	return &guardedRunner{judge: func(int) stall.MoveVerdict { return v }}
}

// countMovesOf waits, and returns the number of hand-offs of the given resources.
func (m *moveRig) countMovesOf(keys []cluster.Key, wait time.Duration) int {
	return m.movesAfter(wait) - m.movesAfter(0, keys...)
}

func TestRebalancingPassesOverRunsThatStay(t *testing.T) {
	playGuarded(t, judgeAlways(stall.Stay), 7, guarded, func(m *moveRig, own []cluster.Key) {
		m.putAll(m.heldBy("a", 10)[7:], `{"on":""}`) // the newest claims are the last choice
		m.join("d")
		if n, all := m.countMovesOf(own, 10*time.Second), m.movesAfter(0); n != 0 || all != 7 {
			t.Errorf("want 7 moves, and none of a run that stays; got %d and %d", all, n)
		}
	})
}

// The runs agree whenever a move is chosen, and refuse when it begins.
func TestAQueuedMoveAsksAgain(t *testing.T) {
	r := &guardedRunner{judge: func(asked int) stall.MoveVerdict { return []stall.MoveVerdict{stall.Stay, stall.Move}[asked%2] }}
	playGuarded(t, r, 10, guarded, func(m *moveRig, own []cluster.Key) {
		m.join("d")
		if n := m.countMovesOf(own, 10*time.Second); n != 0 {
			t.Errorf("want no move, got %d", n)
		}
	})
}

// The imbalance that remains during the outage is within the tolerance.
func TestBalanceFollowsALongOutage(t *testing.T) {
	var verdict atomic.Int32
	verdict.Store(int32(stall.Stay))
	r := &guardedRunner{judge: func(int) stall.MoveVerdict { return stall.MoveVerdict(verdict.Load()) }}
	playGuarded(t, r, 10, guarded, func(m *moveRig, own []cluster.Key) {
		m.join("d")
		during := m.countMovesOf(own, 3*time.Minute)
		verdict.Store(int32(stall.Move))
		if after := m.countMovesOf(own, 5*time.Second); during != 0 || after < 2 {
			t.Errorf("want no move during the outage, and 2 after it; got %d and %d", during, after)
		}
	})
}

func TestOnlyADrainMovesARunThatStaysOnAnAilingNode(t *testing.T) {
	playGuarded(t, judgeAlways(stall.Stay), 7, `{"guarded":true,"on":"a"}`, func(m *moveRig, own []cluster.Key) {
		m.putAll(m.heldBy("a", 10)[7:], `{"on":"a"}`)
		if n := m.countMovesOf(own, 2*time.Minute); n != 0 || m.nodeRecord("a").Ailing == nil {
			t.Errorf("want no move, and an ailing node; got %d and %+v", n, m.nodeRecord("a").Ailing)
		}
		m.memory.Put(cluster.CordonPath("a"), drain)
		if n := m.countMovesOf(own, 5*time.Second); n != 7 {
			t.Errorf("want 7 moves in a drain, got %d", n)
		}
	})
}

func TestWhatEndsTheFlushOfAMove(t *testing.T) {
	for name, end := range map[string]func(*moveRig, []cluster.Key){
		"the limit": func(*moveRig, []cluster.Key) { time.Sleep(10 * time.Second) },
		"a drain":   func(m *moveRig, _ []cluster.Key) { m.memory.Put(cluster.CordonPath("a"), drain) },
		"an edit":   func(m *moveRig, own []cluster.Key) { m.putAll(own, `{}`) },
		"a pause":   func(m *moveRig, own []cluster.Key) { m.putAll(own, `{"guarded":true,"paused":true}`) },
	} {
		r := judgeAlways(stall.MoveWhenEmpty)
		playGuarded(t, r, 10, guarded, func(m *moveRig, own []cluster.Key) {
			m.join("d")
			if n := m.countMovesOf(own, 10*time.Second); n != 0 || r.flushing.Load() == 0 {
				t.Errorf("want flushes, and no hand-off yet; got %d and %d", r.flushing.Load(), n)
			}
			end(m, own)
			time.Sleep(2 * time.Second)
			if r.flushing.Load()+r.stuck.Load() != 0 {
				t.Errorf("after %s: want no flush and no stuck run, got %d and %d", name, r.flushing.Load(), r.stuck.Load())
			}
		})
	}
}
