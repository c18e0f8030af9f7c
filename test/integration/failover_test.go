//go:build linux && e2e

package integration

import (
	"os/exec"
	"syscall"
	"testing"
	"time"

	"github.com/drm-cluster/drm/internal/testing/etcdtest"
	"github.com/drm-cluster/drm/internal/testing/fleet"
	"github.com/drm-cluster/drm/internal/testing/long"
	"github.com/drm-cluster/drm/internal/testing/recorder"
)

// A worker whose supervisor is killed hands off its resources and exits.
func TestKilledSupervisor(t *testing.T) {
	t.Parallel()
	w := newPopulatedWorld(t, 3, 100, noExpiry)
	victim := w.node(0)
	lost := w.heldBy(victim.ID)
	at := time.Now()
	victim.Supervisor.Kill()
	w.awaitReconnect(lost, 100, at)
	w.awaitProcessExit(victim.Worker)
}

// If both processes are killed, as when a machine is lost, failover happens without their help.
func TestKilledWorkerAndSupervisor(t *testing.T) {
	t.Parallel()
	w := newPopulatedWorld(t, 3, 100)
	victim := w.node(0)
	lost := w.heldBy(victim.ID)
	at := time.Now()
	victim.KillBoth()
	w.awaitReconnect(lost, 100, at)
}

// A restarted node proves that its previous process is dead, and doesn't wait for the old leases to expire.
func TestReturnAfterKill(t *testing.T) {
	t.Parallel()
	w := newPopulatedWorld(t, 1, 20, noExpiry)
	victim := w.node(0)
	lost := w.heldBy(victim.ID)
	at := time.Now()
	victim.KillBoth()
	w.start(victim.ID)
	w.awaitReconnect(lost, 20, at)
}

// The supervisor kills a frozen worker before its leases expire.
func TestPausedWorker(t *testing.T) {
	long.SkipUnlessLong(t)
	t.Parallel()
	w := newPopulatedWorld(t, 3, 100)
	victim := w.node(0)
	lost := w.heldBy(victim.ID)
	at := time.Now()
	w.must(victim.Worker.Stop(w.ctx))
	w.rec.Send("are you there?")
	w.awaitReconnect(lost, 100, at)
	w.expectNodeExit(victim, exitFenced)
}

// A pause that is shorter than the trust window closes no connection.
func TestShortPause(t *testing.T) {
	t.Parallel()
	w := newPopulatedWorld(t, 2, 50)
	victim := w.node(0)
	w.must(victim.Worker.Stop(w.ctx))
	victim.Worker.Cont()
	w.rec.Send("are you there?")
	w.putResources(50, 60)
	w.awaitAllHeld(60)
	if reopened := len(w.rec.Record().Conns) - 60; reopened != 0 {
		t.Errorf("%d connections were reopened", reopened)
	}
}

// If worker and supervisor are both frozen, their sockets stay open while other nodes take over. This is the only case
// in which a resource has two connections. The old ones must carry the older epoch, send nothing, and close as soon as
// the node resumes.
//
// The order of resuming matters: a supervisor that resumes first kills its worker, whereas a worker must notice by
// itself.
func TestPausedWorkerAndSupervisor(t *testing.T) {
	long.SkipUnlessLong(t)
	t.Parallel()
	for name, wake := range map[string]func(*world, *fleet.Node){
		"supervisor wakes first": func(w *world, n *fleet.Node) {
			n.Supervisor.Cont()
			n.Worker.Cont()
			w.awaitFencing(n)
		},
		"worker wakes first": func(w *world, n *fleet.Node) {
			n.Worker.Cont()
			w.awaitAllHeld(100) // by the other nodes; the old connections are closed
			n.Supervisor.Cont()
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			pauseBoth(t, wake)
		})
	}
}

func pauseBoth(t *testing.T, wake func(*world, *fleet.Node)) {
	w := newPopulatedWorld(t, 3, 100)
	victim := w.node(0)
	lost := w.heldBy(victim.ID)
	at := time.Now()
	w.must(victim.Supervisor.Stop(w.ctx))
	w.must(victim.Worker.Stop(w.ctx))
	frozen := map[string]recorder.Conn{}
	for _, c := range lost {
		frozen[c.Resource] = c
	}
	w.awaitRecord("connections opened elsewhere", func(r recorder.Record) bool {
		return r.Held == 100 && r.Open == 100+len(lost)
	})
	t.Logf("taken over %v after the pause began", time.Since(at).Round(time.Millisecond))

	w.rec.Send("are you there?") // prompt a reply that the resumed node must not send
	woken := time.Now()
	wake(w, victim)
	w.awaitAllHeld(100)

	r, latest := w.rec.Record(), time.Duration(0)
	for _, c := range r.Conns {
		if before, ok := frozen[c.Resource]; ok && c.Epoch == before.Epoch {
			latest = max(latest, c.Closed.Sub(woken))
		}
	}
	t.Logf("the old connections were closed %v after waking up", latest.Round(time.Millisecond))
	w.checkFrozenOverlaps(r, frozen)
}

// checkFrozenOverlaps checks that every overlap involves a silent connection of the frozen node, and exempts these
// overlaps from checkInvariants.
func (w *world) checkFrozenOverlaps(r recorder.Record, frozen map[string]recorder.Conn) {
	w.t.Helper()
	sent := map[string]int64{}
	for _, c := range r.Conns {
		if f, ok := frozen[c.Resource]; ok && c.Epoch == f.Epoch {
			sent[c.Resource] = c.Received
		}
	}
	for _, o := range r.Overlaps {
		f, ok := frozen[o.Older.Resource]
		switch {
		case !ok || o.Older.Epoch != f.Epoch:
			w.t.Errorf("a resource had two connections, and not because its holder was frozen: %+v", o)
		case o.Newer.Epoch <= o.Older.Epoch:
			w.t.Errorf("the connection that took over has no higher epoch: %+v", o)
		case sent[o.Older.Resource] != o.Older.Received:
			w.t.Errorf("%s: %d bytes were sent on the connection of a holder that had been replaced",
				o.Older.Resource, sent[o.Older.Resource]-o.Older.Received)
		}
	}
	w.excused = len(r.Overlaps)
}

// A node whose standard error is a full pipe still reconnects, and its supervisor still ends its term and exits.
func TestBlockedLog(t *testing.T) {
	t.Parallel()
	w := newWorld(t, etcdtest.Start(t).Endpoints(), noExpiry)
	w.Prepare = func(_ string, cmd *exec.Cmd) { cmd.Stderr = fullPipe(t) }
	w.populate(1, 5)
	at := time.Now()
	w.rec.HangUp(func(recorder.Conn) bool { return true })
	w.awaitRecord("all are open again", func(r recorder.Record) bool { return r.Ever >= 10 && r.Open == 5 })
	w.redialled = 5
	w.start("n2")
	lost := w.heldBy("n1")
	w.node(0).Worker.Kill()
	w.awaitReconnect(lost, 5, at)
	if code, err := w.node(0).AwaitExit(w.ctx); err != nil || code != 128+int(syscall.SIGKILL) {
		t.Errorf("the supervisor ended with code %d: %v", code, err)
	}
}
