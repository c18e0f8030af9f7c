package cluster_test

import (
	"bytes"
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

// rig is a small cluster for one scenario: nodes that run the code that ships on a store in memory, in which what
// they ask of the store is counted. Inside a synctest bubble, make it there.
type rig struct {
	t      testing.TB
	memory *clustertest.Memory
	group  sync.WaitGroup

	mu   sync.Mutex
	runs map[string]int // runs begun, by resource id; guarded by mu
	live map[string]int // runs going on, by node; guarded by mu
}

// rigNode is one node of a rig.
type rigNode struct {
	*clustertest.Client
	name  string
	loop  *cluster.Loop
	leave context.CancelFunc
	abort chan struct{}

	refuse  func(op string) error // nil: nothing is refused
	granted func()                // called before a granted lease is told of

	refuseRenewals atomic.Bool

	mu    sync.Mutex
	calls map[string]int // by operation; guarded by mu
}

func newRig(t testing.TB, resources int) *rig {
	r := &rig{t: t, memory: clustertest.NewMemory(1), runs: map[string]int{}, live: map[string]int{}}
	for i := range resources {
		r.memory.Put(cluster.ResourcePath(rigKey(i)), "{}")
	}
	return r
}

func rigKey(i int) cluster.Key { return cluster.Key{Kind: "x", ID: fmt.Sprintf("r%d", i)} }

// start starts a node, its connection as given and with a millisecond of latency at least, so that whoever asks again
// and again takes time for it.
func (r *rig) start(name string, network clustertest.Network, change ...func(*rigNode, *cluster.Config)) *rigNode {
	n := &rigNode{
		Client: r.memory.Client(name), name: name, abort: make(chan struct{}),
		calls: map[string]int{},
	}
	network.Request.Min += time.Millisecond
	network.Request.Max = max(network.Request.Max, network.Request.Min)
	n.Adjust(func(net *clustertest.Network) { *net = network })
	cfg := cluster.Config{
		Self: cluster.Node{ID: name}, Store: n, Clock: n.Clock, Abort: n.abort,
		Runners: map[string]cluster.Runner{"x": rigRunner{r, name}},
	}
	for _, c := range change {
		c(n, &cfg)
	}
	loop, err := cluster.New(cfg)
	if err != nil {
		r.t.Fatal(err)
	}
	ctx, leave := context.WithCancel(context.Background())
	n.loop, n.leave = loop, leave
	r.group.Go(func() {
		if err := loop.Run(ctx); err != nil {
			r.t.Errorf("%s ends: %v", name, err)
		}
	})
	return n
}

// end has nodes leave at once and waits for the end of all.
func (r *rig) end(nodes ...*rigNode) {
	for _, n := range nodes {
		n.quit()
	}
	r.group.Wait()
}

func (r *rig) running(node string) int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.live[node]
}

// callCount returns how often an operation was asked for since the last call.
func (n *rigNode) callCount(op string) int {
	n.mu.Lock()
	defer n.mu.Unlock()
	count := n.calls[op]
	n.calls[op] = 0
	return count
}

func (n *rigNode) count(op string) error {
	n.mu.Lock()
	n.calls[op]++
	n.mu.Unlock()
	if n.refuse != nil {
		return n.refuse(op)
	}
	return nil
}

func (n *rigNode) Grant(ctx context.Context, id cluster.LeaseID, ttl time.Duration) (time.Duration, error) {
	if err := n.count("grant"); err != nil {
		return 0, err
	}
	granted, err := n.Client.Grant(ctx, id, ttl)
	if n.granted != nil {
		n.granted()
	}
	return granted, err
}

func (n *rigNode) Renew(ctx context.Context, ids []cluster.LeaseID, ack func(cluster.Ack)) error {
	if n.refuseRenewals.Load() {
		return errUnknown
	}
	return n.Client.Renew(ctx, ids, ack)
}

func (n *rigNode) Revoke(ctx context.Context, id cluster.LeaseID) error {
	if err := n.count("revoke"); err != nil {
		return err
	}
	return n.Client.Revoke(ctx, id)
}

func (n *rigNode) Commit(ctx context.Context, ops []cluster.Op) (cluster.Answer, error) {
	if err := n.count("commit"); err != nil {
		return cluster.Answer{}, err
	}
	return n.Client.Commit(ctx, ops)
}

func (n *rigNode) Follow(ctx context.Context, out chan<- cluster.Batch) error {
	if err := n.count("follow"); err != nil {
		return err
	}
	return n.Client.Follow(ctx, out)
}

// rigRunner runs resources that do nothing and stop at once; one whose spec says "broken" fails at once.
type rigRunner struct {
	rig  *rig
	node string
}

func (rigRunner) Check(json.RawMessage) error { return nil }

func (r rigRunner) Run(ctx context.Context, c cluster.Claim) error {
	r.rig.mu.Lock()
	r.rig.runs[c.Key.ID]++
	r.rig.live[r.node]++
	r.rig.mu.Unlock()
	defer func() {
		r.rig.mu.Lock()
		defer r.rig.mu.Unlock()
		r.rig.live[r.node]--
	}()
	if strings.Contains(string(c.Spec), "broken") {
		return errors.New("broken")
	}
	<-ctx.Done()
	return context.Cause(ctx)
}

// play acts one scene: a few nodes to which one thing happens that a simulation meets too seldom. What each scene
// catches, when which rule is broken, is in test/mutants.
func play(t *testing.T, scene func(s *sim)) { playSeed(t, 1, scene) }

func playSeed(t *testing.T, seed uint64, scene func(s *sim)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		s := newSim(t, seed)
		scene(s)
		s.end()
	})
}

// faultyStore is a way to the store on which single requests are held up. Whatever is nil goes through.
type faultyStore struct {
	cluster.Store
	mu     sync.Mutex
	commit func(ctx context.Context, ops []cluster.Op) (cluster.Answer, error) // guarded by mu, as are these
	grant  func(id cluster.LeaseID) error
	revoke func(id cluster.LeaseID) error
	renew  func(id cluster.LeaseID) bool // whether the renewal goes through
}

var errUnknown = errors.New("no answer: the outcome is unknown")

// withFaultyStore puts a tamper between a node and the store.
func withFaultyStore(w *faultyStore) func(*cluster.Config) {
	return func(cfg *cluster.Config) { w.Store, cfg.Store = cfg.Store, w }
}

// set changes what is held up.
func (w *faultyStore) set(change func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	change()
}

func (w *faultyStore) Commit(ctx context.Context, ops []cluster.Op) (cluster.Answer, error) {
	w.mu.Lock()
	f := w.commit
	w.mu.Unlock()
	if f != nil {
		return f(ctx, ops)
	}
	return w.Store.Commit(ctx, ops)
}

func (w *faultyStore) Grant(ctx context.Context, id cluster.LeaseID, ttl time.Duration) (time.Duration, error) {
	w.mu.Lock()
	f := w.grant
	w.mu.Unlock()
	if f != nil {
		if err := f(id); err != nil {
			return 0, err
		}
	}
	return w.Store.Grant(ctx, id, ttl)
}

func (w *faultyStore) Revoke(ctx context.Context, id cluster.LeaseID) error {
	w.mu.Lock()
	f := w.revoke
	w.mu.Unlock()
	if f != nil {
		if err := f(id); err != nil {
			return err
		}
	}
	return w.Store.Revoke(ctx, id)
}

func (w *faultyStore) Renew(ctx context.Context, ids []cluster.LeaseID, ack func(cluster.Ack)) error {
	w.mu.Lock()
	f := w.renew
	w.mu.Unlock()
	if f == nil {
		return w.Store.Renew(ctx, ids, ack)
	}
	var kept []cluster.LeaseID
	for _, id := range ids {
		if f(id) {
			kept = append(kept, id)
		}
	}
	return w.Store.Renew(ctx, kept, ack)
}

// intercept holds up the first request that has an op of the sort asked for, and answers that its outcome is unknown.
// caught is closed then; deliver sends the request after all.
func (w *faultyStore) intercept(which func(cluster.Op) bool) (caught <-chan struct{}, deliver func()) {
	var mu sync.Mutex
	var held []cluster.Op
	done := make(chan struct{})
	w.set(func() {
		w.commit = func(ctx context.Context, ops []cluster.Op) (cluster.Answer, error) {
			mu.Lock() // not while the store is asked: who waits for a mutex stops the clock
			first := held == nil && slices.ContainsFunc(ops, which)
			if first {
				held = ops
			}
			mu.Unlock()
			if first {
				close(done)
				return cluster.Answer{}, errUnknown
			}
			return w.Store.Commit(ctx, ops)
		}
	})
	return done, func() {
		mu.Lock()
		ops := held
		mu.Unlock()
		_, _ = w.Store.Commit(context.Background(), ops) // whoever sent it does not listen any more
	}
}

// leaseNumber is that of a lease among those of its term: 0 is the node lease.
func leaseNumber(id cluster.LeaseID) int { return int(id & 0xffff) }

// Hand-offs say who they are from, bids whose the claim is to be, and releases delete it.
func isHandOff(op cluster.Op) bool {
	var claim cluster.ClaimValue
	return json.Unmarshal(op.Value, &claim) == nil && claim.From != ""
}

func isBid(op cluster.Op) bool {
	place, err := cluster.ParsePath(op.Path)
	return err == nil && place.Family == "claims" && !op.Delete && !isHandOff(op)
}

// isAnnouncement tells whether an op says that a claim is about to be released.
func isAnnouncement(op cluster.Op) bool { return released(op.Value) }

func released(claim []byte) bool { return bytes.Contains(claim, []byte(`"released":true`)) }

func isRelease(op cluster.Op) bool {
	place, err := cluster.ParsePath(op.Path)
	return err == nil && place.Family == "claims" && op.Delete
}
