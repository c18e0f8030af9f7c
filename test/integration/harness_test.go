//go:build linux

package integration

import (
	"context"
	"fmt"
	"os"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/test/etcdtest"
	"github.com/drm-cluster/drm/test/fleet"
	"github.com/drm-cluster/drm/test/long"
	"github.com/drm-cluster/drm/test/recorder"
)

const (
	// ttl is long enough for nobody to be taken for dead because the machine is busy. Tests that wait for leases to
	// expire do so side by side.
	ttl = 20 * time.Second
	// noExpiry is for nodes whose leases must be given back: who waits for one to expire has not done so within within.
	noExpiry = "--ttl=1h"
	// within bounds all that should come to pass by itself: it is no promise, but the point where waiting is pointless.
	within = 3 * time.Minute
)

// atOnce is how many tests run at a time: mostly they wait, but those of the long form have more to do.
var atOnce = long.Count(16, 4)

var program string // drm, built once

func TestMain(m *testing.M) {
	os.Exit(run(m))
}

func run(m *testing.M) int {
	dir, err := os.MkdirTemp("", "drm-integration-")
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	defer os.RemoveAll(dir)
	if program, err = fleet.Build(dir, long.RaceFlags()...); err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	// The race detector delays each exit by a second, so supervisor and worker would look like a node that ends slowly.
	os.Setenv("GORACE", "atexit_sleep_ms=0")
	long.Together(atOnce)
	// The recorders of all tests are in this process. The kernel shares time by threads: with two of them
	// against those of fifty nodes, a busy machine would leave them next to none.
	runtime.GOMAXPROCS(max(runtime.GOMAXPROCS(0), atOnce/2))
	code := m.Run()
	if left := fleet.Running(program); len(left) > 0 {
		fmt.Fprintln(os.Stderr, "processes left behind:", left)
		return 1
	}
	return code
}

// world is a cluster with what is around it: etcd, the nodes, and the recorder that they connect to.
type world struct {
	*fleet.Fleet
	t   *testing.T
	ctx context.Context // ends before the test's own time is up
	rec *recorder.Server

	ping      time.Duration // how often each websocket pings
	redialled int           // connections that the test has hung up, and whose node has no log to say so
	excused   int           // overlaps that the test has judged itself
}

// newWorld returns a world on an etcd, without nodes. When the test ends it checks the promises that hold for all.
func newWorld(t *testing.T, endpoints []string, flags ...string) *world {
	t.Helper()
	w := &world{t: t, ping: 2 * time.Second}
	ctx, cancel := context.WithTimeout(context.Background(), 8*time.Minute)
	t.Cleanup(cancel)
	w.ctx = ctx
	var err error
	if w.rec, err = recorder.Start("127.0.0.1"); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(w.rec.Close)
	w.Fleet, err = fleet.New(fleet.Config{
		Program: program, Dir: t.TempDir(), Client: etcdtest.Client(t, endpoints), Prefix: "/drm/",
		Flags: append([]string{"--ttl=" + ttl.String(), fleet.Patient}, flags...),
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(w.end)
	return w
}

// onEtcd returns a world on an etcd of its own, with nodes n1, n2, … and resources r0, r1, …, all
// held.
func onEtcd(t *testing.T, nodes, resources int, flags ...string) *world {
	t.Helper()
	w := newWorld(t, etcdtest.Start(t).Endpoints(), flags...)
	w.populate(nodes, resources)
	return w
}

// populate starts nodes and puts resources, and returns when all are held.
func (w *world) populate(nodes, resources int) {
	w.t.Helper()
	for i := range nodes {
		w.launch(nodeID(i))
	}
	for _, n := range w.Nodes() {
		w.must(n.Ready(w.ctx))
	}
	w.putResources(0, resources)
	w.allHeld(resources)
}

// end checks what every test promises, after all nodes were killed: so nothing can come later.
func (w *world) end() {
	w.Close()
	r := w.rec.Record()
	if len(r.Overlaps) > w.excused {
		w.t.Errorf("%d times a resource had two connections, first: %+v", len(r.Overlaps), r.Overlaps[0])
	}
	if len(r.Stale) > 0 {
		w.t.Errorf("%d dials carried an epoch below one seen before, first: %+v", len(r.Stale), r.Stale[0])
	}
	if repeated := slices.DeleteFunc(r.Repeated, w.lost); len(repeated) > w.redialled {
		w.t.Errorf("%d dials repeated an epoch, first: %+v", len(repeated), repeated[0])
	}
	if r.Unfenced > 0 {
		w.t.Errorf("%d dials carried no epoch", r.Unfenced)
	}
	for _, n := range w.Nodes() {
		if log := n.Log(); strings.Contains(log, "DATA RACE") || strings.Contains(log, "panic:") {
			w.t.Errorf("node %s:\n%s", n.ID, log)
		} else if w.t.Failed() {
			w.t.Logf("the end of the log of node %s:\n%s", n.ID, n.Tail())
		}
	}
}

// lost tells whether a node says that it had lost a connection of the same run, as one that is too busy does. It dials
// again then, under the same epoch.
func (w *world) lost(c recorder.Conn) bool {
	run := fmt.Sprintf(" resource=%s epoch=%d ", c.Resource, c.Epoch)
	for _, n := range w.Nodes() {
		for line := range strings.Lines(n.Log()) {
			if strings.Contains(line, `msg="connection lost"`) && strings.Contains(line, run) {
				return true
			}
		}
	}
	return false
}

func (w *world) must(err error) {
	w.t.Helper()
	if err != nil {
		w.t.Fatal(err)
	}
}

func nodeID(i int) string               { return fmt.Sprintf("n%d", i+1) }
func resourceID(i int) string           { return fmt.Sprintf("r%d", i) }
func key(id string) cluster.Key         { return cluster.Key{Kind: "websocket", ID: id} }
func path(id string) string             { return cluster.ResourcePath(key(id)) }
func (w *world) node(i int) *fleet.Node { return w.Nodes()[i] }

func (w *world) launch(id string, flags ...string) *fleet.Node {
	w.t.Helper()
	n, err := w.Launch(id, flags...)
	w.must(err)
	return n
}

func (w *world) start(id string, flags ...string) *fleet.Node {
	w.t.Helper()
	n := w.launch(id, flags...)
	w.must(n.Ready(w.ctx))
	return n
}

// spec is of a websocket that shows life often, so that one which should be silent and isn't is found out. It gives up
// on nothing by itself, however slow the machine: a connection that ends was ended by the cluster.
func (w *world) spec(id, more string) string {
	return fmt.Sprintf(`{"url": %q, "ping": {"interval": %q, "timeout": "1h"}, "handshake_timeout": "5m", "reconnect": {"initial": "100ms", "max": "1s"}%s}`,
		w.rec.URL(id), w.ping, more)
}

func (w *world) putResources(from, to int) {
	w.t.Helper()
	specs := map[string]string{}
	for i := from; i < to; i++ {
		specs[path(resourceID(i))] = w.spec(resourceID(i), "")
	}
	w.must(w.PutAll(w.ctx, specs))
}
