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
	"github.com/drm-cluster/drm/internal/base/timeouts"
	"github.com/drm-cluster/drm/internal/testing/etcdtest"
	"github.com/drm-cluster/drm/internal/testing/fleet"
	"github.com/drm-cluster/drm/internal/testing/long"
	"github.com/drm-cluster/drm/internal/testing/recorder"
	"github.com/drm-cluster/drm/internal/testing/wait"
)

const (
	// ttl is long enough that no node is declared dead just because the machine is busy. Tests that wait for leases to
	// expire run in parallel.
	ttl = 20 * time.Second
	// noExpiry is a flag for tests in which a term must be ended. Waiting for a lease to expire would exceed waitTimeout.
	noExpiry = "--ttl=1h"
	// waitTimeout bounds each wait for something that must eventually happen. It is not a performance limit.
	waitTimeout = 3 * time.Minute
)

// Exit codes of a node.
const (
	exitKilled = 128 + 9
	exitFenced = 70
)

// parallelism is the number of concurrent tests. Most tests only wait, but the long form and the race detector need
// more CPU.
var parallelism = long.Count(long.ForRace(4, 16), 4)

var locateDrm func() string // returns the path of drm, which is built once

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
	if locateDrm, err = fleet.BuildAhead(dir, long.RaceFlags()...); err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	// The race detector delays each exit by a second, so supervisor and worker would look like a node that ends slowly.
	os.Setenv("GORACE", "atexit_sleep_ms=0")
	long.SetParallelism(parallelism)
	// The recorders of all tests run in this process. The kernel shares CPU time per thread, so on a busy machine two
	// threads would starve against those of fifty nodes.
	runtime.GOMAXPROCS(max(runtime.GOMAXPROCS(0), parallelism/2))
	code := m.Run()
	if left := fleet.Running(locateDrm()); len(left) > 0 {
		fmt.Fprintln(os.Stderr, "processes left behind:", left)
		return 1
	}
	return code
}

// world is a test's environment: etcd, the nodes, and the recorder to which they connect.
type world struct {
	*fleet.Fleet
	t   *testing.T
	ctx context.Context // ends before the test times out
	rec *recorder.Server

	pingInterval time.Duration // how often each websocket pings
	redialled    int           // tolerated redials, of nodes whose log can't show the loss
	excused      int           // overlaps that the test has checked itself
	env          []string      // further variables for drm exec and drm work
}

// newWorld returns a world without nodes on the given etcd. It checks the common invariants when the test ends.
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
		Program: locateDrm(), Dir: t.TempDir(), Client: etcdtest.Client(t, endpoints), Prefix: "/drm/",
		Flags: append([]string{"--ttl=" + ttl.String(), fleet.WaitForEtcdFlag}, flags...),
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(w.checkInvariants)
	return w
}

// stretchLimit stretches a limit in the processes of drm exec and drm work that the world starts afterwards.
func (w *world) stretchLimit(l *timeouts.Limit) { w.env = []string{timeouts.FormatEnv(l)} }

// newPopulatedWorld returns a world on a new etcd, in which nodes n1, n2, … hold the resources r0, r1, ….
func newPopulatedWorld(t *testing.T, nodes, resources int, flags ...string) *world {
	t.Helper()
	w := newWorld(t, etcdtest.Start(t).Endpoints(), flags...)
	w.populate(nodes, resources)
	return w
}

// populate starts nodes, creates resources, and waits until all are held.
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

// checkInvariants kills all nodes, so that the record is final, and checks it for overlaps and bad epochs. It also
// scans the logs for panics and data races.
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

// loggedConnectionLoss reports whether a node logged a lost connection in the same run as c. An overloaded node can
// lose one, and then redials under the same epoch.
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

// spec returns a websocket spec, with more appended. It pings often, which exposes a runner that should be silent. Its
// timeouts are long, so only the cluster closes a connection, even on a slow machine.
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

// awaitRecord waits until cond is true of the recorder's record, and fails the test after waitTimeout.
func (w *world) awaitRecord(what string, cond func(recorder.Record) bool) {
	w.t.Helper()
	ctx, cancel := context.WithTimeout(w.ctx, waitTimeout)
	defer cancel()
	if err := w.rec.Wait(ctx, cond); err != nil {
		w.t.Fatalf("%s: %v", what, err)
	}
}

// awaitAllHeld waits until n resources have exactly one connection each.
func (w *world) awaitAllHeld(n int) {
	w.t.Helper()
	w.awaitRecord(fmt.Sprintf("%d resources held", n), func(r recorder.Record) bool { return r.Held == n && r.Open == n })
}

// awaitReconnect waits until each connection in lost has a successor and all resources are held. It logs the gaps after
// since.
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

// logGaps logs how long resources were without a connection.
func (w *world) logGaps(since time.Time) {
	w.t.Helper()
	gaps := w.rec.Record().Gaps(since)
	if len(gaps) == 0 {
		w.t.Log("no connection was reopened")
		return
	}
	w.t.Logf("%d connections reopened; downtime %v at most, median %v; the last %v after the cause",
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

// heldBy returns the open connections of the resources that a node has claimed.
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

// awaitBalance waits until the given number of nodes hold all resources, and their shares differ by at most one.
func (w *world) awaitBalance(nodes, resources int) {
	w.t.Helper()
	w.eventually("even spread", func() (bool, string) {
		held, err := w.CountClaims(w.ctx)
		w.must(err)
		least, most, sum := resources, 0, 0
		for _, n := range held {
			least, most, sum = min(least, n), max(most, n), sum+n
		}
		return len(held) == nodes && sum == resources && most-least <= 1, fmt.Sprint(held)
	})
	w.awaitAllHeld(resources)
}

// clusterInfo is the response of GET /v1/cluster.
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

// eventually is wait.UntilState for the world's test.
func (w *world) eventually(what string, cond func() (ok bool, now string)) {
	w.t.Helper()
	wait.UntilState(w.t, what, cond)
}

// awaitDeleted waits until the key at path, relative to the prefix, doesn't exist.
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

// awaitProcessExit waits for a process to exit. It need not be our child.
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

// awaitFencing waits until a resumed node has noticed that its trust ended. Either its supervisor kills the worker, or
// the worker ends its term first.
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

// expectNodeExit waits for a node to exit, and checks its exit code and that its worker is gone too.
func (w *world) expectNodeExit(n *fleet.Node, code int) {
	w.t.Helper()
	ctx, cancel := context.WithTimeout(w.ctx, waitTimeout)
	defer cancel()
	got, err := n.AwaitExit(ctx)
	w.must(err)
	if got != code {
		w.t.Errorf("node %s ended with code %d, want %d\n%s", n.ID, got, code, n.Tail())
	}
	if n.Worker != nil && n.Worker.Running() {
		w.t.Errorf("node %s has ended, its worker %d has not", n.ID, n.Worker.PID)
	}
}

// runDrm runs a drm command against the world's etcd, and returns its combined output and exit code.
func (w *world) runDrm(args ...string) (output string, code int) {
	w.t.Helper()
	cmd := exec.CommandContext(w.ctx, locateDrm(), args...)
	cmd.Env = append(cmd.Environ(), "ETCDCTL_ENDPOINTS="+strings.Join(w.Client.Endpoints(), ","))
	out, err := cmd.CombinedOutput()
	exit := (*exec.ExitError)(nil)
	if err != nil && !errors.As(err, &exit) {
		w.t.Fatalf("drm %s: %v", strings.Join(args, " "), err)
	}
	return string(out), cmd.ProcessState.ExitCode()
}

// expectDrm runs a drm command, and fails the test unless it exits with code and its output contains text.
func (w *world) expectDrm(code int, text string, args ...string) {
	w.t.Helper()
	if output, got := w.runDrm(args...); got != code || !strings.Contains(output, text) {
		w.t.Fatalf("drm %s: code %d: %s\nwant code %d, and %q", strings.Join(args, " "), got, output, code, text)
	}
}

// post sends a POST to a node's API, and returns the status and the response body.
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
