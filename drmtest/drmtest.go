// Package drmtest runs a whole cluster in memory, for tests of programs that hold their resources with package drm:
// nodes, the store that they share, and what goes wrong between them. Minutes of a cluster's life take milliseconds.
//
//	func TestTakeover(t *testing.T) {
//		drmtest.Run(t, func(t *testing.T, c *drmtest.Cluster) {
//			c.Start("a", handle)
//			c.Start("b", handle)
//			c.Put("job", "daily", `{}`)
//			c.Await("job", "daily").Kill()
//			c.Await("job", "daily") // the other one, after a TTL
//		})
//	}
//
// It is inside a bubble of testing/synctest, so that all time is the test's own. What Hold does must not leave the
// bubble: no real connections, but in-memory ones such as net.Pipe. Load, Save, Lock, List and Remove work as on etcd;
// events have no topics here.
package drmtest

import (
	"encoding/json"
	"errors"
	"log/slog"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/drm-cluster/drm"
	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/cluster/clustertest"
	"github.com/drm-cluster/drm/internal/node"
)

// Cluster is some nodes and their store. Its methods are for the test's own goroutine.
type Cluster struct {
	t      testing.TB
	memory *clustertest.Memory
	nodes  map[string]*Node
}

// Run runs f in a bubble of its own, and ends all nodes after it.
func Run(t *testing.T, f func(t *testing.T, c *Cluster)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) { f(t, New(t)) })
}

// New returns a cluster without nodes. Call it inside a bubble of testing/synctest; Run does.
func New(t testing.TB) *Cluster {
	return &Cluster{t: t, memory: clustertest.NewMemory(1), nodes: map[string]*Node{}}
}

// Node is one process of the cluster, as far as that can be inside the test's: what Hold does goes on while the node is
// paused, until it asks drm for anything.
type Node struct {
	*drm.Node
	cluster *Cluster
	link    *link
	leave   func()
	ended   chan struct{}
	gone    bool // killed, or has left
}

// Start starts a node that handles what handle says. An ID may come back after the node that had it was killed or
// drained.
func (c *Cluster) Start(id string, handle func(*drm.Node)) *Node {
	c.t.Helper()
	if old := c.nodes[id]; old != nil && !old.gone {
		c.t.Fatalf("drmtest: node %s runs already", id)
	}
	l := &link{client: c.memory.Client(id), memory: c.memory}
	l.client.Cut(false)
	ctx, leave := l.context(c.t)
	core, err := node.Open(ctx, node.Config{
		Self: cluster.Node{ID: id}, Memory: l, Clock: l.clock, Log: slog.New(slog.NewTextHandler(c.t.Output(), nil)),
	})
	if err != nil {
		c.t.Fatalf("drmtest: start node %s: %v", id, err)
	}
	opened := (*drm.Node)(core)
	handle(opened)
	n := &Node{Node: opened, cluster: c, link: l, leave: leave, ended: make(chan struct{})}
	c.nodes[id] = n
	go func() {
		defer close(n.ended)
		if err := opened.Run(ctx); err != nil && !errors.Is(err, drm.ErrClosed) { // it may be killed before it runs
			c.t.Errorf("drmtest: node %s: %v", id, err)
		}
	}()
	c.t.Cleanup(func() {
		if !n.gone {
			n.Kill()
		}
		<-n.ended
	})
	return n
}

// Put puts a spec, in JSON, as somebody else would.
func (c *Cluster) Put(kind, id, spec string) {
	c.t.Helper()
	if !json.Valid([]byte(spec)) {
		c.t.Fatalf("drmtest: put %s/%s: %s is not JSON", kind, id, spec)
	}
	c.memory.Put(cluster.ResourcePath(cluster.Key{Kind: kind, ID: id}), spec)
}

// Remove removes a resource.
func (c *Cluster) Remove(kind, id string) {
	c.memory.Delete(cluster.ResourcePath(cluster.Key{Kind: kind, ID: id}))
}

// patience is how long Await waits: much longer than anything in a healthy cluster takes.
const patience = 5 * time.Minute

// Await waits until a resource is held by a node that works, and returns which; nil after five minutes, with the test
// failed.
func (c *Cluster) Await(kind, id string) *Node {
	c.t.Helper()
	for end := time.Now().Add(patience); time.Now().Before(end); time.Sleep(10 * time.Millisecond) {
		if n := c.Holder(kind, id); n != nil && n.works() {
			synctest.Wait() // Hold has begun
			return n
		}
	}
	c.t.Errorf("drmtest: nobody holds %s/%s within %v", kind, id, patience)
	return nil
}

// Holder returns the node that has a resource by what the store says, whether it works or not; nil if none has.
func (c *Cluster) Holder(kind, id string) *Node {
	record, ok := c.memory.Get(cluster.ClaimPath(cluster.Key{Kind: kind, ID: id}))
	var claim cluster.ClaimValue
	if !ok || json.Unmarshal(record.Value, &claim) != nil || claim.Released {
		return nil
	}
	return c.nodes[claim.Node]
}

func (n *Node) works() bool { return !n.gone && !n.link.off && !n.link.stopped() }

// Cut cuts the node off from the store. It stops by itself what it holds before others may have it.
func (n *Node) Cut() {
	n.link.off = true
	n.link.client.Cut(true)
}

// Connect connects a node again that was cut off.
func (n *Node) Connect() {
	n.link.off = false
	n.link.client.Cut(false)
}

// Kill ends the node as kill -9 does, or a lost machine: nothing is handed over, and others take over when its leases
// have expired.
func (n *Node) Kill() {
	if n.gone {
		return
	}
	n.gone = true
	n.link.resume()
	n.Cut()
	_ = n.Close()
	<-n.ended
}

// Drain has the node hand over what it holds, and returns when it has left.
func (n *Node) Drain() {
	n.gone = true
	n.leave()
	<-n.ended
	_ = n.Close()
}

// Pause stops the node as SIGSTOP does, or a laptop's sleep, and has it go on after a while. It returns then. Whatever
// Hold asks of drm meanwhile, be it Err, Save or the Err of its context, is answered when the node goes on.
func (n *Node) Pause(d time.Duration) {
	n.link.stop()
	time.Sleep(d)
	n.link.resume()
}

// pausable is a door that is shut while a node is paused.
type pausable struct {
	mu   sync.Mutex
	shut chan struct{} // closed when the node goes on; nil: it runs
}

func (p *pausable) stop() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.shut == nil {
		p.shut = make(chan struct{})
	}
}

func (p *pausable) resume() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.shut != nil {
		close(p.shut)
		p.shut = nil
	}
}

func (p *pausable) stopped() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.shut != nil
}

// pass returns when the node runs.
func (p *pausable) pass() {
	p.mu.Lock()
	shut := p.shut
	p.mu.Unlock()
	if shut != nil {
		<-shut
	}
}
