package trim

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/eventlog"
	"github.com/drm-cluster/drm/internal/testing/etcdtest"
	"github.com/drm-cluster/drm/internal/testing/statetest"
	"github.com/drm-cluster/drm/internal/testing/wait"
	"github.com/drm-cluster/drm/lease"
)

const noRetentionSpec = `{"retention":"0s","every":"1s"}`

func (r *rig) requireSuccess(_ any, err error) {
	r.t.Helper()
	if err != nil {
		r.t.Fatal(err)
	}
}

// runSweep lets a sweep become due, runs it, and returns the number of its steps.
func (r *rig) runSweep(h *trimmer) (steps int) {
	r.now = r.now.Add(roundsPerSweep * time.Duration(h.spec.Every))
	for h.sweepLog(r.ctx) {
		steps++
	}
	return steps + 1
}

// grantEventLease grants the lease that a publisher would have chosen some hours ago, and puts keys on it.
func (r *rig) grantEventLease(prefix string, hoursAgo int64, ttl time.Duration, paths ...string) cluster.LeaseID {
	r.t.Helper()
	id := eventlog.NewLeaseID(prefix, eventlog.FindBucket(time.Now())-hoursAgo, uint64(uint16(hoursAgo)))
	r.requireSuccess(r.store.Grant(r.ctx, id, ttl))
	for _, path := range paths {
		r.requireSuccess(r.store.Commit(r.ctx, []cluster.Op{{Path: path, Value: []byte("a"), Lease: id}}))
	}
	return id
}

func (r *rig) readLeaseAge(id cluster.LeaseID) time.Duration {
	r.t.Helper()
	granted, remaining, _, err := r.store.InspectLease(r.ctx, id)
	r.requireSuccess(nil, err)
	return granted - remaining
}

func (r *rig) awaitLeaseAge(id cluster.LeaseID) {
	wait.Until(r.t, "the lease is 3 s old", func() bool { return r.readLeaseAge(id) > 3*time.Second })
}

func (r *rig) expectLeases(want ...cluster.LeaseID) {
	r.t.Helper()
	got, err := r.store.ListLeases(r.ctx)
	if slices.Sort(got); err != nil || !slices.Equal(got, slices.Sorted(slices.Values(want))) {
		r.t.Errorf("there are the leases %v, %v; want %v", got, err, want)
	}
}

func (r *rig) expectReservations(want ...string) {
	r.t.Helper()
	if got := r.listKeys("taken/"); !slices.Equal(got, want) {
		r.t.Errorf("there are the reservations %q; want %q", got, want)
	}
}

func TestStaleReservationsAreSweptInSteps(t *testing.T) {
	r := newRig(t)
	pairs := []string{"topics/a/live", "1", "taken/live", "a", "topics/b/other", "1", "taken/other", "a"}
	for i := range 500 {
		pairs = append(pairs, fmt.Sprint("taken/evt_", i), "a")
	}
	r.put(pairs...)
	h := r.hold(shortSpec)
	h.perPass = 200
	if steps := r.runSweep(h); steps != 3 {
		t.Errorf("the sweep took %d steps; want 3", steps)
	}
	r.expectReservations("live")
	r.put("topics/a/live", "")
	h.sweepLog(r.ctx) // not due
	r.expectReservations("live")
	r.runSweep(h)
	r.expectReservations()
}

func TestSweepSparesAReservationThatIsUsedAgain(t *testing.T) {
	r := newRig(t)
	r.put("taken/reused", "a", "taken/rewritten", "a", "taken/stale", "a")
	h := r.hold(shortSpec)
	ops, err := h.findStaleReservations(r.ctx)
	r.requireSuccess(nil, err)
	r.put("topics/a/reused", "1", "topics/b/rewritten", "1", "taken/rewritten", "b")
	r.requireSuccess(h.commitDeletions(r.ctx, ops))
	r.expectReservations("reused", "rewritten")
}

func TestOnlyEmptyClosedLeasesAreRevoked(t *testing.T) {
	r := newRig(t)
	const ttl = eventlog.MaxRetention + time.Hour
	kept := []cluster.LeaseID{
		r.grantEventLease("/drm/", 0, ttl), r.grantEventLease("/drm/", -5, ttl), r.grantEventLease("/other/", 5, ttl),
		r.grantEventLease("/drm/", 6, ttl, "topics/a/1"), r.grantEventLease("/drm/", 7, time.Hour),
	}
	empty, stale := r.grantEventLease("/drm/", 2, ttl), r.grantEventLease("/drm/", 4000, ttl, "taken/stale")
	r.awaitLeaseAge(stale)
	r.runSweep(r.hold(`{}`)) // a publisher whose clock is behind may just have granted them
	r.expectLeases(append(kept, empty, stale)...)
	r.runSweep(r.hold(noRetentionSpec))
	r.expectLeases(kept...)
	r.expectEvents("a/1")
}

// The documented role of nodes is enough to extend and revoke leases. Another program's key with a lease only keeps the
// sweep from listing them.
func TestSweepWithTheRoleOfNodes(t *testing.T) {
	r := newRig(t, "--bcrypt-cost=4")
	c := etcdtest.Client(t, r.e.Endpoints())
	r.requireSuccess(c.RoleAdd(r.ctx, "drm"))
	r.requireSuccess(c.RoleGrantPermission(r.ctx, "drm", "/drm/", "/drm0", clientv3.PermissionType(clientv3.PermReadWrite)))
	for _, name := range []string{"root", "drm"} {
		r.requireSuccess(c.UserAdd(r.ctx, name, "mock"))
		r.requireSuccess(c.UserGrantRole(r.ctx, name, name))
	}
	r.requireSuccess(c.AuthEnable(r.ctx))
	r.store, r.runner.env.Batcher = statetest.Open(t, lease.Config{Endpoints: r.e.Endpoints(), RequestTimeout: time.Minute, User: "drm", Password: "mock"})
	r.runner.env.Etcd = r.store

	r.grantEventLease("/drm/", 5, eventlog.MaxRetention)
	ending, lasting := r.grantEventLease("/drm/", 168, time.Hour, "topics/a/1"), r.grantEventLease("/drm/", 6, eventlog.MaxRetention, "topics/a/2")
	r.awaitLeaseAge(lasting)
	h := r.hold(noRetentionSpec)
	r.runSweep(h)
	r.expectLeases(ending, lasting)
	if extended, other := r.readLeaseAge(ending), r.readLeaseAge(lasting); extended > other-2*time.Second {
		t.Errorf("the ending lease is %v old, and the other %v; want only the first extended", extended, other)
	}

	root := etcdtest.Client(t, r.e.Endpoints(), func(c *clientv3.Config) { c.Username, c.Password = "root", "mock" })
	r.requireSuccess(root.Put(r.ctx, "/other/key", "", clientv3.WithLease(clientv3.LeaseID(lasting))))
	for range 2 {
		r.put("taken/stale", "a")
		r.runSweep(h)
		r.expectReservations()
	}
	if log := r.log.String(); strings.Count(log, "etcd refuses") != 1 || strings.Contains(log, "WARN") {
		t.Errorf("want one refusal and no warning in the log, got\n%s", log)
	}
	r.expectEvents("a/1", "a/2")
}
