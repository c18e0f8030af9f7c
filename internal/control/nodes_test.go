package control

import (
	"encoding/json"
	"fmt"
	"slices"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/lease"
	"github.com/drm-cluster/drm/test/etcdtest"
)

// testEtcd is an etcd into which a test writes keys as nodes do.
type testEtcd struct {
	*testing.T
	*lease.Store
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
	s.put(cluster.NodePath(id), cluster.Node{Term: term, Planners: []int{1}, Kinds: []string{"websocket"}, Weight: 100, Leaving: leaving}, term, 0)
	for _, path := range claims {
		s.put(path, cluster.ClaimValue{Node: id}, term, 1)
	}
}

func (s testEtcd) findDeparted() []departedNode {
	s.Helper()
	now, err := cluster.Look(s.Context(), s.Store, lease.Boottime)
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
	etcd := etcdtest.Start(t)
	store, err := lease.Open(lease.Config{Endpoints: etcd.Endpoints()})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { store.Close() })
	s := testEtcd{t, store}
	const dead, left, alive = cluster.TermID(7), cluster.TermID(8), cluster.TermID(9)
	s.addNode("dead", dead, false, "claims/websocket/x", "claims/websocket/y")
	s.addNode("left", left, true)
	s.addNode("alive", alive, false, "claims/websocket/z")
	for i := range 300 {
		s.put(fmt.Sprintf("state/websocket/z/%d", i), i, alive, 1)
	}
	for _, term := range []cluster.TermID{dead, left} {
		if err := cluster.RevokeTerm(t.Context(), store, []cluster.LeaseID{term.Lease(0), term.Lease(1)}); err != nil {
			t.Fatal(err)
		}
	}
	since := time.Date(2026, 12, 24, 3, 0, 0, 0, time.UTC)
	s.put("claims/websocket/x", cluster.ClaimValue{Node: "alive", Arrival: cluster.Arrival{Since: since, Lost: "dead"}}, alive, 1)
	found := s.findDeparted()
	if len(found) != 2 || found[0].ID != "dead" || found[1].ID != "left" || !found[1].Leaving || found[0].Leaving {
		t.Fatalf("found %+v; want dead and left", found)
	}
	want := []cluster.Key{{Kind: "websocket", ID: "x"}, {Kind: "websocket", ID: "y"}}
	if n := found[0]; !slices.Equal(n.Held, want) || !n.Since.Equal(since) {
		t.Errorf("it held %v, which others have since %v; want %v since %v", n.Held, n.Since, want, since)
	}
	rev, err := store.Revision(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if _, err := etcdtest.Client(t, etcd.Endpoints()).Compact(t.Context(), rev, clientv3.WithCompactPhysical()); err != nil {
		t.Fatal(err)
	}
	if found := s.findDeparted(); len(found) != 0 {
		t.Errorf("found %+v in a history that etcd has compacted", found)
	}
}
