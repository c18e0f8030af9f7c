//go:build linux && e2e

package integration

import (
	"maps"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/drm-cluster/drm/internal/testing/etcdtest"
	"github.com/drm-cluster/drm/internal/testing/long"
)

func TestStart(t *testing.T) {
	t.Parallel()
	w := newPopulatedWorld(t, 3, 30)
	w.awaitBalance(3, 30)
	for _, n := range w.Nodes() {
		w.eventually("the same view everywhere", func() (bool, string) {
			info := w.clusterInfo(n)
			return info.Held == 30 && len(info.Nodes) == 3, n.Tail()
		})
	}
}

func TestResourcesBeforeNodes(t *testing.T) {
	t.Parallel()
	w := newPopulatedWorld(t, 0, 0)
	w.putResources(0, 50)
	w.start("n1")
	w.awaitAllHeld(50)
}

func TestTwoThousandAtOnce(t *testing.T) {
	long.SkipUnlessLong(t)
	t.Parallel()
	w := newPopulatedWorld(t, 3, 0)
	w.pingInterval = 10 * time.Second // under the race detector, nodes can't keep up with frequent pings
	began := time.Now()
	w.putResources(0, 2000)
	w.awaitAllHeld(2000)
	t.Logf("2,000 resources put and held in %v", time.Since(began).Round(time.Millisecond))
	w.awaitBalance(3, 2000)
	// If a node is too busy to claim within a second, others claim in its place and a rebalance follows. The plan's
	// simulation checks that nothing moves when no node is late.
	t.Logf("%d connections were reopened", len(w.rec.Record().Conns)-2000)
}

// A fourth node gets its share, with the minimum number of moves.
func TestJoin(t *testing.T) {
	long.SkipUnlessLong(t)
	t.Parallel()
	w := newPopulatedWorld(t, 3, 200, noExpiry)
	w.awaitBalance(3, 200)
	before := len(w.rec.Record().Conns)
	at := time.Now()
	w.start("n4")
	w.awaitBalance(4, 200)
	w.logGaps(at)
	if moved := w.movedSince(before); len(moved) != 50 {
		t.Errorf("%d resources were moved, want 50", len(moved))
	}
}

// movedSince returns the resources of all connections after the first before, and checks that none occurs twice.
func (w *world) movedSince(before int) map[string]bool {
	w.t.Helper()
	moved := map[string]bool{}
	for _, c := range w.rec.Record().Conns[before:] {
		if moved[c.Resource] {
			w.t.Errorf("%s was moved twice", c.Resource)
		}
		moved[c.Resource] = true
	}
	return moved
}

// With more nodes than resources, no node holds more than one.
func TestFewResources(t *testing.T) {
	t.Parallel()
	w := newPopulatedWorld(t, 3, 2)
	w.awaitBalance(2, 2)
}

// A second process with the same node ID refuses to start, and prints the address of the first, which is not disturbed.
func TestOneIDTwice(t *testing.T) {
	t.Parallel()
	w := newPopulatedWorld(t, 1, 10)
	first := w.node(0)
	second := w.launch(first.ID)
	code, err := second.AwaitExit(w.ctx)
	w.must(err)
	if code == 0 || code > 128 || !strings.Contains(second.Log(), first.Address) {
		t.Errorf("the second ended with code %d; want an error that names %s\n%s", code, first.Address, second.Tail())
	}
	w.expectNewResourcesHeld(10, 15)
	if r := w.rec.Record(); len(r.Conns) != 15 {
		t.Errorf("there were %d connections, want 15: the first was disturbed", len(r.Conns))
	}
}

func TestUnreachableEtcd(t *testing.T) {
	t.Parallel()
	etcd := etcdtest.Processes(t, 1)
	etcd.Members[0].Kill()
	w := newWorld(t, etcd.Endpoints())
	w.Flags = nil // use the defaults
	n := w.launch("n1")
	w.expectNodeExit(n, 69)
	if !strings.Contains(n.Log(), strings.TrimPrefix(etcd.Members[0].Endpoint, "http://")) {
		t.Errorf("the error doesn't name the endpoint:\n%s", n.Tail())
	}
}

func TestLeave(t *testing.T) {
	t.Parallel()
	w := newPopulatedWorld(t, 3, 200, noExpiry)
	leaver := w.node(0)
	lost := w.heldBy(leaver.ID)
	at := time.Now()
	leaver.Supervisor.Signal(syscall.SIGTERM)
	w.awaitReconnect(lost, 200, at)
	w.expectNodeExit(leaver, 0)
	if moved := len(w.rec.Record().Conns) - 200; moved != len(lost) {
		t.Errorf("%d connections were reopened, want only the leaving node's %d", moved, len(lost))
	}
}

// The last node exits without waiting for a hand-off target.
func TestLastNodeLeaves(t *testing.T) {
	t.Parallel()
	w := newPopulatedWorld(t, 1, 20)
	at := time.Now()
	w.node(0).Supervisor.Signal(syscall.SIGTERM)
	w.expectNodeExit(w.node(0), 0)
	w.awaitAllHeld(0)
	t.Logf("it left in %v", time.Since(at).Round(time.Millisecond))
	held, err := w.CountClaims(w.ctx)
	w.must(err)
	if len(held) != 0 {
		t.Errorf("claims are left: %v", held)
	}
}

// With etcd frozen, a leaving node can't hand off and waits, until a second signal forces it to stop. The signals
// differ because two identical ones may be merged.
func TestSecondSignal(t *testing.T) {
	long.SkipUnlessLong(t)
	t.Parallel()
	etcd := etcdtest.Processes(t, 1)
	w := newWorld(t, etcd.Endpoints(), "--drain-timeout=5m")
	w.populate(2, 50)
	leaver := w.node(0)
	held := len(w.heldBy(leaver.ID))
	etcd.Members[0].Stop()
	leaver.Supervisor.Signal(syscall.SIGINT)
	if open := w.rec.Record().Open; open != 50 { // the signal may not have arrived yet, but must never close anything
		t.Errorf("%d connections are open after the first signal, want 50", open)
	}
	at := time.Now()
	leaver.Supervisor.Signal(syscall.SIGTERM)
	w.awaitAllHeld(50 - held)
	t.Logf("its connections were closed %v after the second signal", time.Since(at).Round(time.Millisecond))
	w.expectNodeExit(leaver, 0)
	t.Logf("it ended %v after the second signal", time.Since(at).Round(time.Millisecond))
	etcd.Members[0].Cont()
	w.awaitAllHeld(50)
}

// After a rolling restart, the resources are balanced again. The simulation of the same name checks that none moves
// more than twice. That can't be checked in real time, where other nodes take over from an overloaded one.
func TestRollingRestart(t *testing.T) {
	long.SkipUnlessLong(t)
	t.Parallel()
	w := newPopulatedWorld(t, 3, 100)
	w.awaitBalance(3, 100)
	before, at := len(w.rec.Record().Conns), time.Now()
	for i := range 3 {
		old := w.node(i)
		old.Supervisor.Signal(syscall.SIGTERM)
		w.expectNodeExit(old, 0)
		w.awaitAllHeld(100)
		w.start(old.ID)
		w.awaitBalance(3, 100)
	}
	w.logGaps(at)
	all := w.rec.Record().Conns
	moves := map[string]int{}
	for _, c := range all[before:] {
		moves[c.Resource]++
	}
	t.Logf("%d moves of %d resources, of one %d at most", len(all)-before, len(moves), slices.Max(slices.Collect(maps.Values(moves))))
}
