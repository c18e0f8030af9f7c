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
	"github.com/drm-cluster/drm/internal/base/limit"
)

// rig is a small cluster for one scenario. Its nodes run the production code on an in-memory store, and their requests
// are counted. A rig used in a synctest bubble must be created there.
type rig struct {
	t      testing.TB
	memory *clustertest.Memory
	group  sync.WaitGroup

	mu   sync.Mutex
	runs map[string]int // runs started, by resource id; guarded by mu
	live map[string]int // active runs, by node; guarded by mu
}

// rigNode is one node of a rig.
type rigNode struct {
	*clustertest.Client
	name  string
	loop  *cluster.Loop
	leave context.CancelFunc
	abort chan struct{}
	cpu   *limit.CPU // may be nil

	refuse  func(op string) error // nil: nothing is refused
	granted func()                // called before a successful Grant returns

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

// start starts a node on the given network. It adds a latency of at least a millisecond, so that a retry loop consumes
// virtual time.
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
	ctx, leave := context.WithCancel(n.cpu.Bind(context.Background()))
	n.loop, n.leave = loop, leave
	r.group.Go(func() {
		if err := loop.Run(ctx); err != nil {
			r.t.Errorf("%s ends: %v", name, err)
		}
	})
	return n
}

// end makes nodes leave immediately, and waits for all to stop.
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

// callCount returns how often op was called since the last callCount.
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

func (n *rigNode) Renew(ctx context.Context, ids []cluster.LeaseID, urgency cluster.Urgency, ack func(cluster.Ack)) error {
	if n.refuseRenewals.Load() {
		return errUnknown
	}
	return n.Client.Renew(ctx, ids, urgency, ack)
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

// rigRunner's runs do nothing and stop immediately. They fail immediately if the spec contains "broken".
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

// play runs one scenario: a few nodes and one event that the random simulation produces too rarely. test/mutants lists
// which broken rule each scenario catches.
func play(t *testing.T, scene func(s *sim)) { playSeed(t, 1, scene) }

func playSeed(t *testing.T, seed uint64, scene func(s *sim)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		s := newSim(t, seed)
		scene(s)
		s.end()
	})
}

// faultyStore wraps a store to delay or fail single requests. Operations whose hook is nil pass through.
type faultyStore struct {
	cluster.Store
	mu     sync.Mutex
	commit func(ctx context.Context, ops []cluster.Op) (cluster.Answer, error) // guarded by mu, as are the following hooks
	grant  func(id cluster.LeaseID) error
	revoke func(id cluster.LeaseID) error
	renew  func(id cluster.LeaseID) bool // reports whether the renewal passes
}

var errUnknown = errors.New("no answer: the outcome is unknown")

// withFaultyStore returns an option that puts w between a node and the store.
func withFaultyStore(w *faultyStore) func(*cluster.Config) {
	return func(cfg *cluster.Config) { w.Store, cfg.Store = cfg.Store, w }
}

// set calls change with the hooks' mutex held.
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

func (w *faultyStore) Renew(ctx context.Context, ids []cluster.LeaseID, urgency cluster.Urgency, ack func(cluster.Ack)) error {
	w.mu.Lock()
	f := w.renew
	w.mu.Unlock()
	if f == nil {
		return w.Store.Renew(ctx, ids, urgency, ack)
	}
	var kept []cluster.LeaseID
	for _, id := range ids {
		if f(id) {
			kept = append(kept, id)
		}
	}
	return w.Store.Renew(ctx, kept, urgency, ack)
}

// intercept holds back the first request with an op that matches which, and returns an unknown outcome to its caller.
// It then closes caught. deliver sends the request to the store late.
func (w *faultyStore) intercept(which func(cluster.Op) bool) (caught <-chan struct{}, deliver func()) {
	var mu sync.Mutex
	var held []cluster.Op
	done := make(chan struct{})
	w.set(func() {
		w.commit = func(ctx context.Context, ops []cluster.Op) (cluster.Answer, error) {
			mu.Lock() // not held during the store call: waiting for a mutex stops the virtual clock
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
		_, _ = w.Store.Commit(context.Background(), ops) // the sender is no longer waiting
	}
}

// leaseNumber returns the number of a lease within its term; 0 is the first node lease.
func leaseNumber(id cluster.LeaseID) int { return int(id & 0xffff) }

// isHandOff reports whether op writes a claim that names the node it comes from.
func isHandOff(op cluster.Op) bool {
	var claim cluster.ClaimValue
	return json.Unmarshal(op.Value, &claim) == nil && claim.From != ""
}

func isBid(op cluster.Op) bool {
	place, err := cluster.ParsePath(op.Path)
	return err == nil && place.Family == "claims" && !op.Delete && !isHandOff(op)
}

// isAnnouncement reports whether op marks a claim as released.
func isAnnouncement(op cluster.Op) bool { return released(op.Value) }

func released(claim []byte) bool { return bytes.Contains(claim, []byte(`"released":true`)) }

func isRelease(op cluster.Op) bool {
	place, err := cluster.ParsePath(op.Path)
	return err == nil && place.Family == "claims" && op.Delete
}
