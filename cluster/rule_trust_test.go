package cluster_test

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/cluster/clustertest"
	"github.com/drm-cluster/drm/internal/base/limit"
)

func slowAnswers() clustertest.Network {
	return clustertest.Network{Answer: clustertest.Span{Min: time.Second, Max: time.Second}}
}

// Responses take a second, and then renewals stop. The runChecker detects if that second was trusted, both after many
// renewals and for leases that were only granted.
func TestTrustCountsFromTheRequest(t *testing.T) {
	t.Run("renewals", func(t *testing.T) {
		play(t, func(s *sim) {
			s.putAll(5)
			a := s.start("a")
			s.settle(5 * time.Second)
			a.network(slowAnswers())
			time.Sleep(10 * time.Second)
			s.require(len(s.missing()) == 0, "slow answers ended runners: %v", s.missing())
			a.client.Adjust(func(n *clustertest.Network) { n.CutRequests = true }) // requests in flight still get responses
			time.Sleep(10 * time.Second)
			s.check()
		})
	})
	t.Run("grants", func(t *testing.T) {
		play(t, func(s *sim) {
			s.putAll(2500)
			w := &faultyStore{renew: func(id cluster.LeaseID) bool { return leaseNumber(id) <= 2 }}
			s.start("a", withFaultyStore(w)).network(slowAnswers())
			time.Sleep(20 * time.Second)
			s.require(len(s.events("a", cluster.LostLease)) > 0, "nothing was claimed on a lease that was not renewed")
		})
	})
}

// One lease is not renewed while all others are. Its runners stop in time, and restart immediately on another lease.
func TestSingleLostLeaseStopsItsRunners(t *testing.T) {
	t.Parallel()
	play(t, func(s *sim) {
		s.putAll(5)
		w := &faultyStore{}
		a := s.start("a", withFaultyStore(w))
		s.settle(5 * time.Second)
		claim, _ := s.memory.Get(cluster.ClaimPath(resource(0)))
		w.set(func() { w.renew = func(id cluster.LeaseID) bool { return id != claim.Lease } })
		time.Sleep(4800 * time.Millisecond)
		s.require(len(s.events("a", cluster.Stopped)) == 5, "%d of 5 were stopped", len(s.events("a", cluster.Stopped)))
		s.settle(0)
		for _, r := range s.memory.List("claims/") {
			s.require(r.Lease != claim.Lease && r.Created < claim.Rev+5, "%s is on the lost lease, or was deleted meanwhile", r.Path)
		}
		time.Sleep(time.Second)
		_, exists := s.memory.TimeToLive(claim.Lease)
		s.require(!exists, "the lost lease was not revoked")
		s.require(!s.checker.isDead(a.process) && len(s.events("a", cluster.TermEnded)) == 0, "the process ended for one lease")
		s.settle(20 * time.Second)
	})
}

// A runner that does not return terminates its process before other nodes can take its resource.
func TestAHangingRunnerEndsTheProcess(t *testing.T) {
	t.Parallel()
	play(t, func(s *sim) {
		s.put(resource(0), `{"hangs":true}`)
		var exited atomic.Bool
		a := s.start("a", func(cfg *cluster.Config) {
			exit := cfg.Exit
			cfg.Exit = func(err error) { exited.Store(true); exit(err) }
		})
		s.settle(5 * time.Second)
		a.mayExit.Store(true)
		a.client.Cut(true)
		time.Sleep(6 * time.Second)
		s.require(exited.Load(), "the process has not ended")
	})
}

// requireRenewalsStop waits for 6 s, and checks that a node has stopped renewing after half of its TTL of 8 s.
func requireRenewalsStop(s *sim, name string) {
	s.t.Helper()
	time.Sleep(6 * time.Second)
	left, _ := s.memory.TimeToLive(readNode(s, name).Lease)
	s.require(left < 7*time.Second, "the stuck node still renews: its lease has %v left", left)
}

// A hanging loop gives up its resources, because it would not notice that one must be stopped.
func TestHangingLoopGivesUpItsResources(t *testing.T) {
	t.Parallel()
	play(t, func(s *sim) {
		s.putAll(10)
		a := s.start("a")
		s.start("b")
		s.settle(5 * time.Second)
		time.Sleep(10 * time.Second)
		a.block()
		s.put(resource(10), "{}")
		s.put(resource(11), "{}") // one of the two is a's
		requireRenewalsStop(s, "a")
		time.Sleep(14 * time.Second)
		s.require(s.counts()["a"] == 0, "the node that hangs still holds %d", s.counts()["a"])
		s.settle(0)
		a.unblock()
		time.Sleep(20 * time.Second)
		s.requireBalanced([]string{"a", "b"})
	})
}

// A node whose watch is silent gives up its resources, although it can renew and write.
func TestSilentWatchGivesUpResources(t *testing.T) {
	t.Parallel()
	play(t, func(s *sim) {
		s.putAll(10)
		a := s.start("a")
		s.start("b")
		s.settle(5 * time.Second)
		time.Sleep(10 * time.Second)
		a.network(clustertest.Network{StallWatch: true})
		for key, p := range s.checker.heldBy() {
			if p == a.process {
				s.remove(key)
				break
			}
		}
		requireRenewalsStop(s, "a")
		time.Sleep(14 * time.Second)
		s.settle(0)
		s.require(s.counts()["a"] == 0, "the node with the silent watch still holds %d", s.counts()["a"])
	})
}

// When a machine is lost, its node key expires first. Claims that expired earlier would look like an operator's
// deletion and get a cooldown. Leases that are due together expire in random order, so the test uses several seeds.
func TestNodeKeyExpiresBeforeItsClaims(t *testing.T) {
	for seed := range uint64(6) {
		playSeed(t, seed, func(s *sim) {
			s.putAll(10)
			s.start("a", byExpiry)
			s.start("b", byExpiry)
			s.settle(5 * time.Second)
			time.Sleep(5 * time.Second)
			s.crash("a", false)
			s.settle(11 * time.Second)
		})
	}
}

// byExpiry disables the early takeover of a node's resources.
func byExpiry(cfg *cluster.Config) { cfg.Slack = -1 }

// revocationLog is a store that records which leases are revoked.
type revocationLog struct {
	cluster.Store
	revoked chan cluster.LeaseID
}

func (r revocationLog) Revoke(_ context.Context, id cluster.LeaseID) error {
	r.revoked <- id
	return nil
}

// Claims that vanish while their node's key exists look like a deletion by hand, which delays their failover.
func TestTheNodeLeaseIsRevokedFirst(t *testing.T) {
	term := cluster.TermID(7)
	ids := []cluster.LeaseID{term.Lease(0), term.Lease(1), term.Lease(2)}
	store := revocationLog{revoked: make(chan cluster.LeaseID, len(ids))}
	if err := cluster.RevokeTerm(t.Context(), store, ids); err != nil || len(store.revoked) != len(ids) {
		t.Fatalf("%d of %d leases are revoked: %v", len(store.revoked), len(ids), err)
	}
	if order := []cluster.LeaseID{<-store.revoked, <-store.revoked, <-store.revoked}; order[0] != ids[0] {
		t.Errorf("revoked in the order %v; want %v first", order, ids[0])
	}
}

// A node that ends a term while it can still write revokes its leases immediately.
func TestALostTermRevokesItsLeases(t *testing.T) {
	t.Parallel()
	play(t, func(s *sim) {
		s.putAll(10)
		a := s.start("a")
		s.start("b")
		s.settle(5 * time.Second)
		time.Sleep(5 * time.Second)
		a.network(clustertest.Network{StallWatch: true})
		time.Sleep(9500 * time.Millisecond) // half a TTL of renewals, a trust window, and the time to close the term
		s.settle(2 * time.Second)
		s.require(s.counts()["a"] == 0, "the node with the silent watch still holds %d", s.counts()["a"])
	})
}

// suspendRunner takes a while to stop, and reports when it starts and returns.
type suspendRunner struct {
	rigRunner
	takes  time.Duration
	claims chan cluster.Claim
}

func (r suspendRunner) Run(ctx context.Context, c cluster.Claim) error {
	select {
	case r.claims <- c:
	default:
	}
	err := r.rigRunner.Run(ctx, c)
	time.Sleep(r.takes)
	return err
}

// runWithSuspend makes a node hold a resource and suspends its machine for 12 s, with a TTL of 8 s. It returns after
// how long the process had to exit, or 0 if it survived, and whether the resource runs afterwards.
func runWithSuspend(t *testing.T, outlive bool, stopTakes time.Duration) (exit time.Duration, runs bool) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1)
		claims := make(chan cluster.Claim, 1)
		var woke time.Time
		var exited atomic.Int64
		n := r.start("a", clustertest.Network{}, func(n *rigNode, cfg *cluster.Config) {
			cfg.SurvivesSuspension = outlive
			cfg.Runners["x"] = suspendRunner{rigRunner{r, n.name}, stopTakes, claims}
			cfg.Exit = func(error) { exited.CompareAndSwap(0, int64(time.Since(woke)+1)) }
		})
		c := <-claims
		time.Sleep(3 * time.Second)
		woke = time.Now()
		n.Jump(12 * time.Second)
		if err := c.Held.Err(); err == nil || !errors.Is(context.Cause(c.Held), cluster.ErrTrustEnded) {
			t.Errorf("who wakes up may still write: %v", err)
		}
		time.Sleep(10 * time.Second)
		exit, runs = time.Duration(exited.Load()), r.running("a") == 1
		r.end(n)
	})
	return exit, runs
}

// With SurvivesSuspension a program survives a suspend. Its runners return within the stop budget after it resumes, and
// its resources restart.
func TestProcessSurvivesASuspend(t *testing.T) {
	if exit, runs := runWithSuspend(t, true, 900*time.Millisecond); exit != 0 || !runs {
		t.Errorf("exit after %v; the resource is run again: %t", exit, runs)
	}
}

func TestStuckRunnerAfterASuspendEndsTheProcess(t *testing.T) {
	if exit, _ := runWithSuspend(t, true, 3*time.Second); exit < time.Second || exit > 1200*time.Millisecond {
		t.Errorf("exit after %v; a runner has a second", exit)
	}
}

// With a supervisor the process exits immediately, because a restart is quicker than stopping its runners.
func TestSuspendEndsASupervisedProcess(t *testing.T) {
	if exit, _ := runWithSuspend(t, false, 900*time.Millisecond); exit == 0 || exit > 200*time.Millisecond {
		t.Errorf("exit after %v", exit)
	}
}

// A runner's requests wait while the view is late, so that they don't delay the renewals further.
func TestStartsWaitWhileTheViewIsLate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, claims := newRig(t, 1), make(chan cluster.Claim, 1)
		n := r.start("a", clustertest.Network{}, func(n *rigNode, cfg *cluster.Config) {
			cfg.TTL, cfg.Runners["x"] = 30*time.Second, suspendRunner{rigRunner{r, n.name}, 0, claims}
		})
		defer r.end(n)
		held := (<-claims).Held
		timeRequest := func() time.Duration {
			began := time.Now()
			_ = limit.RepeatIfLate(held, func() error { return nil })
			return time.Since(began)
		}
		n.Adjust(func(net *clustertest.Network) { net.StallWatch = true })
		time.AfterFunc(9*time.Second, func() { n.Adjust(func(net *clustertest.Network) { net.StallWatch = false }) })
		time.Sleep(3 * time.Second)
		early := timeRequest()
		time.Sleep(3 * time.Second)
		if late := timeRequest(); early != 0 || late < 3*time.Second || late > 5*time.Second {
			t.Errorf("want a wait only after 5 s of a stall, and until its end; got %v after 3 s and %v after 6 s", early, late)
		}
	})
}

// slowError takes the loop as long as the errors of thousands of resources would.
type slowError struct{}

func (slowError) Error() string {
	time.Sleep(time.Second)
	return "slow"
}

type reportingRunner struct {
	rigRunner
	err error
}

func (r reportingRunner) Run(ctx context.Context, c cluster.Claim) error {
	c.Report(cluster.Condition{State: "backing_off", Err: r.err})
	return r.rigRunner.Run(ctx, c)
}

// A node whose scans take longer than their interval still keeps up with its watch, and keeps its leases.
func TestSlowScansLeaveTimeForTheWatch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1)
		n := r.start("a", clustertest.Network{}, func(n *rigNode, cfg *cluster.Config) {
			cfg.TTL, cfg.Runners["x"] = 30*time.Second, reportingRunner{rigRunner{r, n.name}, slowError{}}
			cfg.Observe = func(e cluster.Event) {
				if e.Type == cluster.Stuck {
					t.Errorf("want renewals, got %v", e.Err)
				}
			}
		})
		defer r.end(n)
		for i := 0; i < 600 && !t.Failed(); i++ {
			r.memory.Put(cluster.ResourcePath(cluster.Key{Kind: "other", ID: "busy"}), "{}")
			time.Sleep(200 * time.Millisecond)
		}
	})
}

func TestStaleViewIsReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 4)
		a, b := r.start("a", clustertest.Network{}), r.start("b", clustertest.Network{})
		expectFresh := func(when string) {
			t.Helper()
			if info, _ := a.loop.Cluster(t.Context()); info.Stale != nil || info.Held != 4 || a.loop.Stats().Stale != nil {
				t.Errorf("%s, %d are held and the view is stale: %v", when, info.Held, info.Stale)
			}
		}
		time.Sleep(10 * time.Second)
		expectFresh("at first")

		began := time.Now()
		a.Cut(true)
		time.Sleep(time.Minute)
		info, _ := a.loop.Cluster(t.Context())
		stale := a.loop.Stats().Stale
		if stale == nil || !stale.Stopped || stale.Since.After(began) || stale.Since.Before(began.Add(-time.Second)) {
			t.Errorf("a minute after %v, the gauges say %+v", began, stale)
		}
		if info.Stale == nil || info.Held != 0 || info.Nodes[0].State != "unknown" || info.Nodes[1].State != "unknown" {
			t.Errorf("the cluster is %+v", info)
		}
		resources, _ := a.loop.Resources(t.Context(), "", cluster.Key{}, 10)
		for _, resource := range resources {
			if resource.State != "unknown" {
				t.Errorf("%s is %s", resource.Key, resource.State)
			}
		}
		a.Cut(false)
		time.Sleep(30 * time.Second)
		expectFresh("afterwards")
		r.end(a, b)
	})
}

// A stall of 3.2 s stops nothing and is not reported, whenever it begins, and however small the leases are.
func TestAShortStallCostsNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1)
		a := r.start("a", clustertest.Network{}, func(_ *rigNode, c *cluster.Config) { c.ClaimsPerLease = cluster.MaxCommit })
		for i := range 10 {
			time.Sleep(5*time.Second + time.Duration(i)*110*time.Millisecond)
			r.memory.Stall(3200 * time.Millisecond)
			time.Sleep(3200 * time.Millisecond)
			if stale := a.loop.Stats().Stale; stale != nil {
				t.Error(stale)
			}
		}
		r.end(a)
		if runs := r.runs["r0"]; runs != 1 {
			t.Errorf("the resource was run %d times", runs)
		}
	})
}

// An election takes up to two election timeouts.
func TestTrustOutlastsALongElection(t *testing.T) {
	for _, election := range []time.Duration{2 * time.Second, 5 * time.Second} {
		synctest.Test(t, func(t *testing.T) {
			r := newRig(t, 1)
			r.memory.Adjust(func(s *clustertest.Settings) { s.MinTTL, s.Election = election*3/2, election })
			a := r.start("a", clustertest.Network{})
			time.Sleep(10400 * time.Millisecond)
			r.memory.ChangeLeader(2*election + 500*time.Millisecond)
			time.Sleep(time.Minute)
			r.end(a)
			if runs := r.runs["r0"]; runs != 1 {
				t.Errorf("under an election timeout of %v the resource was run %d times", election, runs)
			}
		})
	}
}
