// Package measure is what the benchmark (test/bench) and "drm bench" share: nodes inside this process on a real etcd,
// whose runners only wait, and a ledger that the runners themselves keep of who ran what, and when.
//
//	Scratch ──keys on leases──▶ etcd ◀── Cluster (nodes: cluster.Loop on lease.Store)
//	   │                                    │ runners
//	   └─ Puts: etcd's own client           └─▶ Ledger: claims a second, takeovers, gaps, moves
//
// What is measured is drm itself: no connection is dialled, and nothing is done with what is held. All nodes share this
// process and its clock, so that a figure here is about claims, plans and etcd, not about machines.
//
// Every key that is put is on a lease, as claims are: whatever ends this process, etcd is left as it was.
package measure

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

// Cluster is nodes inside this process. Its methods are for one goroutine; Close must be called.
type Cluster struct {
	*Ledger
	Etcd    lease.Config
	TTL     time.Duration // of the nodes; 0 for drm's default
	Renewed Latencies     // how long each round of renewals took

	nodes []*member

	mu         sync.Mutex
	firstBidAt time.Time            // when a bid was first sent
	lostBids   int                  // lost ones
	goneAt     map[string]time.Time // when another node first saw that one is gone
	firstTerm  cluster.Event        // the first term's beginning
	terms      int                  // that have begun: a node lists everything first
	lostTerms  int                  // terms that ended otherwise than by leaving
}

// NewCluster returns a cluster without nodes.
func NewCluster(etcd lease.Config, ttl time.Duration) *Cluster {
	return &Cluster{Ledger: NewLedger(), Etcd: etcd, TTL: ttl, goneAt: map[string]time.Time{}}
}

// member is one of them.
type member struct {
	*node.Node
	id      string
	store   *lease.Store // as a supervisor has one, by which what it left is given back
	stopRun context.CancelFunc
	ended   chan struct{}

	mu     sync.Mutex
	leases cluster.Guarded
}

// Start starts a node that holds resources of kind Kind, and doesn't wait for it. Only its id need be given.
func (c *Cluster) Start(self cluster.Node) error { return c.startNode(self, Kind) }

// Watch starts a node that sees everything and holds nothing, since it runs another kind.
func (c *Cluster) Watch(id string) error { return c.startNode(cluster.Node{ID: id}, "other") }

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
		NewGuard: func(*slog.Logger) func(cluster.Guarded) { return n.recordLeases }, Observe: c.observe,
	})
	if err != nil {
		stopRun()
		return errors.Join(err, store.Close())
	}
	n.Handle(kind, idleRunner{c.Ledger})
	c.nodes = append(c.nodes, n)
	go func() {
		defer close(n.ended)
		_ = n.Run(ctx) // it ends when told to; that it was refused shows by its holding nothing
	}()
	return nil
}

func (n *member) recordLeases(g cluster.Guarded) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if g.Named > 0 { // a node whose store was closed may begin a term in which it gets nowhere
		n.leases = g
	}
}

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
		if e.Reason != "leaving" && !errors.Is(e.Err, lease.ErrClosed) { // or by Crash
			c.lostTerms++
		}
	}
}

// Terms returns how many terms have begun: a node begins its own once it has listed everything.
func (c *Cluster) Terms() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.terms
}

// Lost returns the bids lost so far.
func (c *Cluster) Lost() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.lostBids
}

// TermsLost returns how many terms ended though their nodes were not to leave.
func (c *Cluster) TermsLost() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.lostTerms
}

// Term returns the TTL that etcd granted, and how much of it is never used.
func (c *Cluster) Term() (ttl, margin time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.firstTerm.TTL, c.firstTerm.Margin
}

// Filled starts nodes where so many resources wait for them, and returns once all are held: with how long that took
// from the first bid on.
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

// Crash ends a node as a crash of its worker does: nothing is handed off, and its key is made to say that it is over.
// It returns once others hold all that it held: how much that was, and how long it took from when the first of them saw
// that it is gone.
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

// Fullest returns the node that holds the most.
func (c *Cluster) Fullest() (id string) {
	most := -1
	for _, n := range c.nodes {
		if held := c.Held(n.id); held > most {
			id, most = n.id, held
		}
	}
	return id
}

// Leave has a node hand everything off, and returns when it has left; the others may be about to start what came last.
func (c *Cluster) Leave(ctx context.Context, id string) error { return c.detachNode(id).close(ctx) }

// Close ends all nodes, without handing anything off, and returns when their runners have.
func (c *Cluster) Close(ctx context.Context) error {
	var errs []error
	abortNodes(c.nodes...)
	for _, n := range c.nodes {
		errs = append(errs, n.close(ctx))
	}
	c.nodes = nil
	return errors.Join(errs...)
}

// abortNodes has nodes stop everything at once.
func abortNodes(nodes ...*member) {
	var closing sync.WaitGroup
	defer closing.Wait()
	for _, n := range nodes {
		closing.Go(func() { _ = n.Node.Close() }) // what it could not revoke is revoked by close
	}
}

// detachNode returns a node, which is none of the cluster's any more. Its name must be right.
func (c *Cluster) detachNode(id string) *member {
	for i, n := range c.nodes {
		if n.id == id {
			c.nodes = append(c.nodes[:i:i], c.nodes[i+1:]...)
			return n
		}
	}
	panic(fmt.Sprintf("end node %s: there is no such node", id))
}

// crash stops the node's runners, and then does what its supervisor would.
func (n *member) crash(ctx context.Context) error {
	if err := n.Etcd().Close(); err != nil { // or it would revoke its leases, which no dead process does
		return err
	}
	n.stopRun()
	abortNodes(n)
	return cluster.EndTerm(ctx, n.store, n.lastLeases(), "it was ended for a measurement", 0)
}

// lastLeases is what a supervisor would know of the node.
func (n *member) lastLeases() cluster.Guarded {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.leases
}

// close tells the node to leave, waits until it has, and revokes what it may have had no time to, as a supervisor does.
// That is every lease that it ever named: one whose grant was cut off by the end holds nothing, but would be left.
func (n *member) close(ctx context.Context) error {
	n.stopRun()
	<-n.ended
	g := n.lastLeases()
	ids := make([]cluster.LeaseID, g.Named)
	for i := range ids {
		ids[i] = g.Term.Lease(i)
	}
	return errors.Join(cluster.RevokeTerm(ctx, n.store, ids), n.Node.Close(), n.store.Close())
}

func latestStart(runs []Run) (at time.Time) {
	for _, r := range runs {
		if r.Began.After(at) {
			at = r.Began
		}
	}
	return at
}

// Kind is the kind of the resources that nodes hold here.
const Kind = "bench"

// Run is one life of a runner, as the runner itself saw it.
type Run struct {
	Key   cluster.Key
	Node  string
	Epoch int64
	Began time.Time
	Ended time.Time // zero while it runs
}

// Ledger is what the runners of a cluster say of themselves. It may be used concurrently.
type Ledger struct {
	mu       sync.Mutex
	runs     []Run
	last     map[cluster.Key]int // index of the newest run
	held     map[string]int      // by node
	running  int
	overlaps int
	waiting  map[*ledgerWaiter]bool
}

// Now is how things stand.
type Now struct {
	Running, Ever int            // runners now, and runs that there have been
	Held          map[string]int // runners by node; not to be kept
}

// ledgerWaiter is somebody who waits for something.
type ledgerWaiter struct {
	condition func(Now) bool
	done      chan struct{}
}

// NewLedger returns an empty ledger.
func NewLedger() *Ledger {
	return &Ledger{last: map[cluster.Key]int{}, held: map[string]int{}, waiting: map[*ledgerWaiter]bool{}}
}

// Held returns the runners of one node.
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

// Since returns the runs from the one given on, in the order in which they began: Since(Ever()) will be those yet to
// come.
func (l *Ledger) Since(run int) []Run {
	l.mu.Lock()
	defer l.mu.Unlock()
	return append([]Run{}, l.runs[run:]...)
}

// Gaps returns for how long nobody ran each resource before the runs from the one given on; first runs have none.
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

// Wait returns once what holds; it is asked after every change, and must not block.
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

func (l *Ledger) wakeWaiters() {
	for w := range l.waiting {
		if w.condition(Now{l.running, len(l.runs), l.held}) {
			delete(l.waiting, w)
			close(w.done)
		}
	}
}

// recordStart notes a run and returns its index.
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

func (l *Ledger) recordEnd(run int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	r := &l.runs[run]
	r.Ended = time.Now()
	l.held[r.Node]--
	l.running--
	l.wakeWaiters()
}

// idleRunner is the kind whose runners do nothing but note in the ledger that they run.
type idleRunner struct{ ledger *Ledger }

func (idleRunner) Check(json.RawMessage) error { return nil }

func (w idleRunner) Run(ctx context.Context, c cluster.Claim) error {
	run := w.ledger.recordStart(c)
	defer w.ledger.recordEnd(run)
	<-ctx.Done()
	return nil
}
