package cluster_test

import (
	"context"
	"encoding/json"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/cluster/clustertest"
	"github.com/drm-cluster/drm/internal/testing/long"
)

// The backoff after a failure continues when the resource moves, and then ends.
func TestBackoffOfAnEarlierHolderEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1)
		spec, _ := r.memory.Get(cluster.ResourcePath(rigKey(0)))
		status, err := json.Marshal(cluster.Status{
			Node: "b", Epoch: 1, State: "failed", Error: "broken", Attempts: 3,
			NextTry: time.Now().Add(20 * time.Second), SpecRev: spec.Rev,
		})
		if err != nil {
			t.Fatal(err)
		}
		r.memory.Put(cluster.StatusPath(rigKey(0)), string(status))
		a := r.start("a", clustertest.Network{})
		time.Sleep(15 * time.Second)
		if r.running("a") != 0 {
			t.Error("the pause ended with its holder")
		}
		time.Sleep(10 * time.Second)
		if r.running("a") != 1 {
			t.Error("the resource isn't run, though the pause is over")
		}
		r.end(a)
	})
}

// A node with a slow watch announces each new intake lease only once.
func TestIntakeIsRenewedOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 4000)
		a := r.start("a", clustertest.Network{})
		time.Sleep(5 * time.Second)
		b := r.start("b", clustertest.Network{Watch: clustertest.Span{Min: time.Second, Max: time.Second}})
		time.Sleep(20 * time.Second)
		if n := r.running("b"); n != 2000 {
			t.Errorf("b runs %d; want 2000", n)
		}
		// the shortest lease, the node lease, one for bids, and one per thousand hand-offs
		if n := b.callCount("grant"); n > 7 {
			t.Errorf("b asked for %d leases", n)
		}
		r.end(a, b)
	})
}

// A leaving node's watch lags. Its hand-offs use up credit until its view shows them.
func TestAnIntakeLeaseTakesNoMoreThanItsQuota(t *testing.T) {
	long.SkipUnlessLong(t)
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 6000)
		lag := clustertest.Network{Watch: clustertest.Span{Min: 50 * time.Millisecond, Max: 50 * time.Millisecond}}
		a := r.start("a", lag)
		r.await("a", 6000)
		b := r.start("b", lag)
		time.Sleep(time.Second)
		a.leave()
		for r.running("b") < 6000 {
			time.Sleep(5 * time.Millisecond)
			claims := map[cluster.LeaseID]int{}
			for _, claim := range r.memory.List("claims/") {
				claims[claim.Lease]++
				if claims[claim.Lease] > 1000 {
					t.Fatalf("lease %s has more than 1,000 claims", claim.Lease)
				}
			}
		}
		r.end(b)
	})
}

func TestRefusedRevokeIsRetriedWithBackoff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 10)
		broken := make(chan struct{})
		a := r.start("a", clustertest.Network{}, func(n *rigNode, _ *cluster.Config) {
			n.refuse = func(op string) error {
				select {
				case <-broken:
				default:
					return nil
				}
				if op != "revoke" {
					return nil
				}
				time.Sleep(time.Millisecond) // virtual time
				return fmt.Errorf("no permission: %w", cluster.ErrRefused)
			}
		})
		time.Sleep(5 * time.Second)
		close(broken)
		claim, _ := r.memory.Get(cluster.ClaimPath(rigKey(0)))
		r.memory.RevokeLease(claim.Lease)
		time.Sleep(2 * time.Second)
		a.callCount("revoke")
		time.Sleep(10 * time.Second)
		if n := a.callCount("revoke"); n == 0 || n > 50 {
			t.Errorf("a lease was revoked %d times in 10 s; want each 250 ms", n)
		}
		r.end(a)
	})
}

// Each attempt to join lists everything.
func TestJoiningAFullStoreBacksOff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 10)
		r.memory.Adjust(func(s *clustertest.Settings) { s.Full = true })
		a := r.start("a", clustertest.Network{})
		time.Sleep(5 * time.Minute)
		if n := a.callCount("follow"); n < 30 || n > 120 {
			t.Errorf("the range was listed %d times in five minutes", n)
		}
		r.memory.Adjust(func(s *clustertest.Settings) { s.Full = false })
		time.Sleep(12 * time.Second)
		if n := r.running("a"); n != 10 {
			t.Errorf("a runs %d of 10 when the store has room again", n)
		}
		r.end(a)
	})
}

// An intake lease is granted while the node's key is being deleted, so the response arrives after the term has ended.
func TestALeaseGrantedAfterTheEndOfItsTerm(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 10)
		asked, gate := make(chan struct{}), make(chan struct{})
		var once sync.Once
		var closed atomic.Bool
		a := r.start("a", clustertest.Network{}, func(n *rigNode, _ *cluster.Config) {
			n.granted = func() {
				if closed.Load() {
					once.Do(func() { close(asked) })
					<-gate
				}
			}
		})
		time.Sleep(5 * time.Second)
		closed.Store(true)
		var node cluster.Node
		record, _ := r.memory.Get(cluster.NodePath("a"))
		if err := json.Unmarshal(record.Value, &node); err != nil {
			t.Fatal(err)
		}
		r.memory.RevokeLease(node.Intake.Lease)
		<-asked
		r.memory.Delete(cluster.NodePath("a"))
		time.Sleep(100 * time.Millisecond)
		close(gate)
		time.Sleep(20 * time.Second)
		if n := r.running("a"); n != 10 {
			t.Errorf("a runs %d of 10 in its next term", n)
		}
		r.end(a)
	})
}

// The last valid spec keeps running after its holder is lost, even if the newest isn't JSON.
func TestTheLastGoodSpecOutlivesItsHolder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 2)
		a, b := r.start("a", clustertest.Network{}), r.start("b", clustertest.Network{})
		time.Sleep(5 * time.Second)
		r.memory.Put(cluster.ResourcePath(rigKey(0)), "no JSON")
		r.memory.Put(cluster.ResourcePath(rigKey(1)), "no JSON")
		time.Sleep(5 * time.Second)
		if n := r.running("a") + r.running("b"); n != 2 {
			t.Errorf("%d run on after they were spoilt; want 2", n)
		}
		a.quit()
		time.Sleep(20 * time.Second)
		if n := r.running("b"); n != 2 {
			t.Errorf("b runs %d; want both, by their last good specs", n)
		}
		r.end(b)
	})
}

// The store is so slow that trust in a lease expires before the grant returns. The supervisor must not get a deadline
// in the past, or it would repeatedly kill a process that holds nothing. The node joins once the store recovers.
func TestLeaseGrantedTooLateIsDiscarded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1)
		store := &lateGrants{}
		store.late.Store(true)
		n := r.start("a", clustertest.Network{}, func(n *rigNode, cfg *cluster.Config) {
			store.Store, cfg.Store = n, store
			cfg.ReportLeases = func(report cluster.LeaseReport) {
				if late := n.Clock().Sub(report.Deadline); report.Deadline != 0 && late > 0 {
					t.Errorf("the supervisor hears of a deadline that passed %v ago", late)
				}
			}
		})
		time.Sleep(30 * time.Second)
		store.late.Store(false)
		time.Sleep(40 * time.Second)
		if r.running("a") != 1 {
			t.Errorf("%d resources run, want 1", r.running("a"))
		}
		r.end(n)
	})
}

// A fenced node writes to a store that may not respond. Its supervisor must first learn that nothing runs any more, or
// it would kill the process at the deadline.
func TestAFencedNodeIsNotKilled(t *testing.T) {
	for name, fault := range map[string]func(*rigNode){
		"cut off": func(n *rigNode) { n.Cut(true) },
		"cut off after its renewals have ended": func(n *rigNode) {
			n.Adjust(func(net *clustertest.Network) { net.StallWatch = true })
			time.Sleep(5 * time.Second)
			n.Cut(true)
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newRig(t, 2)
				var deadline atomic.Int64
				n := r.start("a", clustertest.Network{}, func(_ *rigNode, cfg *cluster.Config) {
					cfg.ReportLeases = func(report cluster.LeaseReport) { deadline.Store(int64(report.Deadline)) }
				})
				time.Sleep(10 * time.Second)
				fault(n)
				for range 200 {
					time.Sleep(100 * time.Millisecond)
					if at := cluster.Instant(deadline.Load()); at != 0 && n.Clock() > at {
						t.Errorf("the supervisor's deadline has passed while %d resources run", r.running("a"))
						break
					}
				}
				if r.running("a") != 0 {
					t.Error("the node was not fenced")
				}
				r.end(n)
			})
		})
	}
}

// lateGrants delays the response to each grant, except that of the shortest lease, which measures the election timeout.
type lateGrants struct {
	cluster.Store
	late atomic.Bool
}

func (l *lateGrants) Grant(ctx context.Context, id cluster.LeaseID, ttl time.Duration) (time.Duration, error) {
	granted, err := l.Store.Grant(ctx, id, ttl)
	if l.late.Load() && ttl > time.Second {
		time.Sleep(5500 * time.Millisecond)
	}
	return granted, err
}

// With a long election timeout, no read confirms a leader for a long time after one is lost. The store still grants a
// long enough TTL unchanged, so the node must detect the timeout another way and use a larger margin.
func TestALongElectionTimeoutIsNoticed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1)
		const election = 5 * time.Second
		r.memory.Adjust(func(s *clustertest.Settings) { s.MinTTL = election * 3 / 2 })
		var ttl, margin atomic.Int64
		a := r.start("a", clustertest.Network{}, func(_ *rigNode, c *cluster.Config) {
			c.TTL = 8 * time.Second
			c.Observe = func(e cluster.Event) {
				if e.Type == cluster.TermStarted {
					ttl.Store(int64(e.TTL))
					margin.Store(int64(e.Margin))
				}
			}
		})
		time.Sleep(10 * time.Second)
		if got := time.Duration(ttl.Load()); got <= 8*time.Second {
			t.Errorf("the TTL is %v, which leaves nothing after the margin", got)
		}
		if got := time.Duration(margin.Load()); got < 2*election+time.Second {
			t.Errorf("the margin is %v; want two elections of %v and the stop budget", got, election)
		}
		if n := len(r.memory.Leases()); n > 3 {
			t.Errorf("%d leases are left; want that of the node, one for bids and one for hand-offs", n)
		}
		r.end(a)
	})
}

// If a node's intake lease is gone while its key exists, a resource meant for it keeps running on its holder until that
// node announces another lease.
func TestNothingIsHandedToALeaseThatIsGone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSim(t, 5)
		s.start("a")
		b := s.start("b")
		time.Sleep(5 * time.Second)
		s.memory.Put(cluster.CordonPath("b"), "{}")
		s.putAll(20)
		s.settle(10 * time.Second)
		record, _ := s.memory.Get(cluster.NodePath("b"))
		var node cluster.Node
		if err := json.Unmarshal(record.Value, &node); err != nil {
			t.Fatal(err)
		}
		slow(b, time.Second)
		s.memory.Delete(cluster.CordonPath("b"))
		time.Sleep(1900 * time.Millisecond)
		s.memory.RevokeLease(node.Intake.Lease)
		time.Sleep(2 * time.Second)
		s.require(len(s.events("a", cluster.Stopped)) > 0, "a has not tried")
		s.require(len(s.missing()) == 0, "%v", s.missing())
		s.require(len(s.events("a", cluster.HandedOff)) == 0, "b has named another lease already: the test shows nothing")
		slow(b, 0)
		time.Sleep(40 * time.Second)
		s.require(len(s.missing()) == 0, "%v", s.missing())
		s.requireBalanced([]string{"a", "b"})
		s.end()
	})
}
