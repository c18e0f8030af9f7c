// Package benchmark has the code that test/bench and "drm bench" share: in-process nodes on a real etcd, whose runners
// are idle, and a ledger in which the runners record their starts and stops.
//
//	Scratch ──keys on leases──▶ etcd ◀── Cluster (nodes: cluster.Loop on lease.Store)
//	   │                                    │ runners
//	   └─ Puts: etcd's own client           └─▶ Ledger: claims a second, takeovers, gaps, moves
//
// The package measures only drm's coordination: runners open no connections. All nodes share one process and one clock,
// so the figures reflect claims, plans and etcd, not the network between machines.
//
// Every key is written on a lease, so etcd is left clean however this process exits.
package benchmark

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/node"
	"github.com/drm-cluster/drm/lease"
)

// Cluster is a set of nodes inside this process. It is not safe for concurrent use. Call Close when done.
type Cluster struct {
	*Ledger
	Etcd    lease.Config
	TTL     time.Duration // the nodes' TTL; 0 means drm's default
	Renewed Latencies     // how long each round of renewals took

	nodes []*member

	mu         sync.Mutex
	firstBidAt time.Time
	lostBids   int
	goneAt     map[string]time.Time // when each node's death was first seen by another node
	firstTerm  cluster.Event        // the first TermStarted event
	terms      int                  // terms started so far
	lostTerms  int                  // terms that ended other than by a graceful shutdown
}

// NewCluster returns a cluster without nodes.
func NewCluster(etcd lease.Config, ttl time.Duration) *Cluster {
	return &Cluster{Ledger: NewLedger(), Etcd: etcd, TTL: ttl, goneAt: map[string]time.Time{}}
}

// member is one node of a Cluster.
type member struct {
	*node.Node
	id      string
	store   *lease.Store // a second connection, on which the node's term is ended as a supervisor would
	stopRun context.CancelFunc
	ended   chan struct{}

	mu     sync.Mutex
	leases cluster.LeaseReport
}

// Start starts a node that runs resources of kind Kind, and doesn't wait for it to join. Only self.ID is required.
func (c *Cluster) Start(self cluster.Node) error { return c.startNode(self, Kind) }

// Watch starts a node that watches the whole cluster but holds nothing, because it runs another kind.
func (c *Cluster) Watch(id string) error { return c.startNode(cluster.Node{ID: id}, "other") }

// startNode opens a node with an idle runner for kind, and runs it in the background.
func (c *Cluster) startNode(self cluster.Node, kind string) error {
	cfg := c.Etcd
	cfg.Observe = func(op string, took time.Duration, err error) {
		if op == "renew" {
			c.Renewed.Add(took)
		}
	}
	store, err := lease.Open(c.Etcd)
	if err != nil {
		return err
	}
	n := &member{id: self.ID, store: store, ended: make(chan struct{})}
	ctx, stopRun := context.WithCancel(context.Background())
	n.stopRun = stopRun
	n.Node, err = node.Open(ctx, node.Config{
		Self: cluster.Node{ID: self.ID, Zone: self.Zone, Labels: self.Labels, Capacity: self.Capacity, Weight: self.Weight},
		Etcd: cfg, SkipCheck: true, TTL: c.TTL, DrainTimeout: time.Minute, Log: slog.New(slog.DiscardHandler),
		NewLeaseReporter: func(*slog.Logger) func(cluster.LeaseReport) { return n.recordLeases }, Observe: c.observe,
	})
	if err != nil {
		stopRun()
		return errors.Join(err, store.Close())
	}
	n.Handle(kind, idleRunner{c.Ledger})
	c.nodes = append(c.nodes, n)
	go func() {
		defer close(n.ended)
		_ = n.Run(ctx) // a node that fails to join shows as one that holds nothing
	}()
	return nil
}

// recordLeases stores the node's latest report of its leases, in place of a supervisor.
func (m *member) recordLeases(report cluster.LeaseReport) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if report.Named > 0 { // after its store was closed, a node may begin a term without any lease
		m.leases = report
	}
}

// observe records the cluster events that the measurements use.
func (c *Cluster) observe(e cluster.Event) {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch e.Type {
	case cluster.BidsSent:
		if c.firstBidAt.IsZero() {
			c.firstBidAt = e.Time
		}
	case cluster.BidLost:
		c.lostBids++
	case cluster.NodeGone:
		if c.goneAt[e.Node].IsZero() {
			c.goneAt[e.Node] = e.Time
		}
	case cluster.TermStarted:
		if c.firstTerm.Type == "" {
			c.firstTerm = e
		}
		c.terms++
	case cluster.TermEnded:
		if e.Reason != "leaving" && !errors.Is(e.Err, lease.ErrClosed) { // Crash causes ErrClosed
			c.lostTerms++
		}
	}
}

// Terms returns how many terms have started. A node starts its term once it has listed the cluster.
func (c *Cluster) Terms() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.terms
}

// Lost returns the number of bids lost so far.
func (c *Cluster) Lost() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.lostBids
}

// TermsLost returns how many terms ended unexpectedly.
func (c *Cluster) TermsLost() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.lostTerms
}

// Term returns the TTL that etcd granted, and the safety margin that nodes subtract from it.
func (c *Cluster) Term() (ttl, margin time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.firstTerm.TTL, c.firstTerm.Margin
}

// Filled starts nodes and waits until they run the given number of resources. It returns the time from the first bid to
// the last start.
func (c *Cluster) Filled(ctx context.Context, resources int, nodes ...cluster.Node) (time.Duration, error) {
	for _, self := range nodes {
		if err := c.Start(self); err != nil {
			return 0, err
		}
	}
	if err := c.Wait(ctx, func(now Now) bool { return now.Running == resources }); err != nil {
		return 0, err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return latestStart(c.Since(0)).Sub(c.firstBidAt), nil
}

// Crash simulates the crash of a node's worker: nothing is handed off, and the node's term is marked as ended, as its
// supervisor would. Crash waits for the failover. It returns the number of resources that the node held, and the time
// from when another node first saw the crash to the last start.
func (c *Cluster) Crash(ctx context.Context, id string) (held int, took time.Duration, err error) {
	n := c.detachNode(id)
	held, before := c.Held(id), c.Ever()
	running := 0
	for _, other := range c.nodes {
		running += c.Held(other.id)
	}
	defer func() { err = errors.Join(err, n.close(ctx)) }()
	if err := n.crash(ctx); err != nil {
		return 0, 0, err
	}
	if err := c.Wait(ctx, func(now Now) bool { return now.Running == running+held && now.Ever >= before+held }); err != nil {
		return 0, 0, err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return held, latestStart(c.Since(before)).Sub(c.goneAt[id]), nil
}

// Fullest returns the ID of the node that holds the most resources.
func (c *Cluster) Fullest() (id string) {
	most := -1
	for _, n := range c.nodes {
		if held := c.Held(n.id); held > most {
			id, most = n.id, held
		}
	}
	return id
}

// Leave shuts a node down gracefully, and returns when it has left. The last resources may not have started elsewhere
// yet.
func (c *Cluster) Leave(ctx context.Context, id string) error { return c.detachNode(id).close(ctx) }

// Close stops all nodes without hand-offs, and waits for their runners to return.
func (c *Cluster) Close(ctx context.Context) error {
	var errs []error
	abortNodes(c.nodes...)
	for _, n := range c.nodes {
		errs = append(errs, n.close(ctx))
	}
	c.nodes = nil
	return errors.Join(errs...)
}

// abortNodes closes nodes concurrently, without hand-offs.
func abortNodes(nodes ...*member) {
	var closing sync.WaitGroup
	defer closing.Wait()
	for _, n := range nodes {
		closing.Go(func() { _ = n.Node.Close() }) // member.close revokes any leases that remain
	}
}

// detachNode removes a node from the cluster's list and returns it. It panics if id is unknown.
func (c *Cluster) detachNode(id string) *member {
	for i, n := range c.nodes {
		if n.id == id {
			c.nodes = append(c.nodes[:i:i], c.nodes[i+1:]...)
			return n
		}
	}
	panic(fmt.Sprintf("end node %s: there is no such node", id))
}

// crash stops the node's runners, and then ends its term as its supervisor would.
func (m *member) crash(ctx context.Context) error {
	if err := m.Etcd().Close(); err != nil { // so that the node can't revoke its leases, as a dead process can't
		return err
	}
	m.stopRun()
	abortNodes(m)
	return cluster.EndTerm(ctx, m.store, m.lastLeases(), "it was ended for a measurement", 0)
}

// lastLeases returns the node's latest report of its leases.
func (m *member) lastLeases() cluster.LeaseReport {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.leases
}

// close shuts the node down, waits for it, and then revokes every lease that it ever reported.
// That includes a lease whose grant was interrupted, which would otherwise remain until it expires.
func (m *member) close(ctx context.Context) error {
	m.stopRun()
	<-m.ended
	report := m.lastLeases()
	ids := make([]cluster.LeaseID, report.Named)
	for i := range ids {
		ids[i] = report.Term.Lease(i)
	}
	return errors.Join(cluster.RevokeTerm(ctx, m.store, ids), m.Node.Close(), m.store.Close())
}

func latestStart(runs []Run) (at time.Time) {
	for _, r := range runs {
		if r.Began.After(at) {
			at = r.Began
		}
	}
	return at
}

// Kind is the kind of the benchmark's resources.
const Kind = "bench"

// Run is one execution of a runner, as the runner recorded it.
type Run struct {
	Key   cluster.Key
	Node  string
	Epoch int64
	Began time.Time
	Ended time.Time // zero while it runs
}

// Ledger records the runs of a cluster's runners. It is safe for concurrent use.
type Ledger struct {
	mu       sync.Mutex
	runs     []Run
	last     map[cluster.Key]int // index of the newest run
	held     map[string]int      // by node
	running  int
	overlaps int
	waiting  map[*ledgerWaiter]bool
}

// Now is the current state of a Ledger.
type Now struct {
	Running, Ever int            // current runs, and all runs so far
	Held          map[string]int // current runs by node; valid only during the callback
}

// ledgerWaiter is a pending call of Ledger.Wait.
type ledgerWaiter struct {
	condition func(Now) bool
	done      chan struct{}
}

// NewLedger returns an empty ledger.
func NewLedger() *Ledger {
	return &Ledger{last: map[cluster.Key]int{}, held: map[string]int{}, waiting: map[*ledgerWaiter]bool{}}
}

// Held returns the number of current runs on a node.
func (l *Ledger) Held(node string) int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.held[node]
}

// Ever returns how many runs there have been.
func (l *Ledger) Ever() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.runs)
}

// Overlaps returns how often a runner began while another of the same resource ran.
func (l *Ledger) Overlaps() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.overlaps
}

// Since returns the runs from the given index on, in start order. Pass an earlier result of Ever to get the runs that
// have started since.
func (l *Ledger) Since(run int) []Run {
	l.mu.Lock()
	defer l.mu.Unlock()
	return append([]Run{}, l.runs[run:]...)
}

// Gaps returns the downtime before each run from the given index on. A resource's first run has no gap.
func (l *Ledger) Gaps(run int) []time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	ended := map[cluster.Key]time.Time{}
	var gaps []time.Duration
	for i, r := range l.runs {
		if before, ok := ended[r.Key]; ok && i >= run {
			gaps = append(gaps, max(r.Began.Sub(before), 0))
		}
		ended[r.Key] = r.Ended
	}
	return gaps
}

// Wait returns once condition is true, or with an error when ctx ends. condition is called after every change, and must
// not block.
func (l *Ledger) Wait(ctx context.Context, condition func(Now) bool) error {
	w := &ledgerWaiter{condition, make(chan struct{})}
	l.mu.Lock()
	l.waiting[w] = true
	l.wakeWaiters()
	l.mu.Unlock()
	select {
	case <-w.done:
		return nil
	case <-ctx.Done():
		l.mu.Lock()
		defer l.mu.Unlock()
		delete(l.waiting, w)
		return fmt.Errorf("wait for resources to be held: now, by node: %v: %w", l.held, context.Cause(ctx))
	}
}

// wakeWaiters releases the waiters whose condition is true. The caller holds l.mu.
func (l *Ledger) wakeWaiters() {
	for w := range l.waiting {
		if w.condition(Now{l.running, len(l.runs), l.held}) {
			delete(l.waiting, w)
			close(w.done)
		}
	}
}

// recordStart records a new run, counts an overlap if the previous run has not ended, and returns the run's index.
func (l *Ledger) recordStart(c cluster.Claim) int {
	l.mu.Lock()
	defer l.mu.Unlock()
	if i, ok := l.last[c.Key]; ok && l.runs[i].Ended.IsZero() {
		l.overlaps++
	}
	l.runs = append(l.runs, Run{Key: c.Key, Node: c.Node, Epoch: c.Epoch, Began: time.Now()})
	l.last[c.Key] = len(l.runs) - 1
	l.held[c.Node]++
	l.running++
	l.wakeWaiters()
	return len(l.runs) - 1
}

// recordEnd records the end of the run with the given index.
func (l *Ledger) recordEnd(run int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	r := &l.runs[run]
	r.Ended = time.Now()
	l.held[r.Node]--
	l.running--
	l.wakeWaiters()
}

// idleRunner is a runner that only records its runs in the ledger.
type idleRunner struct{ ledger *Ledger }

func (idleRunner) Check(json.RawMessage) error { return nil }

func (r idleRunner) Run(ctx context.Context, c cluster.Claim) error {
	run := r.ledger.recordStart(c)
	defer r.ledger.recordEnd(run)
	<-ctx.Done()
	return nil
}
