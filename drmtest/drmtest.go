// Package drmtest runs a drm cluster in memory, for testing programs that use package drm. A test can kill, drain,
// disconnect and pause nodes, and stop the store. Time is simulated, so minutes take milliseconds.
//
//	func TestTakeover(t *testing.T) {
//		drmtest.Run(t, func(t *testing.T, c *drmtest.Cluster) {
//			c.Start("a", handle)
//			c.Start("b", handle)
//			c.Put("job", "daily", `{}`)
//			c.Await("job", "daily").Kill()
//			c.Await("job", "daily") // the other node, after the failover
//		})
//	}
//
// The cluster runs in a [testing/synctest] bubble: use [time.Sleep] to let time pass, and in-memory connections such
// as [net.Pipe] instead of the network.
//
// The methods of [drm.Node] and [drm.Resource] work as on etcd, with the same limits on sizes and IDs. Where a real
// process would exit with code 70, because a function has outlived its lease, the test panics.
//
// [Cluster.Events] returns what the nodes have published. Webhooks need etcd: here their specs are validated, but they
// deliver nothing, and their status says so.
package drmtest

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/drm-cluster/drm"
	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/cluster/clustertest"
	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/eventlog"
	"github.com/drm-cluster/drm/internal/node"
	"github.com/drm-cluster/drm/lease"
)

const (
	// awaitTimeout is much longer than anything takes in a healthy cluster.
	awaitTimeout = 5 * time.Minute
	// exitTimeout is how long the user's functions may take to return after the test.
	exitTimeout = 24 * time.Hour
)

// Cluster is a set of nodes and the store that they share. Call its methods from the test's goroutine.
type Cluster struct {
	t            testing.TB
	memory       *clustertest.Memory
	restartStore atomic.Pointer[func()]        // nil while the store runs
	written      atomic.Pointer[chan struct{}] // closed and replaced after each write of a link
	nodes        map[string]*Node              // the latest with each ID
	started      []*Node
}

// Run calls f with a new cluster in a new synctest bubble, and stops all nodes afterwards.
func Run(t *testing.T, f func(t *testing.T, c *Cluster)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) { f(t, New(t)) })
}

// New returns a cluster without nodes. It must be called inside a synctest bubble. Most tests use [Run] instead.
func New(t testing.TB) *Cluster {
	c := &Cluster{t: t, memory: clustertest.NewMemory(1), nodes: map[string]*Node{}}
	c.written.Store(new(make(chan struct{})))
	t.Cleanup(func() {
		// The bubble's clock stops after this clean-up. Calls on the test's own goroutines first need time to return.
		defer time.Sleep(time.Second)
		for _, n := range c.started {
			if !n.link.process.awaitExit(exitTimeout) {
				t.Errorf("drmtest: a function on node %s still runs after the test; it must return when its context ends", n.ID())
			}
		}
	})
	return c
}

// Node is a simulated process. Use the embedded [drm.Node] as a program would, but don't call its Run.
type Node struct {
	*drm.Node
	link     *link
	stopRun  func()
	running  sync.WaitGroup // the call of Run
	killOnce sync.Once
	gone     atomic.Bool // killed or drained
}

// Start starts a node with default options. It calls handle to register the node's handlers, and then runs the node in
// the background. The ID of a killed or drained node may be used again.
//
// For a program that only uses Lock, TryLock or Cron, or only manages resources, handle may be nil or register nothing.
func (c *Cluster) Start(id string, handle func(*drm.Node)) *Node {
	c.t.Helper()
	return c.StartWith(drm.Options{ID: id}, handle)
}

// StartWith is [Cluster.Start] with options. Invalid options fail the test.
//
// ID defaults to node-1, node-2 and so on, and Log to the test's output. Endpoints, Etcd, Prefix and the ETCDCTL_
// variables are ignored. Address is published, but nodes don't connect to each other. While the store is stopped,
// StartWith returns immediately, with or without WaitForEtcd, and the node joins when the store is back.
func (c *Cluster) StartWith(o drm.Options, handle func(*drm.Node)) *Node {
	c.t.Helper()
	name := fmt.Sprint("node-", len(c.started)+1)
	o.ID = cmp.Or(o.ID, name)
	if old := c.nodes[o.ID]; old != nil && !old.gone.Load() {
		c.t.Fatalf("drmtest: node %s runs already", o.ID)
	}
	p := &process{output: c.t.Output(), killed: make(chan struct{}), testEnded: make(chan struct{})}
	l := &link{cluster: c, client: c.memory.Client(name), process: p}
	core, err := openNode(o, l)
	if err != nil {
		c.t.Fatalf("drmtest: start node %s: %v", o.ID, err)
	}
	ctx, stopRun := context.WithCancel(context.Background())
	n := &Node{Node: (*drm.Node)(core), link: l, stopRun: stopRun}
	c.nodes[o.ID], c.started = n, append(c.started, n)
	c.t.Cleanup(func() {
		close(p.testEnded)
		n.Kill()
		p.awaitExit(time.Second) // a slower function may be waiting for another node's; the cluster's cleanup waits for both
	})
	if handle != nil {
		handle(n.Node)
	}
	if core.HasHandlers() {
		n.running.Go(func() {
			if err := n.Run(ctx); err != nil && !p.Killed() && !errors.Is(err, drm.ErrClosed) {
				c.t.Errorf("drmtest: node %s: %v", o.ID, err)
			}
		})
	}
	return n
}

// openNode is drm.Open with a link in place of etcd.
func openNode(o drm.Options, l *link) (*node.Node, error) {
	o.Etcd = drm.Options{}.Etcd
	o.Etcd.Endpoints = []string{"memory"} // overrides the ETCDCTL_ variables, even malformed ones
	o.Access.Delegated = true             // a test calls Handler without a connection
	log := cmp.Or(o.Log, slog.New(slog.NewTextHandler(l.process.output, nil)))
	o.Log = slog.New(processLog{log.Handler(), l.process})
	cfg, err := node.ConfigFromOptions(o)
	if err != nil {
		return nil, err
	}
	cfg.Etcd, cfg.NewLeaseReporter = lease.Config{Endpoints: o.Etcd.Endpoints}, nil
	cfg.Memory, cfg.Clock, cfg.Sandbox = l, l.clock, l.process
	return node.Open(context.Background(), cfg)
}

// Put creates a resource or replaces its spec, directly in the store, even while that is stopped. It fails the test if
// kind or id is invalid, or if spec is not JSON or too large for etcd. No handler checks the spec first, so a test can
// store one that the nodes will refuse.
func (c *Cluster) Put(kind, id, spec string) {
	c.t.Helper()
	switch key, err := control.ParseKey(kind, id); {
	case err != nil:
		c.t.Fatalf("drmtest: put %s/%s: %v", kind, id, err)
	case len(spec) > control.MaxSpec:
		c.t.Fatalf("drmtest: put %s: the spec has %d bytes; the limit is %d", key, len(spec), control.MaxSpec)
	case !json.Valid([]byte(spec)):
		c.t.Fatalf("drmtest: put %s: %s is not JSON", key, spec)
	default:
		c.memory.Put(cluster.ResourcePath(key), spec)
	}
}

// Remove removes a resource, directly in the store.
func (c *Cluster) Remove(kind, id string) {
	c.memory.Delete(cluster.ResourcePath(cluster.Key{Kind: kind, ID: id}))
}

// Events returns the events that were published to a topic, oldest first. As in a webhook's topics, * matches any text.
// Events reads the store directly, even while that is stopped. Unlike on etcd, no event is ever deleted, and no topic
// is ever full.
func (c *Cluster) Events(topic string) []events.Event {
	var found []events.Event
	for _, record := range c.memory.List(eventlog.Root) {
		if e := eventlog.FromRecord(record); eventlog.Match(topic, e.Topic) {
			found = append(found, e)
		}
	}
	slices.SortFunc(found, func(a, b events.Event) int { return a.At.Compare(b.At) })
	return found
}

// StopStore begins an outage of etcd. Requests wait for the store, and fail after five seconds. Nodes cancel their
// handlers and locks when their leases can no longer be trusted. No lease expires during the outage.
func (c *Cluster) StopStore() { c.restartStore.Store(new(c.memory.Stop())) }

// StartStore ends the outage, if there is one. As after a restart of etcd, no data is lost, and every lease has its
// full TTL again, including those of dead nodes.
func (c *Cluster) StartStore() {
	if restart := c.restartStore.Load(); restart != nil {
		for _, n := range c.nodes {
			n.link.leases.Clear()
		}
		(*restart)()
		c.restartStore.Store(nil)
	}
}

// Await waits until a resource is held by a node that is alive, connected and not paused, and returns that node. After
// five simulated minutes it marks the test as failed and returns nil.
func (c *Cluster) Await(kind, id string) *Node {
	c.t.Helper()
	for end := time.Now().Add(awaitTimeout); time.Now().Before(end); time.Sleep(10 * time.Millisecond) {
		if n, claim := c.readClaim(kind, id); n != nil && n.isHolding(claim) {
			synctest.Wait() // until the handler has started
			return n
		}
	}
	c.t.Errorf("drmtest: no node holds %s/%s within %v", kind, id, awaitTimeout)
	return nil
}

// Holder returns the node that holds a resource according to the store, or nil. That node may be dead or cut off.
func (c *Cluster) Holder(kind, id string) *Node {
	n, _ := c.readClaim(kind, id)
	return n
}

// readClaim returns the node that a resource's claim names, or nil if it is unclaimed, and the claim's record.
func (c *Cluster) readClaim(kind, id string) (*Node, cluster.Record) {
	record, ok := c.memory.Get(cluster.ClaimPath(cluster.Key{Kind: kind, ID: id}))
	var claim cluster.ClaimValue
	if !ok || json.Unmarshal(record.Value, &claim) != nil || claim.Released {
		return nil, record
	}
	return c.nodes[claim.Node], record
}

// isHolding reports whether n works and renews the lease of claim. After an outage, or a restart under the same ID, the
// store still has claims that the node has given up.
func (n *Node) isHolding(claim cluster.Record) bool {
	_, renewed := n.link.leases.Load(claim.Lease)
	return renewed && !n.gone.Load() && n.link.isConnected() && n.link.paused.Load() == nil
}

// Cut disconnects the node from the store, as a network partition does. The node cancels its handlers and locks before
// other nodes can take them over.
func (n *Node) Cut() { n.link.setCut(true) }

// Connect undoes [Node.Cut].
func (n *Node) Connect() { n.link.setCut(false) }

// Kill ends the node as kill -9 does. Nothing more is saved, released, handed over or logged, and other nodes take over
// only after the usual failover time.
//
// No clean-up runs. The contexts of handlers, and of functions passed to Lock, TryLock and Cron, are not cancelled.
// Such a function is suspended when it next calls Done or Err on its context, passes the context to the node, or uses
// its Resource. The calls of Lock, TryLock and Cron that the test has made return an error.
//
// Go can't kill a goroutine, so there are limits:
//
//   - A function runs on until one of those calls. If it is waiting for a ticker, it gets one more tick; if it returns
//     by itself, its deferred calls run. Check ctx.Err or Resource.Err before each side effect.
//   - Done and Err of a derived context, such as one from [context.WithCancel], don't suspend the function.
//   - A suspended function keeps its mutexes. Don't make those calls under a mutex that the test or another node needs.
//   - After the test function has returned, the contexts are cancelled and the functions finish, without access to the
//     store. Make assertions before that.
func (n *Node) Kill() {
	n.killOnce.Do(func() {
		n.gone.Store(true)
		close(n.link.process.killed)
		n.link.resume()
		(*node.Node)(n.Node).Abandon()
		n.link.process.spawn(func() { _ = n.Node.Close() })
	})
	n.running.Wait()
}

// Drain shuts the node down gracefully, and returns when it has left. The node hands its resources over and is then
// closed, which cancels the functions that hold its locks and releases the locks.
func (n *Node) Drain() {
	n.gone.Store(true)
	n.stopRun()
	n.running.Wait()
	_ = n.Close()
}

// Close is [drm.Node.Close]. It does nothing on a killed node.
func (n *Node) Close() error {
	if n.link.process.Killed() {
		return nil
	}
	return n.Node.Close()
}

// Pause suspends the node for d, as SIGSTOP or a paused virtual machine does, and returns when it has resumed. The
// node's functions run on until they call ctx.Err or Resource.Err, or use the store; those calls block during the
// pause.
func (n *Node) Pause(d time.Duration) {
	n.link.pause()
	time.Sleep(d)
	n.link.resume()
}
