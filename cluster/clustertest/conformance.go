package clustertest

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/drm-cluster/drm/cluster"
)

// Cluster is a store under test.
type Cluster struct {
	// Store returns a client of the store, a separate one for each name.
	Store func(name string) cluster.Store
	// Clock is the clock from which clients take Ack.SentAt and Batch.Fresh.
	Clock func() cluster.Instant
	// TTL is the minimum TTL that the store grants.
	TTL time.Duration
}

// TestStore checks that a store fulfils the contract of cluster.Store. The subtests run in parallel, and each calls
// open for an empty key range. They may share the underlying store, because none counts revisions. The suite takes a
// little more than twice Cluster.TTL.
func TestStore(t *testing.T, open func(t *testing.T) Cluster) {
	for _, c := range conformance {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			c.test(t, open(t))
		})
	}
}

// conformance lists the properties of every store, each with its test.
var conformance = []struct {
	name string
	test func(*testing.T, Cluster)
}{
	{"a grant lasts at least as long as asked for, in whole seconds", testGrant},
	{"a renewal is acked with an instant from before it was sent", testRenew},
	{"a renewed lease outlives its TTL", testRenewed},
	{"an expired lease takes all its keys in one revision, not before its TTL", testExpiry},
	{"a revoked lease takes all its keys in one revision", testRevoke},
	{"renewing a lease that is gone is acked with a TTL of 0", testRenewGone},
	{"revoking a lease that is gone is no error", testRevokeGone},
	{"Silence reports a lower bound for a lease that is not renewed, and nothing for an expired one", testSilence},
	{"of two who create a key one wins and the others see it", testOneWinner},
	{"each op succeeds or fails alone", testOpsAreIndependent},
	{"all guards are evaluated before any write", testGuardsFirst},
	{"a put moves a key from one lease to another", testMove},
	{"a put without a lease takes a key off its lease", testDetach},
	{"an unknown lease rejects the whole request", testUnknownLease},
	{"an unknown lease behind guards that fail rejects nothing", testUnknownLeaseUnused},
	{"what is read is as of the revision of the writes", testRead},
	{"ops that only read are done as of one revision, however many", testConsistentRead},
	{"failed guards return the current records", testFailedGuards},
	{"a delete is guarded by the revision", testDelete},
	{"a value comes back as it was put", testValues},
	{"a request holds MaxCommit ops and no more", testMaxCommit},
	{"an op holds MaxParts guards, reads and writes and no more", testMaxParts},
	{"a request holds 1.5 MiB and no more", testMaxBytes},
	{"a path written twice is refused", testDuplicateWrite},
	{"calls end with their context", testContext},
	{"eight clients counting together lose no count", testCount},
	{"a follower receives the range and no other keys", testRange},
	{"a listing is followed by changes without gap or repeat", testGapless},
	{"all changes of one revision come in one batch", testRevisionInOneBatch},
	{"everything committed before Fresh has been delivered", testFresh},
	{"Fresh keeps coming while nothing happens", testIdle},
	{"two followers receive the same changes", testFollowersAgree},
}

// timeout is how long a test waits for an expected result.
const timeout = 3 * time.Minute

func timeoutContext(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	t.Cleanup(cancel)
	return ctx
}

// path returns the path of test claim n.
func path(n any) string { return cluster.ClaimPath(cluster.Key{Kind: "test", ID: fmt.Sprint(n)}) }

// randomLeaseID returns a lease id that is not in use.
func randomLeaseID() cluster.LeaseID {
	return cluster.TermID(1 + rand.Uint64N(1<<47-1)).Lease(0)
}

// grant grants a lease with the given TTL, or fails the test.
func grant(t *testing.T, s cluster.Store, ttl time.Duration) cluster.LeaseID {
	t.Helper()
	id := randomLeaseID()
	if _, err := s.Grant(timeoutContext(t), id, ttl); err != nil {
		t.Fatalf("Grant: %v", err)
	}
	return id
}

// commit commits ops, and fails the test on an error.
func commit(t *testing.T, s cluster.Store, ops ...cluster.Op) cluster.Answer {
	t.Helper()
	answer, err := s.Commit(timeoutContext(t), ops)
	if err != nil {
		t.Fatalf("Commit: %v", err)
	}
	if len(answer.Results) != len(ops) {
		t.Fatalf("Commit of %d ops answered %d results", len(ops), len(answer.Results))
	}
	return answer
}

// mustCommit commits ops whose guards must all hold, and returns their revision.
func mustCommit(t *testing.T, s cluster.Store, ops ...cluster.Op) int64 {
	t.Helper()
	answer := commit(t, s, ops...)
	for i, result := range answer.Results {
		if !result.Done {
			t.Fatalf("op %d on %s was not done", i, ops[i].Path)
		}
	}
	return answer.Rev
}

// read returns the records of paths.
func read(t *testing.T, s cluster.Store, paths ...string) []cluster.Record {
	t.Helper()
	records := commit(t, s, cluster.Op{Read: paths}).Results[0].Read
	if len(records) != len(paths) {
		t.Fatalf("reading %d paths found %d records", len(paths), len(records))
	}
	return records
}

func put(path, value string, on cluster.LeaseID) cluster.Op {
	return cluster.Op{Path: path, Value: []byte(value), Lease: on}
}

// wantRecord fails the test unless got has the given path, value, lease and revision.
func wantRecord(t *testing.T, got cluster.Record, path, value string, on cluster.LeaseID, rev int64) {
	t.Helper()
	if got.Path != path || string(got.Value) != value || got.Lease != on || got.Rev != rev || got.Deleted {
		t.Errorf("got record %+v, want %s = %q on lease %s at revision %d", got, path, value, on, rev)
	}
}

// wantAbsent fails the test unless got reports path as absent at rev.
func wantAbsent(t *testing.T, got cluster.Record, path string, rev int64) {
	t.Helper()
	if got.Path != path || !got.Deleted || got.Rev != rev || len(got.Value) != 0 || got.Lease != 0 {
		t.Errorf("got record %+v, want %s deleted as of revision %d", got, path, rev)
	}
}

func testGrant(t *testing.T, c Cluster) {
	s := c.Store("a")
	for _, ttl := range []time.Duration{time.Millisecond, c.TTL, c.TTL + 300*time.Millisecond} {
		granted, err := s.Grant(timeoutContext(t), randomLeaseID(), ttl)
		if err != nil {
			t.Fatalf("Grant: %v", err)
		}
		if granted < ttl || granted%time.Second != 0 || granted == 0 {
			t.Errorf("asked for %v, granted %v; want at least as much, in whole seconds", ttl, granted)
		}
	}
}

func testRenew(t *testing.T, c Cluster) {
	s := c.Store("a")
	ids := []cluster.LeaseID{randomLeaseID(), randomLeaseID(), randomLeaseID()}
	granted := map[cluster.LeaseID]time.Duration{}
	for i, id := range ids {
		ttl, err := s.Grant(timeoutContext(t), id, c.TTL+time.Duration(60+i)*time.Second)
		if err != nil {
			t.Fatalf("Grant: %v", err)
		}
		granted[id] = ttl
	}
	called := c.Clock()
	err := s.Renew(timeoutContext(t), ids, cluster.HighUrgency, func(ack cluster.Ack) {
		if now := c.Clock(); ack.SentAt < called || ack.SentAt > now {
			t.Errorf("SentAt is %d; Renew was called at %d and acked at %d", ack.SentAt, called, now)
		}
		if ack.TTL != granted[ack.Lease] {
			t.Errorf("lease %s acked with %v, want %v, once", ack.Lease, ack.TTL, granted[ack.Lease])
		}
		delete(granted, ack.Lease)
	})
	if err != nil || len(granted) > 0 {
		t.Errorf("Renew returned %v before %d leases were acked", err, len(granted))
	}
}

func testRenewed(t *testing.T, c Cluster) {
	s := c.Store("a")
	for {
		switch alive, late := renewPastTTL(t, c, s); {
		case alive:
			return
		case !late:
			t.Fatal("the key on a renewed lease is gone")
		}
	}
}

// renewPastTTL renews a lease for longer than its TTL. It reports whether the lease's key still exists, and whether a
// renewal was late, which can happen on a busy machine.
func renewPastTTL(t *testing.T, c Cluster, s cluster.Store) (alive, late bool) {
	id, last := randomLeaseID(), c.Clock()
	ttl, err := s.Grant(timeoutContext(t), id, c.TTL)
	if err != nil {
		t.Fatalf("Grant: %v", err)
	}
	mustCommit(t, s, put(path(1), "", id))
	tick := time.NewTicker(ttl / 5)
	defer tick.Stop()
	for end := c.Clock().Add(ttl + ttl/2); c.Clock() < end; <-tick.C {
		before := last
		last = c.Clock()
		if err := s.Renew(timeoutContext(t), []cluster.LeaseID{id}, cluster.HighUrgency, func(cluster.Ack) {}); err != nil {
			t.Fatalf("Renew: %v", err)
		}
		late = late || c.Clock().Sub(before) >= ttl
	}
	alive = !read(t, s, path(1))[0].Deleted
	return alive, late || c.Clock().Sub(last) >= ttl
}

func testExpiry(t *testing.T, c Cluster) {
	s := c.Store("a")
	m := startMirror(t, c.Store("b"), c.Clock)
	id, asked := randomLeaseID(), c.Clock()
	ttl, err := s.Grant(timeoutContext(t), id, c.TTL)
	if err != nil {
		t.Fatalf("Grant: %v", err)
	}
	m.waitForRev(mustCommit(t, s, put(path(1), "", id), put(path(2), "", id), put(path(3), "", id), put(path(4), "", 0)))
	m.waitUntil("deletions by expiry", func() bool { return len(m.deletions(path(1), path(2), path(3))) > 0 })
	if lived := c.Clock().Sub(asked); lived < ttl {
		t.Errorf("a lease of %v expired after %v", ttl, lived)
	}
	wantDeletedTogether(t, m)
}

// wantDeletedTogether fails the test unless the first three keys were deleted at one revision and the fourth still
// exists.
func wantDeletedTogether(t *testing.T, m *mirror) {
	t.Helper()
	d := m.deletions(path(1), path(2), path(3), path(4))
	if len(d) != 3 || d[path(1)] != d[path(2)] || d[path(2)] != d[path(3)] || !m.has(path(4)) {
		t.Errorf("deletions are %v; want the three keys of the lease, at one revision", d)
	}
}

func testRevoke(t *testing.T, c Cluster) {
	s := c.Store("a")
	m := startMirror(t, c.Store("b"), c.Clock)
	id, other := grant(t, s, timeout), grant(t, s, timeout)
	mustCommit(t, s, put(path(1), "", id), put(path(2), "", id), put(path(3), "", id))
	m.waitForRev(mustCommit(t, s, put(path(4), "", other)))
	if err := s.Revoke(timeoutContext(t), id); err != nil {
		t.Fatalf("Revoke: %v", err)
	}
	m.waitUntil("deletions by revocation", func() bool { return len(m.deletions(path(1), path(2), path(3))) > 0 })
	wantDeletedTogether(t, m)
}

func testRenewGone(t *testing.T, c Cluster) {
	s := c.Store("a")
	alive, revoked, unknown := grant(t, s, timeout), grant(t, s, timeout), randomLeaseID()
	if err := s.Revoke(timeoutContext(t), revoked); err != nil {
		t.Fatalf("Revoke: %v", err)
	}
	acked := map[cluster.LeaseID]time.Duration{}
	err := s.Renew(timeoutContext(t), []cluster.LeaseID{revoked, alive, unknown}, cluster.HighUrgency, func(ack cluster.Ack) { acked[ack.Lease] = ack.TTL })
	if err != nil || len(acked) != 3 {
		t.Fatalf("Renew of three leases returned %v, acked %v", err, acked)
	}
	if acked[alive] <= 0 || acked[revoked] > 0 || acked[unknown] > 0 {
		t.Errorf("acked %v; want 0 for all but %s", acked, alive)
	}
}

func testSilence(t *testing.T, c Cluster) {
	s := c.Store("a")
	const long = 30 * time.Second
	silent, renewed, gone := randomLeaseID(), randomLeaseID(), randomLeaseID()
	granted := c.Clock()
	for _, id := range []cluster.LeaseID{silent, renewed} {
		if _, err := s.Grant(timeoutContext(t), id, long); err != nil {
			t.Fatalf("Grant: %v", err)
		}
	}
	tick := time.NewTicker(100 * time.Millisecond)
	defer tick.Stop()
	for ; ; <-tick.C {
		last := c.Clock()
		if err := s.Renew(timeoutContext(t), []cluster.LeaseID{renewed}, cluster.HighUrgency, func(cluster.Ack) {}); err != nil {
			t.Fatalf("Renew: %v", err)
		}
		silence, err := s.Silence(timeoutContext(t), []cluster.LeaseID{silent, renewed, gone})
		if err != nil {
			t.Fatalf("Silence: %v", err)
		}
		now := c.Clock()
		if len(silence.Leases) != 3 || silence.Leases[2] >= 0 {
			t.Fatalf("of three leases, the last of which is gone, it knows %v", silence.Leases)
		}
		if silence.Leases[0] > now.Sub(granted) || silence.Leases[1] > now.Sub(last) {
			t.Fatalf("silent for %v; one was granted %v ago and one renewed %v ago", silence.Leases, now.Sub(granted), now.Sub(last))
		}
		if silence.Leases[0] >= 2*time.Second {
			return
		}
		if now.Sub(granted) > timeout {
			t.Fatalf("after %v it is reported as silent for %v", now.Sub(granted), silence.Leases[0])
		}
	}
}

func testRevokeGone(t *testing.T, c Cluster) {
	s := c.Store("a")
	id := grant(t, s, timeout)
	for _, id := range []cluster.LeaseID{id, id, randomLeaseID()} {
		if err := s.Revoke(timeoutContext(t), id); err != nil {
			t.Errorf("Revoke: %v", err)
		}
	}
	if _, err := s.Commit(timeoutContext(t), []cluster.Op{put(path(1), "", id)}); !errors.Is(err, cluster.ErrLeaseNotFound) {
		t.Errorf("a put on a revoked lease returned %v, want ErrLeaseNotFound", err)
	}
}
