//go:build linux && e2e

package integration

import (
	"testing"
	"time"

	"github.com/drm-cluster/drm/internal/testing/etcdtest"
	"github.com/drm-cluster/drm/internal/testing/long"
	"github.com/drm-cluster/drm/internal/testing/recorder"
)

// expectNoChurn checks that no connection was closed or opened after since.
func (w *world) expectNoChurn(since time.Time) {
	w.t.Helper()
	r := w.rec.Record()
	closed := 0
	for _, c := range r.Conns {
		if !c.Open() && c.Closed.After(since) {
			closed++
		}
	}
	if opened := len(r.Since(since)); closed+opened > 0 {
		w.t.Errorf("%d connections were closed and %d opened, want none", closed, opened)
	}
}

// expectNewResourcesHeld creates the resources numbered from to to-1 and waits until all are held, which shows that the
// nodes still work.
func (w *world) expectNewResourcesHeld(from, to int) {
	w.t.Helper()
	w.putResources(from, to)
	w.awaitAllHeld(to)
}

func TestEtcdRestarted(t *testing.T) {
	t.Parallel()
	etcd := etcdtest.Processes(t, 1)
	w := newWorld(t, etcd.Endpoints())
	w.populate(3, 100)
	at := time.Now()
	etcd.Members[0].Kill()
	etcd.Members[0].Restart()
	etcd.Members[0].WaitReady()
	t.Logf("etcd was away for %v", time.Since(at).Round(time.Millisecond))
	w.expectNewResourcesHeld(100, 110)
	w.logGaps(at)
}

// An etcd leader election closes no connection.
func TestEtcdLeaderKilled(t *testing.T) {
	long.SkipUnlessLong(t)
	t.Parallel()
	etcd := etcdtest.Processes(t, 3, "--heartbeat-interval=100", "--election-timeout=1000")
	w := newWorld(t, etcd.Endpoints())
	w.populate(3, 100)
	leader := etcd.Leader()
	at := time.Now()
	etcd.Members[leader].Kill()
	etcd.Members[(leader+1)%3].WaitReady()
	t.Logf("a new leader answered %v later", time.Since(at).Round(time.Millisecond))
	w.expectNewResourcesHeld(100, 110)
	w.sleepUntil(at, ttl)
	for _, c := range w.rec.Record().Conns {
		if !c.Open() {
			t.Errorf("a connection was closed: %+v", c)
		}
	}
}

// A frozen etcd follower closes no connection, even after more than a TTL.
func TestEtcdFollowerFrozen(t *testing.T) {
	long.SkipUnlessLong(t)
	t.Parallel()
	etcd := etcdtest.Processes(t, 3, "--heartbeat-interval=100", "--election-timeout=1000")
	w := newWorld(t, etcd.Endpoints())
	w.populate(3, 100)
	leader := etcd.Leader()
	follower := etcd.Members[(leader+1)%3]
	// Use a live member for the test's own requests: etcd's client would wait for the frozen one.
	w.Client = etcdtest.Client(t, []string{etcd.Members[leader].Endpoint})
	at := time.Now()
	follower.Stop()
	w.sleepUntil(at, 2*ttl)
	w.expectNoChurn(at)
	w.expectNewResourcesHeld(100, 110)
	follower.Cont()
}

// Without etcd, nodes stop all resources within the TTL. They hold them again when etcd is back.
func TestEtcdOutage(t *testing.T) {
	long.SkipUnlessLong(t)
	t.Parallel()
	etcd := etcdtest.Processes(t, 1)
	w := newWorld(t, etcd.Endpoints())
	w.populate(3, 100)
	held := openConns(w.rec.Record())
	at := time.Now()
	etcd.Members[0].Kill()
	w.awaitAllHeld(0)
	t.Logf("all was let go %v after etcd had gone", time.Since(at).Round(time.Millisecond))
	if late := time.Since(at); late > ttl {
		t.Errorf("it took %v, longer than the TTL", late)
	}
	w.sleepUntil(at, ttl+time.Second)
	for _, n := range w.Nodes() {
		if !n.Worker.Running() {
			t.Errorf("node %s has ended with code %d", n.ID, n.ExitCode())
		}
	}
	etcd.Members[0].Restart()
	w.awaitReconnect(held, 100, at)
}

func openConns(r recorder.Record) []recorder.Conn {
	var all []recorder.Conn
	for _, c := range r.Last() {
		if c.Open() {
			all = append(all, c)
		}
	}
	return all
}

// sleepUntil waits until d has passed since since. Use it only where the passage of time is under test.
func (w *world) sleepUntil(since time.Time, d time.Duration) {
	timer := time.NewTimer(time.Until(since.Add(d)))
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-w.ctx.Done():
	}
}
