//go:build linux

package integration

import (
	"maps"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/drm-cluster/drm/test/etcdtest"
	"github.com/drm-cluster/drm/test/long"
)

func TestLeave(t *testing.T) {
	t.Parallel()
	w := onEtcd(t, 3, 200, noExpiry)
	leaver := w.node(0)
	lost := w.heldBy(leaver.ID)
	at := time.Now()
	leaver.Supervisor.Signal(syscall.SIGTERM)
	w.reopened(lost, 200, at)
	w.left(leaver, 0)
	if moved := len(w.rec.Record().Conns) - 200; moved != len(lost) {
		t.Errorf("%d connections were opened anew, want only the leaver's %d", moved, len(lost))
	}
}

// The last node has nobody to hand anything to, and doesn't wait for somebody.
func TestLastNodeLeaves(t *testing.T) {
	t.Parallel()
	w := onEtcd(t, 1, 20)
	at := time.Now()
	w.node(0).Supervisor.Signal(syscall.SIGTERM)
	w.left(w.node(0), 0)
	w.allHeld(0)
	t.Logf("it left in %v", time.Since(at).Round(time.Millisecond))
	held, err := w.Held(w.ctx)
	w.must(err)
	if len(held) != 0 {
		t.Errorf("claims are left: %v", held)
	}
}

// With etcd frozen nothing can be handed off, so the node waits; a second signal ends that. The two differ because two
// of the same may reach the process as one.
func TestSecondSignal(t *testing.T) {
	long.Only(t)
	t.Parallel()
	etcd := etcdtest.Processes(t, 1)
	w := newWorld(t, etcd.Endpoints(), "--drain-timeout=5m")
	w.populate(2, 50)
	leaver := w.node(0)
	held := len(w.heldBy(leaver.ID))
	etcd.Members[0].Stop()
	leaver.Supervisor.Signal(syscall.SIGINT)
	if open := w.rec.Record().Open; open != 50 { // nothing tells when the signal has arrived, but never may it close anything
		t.Errorf("%d connections are open after the first signal, want 50", open)
	}
	at := time.Now()
	leaver.Supervisor.Signal(syscall.SIGTERM)
	w.allHeld(50 - held)
	t.Logf("its connections were closed %v after the second signal", time.Since(at).Round(time.Millisecond))
	w.left(leaver, 0)
	t.Logf("it ended %v after the second signal", time.Since(at).Round(time.Millisecond))
	etcd.Members[0].Cont()
	w.allHeld(50)
}

// One node after the other is replaced, as an upgrade does it, and in the end each has its share again. That nothing
// moves more than twice is for the simulation of the same name, where time is not the machine's: who is too busy to
// take what it is given has others take it.
func TestRollingRestart(t *testing.T) {
	long.Only(t)
	t.Parallel()
	w := onEtcd(t, 3, 100)
	w.balanced(3, 100)
	before, at := len(w.rec.Record().Conns), time.Now()
	for i := range 3 {
		old := w.node(i)
		old.Supervisor.Signal(syscall.SIGTERM)
		w.left(old, 0)
		w.allHeld(100)
		w.start(old.ID)
		w.balanced(3, 100)
	}
	w.logGaps(at)
	all := w.rec.Record().Conns
	moves := map[string]int{}
	for _, c := range all[before:] {
		moves[c.Resource]++
	}
	t.Logf("%d moves of %d resources, of one %d at most", len(all)-before, len(moves), slices.Max(slices.Collect(maps.Values(moves))))
}
