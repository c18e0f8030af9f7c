package control

import (
	"encoding/json"
	"slices"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/testing/etcdtest"
	"github.com/drm-cluster/drm/lease"
)

// testEtcd is an etcd into which a test writes keys as nodes do.
type testEtcd struct {
	*testing.T
	*lease.Store
	client *clientv3.Client
}

func startTestEtcd(t *testing.T) testEtcd {
	t.Helper()
	endpoints := etcdtest.Start(t).Endpoints()
	store, err := lease.Open(lease.Config{Endpoints: endpoints})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { store.Close() })
	return testEtcd{t, store, etcdtest.Client(t, endpoints)}
}

// revoke ends a term, as the expiry of its leases does.
func (s testEtcd) revoke(term cluster.TermID) {
	s.Helper()
	for n := range 2 {
		if _, err := s.client.Revoke(s.Context(), clientv3.LeaseID(term.Lease(n))); err != nil {
			s.Fatal(err)
		}
	}
}

// advance adds n revisions.
func (s testEtcd) advance(n int) {
	s.Helper()
	for range n {
		if _, err := s.client.Put(s.Context(), "other", ""); err != nil {
			s.Fatal(err)
		}
	}
}

// compact makes etcd forget all but the last n revisions.
func (s testEtcd) compact(n int64) {
	s.Helper()
	rev, err := s.Revision(s.Context())
	if err == nil {
		_, err = s.client.Compact(s.Context(), rev-n, clientv3.WithCompactPhysical())
	}
	if err != nil {
		s.Fatal(err)
	}
}

// put puts a key on the n-th lease of a term.
func (s testEtcd) put(path string, value any, term cluster.TermID, n int) {
	s.Helper()
	text, err := json.Marshal(value)
	if err == nil {
		_, err = s.Commit(s.Context(), []cluster.Op{{Path: path, Value: text, Lease: term.Lease(n)}})
	}
	if err != nil {
		s.Fatal(err)
	}
}

// addNode puts a node, with claims on leases of its own.
func (s testEtcd) addNode(id string, term cluster.TermID, leaving bool, claims ...string) {
	s.Helper()
	for n := range 2 {
		if _, err := s.Grant(s.Context(), term.Lease(n), time.Hour); err != nil {
			s.Fatal(err)
		}
	}
	s.put(cluster.NodePath(id), cluster.Node{Term: term, Planners: []int{2}, Kinds: []string{"websocket"}, Weight: 100, Leaving: leaving}, term, 0)
	for _, path := range claims {
		s.put(path, cluster.ClaimValue{Node: id}, term, 1)
	}
}

func (s testEtcd) findDeparted() []departedNode {
	s.Helper()
	now, err := cluster.TakeSnapshot(s.Context(), s.Store, lease.Boottime)
	if err != nil {
		s.Fatal(err)
	}
	found, err := New(Config{Store: NewStore(s.Store, lease.Boottime)}).findDeparted(s.Context(), now)
	if err != nil {
		s.Fatal(err)
	}
	return found
}

// A departed node is found, with its resources and the time of their failover, until etcd's history is compacted.
func TestFindDepartedNode(t *testing.T) {
	t.Parallel()
	s := startTestEtcd(t)
	const dead, left, alive = cluster.TermID(7), cluster.TermID(8), cluster.TermID(9)
	s.addNode("dead", dead, false, "claims/websocket/x", "claims/websocket/y")
	s.addNode("left", left, true)
	s.addNode("alive", alive, false, "claims/websocket/z")
	s.advance(300)
	s.revoke(dead)
	s.revoke(left)
	since := time.Date(2026, 12, 24, 3, 0, 0, 0, time.UTC)
	s.put("claims/websocket/x", cluster.ClaimValue{Node: "alive", Since: since, Lost: "dead"}, alive, 1)
	found := s.findDeparted()
	if len(found) != 2 || found[0].ID != "dead" || found[1].ID != "left" || !found[1].Leaving || found[0].Leaving {
		t.Fatalf("found %+v; want dead and left", found)
	}
	want := []cluster.Key{{Kind: "websocket", ID: "x"}, {Kind: "websocket", ID: "y"}}
	if n := found[0]; !slices.Equal(n.Held, want) || !n.Since.Equal(since) {
		t.Errorf("it held %v, which others have since %v; want %v since %v", n.Held, n.Since, want, since)
	}
	s.compact(0)
	if found := s.findDeparted(); len(found) != 0 {
		t.Errorf("found %+v in a history that etcd has compacted", found)
	}
}

// A supervisor marks the term of its dead worker as over, and the key remains while other nodes replace the claims.
func TestResourcesOfANodeThatIsMarkedAsOver(t *testing.T) {
	t.Parallel()
	s := startTestEtcd(t)
	const dead, alive = cluster.TermID(7), cluster.TermID(8)
	s.addNode("alive", alive, false)
	s.addNode("dead", dead, false, "claims/websocket/x")
	s.advance(20)
	if err := cluster.EndTerm(t.Context(), s.Store, cluster.LeaseReport{Node: "dead", Term: dead}, "it was killed", 0); err != nil {
		t.Fatal(err)
	}
	s.put("claims/websocket/x", cluster.ClaimValue{Node: "alive"}, alive, 1)
	s.advance(5)
	if found := s.findDeparted(); len(found) != 1 || len(found[0].Held) != 1 || !found[0].heldKnown {
		t.Errorf("found %+v; want dead, with websocket/x", found)
	}
	s.compact(3)
	if found := s.findDeparted(); len(found) != 1 || found[0].heldKnown {
		t.Errorf("after a compaction: found %+v; want dead, with unknown resources", found)
	}
}

// A node that is restarted and then dies is reported by its death, long after it.
func TestDeathSoonAfterARestart(t *testing.T) {
	t.Parallel()
	s := startTestEtcd(t)
	const first, second = cluster.TermID(7), cluster.TermID(8)
	s.addNode("a", first, true)
	s.advance(300)
	s.revoke(first)
	s.advance(3)
	s.addNode("a", second, false, "claims/websocket/x")
	s.advance(5)
	s.revoke(second)
	for gone := 0; gone < 250; gone += 10 {
		if found := s.findDeparted(); len(found) != 1 || found[0].Term != second || len(found[0].Held) != 1 {
			t.Fatalf("after %d revisions: found %+v; want the second term, with websocket/x", gone, found)
		}
		s.advance(10)
	}
}

func TestAWrongClockDoesNotHideADeath(t *testing.T) {
	now := time.Now()
	yesterday, recently, tomorrow := now.Add(-24*time.Hour), now.Add(-time.Minute), now.Add(24*time.Hour)
	for _, c := range []struct {
		takeovers []time.Time
		want      time.Time
	}{
		{nil, time.Time{}},
		{[]time.Time{now, recently}, recently},
		{[]time.Time{now, yesterday, recently}, recently},
		{[]time.Time{tomorrow, yesterday}, yesterday},
	} {
		if got := selectTakeover(c.takeovers, now); !got.Equal(c.want) {
			t.Errorf("of %v, got %v; want %v", c.takeovers, got, c.want)
		}
	}
}
