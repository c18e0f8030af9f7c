package cluster_test

import (
	"context"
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

// A node with a lagging watch bids in small batches, or the lag would grow until it lost its term. It still bids, or
// its resources would stay unheld.
func TestLaggingNodeBidsInSmallBatches(t *testing.T) {
	requireThrottledBids(t, clustertest.Network{Watch: always(3 * time.Second)})
}

// A node soon reduces its concurrent bids on an overloaded store, because more would also delay renewals.
func TestOverloadedStoreGetsFewerBids(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 20_000)
		var flying, most atomic.Int64
		w := &faultyStore{}
		w.commit = func(ctx context.Context, ops []cluster.Op) (cluster.Answer, error) {
			n := flying.Add(1)
			defer flying.Add(-1)
			if isBid(ops[0]) {
				most.Store(max(most.Load(), n))
			}
			time.Sleep(time.Duration(n) * 500 * time.Millisecond)
			return w.Store.Commit(ctx, ops)
		}
		a := r.start("a", clustertest.Network{}, func(_ *rigNode, cfg *cluster.Config) { withFaultyStore(w)(cfg) })
		time.Sleep(10 * time.Second)
		most.Store(0)
		time.Sleep(10 * time.Second)
		if n := most.Load(); n == 0 || n > 6 {
			t.Errorf("%d Commits were under way at a time", n)
		}
		r.end(a)
	})
}

// A store with high but constant latency gets the full number of concurrent bids.
func TestHighLatencyStoreGetsFullConcurrency(t *testing.T) {
	long.SkipUnlessLong(t)
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 5000)
		a := r.start("a", clustertest.Network{Answer: always(300 * time.Millisecond)})
		time.Sleep(10 * time.Second)
		if n := r.running("a"); n != 5000 {
			t.Errorf("%d of 5000 resources run after 10 s", n)
		}
		r.end(a)
	})
}

// A node's other writes don't keep it from bidding.
func TestABusyNodeStillBids(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 0)
		for i := range 400 {
			r.memory.Put(cluster.ResourcePath(cluster.Key{Kind: "x", ID: fmt.Sprintf("bad%d", i)}), `{"broken":true}`)
		}
		a := r.start("a", clustertest.Network{Answer: always(300 * time.Millisecond)})
		time.Sleep(time.Minute)
		for i := range 1000 {
			r.memory.Put(cluster.ResourcePath(rigKey(i)), "{}")
		}
		time.Sleep(10 * time.Second)
		if n := r.running("a"); n != 1000 {
			t.Errorf("%d of 1000 resources run after 10 s", n)
		}
		r.end(a)
	})
}

func always(d time.Duration) clustertest.Span { return clustertest.Span{Min: d, Max: d} }

// requireThrottledBids makes a node bid for many resources over network, and checks that it does so in small steps.
func requireThrottledBids(t *testing.T, network clustertest.Network) {
	synctest.Test(t, func(t *testing.T) {
		const resources = 1000
		r := newRig(t, 0)
		var mu sync.Mutex
		var most, burst int
		var began time.Time
		node := r.start("a", network, func(_ *rigNode, cfg *cluster.Config) {
			cfg.Observe = func(e cluster.Event) {
				if e.Type != cluster.BidsSent {
					return
				}
				mu.Lock()
				defer mu.Unlock()
				if e.Time.Sub(began) >= time.Second {
					began, burst = e.Time, 0
				}
				burst += e.Count
				most = max(most, burst)
			}
		})
		time.Sleep(10 * time.Second) // until the initial listing is no longer fresh
		for i := range resources {
			r.memory.Put(cluster.ResourcePath(rigKey(i)), "{}")
		}
		time.Sleep(30 * time.Second)
		if n := r.running("a"); n != resources {
			t.Errorf("%d of %d resources run after 30 s", n, resources)
		}
		r.end(node)
		if most > 2*cluster.MaxCommit {
			t.Errorf("%d bids within a second", most)
		}
	})
}

// Slow responses that arrive within the trust window cost no term. Each round of renewals receives its own responses,
// however many rounds overlap.
func TestLateResponsesCount(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 10)
		node := r.start("a", clustertest.Network{}, func(_ *rigNode, cfg *cluster.Config) {
			cfg.Observe = func(e cluster.Event) {
				if e.Type == cluster.TermEnded && e.Reason != "leaving" {
					t.Errorf("a term ended: %s, %v", e.Reason, e.Err)
				}
			}
		})
		time.Sleep(5 * time.Second)
		node.Adjust(func(net *clustertest.Network) { net.Answer = always(2500 * time.Millisecond) })
		time.Sleep(time.Minute)
		if n := r.running("a"); n != 10 {
			t.Errorf("%d of 10 resources run", n)
		}
		node.Adjust(func(net *clustertest.Network) { net.Answer = clustertest.Span{} })
		r.end(node)
	})
}

// retryingStore retries renewals until the round ends, as lease.Store does. It gets no response for most of the round.
type retryingStore struct {
	cluster.Store
	mu   sync.Mutex
	late time.Duration
}

func (s *retryingStore) Renew(ctx context.Context, ids []cluster.LeaseID, urgency cluster.Urgency, ack func(cluster.Ack)) error {
	s.mu.Lock()
	late := s.late
	s.mu.Unlock()
	if late > 0 {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(late):
		}
	}
	return s.Store.Renew(ctx, ids, urgency, ack)
}

// A node's watch is silent, and its renewals succeed late in their rounds. It must have stopped its runner when others
// take its claim, 5/4 of a TTL after an operator has deleted it.
func TestSilentNodeStopsInTime(t *testing.T) {
	for _, ttl := range []time.Duration{8 * time.Second, 60 * time.Second} {
		t.Run(ttl.String(), func(t *testing.T) {
			play(t, func(s *sim) {
				s.checker.deletionGrace = ttl * 5 / 4
				s.put(resource(0), "{}")
				w := &retryingStore{}
				long := func(cfg *cluster.Config) { cfg.TTL = ttl }
				a := s.start("a", long, func(cfg *cluster.Config) { w.Store, cfg.Store = cfg.Store, w })
				time.Sleep(5 * time.Second)
				s.start("b", long)
				time.Sleep(5 * time.Second)
				s.memory.Put(cluster.CordonPath("a"), "{}")
				time.Sleep(time.Second)
				w.mu.Lock()
				w.late = cluster.TrustWindow(ttl, time.Second, time.Second) - 700*time.Millisecond
				w.mu.Unlock()
				a.network(clustertest.Network{StallWatch: true})
				s.checker.editClaims(func() []cluster.Key {
					s.memory.Delete(cluster.ClaimPath(resource(0)))
					return []cluster.Key{resource(0)}
				})
				time.Sleep(3 * ttl)
			})
		})
	}
}
