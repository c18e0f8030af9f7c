//go:build linux

package integration

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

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
	// waitTimeout bounds all that should come to pass by itself: it is no promise, but the point where waiting is pointless.
	waitTimeout = 3 * time.Minute
)

// parallelism is how many tests run at a time: mostly they wait, but those of the long form have more to do.
var parallelism = long.Count(16, 4)

var program string // drm, built once

func TestMain(m *testing.M) {
	os.Exit(runTests(m))
}

func runTests(m *testing.M) int {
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
	long.Together(parallelism)
	// The recorders of all tests are in this process. The kernel shares time by threads: with two of them
	// against those of fifty nodes, a busy machine would leave them next to none.
	runtime.GOMAXPROCS(max(runtime.GOMAXPROCS(0), parallelism/2))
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

	pingInterval time.Duration // how often each websocket pings
	redialled    int           // connections that the test has hung up, and whose node has no log to say so
	excused      int           // overlaps that the test has judged itself
}

// newWorld returns a world on an etcd, without nodes. When the test ends it checks the promises that hold for all.
func newWorld(t *testing.T, endpoints []string, flags ...string) *world {
	t.Helper()
	w := &world{t: t, pingInterval: 2 * time.Second}
	ctx, cancel := context.WithTimeout(context.Background(), 8*time.Minute)
	t.Cleanup(cancel)
	w.ctx = ctx
	var err error
	w.rec, err = recorder.Start("127.0.0.1")
	if err != nil {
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
	t.Cleanup(w.checkInvariants)
	return w
}

// newPopulatedWorld returns a world on an etcd of its own, with nodes n1, n2, … and resources r0, r1, …, all
// held.
func newPopulatedWorld(t *testing.T, nodes, resources int, flags ...string) *world {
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
	w.awaitAllHeld(resources)
}

// checkInvariants checks what every test promises, after all nodes were killed: so nothing can come later.
func (w *world) checkInvariants() {
	w.Close()
	r := w.rec.Record()
	if len(r.Overlaps) > w.excused {
		w.t.Errorf("%d times a resource had two connections, first: %+v", len(r.Overlaps), r.Overlaps[0])
	}
	if len(r.Stale) > 0 {
		w.t.Errorf("%d dials carried an epoch below one seen before, first: %+v", len(r.Stale), r.Stale[0])
	}
	if repeated := slices.DeleteFunc(r.Repeated, w.loggedConnectionLoss); len(repeated) > w.redialled {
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

// loggedConnectionLoss tells whether a node says that it had lost a connection of the same run, as one that is too busy does. It dials
// again then, under the same epoch.
func (w *world) loggedConnectionLoss(c recorder.Conn) bool {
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

func nodeID(i int) string                { return fmt.Sprintf("n%d", i+1) }
func resourceID(i int) string            { return fmt.Sprintf("r%d", i) }
func websocketKey(id string) cluster.Key { return cluster.Key{Kind: "websocket", ID: id} }
func websocketPath(id string) string     { return cluster.ResourcePath(websocketKey(id)) }
func (w *world) node(i int) *fleet.Node  { return w.Nodes()[i] }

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
		w.rec.URL(id), w.pingInterval, more)
}

func (w *world) putResources(from, to int) {
	w.t.Helper()
	specs := map[string]string{}
	for i := from; i < to; i++ {
		specs[websocketPath(resourceID(i))] = w.spec(resourceID(i), "")
	}
	w.must(w.PutAll(w.ctx, specs))
}

// awaitRecord returns once cond holds for what the recorder has seen; it fails the test when that takes too long.
func (w *world) awaitRecord(what string, cond func(recorder.Record) bool) {
	w.t.Helper()
	ctx, cancel := context.WithTimeout(w.ctx, waitTimeout)
	defer cancel()
	if err := w.rec.Wait(ctx, cond); err != nil {
		w.t.Fatalf("%s: %v", what, err)
	}
}

// awaitAllHeld returns once each of n resources has a connection, and none has two.
func (w *world) awaitAllHeld(n int) {
	w.t.Helper()
	w.awaitRecord(fmt.Sprintf("%d resources held", n), func(r recorder.Record) bool { return r.Held == n && r.Open == n })
}

// awaitReconnect returns once each of these connections has a successor, all resources are held, and logs the longest gap.
func (w *world) awaitReconnect(lost []recorder.Conn, all int, since time.Time) {
	w.t.Helper()
	ctx, cancel := context.WithTimeout(w.ctx, waitTimeout)
	defer cancel()
	err := w.rec.Wait(ctx, func(r recorder.Record) bool {
		if r.Held != all || r.Open != all {
			return false
		}
		last := w.rec.Record().Last()
		for _, c := range lost {
			if last[c.Resource].Epoch <= c.Epoch {
				return false
			}
		}
		return true
	})
	if err != nil {
		w.t.Fatalf("%d connections reopened: %v", len(lost), err)
	}
	w.logGaps(since)
}

// logGaps tells how long resources had no connection.
func (w *world) logGaps(since time.Time) {
	w.t.Helper()
	gaps := w.rec.Record().Gaps(since)
	if len(gaps) == 0 {
		w.t.Log("no connection was opened anew")
		return
	}
	w.t.Logf("%d connections opened anew; without one for %v at most, %v in the middle; the last %v after the cause",
		len(gaps), gaps[0].Length.Round(time.Millisecond), gaps[len(gaps)/2].Length.Round(time.Millisecond),
		lastEnd(gaps).Sub(since).Round(time.Millisecond))
}

func lastEnd(gaps []recorder.Gap) time.Time {
	var last time.Time
	for _, g := range gaps {
		if end := g.From.Add(g.Length); end.After(last) {
			last = end
		}
	}
	return last
}

// heldBy returns the open connections whose claims are a node's.
func (w *world) heldBy(node string) []recorder.Conn {
	w.t.Helper()
	claims, err := w.Claims(w.ctx)
	w.must(err)
	var conns []recorder.Conn
	for id, c := range w.rec.Record().Last() {
		if claim := claims[websocketKey(id)]; c.Open() && claim.Node == node && claim.Epoch == c.Epoch {
			conns = append(conns, c)
		}
	}
	if len(conns) == 0 {
		w.t.Fatalf("node %s holds nothing", node)
	}
	return conns
}

// awaitBalance waits until the claims are spread over nodes so that no two differ by more than one.
func (w *world) awaitBalance(nodes, resources int) {
	w.t.Helper()
	w.eventually("even spread", func() (bool, string) {
		held, err := w.Held(w.ctx)
		w.must(err)
		least, most, sum := resources, 0, 0
		for _, n := range held {
			least, most, sum = min(least, n), max(most, n), sum+n
		}
		return len(held) == nodes && sum == resources && most-least <= 1, fmt.Sprint(held)
	})
	w.awaitAllHeld(resources)
}

// clusterInfo is what a node tells of the whole cluster.
type clusterInfo struct {
	Held  int
	Nodes []struct {
		ID, State string
		Held      int
	}
	Pending  map[string]struct{ Count int }
	Examples []struct{ Kind, ID, Reason, Detail string }

	Malformed []malformedKey
}

type malformedKey struct{ Path, Error string }

func (w *world) clusterInfo(n *fleet.Node) (info clusterInfo) {
	w.t.Helper()
	w.must(n.Get(w.ctx, "/v1/cluster", &info))
	return info
}

// eventually asks again and again, where nothing tells of the moment: what nodes say of themselves over HTTP, and sums
// over many keys.
func (w *world) eventually(what string, cond func() (ok bool, now string)) {
	w.t.Helper()
	again := time.NewTicker(50 * time.Millisecond)
	defer again.Stop()
	deadline := time.NewTimer(waitTimeout)
	defer deadline.Stop()
	for {
		ok, now := cond()
		if ok {
			return
		}
		select {
		case <-again.C:
		case <-deadline.C:
			w.t.Fatalf("%s: not within %v; now: %s", what, waitTimeout, now)
		}
	}
}

// awaitDeleted returns once a key of the cluster is gone.
func (w *world) awaitDeleted(path string) {
	w.t.Helper()
	ctx, cancel := context.WithTimeout(w.ctx, waitTimeout)
	defer cancel()
	response, err := w.Client.Get(ctx, w.Prefix+path)
	w.must(err)
	if len(response.Kvs) == 0 {
		return
	}
	watch := w.Client.Watch(ctx, w.Prefix+path, clientv3.WithRev(response.Header.Revision+1), clientv3.WithFilterPut())
	for answer := range watch {
		if len(answer.Events) > 0 {
			return
		}
	}
	w.t.Fatalf("%s was not deleted", path)
}

// awaitProcessExit returns once a process that is no child of ours has ended.
func (w *world) awaitProcessExit(p *fleet.Process) {
	w.t.Helper()
	late := time.NewTimer(waitTimeout)
	defer late.Stop()
	select {
	case <-p.Ended():
	case <-late.C:
		w.t.Fatalf("process %d still runs after %v", p.PID, waitTimeout)
	}
}

// awaitFencing returns once a node that slept for too long has noticed. Its supervisor ends it then, unless its worker was
// faster, has stopped everything, and takes part anew.
func (w *world) awaitFencing(n *fleet.Node) {
	w.t.Helper()
	w.eventually("node "+n.ID+" has noticed that it slept", func() (bool, string) {
		if !n.Supervisor.Running() {
			w.expectNodeExit(n, exitFenced)
			return true, ""
		}
		return strings.Contains(n.Log(), `msg="term ended"`), "it goes on"
	})
}

// expectNodeExit checks that a node has ended, with a code, and its worker with it.
func (w *world) expectNodeExit(n *fleet.Node, code int) {
	w.t.Helper()
	ctx, cancel := context.WithTimeout(w.ctx, waitTimeout)
	defer cancel()
	got, err := n.End(ctx)
	w.must(err)
	if got != code {
		w.t.Errorf("node %s ended with code %d, want %d\n%s", n.ID, got, code, n.Tail())
	}
	if n.Worker != nil && n.Worker.Running() {
		w.t.Errorf("node %s has ended, its worker %d has not", n.ID, n.Worker.PID)
	}
}

// runDrm gives a command of an operator, and returns what it says and its exit code.
func (w *world) runDrm(args ...string) (output string, code int) {
	w.t.Helper()
	cmd := exec.CommandContext(w.ctx, program, args...)
	cmd.Env = append(cmd.Environ(), "ETCDCTL_ENDPOINTS="+strings.Join(w.Client.Endpoints(), ","))
	out, err := cmd.CombinedOutput()
	exit := (*exec.ExitError)(nil)
	if err != nil && !errors.As(err, &exit) {
		w.t.Fatalf("drm %s: %v", strings.Join(args, " "), err)
	}
	return string(out), cmd.ProcessState.ExitCode()
}

// expectDrm expects of a command that it says something, and ends with a code.
func (w *world) expectDrm(code int, text string, args ...string) {
	w.t.Helper()
	if output, got := w.runDrm(args...); got != code || !strings.Contains(output, text) {
		w.t.Fatalf("drm %s: code %d: %s\nwant code %d, and %q", strings.Join(args, " "), got, output, code, text)
	}
}

// post posts to a node's API, and returns the status and the answer.
func (w *world) post(n *fleet.Node, path, body string) (status int, answer string) {
	w.t.Helper()
	request, err := http.NewRequestWithContext(w.ctx, http.MethodPost, "http://"+n.Address+path, strings.NewReader(body))
	w.must(err)
	response, err := http.DefaultClient.Do(request)
	w.must(err)
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	w.must(err)
	return response.StatusCode, string(text)
}
