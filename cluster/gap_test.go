package cluster_test

import (
	"context"
	"encoding/json"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/cluster/clustertest"
)

// gapRig is a rig whose runners record what each run was told about the run before it.
type gapRig struct {
	*rig
	nodes []*rigNode

	mu     sync.Mutex
	starts map[cluster.Key][]gapStart
}

// gapStart is the start of one run.
type gapStart struct {
	at, lastRun time.Time
	change      string
}

const gapResources = 6

// playGaps runs a scenario on a rig with some resources, and ends its nodes.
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
	g.starts[c.Key] = append(g.starts[c.Key], gapStart{time.Now(), c.LastRun, c.Change})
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

// firstStartsAfter returns, of each resource that was started after a moment, the first such start.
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

// expectGaps checks that so many resources were told of a gap that begins before a moment, by early at most.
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

// A node stops its runners and then reaches the store again before anybody has taken it for lost.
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

// The new leader extends the lost node's leases, so their expiry says nothing about its last renewal.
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

// The answer to a bid is lost, and its claim shows up after the bid was forgotten.
func TestGapOfAnAdoptedClaim(t *testing.T) {
	playGaps(t, func(g *gapRig) {
		lost, w := g.join("a")[0], &tamper{}
		g.memory.Put(cluster.CordonPath("b"), "{}")
		g.nodes = append(g.nodes, g.start("b", clustertest.Network{}, func(_ *rigNode, c *cluster.Config) {
			c.Runners = map[string]cluster.Runner{"x": g}
			tampered(w)(c)
		}))
		time.Sleep(30 * time.Second)
		caught, deliver := w.catch(isBid)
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
			t.Errorf("it was complete until %s, and the next run is told %s", runner.complete, last)
		}
		r.end(a)
	})
}
