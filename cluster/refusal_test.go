package cluster_test

import (
	"encoding/json"
	"errors"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/cluster/clustertest"
)

// pickyRunner refuses the specs that contain one of its words.
type pickyRunner struct {
	rigRunner
	words []string
}

func (r pickyRunner) Check(spec json.RawMessage) error {
	if slices.ContainsFunc(r.words, func(word string) bool { return strings.Contains(string(spec), word) }) {
		return errors.New("this version refuses it")
	}
	return nil
}

// startPicky starts a node that refuses specs with the given words, and adds its hand-offs to moves.
func (r *rig) startPicky(name string, moves *atomic.Int32, words ...string) *rigNode {
	return r.start(name, clustertest.Network{}, func(_ *rigNode, cfg *cluster.Config) {
		cfg.Runners["x"] = pickyRunner{rigRunner{r, name}, words}
		cfg.Observe = func(e cluster.Event) {
			if e.Type == cluster.HandedOff {
				moves.Add(1)
			}
		}
	})
}

func (r *rig) putSpecs(n int, spec string) {
	for i := range n {
		r.memory.Put(cluster.ResourcePath(rigKey(i)), spec)
	}
}

func TestStricterNodeReturnsItsShare(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, moves := newRig(t, 600), new(atomic.Int32)
		a, b := r.startPicky("a", moves), r.startPicky("b", moves)
		time.Sleep(time.Minute)
		moves.Store(0)
		canary := r.startPicky("canary", moves, "{")
		for _, wait := range []time.Duration{3 * time.Second, 10 * time.Minute} { // rebalancing begins after 2 s
			time.Sleep(wait)
			if onA, onB := r.running("a"), r.running("b"); onA != 300 || onB != 300 || moves.Load() != 400 {
				t.Errorf("after %v: want 300 on each old node, after 200 have moved and returned; got %d and %d, after %d moves", wait, onA, onB, moves.Load())
			}
		}
		if n := len(r.statuses()); n != 0 {
			t.Errorf("want no troubled resource, got %d", n)
		}
		r.end(a, b, canary)
	})
}

func TestSpecThatAllRefuseWaitsForANodeThatAccepts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, moves := newRig(t, 0), new(atomic.Int32)
		a, b, c := r.startPicky("a", moves, "new"), r.startPicky("b", moves, "new"), r.startPicky("c", moves, "new")
		time.Sleep(10 * time.Second)
		r.putSpecs(30, `{"new":1}`)
		for _, wait := range []time.Duration{5 * time.Second, 10 * time.Minute} {
			if time.Sleep(wait); moves.Load() != 90 {
				t.Errorf("after %v: want each of 30 resources offered to the other two nodes once, and returned; got %d moves", wait, moves.Load())
			}
		}
		for _, s := range r.statuses() {
			if s.State != "invalid" || len(s.Tried) != 3 {
				t.Errorf("want the state invalid, and three nodes that have refused; got %+v", s)
			}
		}
		a.leave()
		time.Sleep(5 * time.Second)
		upgraded := r.startPicky("a", moves)
		if time.Sleep(10 * time.Second); r.running("a") != 30 {
			t.Errorf("want all 30 on the node that has restarted and accepts them, got %d", r.running("a"))
		}
		r.end(upgraded, b, c)
	})
}

// Invalid specs move no healthy resource, and are spread over the nodes when they are corrected.
func TestInvalidSpecsKeepTheBalance(t *testing.T) {
	for _, apart := range []time.Duration{0, 3 * time.Millisecond, time.Second} {
		synctest.Test(t, func(t *testing.T) {
			r, moves := newRig(t, 0), new(atomic.Int32)
			a, b := r.startPicky("a", moves, "typo"), r.startPicky("b", moves, "typo")
			time.Sleep(10 * time.Second)
			r.putSpecs(10, `{}`)
			time.Sleep(10 * time.Second)
			for i := range 200 {
				r.memory.Put(cluster.ResourcePath(rigKey(10+i)), `{"typo":1}`)
				time.Sleep(apart)
			}
			time.Sleep(time.Minute)
			for i := range 10 {
				if runs := r.runsOf(rigKey(i).ID); runs != 1 {
					t.Errorf("with invalid specs %v apart, want one run of %s, got %d", apart, rigKey(i), runs)
				}
			}
			r.putSpecs(210, `{}`)
			if time.Sleep(time.Minute); min(r.running("a"), r.running("b")) < 94 {
				t.Errorf("with invalid specs %v apart, want 105 on each node, within 10 %%; got %d and %d", apart, r.running("a"), r.running("b"))
			}
			r.end(a, b)
		})
	}
}

// The status lists a refusal by the node's name, which a later process has too.
func TestRefusalEndsWithItsProcess(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, moves := newRig(t, 1), new(atomic.Int32)
		a, b := r.startPicky("a", moves, "{"), r.startPicky("b", moves, "{")
		time.Sleep(10 * time.Second)
		r.end(a, b)
		r.memory.Put(cluster.CordonPath("b"), `{}`)
		b = r.startPicky("b", moves)
		time.Sleep(10 * time.Second)
		a = r.startPicky("a", moves, "{")
		time.Sleep(10 * time.Second)
		r.memory.Delete(cluster.CordonPath("b"))
		if time.Sleep(10 * time.Second); r.running("b") != 1 {
			t.Errorf("want the resource on the new process of b, got the statuses %+v", r.statuses())
		}
		r.end(a, b)
	})
}

// An invalid edit restarts nothing, and its last valid spec survives a stay on a node that refuses that too.
func TestLastValidSpecSurvivesAStricterNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, moves := newRig(t, 20), new(atomic.Int32)
		a, b := r.startPicky("a", moves, "typo"), r.startPicky("b", moves, "typo")
		time.Sleep(time.Minute)
		moves.Store(0)
		r.putSpecs(20, `{"typo":1}`)
		if time.Sleep(time.Minute); moves.Load() != 0 {
			t.Errorf("want no move for an invalid edit, got %d", moves.Load())
		}
		canary := r.startPicky("canary", moves, "{")
		if time.Sleep(time.Minute); moves.Load() == 0 || r.running("a")+r.running("b") != 20 {
			t.Errorf("want all 20 back under their last valid spec, got %d after %d moves", r.running("a")+r.running("b"), moves.Load())
		}
		r.end(a, b, canary)
	})
}
