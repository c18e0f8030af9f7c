package cluster_test

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/cluster/clustertest"
)

func slowAnswers() clustertest.Network {
	return clustertest.Network{Answer: clustertest.Span{Min: time.Second, Max: time.Second}}
}

// Answers take a second, and then nothing is renewed: the ledger sees whether that second was trusted, after many
// renewals and after none, on leases whose trust comes from their grants.
func TestTrustCountsFromTheRequest(t *testing.T) {
	t.Run("renewals", func(t *testing.T) {
		play(t, func(s *sim) {
			s.putAll(5)
			a := s.start("a")
			s.settle(5 * time.Second)
			a.network(slowAnswers())
			time.Sleep(10 * time.Second)
			s.require(len(s.missing()) == 0, "slow answers ended runners: %v", s.missing())
			a.client.Adjust(func(n *clustertest.Network) { n.CutRequests = true }) // what was asked is answered
			time.Sleep(10 * time.Second)
			s.check()
		})
	})
	t.Run("grants", func(t *testing.T) {
		play(t, func(s *sim) {
			s.putAll(2500)
			w := &tamper{renew: func(id cluster.LeaseID) bool { return number(id) <= 2 }}
			s.start("a", tampered(w)).network(slowAnswers())
			time.Sleep(20 * time.Second)
			s.require(len(s.events("a", cluster.LostLease)) > 0, "nothing was claimed on a lease that was not renewed")
		})
	})
}

// One lease is not renewed while all others are: what is on it ends in time, and goes on at once on another lease.
func TestALeaseLostAloneEndsWhatIsOnIt(t *testing.T) {
	t.Parallel()
	play(t, func(s *sim) {
		s.putAll(5)
		w := &tamper{}
		a := s.start("a", tampered(w))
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
		_, stands := s.memory.TimeToLive(claim.Lease)
		s.require(!stands, "the lost lease was not revoked")
		s.require(!s.ledger.isDead(a.process) && len(s.events("a", cluster.TermEnded)) == 0, "the process ended for one lease")
		s.settle(20 * time.Second)
	})
}

// A runner that does not return takes its process with it before others may have what it held.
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

// A loop that hangs lets go, since it would not hear that something is to be stopped.
func TestAHangingLoopLetsGo(t *testing.T) {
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
		time.Sleep(20 * time.Second)
		s.require(s.counts()["a"] == 0, "the node that hangs still holds %d", s.counts()["a"])
		s.settle(0)
		a.unblock()
		time.Sleep(20 * time.Second)
		s.balanced([]string{"a", "b"})
	})
}

// A node that is told nothing new lets go, though it can renew and write.
func TestASilentWatchLetsGo(t *testing.T) {
	t.Parallel()
	play(t, func(s *sim) {
		s.putAll(10)
		a := s.start("a")
		s.start("b")
		s.settle(5 * time.Second)
		time.Sleep(10 * time.Second)
		a.network(clustertest.Network{StallWatch: true})
		for key, p := range s.ledger.heldBy() {
			if p == a.process {
				s.remove(key)
				break
			}
		}
		time.Sleep(20 * time.Second)
		s.settle(0)
		s.require(s.counts()["a"] == 0, "the node that is told nothing still holds %d", s.counts()["a"])
	})
}

// When a machine is lost, its node's key goes first. Claims that went before it would rest, as nobody could tell that
// from an operator's doing. Which of two leases that end together goes first is drawn, so several seeds are played.
func TestANodesKeyGoesBeforeItsClaims(t *testing.T) {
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

// byExpiry has a node wait until the store has deleted what another one held.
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

// A node that ends a term while it can still write gives everything back at once.
func TestALostTermRevokesItsLeases(t *testing.T) {
	t.Parallel()
	play(t, func(s *sim) {
		s.putAll(10)
		a := s.start("a")
		s.start("b")
		s.settle(5 * time.Second)
		time.Sleep(5 * time.Second)
		a.network(clustertest.Network{StallWatch: true})
		time.Sleep(9500 * time.Millisecond) // half a TTL of renewals, a window, and what ending takes
		s.settle(2 * time.Second)
		s.require(s.counts()["a"] == 0, "the node that is told nothing still holds %d", s.counts()["a"])
	})
}
