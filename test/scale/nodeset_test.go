//go:build linux && e2e

package scale

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/node"
	"github.com/drm-cluster/drm/lease"
)

// nodeSet runs the nodes of a cluster in this process, and collects their events. Their runners only wait, so the
// measurements show the cost of holding resources.
type nodeSet struct {
	s     *stage
	group sync.WaitGroup

	mu      sync.Mutex
	changed *sync.Cond
	stats   nodeStats
	runs    map[cluster.Key]string // the node of each running resource
	held    map[string]int         // running resources per node
	ready   int                    // nodes that have registered
}

// nodeStats counts the nodes' events since the last reset.
type nodeStats struct {
	firstGoneAt, lastStartAt time.Time // of the first NodeGone event, and the last Started event
	started                  int
	handOffs                 int
	bidsWon, bidsLost        int
	leasesLost, termsLost    int
	problems                 []string
	renewals                 []time.Duration
}

func newNodeSet(s *stage) *nodeSet {
	c := &nodeSet{s: s, runs: map[cluster.Key]string{}, held: map[string]int{}}
	c.changed = sync.NewCond(&c.mu)
	s.t.Cleanup(c.group.Wait)
	return c
}

// member is one node of a nodeSet.
type member struct {
	*node.Node
	id    string
	leave context.CancelFunc
	ended chan struct{}
}

// start starts a node and doesn't wait for it.
func (c *nodeSet) start(id string) *member {
	c.s.t.Helper()
	ctx, leave := context.WithCancel(context.Background())
	m := &member{id: id, leave: leave, ended: make(chan struct{})}
	var err error
	m.Node, err = node.Open(ctx, node.Config{
		Self: cluster.Node{ID: id}, Etcd: lease.Config{Endpoints: c.s.etcd.Endpoints(), Prefix: prefix, Observe: c.observeRequest},
		SkipCheck: true, TTL: *ttl, Log: slog.New(slog.DiscardHandler), Observe: c.observe,
	})
	c.s.must(err)
	m.Handle("nothing", idleKind{c, id})
	c.s.t.Cleanup(func() { m.crash(); <-m.ended })
	c.group.Go(func() {
		defer close(m.ended)
		if err := m.Run(ctx); err != nil {
			c.s.t.Errorf("node %s: %v", id, err)
		}
	})
	return m
}

// crash closes a node without hand-offs. Its leases are revoked immediately, so that failover waits for no TTL.
func (m *member) crash() { go func() { _ = m.Close() }() }

func (c *nodeSet) observeRequest(op string, took time.Duration, err error) {
	if op != "renew" || errors.Is(err, lease.ErrClosed) {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.stats.renewals = append(c.stats.renewals, took)
}

func (c *nodeSet) observe(e cluster.Event) {
	c.mu.Lock()
	defer c.mu.Unlock()
	t := &c.stats
	switch e.Type {
	case cluster.NodeGone:
		if t.firstGoneAt.IsZero() {
			t.firstGoneAt = e.Time
		}
	case cluster.TermStarted:
		c.ready++
	case cluster.TermEnded:
		c.ready--
		if e.Reason != "leaving" {
			t.termsLost++
			t.recordProblem(e)
		}
	case cluster.Stuck:
		t.recordProblem(e)
	case cluster.BidWon:
		t.bidsWon++
	case cluster.BidLost:
		t.bidsLost++
	case cluster.HandedOff:
		t.handOffs++
	case cluster.LostLease:
		t.leasesLost++
		t.recordProblem(e)
	case cluster.Started:
		t.started++
		t.lastStartAt = e.Time
	default:
		return
	}
	c.changed.Broadcast()
}

// recordProblem keeps the first ten problem events for the log.
func (t *nodeStats) recordProblem(e cluster.Event) {
	if len(t.problems) < 10 {
		t.problems = append(t.problems, fmt.Sprintf("%s %s %s %v", e.Time.Format("05.000"), e.Type, e.Reason, e.Err))
	}
}

// resetStats clears the statistics.
func (c *nodeSet) resetStats() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.stats = nodeStats{}
}

// snapshot returns a copy of the statistics, with the renewal times sorted.
func (c *nodeSet) snapshot() nodeStats {
	c.mu.Lock()
	defer c.mu.Unlock()
	t := c.stats
	t.renewals = slices.Sorted(slices.Values(t.renewals))
	return t
}

// await waits until holds returns true. It calls holds with c.mu held, after every event.
func (c *nodeSet) await(what string, holds func() bool) {
	c.s.t.Helper()
	stop := context.AfterFunc(c.s.ctx, c.changed.Broadcast)
	defer stop()
	c.mu.Lock()
	defer c.mu.Unlock()
	for !holds() {
		if c.s.ctx.Err() != nil {
			c.s.t.Fatalf("waiting for %s: %v; %d run, the tally is %+v", what, c.s.ctx.Err(), len(c.runs), c.stats)
		}
		c.changed.Wait()
	}
}

// awaitRunning waits until the given numbers of resources are running and nodes are registered.
func (c *nodeSet) awaitRunning(resources, nodes int) {
	c.s.t.Helper()
	c.await("all to run", func() bool { return len(c.runs) == resources && c.ready == nodes })
}

// awaitBalance is like awaitRunning, but also waits until the nodes' shares differ by at most one.
func (c *nodeSet) awaitBalance(resources, nodes int) {
	c.s.t.Helper()
	c.await("an even spread", func() bool {
		least, most := resources, 0
		for _, n := range c.held {
			least, most = min(least, n), max(most, n)
		}
		return len(c.runs) == resources && c.ready == nodes && len(c.held) == nodes && most-least <= 1
	})
}

func percentile(sorted []time.Duration, share float64) time.Duration {
	if len(sorted) == 0 {
		return 0
	}
	return sorted[min(int(share*float64(len(sorted))), len(sorted)-1)]
}

// idleKind is a kind whose runner only waits. It fails the test if a resource runs twice.
type idleKind struct {
	c    *nodeSet
	node string
}

func (idleKind) Check(json.RawMessage) error { return nil }

func (n idleKind) Run(ctx context.Context, claim cluster.Claim) error {
	n.c.recordStart(claim.Key, n.node)
	<-ctx.Done()
	n.c.recordStop(claim.Key, n.node)
	return nil
}

func (c *nodeSet) recordStart(key cluster.Key, node string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if other, twice := c.runs[key]; twice {
		c.s.t.Errorf("%s runs on %s and on %s", key, other, node)
	}
	c.runs[key] = node
	c.held[node]++
	c.changed.Broadcast()
}

func (c *nodeSet) recordStop(key cluster.Key, node string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.runs, key)
	c.held[node]--
	if c.held[node] == 0 {
		delete(c.held, node)
	}
	c.changed.Broadcast()
}
