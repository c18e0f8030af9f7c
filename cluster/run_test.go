package cluster_test

import (
	"context"
	"encoding/json"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/cluster/clustertest"
)

// finishingRunner's runs continue under Claim.Held after they are cancelled, until Held ends or finish has passed.
type finishingRunner struct {
	finish time.Duration
	ended  chan error // why the remaining work was interrupted; nil if it finished
}

func (*finishingRunner) Check(json.RawMessage) error { return nil }

func (f *finishingRunner) Run(ctx context.Context, c cluster.Claim) error {
	<-ctx.Done()
	select {
	case <-c.Held.Done():
		f.ended <- context.Cause(c.Held)
	case <-time.After(f.finish):
		f.ended <- c.Held.Err()
	}
	return context.Cause(ctx)
}

// startFinishing starts node a with a runner that finishes for longer than a TTL.
func startFinishing(t *testing.T) (*rig, *rigNode, *finishingRunner) {
	r := newRig(t, 1)
	runner := &finishingRunner{finish: 15 * time.Second, ended: make(chan error, 10)}
	a := r.start("a", clustertest.Network{}, func(_ *rigNode, c *cluster.Config) {
		c.Runners = map[string]cluster.Runner{"x": runner}
	})
	time.Sleep(5 * time.Second)
	return r, a, runner
}

// A runner that finishes work after being stopped for a move retains Held until it returns, even beyond a TTL, and the
// move waits for it.
func TestFinishingRunnerStaysHeldDuringAMove(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, a, runner := startFinishing(t)
		b := r.start("b", clustertest.Network{})
		time.Sleep(3 * time.Second)
		r.memory.Put(cluster.CordonPath("a"), `{"drain":true}`)
		time.Sleep(12 * time.Second)
		if ended, running := len(runner.ended), r.running("b"); ended+running > 0 {
			t.Errorf("after 12 s: %d ended, %d run on b; want neither", ended, running)
		}
		time.Sleep(8 * time.Second)
		if err := <-runner.ended; err != nil {
			t.Errorf("the finishing runner was not held: %v", err)
		}
		if n := r.running("b"); n != 1 {
			t.Errorf("%d runs on b after the move; want 1", n)
		}
		r.end(a, b)
	})
}

// The last node to leave can hand nothing off, but still lets its runners finish.
func TestFinishingRunnerStaysHeldOnTheLastNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, a, runner := startFinishing(t)
		a.leave()
		time.Sleep(14 * time.Second)
		if len(runner.ended) > 0 {
			t.Errorf("after 14 s it was ended: %v", <-runner.ended)
		}
		time.Sleep(2 * time.Second)
		select {
		case err := <-runner.ended:
			if err != nil {
				t.Errorf("the finishing runner was not held: %v", err)
			}
		default:
			t.Error("it is not finished after 16 s")
		}
		r.group.Wait() // it has left by itself, without restarting anything
		if len(runner.ended) > 0 {
			t.Error("it ran once more")
		}
	})
}

// Held ends immediately if the claim is lost while a runner is finishing.
func TestFinishingRunnerEndsWithTheClaim(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, a, runner := startFinishing(t)
		r.memory.Put(cluster.ResourcePath(rigKey(0)), `{"changed":true}`)
		time.Sleep(2 * time.Second)
		r.memory.Delete(cluster.ClaimPath(rigKey(0)))
		time.Sleep(100 * time.Millisecond)
		select {
		case err := <-runner.ended:
			if !errors.Is(err, cluster.ErrClaimLost) {
				t.Errorf("ended with %v; want that the claim was lost", err)
			}
		default:
			t.Error("still held 100 ms after the claim was deleted")
		}
		r.end(a)
	})
}

// If the node can't renew, Held of a finishing runner ends before the lease can expire.
func TestFinishingRunnerEndsWithTrust(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, a, runner := startFinishing(t)
		r.memory.Put(cluster.ResourcePath(rigKey(0)), `{"changed":true}`)
		time.Sleep(time.Second)
		a.Adjust(func(n *clustertest.Network) { n.CutRequests, n.CutAnswers = true, true })
		time.Sleep(8 * time.Second)
		select {
		case err := <-runner.ended:
			if err == nil {
				t.Error("finished without a store")
			}
		default:
			t.Error("still held a TTL after the store was cut off")
		}
		a.Adjust(func(n *clustertest.Network) { n.CutRequests, n.CutAnswers = false, false })
		r.end(a)
	})
}

// A restart lets the run finish its work under the claim. A repeated request does not restart the next run.
func TestRestartIsGracefulAndHappensOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, a, runner := startFinishing(t)
		before, _ := r.memory.Get(cluster.ClaimPath(rigKey(0)))
		for range 2 {
			if err := a.loop.Restart(t.Context(), rigKey(0), before.Rev+1); err != nil {
				t.Fatal(err)
			}
			time.Sleep(20 * time.Second)
		}
		if n := len(runner.ended); n != 1 {
			t.Errorf("%d runs were stopped; want 1", n)
		} else if err := <-runner.ended; err != nil {
			t.Errorf("the run was cut off: %v", err)
		}
		if after, _, _ := a.loop.Resource(t.Context(), rigKey(0)); after.Epoch <= before.Rev || after.State != "running" {
			t.Errorf("after the restart of epoch %d: %+v", before.Rev, after)
		}
		r.end(a)
	})
}

// slowStopper needs a fixed time to stop, and counts the runs that were given it.
type slowStopper struct {
	needs    time.Duration
	finished atomic.Int32
}

func (*slowStopper) Check(json.RawMessage) error { return nil }

func (s *slowStopper) Run(ctx context.Context, c cluster.Claim) error {
	<-ctx.Done()
	select {
	case <-time.After(s.needs):
		s.finished.Add(1)
	case <-c.Held.Done():
	}
	return nil
}

// A node has more resources than can move concurrently, so some are stopped only after DrainTimeout.
func TestALeavingNodeGivesEveryRunnerItsGrace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const resources = 300
		r, runner := newRig(t, resources), &slowStopper{needs: 29 * time.Second}
		var stuck atomic.Int32
		a := r.start("a", clustertest.Network{}, func(_ *rigNode, c *cluster.Config) {
			c.Runners, c.StopGrace, c.Self.NoBalance = map[string]cluster.Runner{"x": runner}, 30*time.Second, true
			c.Observe = func(e cluster.Event) {
				if e.Type == cluster.Stuck {
					stuck.Add(1)
				}
			}
		})
		time.Sleep(5 * time.Second)
		b := r.start("b", clustertest.Network{})
		time.Sleep(5 * time.Second)
		a.leave()
		time.Sleep(55 * time.Second)
		if runner.finished.Load() != resources || stuck.Load() != 0 || r.running("b") != resources {
			t.Errorf("of %d runners, %d had their grace, %d were called stuck, and %d have moved",
				resources, runner.finished.Load(), stuck.Load(), r.running("b"))
		}
		r.end(a, b)
	})
}
