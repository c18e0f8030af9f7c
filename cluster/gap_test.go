package cluster_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/cluster/clustertest"
)

// gapRig is a rig whose runners record what each Claim reports about the previous run.
type gapRig struct {
	*rig
	nodes []*rigNode

	mu     sync.Mutex
	starts map[cluster.Key][]gapStart
}

// gapStart is the start of one run.
type gapStart struct {
	at, lastRun, complete time.Time
	change                string
}

const gapResources = 6

// playGaps runs a scenario on a rig with some resources, and then stops its nodes.
func playGaps(t *testing.T, scenario func(*gapRig)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		g := &gapRig{rig: newRig(t, gapResources), starts: map[cluster.Key][]gapStart{}}
		scenario(g)
		g.end(g.nodes...)
	})
}

func (*gapRig) Check(json.RawMessage) error { return nil }

func (g *gapRig) Run(ctx context.Context, c cluster.Claim) error {
	g.mu.Lock()
	g.starts[c.Key] = append(g.starts[c.Key], gapStart{time.Now(), c.LastRun, c.Complete, c.Change})
	g.mu.Unlock()
	<-ctx.Done()
	return nil
}

// join starts nodes together, and waits until they have run for a while.
func (g *gapRig) join(names ...string) (nodes []*rigNode) {
	for _, name := range names {
		nodes = append(nodes, g.start(name, clustertest.Network{}, func(_ *rigNode, c *cluster.Config) {
			c.Runners = map[string]cluster.Runner{"x": g}
		}))
	}
	g.nodes = append(g.nodes, nodes...)
	time.Sleep(30 * time.Second)
	return nodes
}

func cut(off bool, nodes ...*rigNode) {
	for _, n := range nodes {
		n.Cut(off)
	}
}

// firstStartsAfter returns each resource's first start after moment.
func (g *gapRig) firstStartsAfter(moment time.Time, want int) (first []gapStart) {
	g.t.Helper()
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, starts := range g.starts {
		if i := slices.IndexFunc(starts, func(s gapStart) bool { return s.at.After(moment) }); i >= 0 {
			first = append(first, starts[i])
		}
	}
	if len(first) != want {
		g.t.Errorf("%d resources were started again, want %d", len(first), want)
	}
	return first
}

// expectGaps checks that want resources got a gap that begins before moment, by at most early.
func (g *gapRig) expectGaps(moment time.Time, want int, early time.Duration) {
	g.t.Helper()
	for _, s := range g.firstStartsAfter(moment, want) {
		if s.change == cluster.ChangeNew || s.lastRun.After(moment) || s.lastRun.Before(moment.Add(-early)) {
			g.t.Errorf("a run came as %q, with a gap from %v after the fault; want from -%v to 0s", s.change, s.lastRun.Sub(moment), early)
		}
	}
}

// The bounds of how early a gap may begin.
const (
	oneRenewal = 600 * time.Millisecond
	oneTTL     = 9500 * time.Millisecond
)

func TestANewClusterHasNoGaps(t *testing.T) {
	playGaps(t, func(g *gapRig) {
		began := time.Now()
		g.join("a", "b")
		for _, s := range g.firstStartsAfter(began, gapResources) {
			if s.change != cluster.ChangeNew {
				g.t.Errorf("a resource that never ran came as %q", s.change)
			}
		}
	})
}

// All leases expire while no node reaches the store, so the listing afterwards shows no trace of a holder.
func TestGapAfterAllLeasesExpired(t *testing.T) {
	for early, names := range map[time.Duration][]string{oneRenewal: {"a"}, oneTTL: {"a", "b", "c"}} {
		playGaps(t, func(g *gapRig) {
			nodes := g.join(names...)
			began := time.Now()
			cut(true, nodes...)
			time.Sleep(82 * time.Second)
			cut(false, nodes...)
			time.Sleep(30 * time.Second)
			g.expectGaps(began, gapResources, early)
		})
	}
}

// A store that comes back extends all leases, so the nodes revoke their own long after their runners have stopped.
func TestGapAfterTheStoreWasDown(t *testing.T) {
	playGaps(t, func(g *gapRig) {
		g.join("a", "b", "c")
		began := time.Now()
		g.memory.ChangeLeader(82 * time.Second)
		time.Sleep(2 * time.Minute)
		g.expectGaps(began, gapResources, oneTTL)
	})
}

// A node stops its runners and then reaches the store again before any peer has found it lost.
func TestGapAfterANodeHasFencedItself(t *testing.T) {
	playGaps(t, func(g *gapRig) {
		nodes := g.join("a", "b")
		began := time.Now()
		nodes[0].refuseRenewals.Store(true)
		time.Sleep(4200 * time.Millisecond)
		nodes[0].refuseRenewals.Store(false)
		time.Sleep(time.Second)
		g.expectGaps(began, gapResources/2, oneRenewal)
	})
}

// The new leader extends the lost node's leases, so their expiry doesn't reveal its last renewal.
func TestGapAfterAMachineWasLostWithTheLeader(t *testing.T) {
	playGaps(t, func(g *gapRig) {
		nodes := g.join("a", "b")
		began := time.Now()
		nodes[0].Cut(true)
		g.memory.ChangeLeader(2 * time.Second)
		time.Sleep(30 * time.Second)
		g.expectGaps(began, gapResources/2, oneTTL)
	})
}

func TestGapAfterARestartOfAllNodes(t *testing.T) {
	playGaps(t, func(g *gapRig) {
		cut(true, g.join("a", "b")...)
		time.Sleep(time.Hour)
		began := time.Now()
		g.join("c")
		for _, s := range g.firstStartsAfter(began, gapResources) {
			if s.change != cluster.ChangeTakeover || !s.lastRun.IsZero() {
				g.t.Errorf("a run came as %q, last run at %v; want a takeover after an unknown gap", s.change, s.lastRun)
			}
		}
		if text, claim := g.claimOf(rigKey(0)); !claim.GapUnknown {
			g.t.Errorf("the claim is %s", text)
		}
	})
}

// A node that starts some seconds after a crash finds the supervisor's record, which doesn't say when it was written.
func TestGapAfterACrashThatNoNodeSaw(t *testing.T) {
	playGaps(t, func(g *gapRig) {
		cut(true, g.join("a")...)
		key, _ := g.memory.Get(cluster.NodePath("a"))
		crashed := time.Now()
		if err := cluster.EndTerm(t.Context(), g.memory.Client("supervisor"), cluster.LeaseReport{Node: "a", Term: key.Lease.Term()}, "it was killed", 0); err != nil {
			t.Fatal(err)
		}
		time.Sleep(5 * time.Second)
		g.join("b")
		for _, s := range g.firstStartsAfter(crashed, gapResources) {
			if s.change != cluster.ChangeTakeover || s.lastRun.After(crashed) {
				t.Errorf("a run came as %q, with a gap from %v after the crash; want a takeover whose gap covers it", s.change, s.lastRun.Sub(crashed))
			}
		}
	})
}

// The response to a bid is lost, and its claim appears after the bid was forgotten.
func TestGapOfAnAdoptedClaim(t *testing.T) {
	playGaps(t, func(g *gapRig) {
		lost, w := g.join("a")[0], &faultyStore{}
		g.memory.Put(cluster.CordonPath("b"), "{}")
		g.nodes = append(g.nodes, g.start("b", clustertest.Network{}, func(_ *rigNode, c *cluster.Config) {
			c.Runners = map[string]cluster.Runner{"x": g}
			withFaultyStore(w)(c)
		}))
		time.Sleep(30 * time.Second)
		caught, deliver := w.intercept(isBid)
		began := time.Now()
		lost.Cut(true)
		time.Sleep(2 * time.Second)
		g.memory.Delete(cluster.CordonPath("b"))
		<-caught
		time.Sleep(10 * time.Millisecond)
		deliver()
		time.Sleep(5 * time.Second)
		g.expectGaps(began, gapResources, time.Second)
	})
}

// A feed that had received nothing for long is paused and resumed.
func TestGapAfterAPauseBeginsWhenTheRunWasComplete(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1)
		runner := &receiver{complete: time.Now(), began: make(chan time.Time, 10)}
		a := r.start("a", clustertest.Network{}, func(_ *rigNode, c *cluster.Config) { c.Runners = map[string]cluster.Runner{"x": runner} })
		<-runner.began
		for _, spec := range []string{`{"paused":true}`, `{}`} {
			time.Sleep(time.Minute)
			r.memory.Put(cluster.ResourcePath(rigKey(0)), spec)
		}
		if last := <-runner.began; !last.Equal(runner.complete) {
			t.Errorf("the run was complete until %s, and the next run received %s", runner.complete, last)
		}
		if _, claim := r.claimOf(rigKey(0)); time.Duration(claim.Gap).Round(10*time.Second) != time.Minute {
			t.Errorf("the downtime is %s, want the minute of the pause", time.Duration(claim.Gap))
		}
		r.end(a)
	})
}

// After a crash, LastRun is an estimate. It never becomes a Complete time, also if a run that reports nothing passes it
// on.
func TestEstimateIsNeverComplete(t *testing.T) {
	playGaps(t, func(g *gapRig) {
		lost := g.join("a")
		g.join("b", "c")
		cut(true, lost...)
		time.Sleep(time.Minute)
		g.memory.Put(cluster.CordonPath("b"), `{"drain":true}`)
		time.Sleep(time.Minute)
		g.mu.Lock()
		estimates := 0
		for key, starts := range g.starts {
			for _, s := range starts {
				if s.change == cluster.ChangeTakeover && !s.lastRun.IsZero() {
					estimates++
				}
				if !s.complete.IsZero() {
					g.t.Errorf("%s was complete until %s after a %s, although no run has said so", key, s.complete, s.change)
				}
			}
		}
		g.mu.Unlock()
		if estimates == 0 {
			g.t.Error("no takeover had a LastRun")
		}
		cut(false, lost...)
	})
}

// claimOf returns the raw and the decoded value of a claim.
func (r *rig) claimOf(key cluster.Key) (text string, v cluster.ClaimValue) {
	r.t.Helper()
	record, _ := r.memory.Get(cluster.ClaimPath(key))
	if err := json.Unmarshal(record.Value, &v); err != nil {
		r.t.Fatalf("claim of %s: %v", key, err)
	}
	return string(record.Value), v
}

// Every claim records since when its node has held the resource, why, and the preceding downtime.
func TestClaimsRecordReasonAndDowntime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1)
		key := rigKey(0)
		expect := func(want cluster.ClaimValue, since time.Time, least, most time.Duration) {
			t.Helper()
			text, got := r.claimOf(key)
			gap := time.Duration(got.Gap)
			if got.Node != want.Node || got.From != want.From || got.Cause != want.Cause || got.Lost != want.Lost || gap < least || gap > most ||
				got.Since.Before(since.Add(-time.Millisecond)) {
				t.Errorf("the claim is %s; want %+v since %v, after a gap of %v to %v", text, want, since, least, most)
			}
		}
		began := time.Now()
		a := r.start("a", clustertest.Network{})
		time.Sleep(3 * time.Second)
		first := cluster.ClaimValue{Node: "a", Cause: cluster.CauseNew}
		expect(first, began, 0, 0)

		_, before := r.claimOf(key)
		r.memory.Put(cluster.ResourcePath(key), `{"changed":true}`)
		time.Sleep(3 * time.Second)
		if text, after := r.claimOf(key); after.Arrival != before.Arrival {
			t.Errorf("after another spec the claim is %s; it was of %v", text, before.Since)
		}

		b := r.start("b", clustertest.Network{})
		time.Sleep(5 * time.Second)
		drained := time.Now()
		r.memory.Put(cluster.CordonPath("a"), `{"drain":true}`)
		time.Sleep(5 * time.Second)
		expect(cluster.ClaimValue{Node: "b", From: "a", Cause: cluster.CauseDrain}, drained, 0, 50*time.Millisecond)
		r.memory.Delete(cluster.CordonPath("a"))
		time.Sleep(5 * time.Second)
		expect(cluster.ClaimValue{Node: "a", From: "b", Cause: cluster.CauseReturn}, drained, 0, 50*time.Millisecond)

		died := time.Now()
		a.Cut(true)
		time.Sleep(15 * time.Second)
		lost := cluster.ClaimValue{Node: "b", Cause: cluster.CauseTakeover, Lost: "a"}
		expect(lost, died.Add(4900*time.Millisecond), 4900*time.Millisecond, 10*time.Second)
		r.end(a, b)
	})
}

// measureTakeover makes a node lose its resource, and returns the true downtime and the one that the next holder
// reports. With revoke, the node's leases are revoked immediately.
func measureTakeover(t *testing.T, revoke bool, slack time.Duration) (actual, reported time.Duration) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1)
		lost := r.start("a", clustertest.Network{}, func(_ *rigNode, cfg *cluster.Config) { cfg.Slack = slack })
		time.Sleep(3 * time.Second)
		leases := r.memory.Leases()
		var start atomic.Pointer[cluster.Event]
		next := r.start("b", clustertest.Network{}, func(_ *rigNode, cfg *cluster.Config) {
			cfg.Observe = func(e cluster.Event) {
				if e.Type == cluster.Started {
					start.Store(&e)
				}
			}
		})
		time.Sleep(15 * time.Second)
		died := time.Now()
		lost.Cut(true)
		for _, id := range leases {
			if revoke {
				r.memory.RevokeLease(id)
			}
		}
		time.Sleep(15 * time.Second)
		r.end(lost, next)
		if e := start.Load(); e == nil || e.Reason != cluster.ChangeTakeover {
			t.Fatalf("the next holder reported %v", e)
		}
		actual, reported = start.Load().Time.Sub(died), start.Load().Gap
	})
	return actual, reported
}

// The time at which a machine was lost is unknown, but the store knows its last renewal: without an earlier poll, one
// TTL before its first lease expired.
func TestGapAfterALostMachine(t *testing.T) {
	for slack, least := range map[time.Duration]time.Duration{0: 4 * time.Second, -1: 7 * time.Second} {
		actual, reported := measureTakeover(t, false, slack)
		if actual < least || actual > least+3*time.Second || reported < actual || reported > actual+time.Second {
			t.Errorf("with a slack of %v the downtime was %v, but is reported as %v", slack, actual, reported)
		}
	}
}

// Leases that are revoked without an Over record may belong to a process that exited long before.
func TestGapAfterARevocation(t *testing.T) {
	actual, reported := measureTakeover(t, true, 0)
	if actual > 100*time.Millisecond || reported < 8*time.Second || reported > 9*time.Second {
		t.Errorf("the downtime was %v, and is reported as %v; want a TTL more", actual, reported)
	}
}

// A runner learns how its claim was obtained and when the resource last ran, so that it can report its gap.
func TestLastRun(t *testing.T) {
	t.Parallel()
	play(t, func(s *sim) {
		key := resource(1)
		s.start("a")
		s.put(key, "{}")
		s.settle(20 * time.Second)
		if c := s.checker.claimOf(key); c.Change != cluster.ChangeNew || !c.LastRun.IsZero() {
			t.Errorf("a resource that never ran has reason %q, last run at %s", c.Change, c.LastRun)
		}
		follows := func(change string, since time.Time, what func()) {
			t.Helper()
			before := s.checker.claimOf(key).Epoch
			what()
			for s.checker.claimOf(key).Epoch <= before && time.Since(since) < time.Minute {
				time.Sleep(10 * time.Millisecond)
			}
			began := time.Now()
			if c := s.checker.claimOf(key); c.Change != change || c.LastRun.Before(since) || c.LastRun.After(began) {
				t.Errorf("came as %q, last run at %s; want %q, from %s to %s", c.Change, c.LastRun, change, since, began)
			}
		}
		follows(cluster.ChangeRenewed, time.Now(), func() { s.put(key, `{"other":1}`) })
		s.start("b")
		time.Sleep(5 * time.Second) // until it has listed the store
		follows(cluster.ChangeHandOff, time.Now(), func() { s.shutdown("a") })
		s.start("c")
		time.Sleep(5 * time.Second)
		follows(cluster.ChangeTakeover, time.Now(), func() { s.crash("b", true) })
	})
}

// receiver is a runner that reports a Complete time some time before it stops.
type receiver struct {
	complete time.Time
	began    chan time.Time // Claim.Complete of each run
}

func (*receiver) Check(json.RawMessage) error { return nil }

func (r *receiver) Run(ctx context.Context, c cluster.Claim) error {
	if !c.Complete.IsZero() && !c.Complete.Equal(c.LastRun) {
		return cluster.Permanent(fmt.Errorf("LastRun is %s, want %s", c.LastRun, c.Complete))
	}
	r.began <- c.Complete
	<-ctx.Done()
	c.Report(cluster.Condition{State: "connected", Complete: &r.complete})
	return context.Cause(ctx)
}

// A runner's Complete time becomes the next run's Complete and LastRun, on the same node or another.
func TestCompleteTimeBecomesLastRun(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1)
		runner := &receiver{complete: time.Now().Round(0), began: make(chan time.Time, 10)}
		runs := func(_ *rigNode, c *cluster.Config) { c.Runners = map[string]cluster.Runner{"x": runner} }
		a := r.start("a", clustertest.Network{}, runs)
		b := r.start("b", clustertest.Network{}, runs)
		time.Sleep(10 * time.Second)
		if last := <-runner.began; !last.IsZero() {
			t.Errorf("a resource that never ran was complete until %s", last)
		}
		r.memory.Put(cluster.ResourcePath(rigKey(0)), `{"changed":true}`)
		if last := <-runner.began; !last.Equal(runner.complete) {
			t.Errorf("after a change it was complete until %s, want %s", last, runner.complete)
		}
		time.Sleep(5 * time.Second)
		for _, node := range []string{"a", "b"} { // one of them holds it
			r.memory.Put(cluster.CordonPath(node), `{"drain":true}`)
			time.Sleep(5 * time.Second)
			r.memory.Delete(cluster.CordonPath(node))
		}
		if last := <-runner.began; !last.Equal(runner.complete) {
			t.Errorf("after a move it was complete until %s, want %s", last, runner.complete)
		}
		r.end(a, b)
	})
}

// pickyReceiver is a receiver that fails on some specs.
type pickyReceiver struct{ receiver }

func (*pickyReceiver) Check(json.RawMessage) error { return nil }

func (r *pickyReceiver) Run(ctx context.Context, c cluster.Claim) error {
	if strings.Contains(string(c.Spec), "broken") {
		return cluster.Permanent(errors.New("it can't be run"))
	}
	return r.receiver.Run(ctx, c)
}

// If a run that receives nothing lies between two others, the third still gets the Complete time of the first.
func TestARunThatReceivesNothingHidesNoGap(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1)
		runner := &pickyReceiver{receiver{complete: time.Now().Round(0), began: make(chan time.Time, 10)}}
		a := r.start("a", clustertest.Network{}, func(_ *rigNode, c *cluster.Config) { c.Runners = map[string]cluster.Runner{"x": runner} })
		time.Sleep(10 * time.Second)
		<-runner.began
		r.memory.Put(cluster.ResourcePath(rigKey(0)), `{"broken":true}`)
		time.Sleep(time.Hour)
		r.memory.Put(cluster.ResourcePath(rigKey(0)), `{}`)
		if last := <-runner.began; !last.Equal(runner.complete) {
			t.Errorf("the run was complete until %s, and the next run received %s", runner.complete, last)
		}
		r.end(a)
	})
}

// connectingRunner is an Opener that reports when it is connected.
type connectingRunner struct{ cluster.Runner }

func (connectingRunner) Opens(state string) bool { return state == "connected" }

func (r connectingRunner) Run(ctx context.Context, c cluster.Claim) error {
	c.Report(cluster.Condition{State: "connected"})
	return r.Runner.Run(ctx, c)
}

// A new holder publishes all of its opened resources in one write, and repeats it if the response is lost.
func TestOpenedResourcesArePublished(t *testing.T) {
	t.Parallel()
	play(t, func(s *sim) {
		s.putAll(20)
		w := &faultyStore{}
		s.start("a", withFaultyStore(w), func(cfg *cluster.Config) { cfg.Runners["x"] = connectingRunner{cfg.Runners["x"]} })
		s.start("b")
		s.settle(10 * time.Second)
		time.Sleep(10 * time.Second)
		taken := s.counts()["b"]
		var mu sync.Mutex
		reported, writes := map[string]bool{}, 0
		w.set(func() {
			w.commit = func(ctx context.Context, ops []cluster.Op) (cluster.Answer, error) {
				if !strings.HasPrefix(ops[0].Path, cluster.RunsRoot) {
					return w.Store.Commit(ctx, ops)
				}
				mu.Lock()
				defer mu.Unlock()
				if writes++; writes == 1 {
					return cluster.Answer{}, errUnknown
				}
				var runs cluster.Runs
				if err := json.Unmarshal(ops[0].Value, &runs); err != nil {
					s.fail(err.Error())
				}
				for _, o := range runs.Opened {
					reported[o.Resource] = true
				}
				return w.Store.Commit(ctx, ops)
			}
		})
		s.crash("b", true)
		s.settle(10 * time.Second)
		time.Sleep(5 * time.Second)
		mu.Lock()
		defer mu.Unlock()
		s.require(taken > 0 && len(reported) == taken, "published %d of the %d resources that a took", len(reported), taken)
		s.require(writes < taken, "it took %d writes to publish %d resources", writes, taken)
	})
}
