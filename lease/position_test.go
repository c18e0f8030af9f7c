package lease

import (
	"testing"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/cluster/clustertest"
	"github.com/drm-cluster/drm/internal/testing/etcdtest"
)

// etcd and the store in memory give the same answers. The keys queue in the order c, a, d, b, and then c and a leave.
func TestReadPosition(t *testing.T) {
	t.Parallel()
	e, memory := etcdtest.Start(t), clustertest.NewMemory(1)
	s := open(t, e.Endpoints())
	for _, name := range []string{"c", "a", "d", "b"} { // revisions 2 to 5
		commit(t, s, put("q/"+name))
		memory.Put("q/"+name, "q/"+name)
	}
	for _, name := range []string{"c", "a"} {
		commit(t, s, cluster.Op{Path: "q/" + name, Delete: true})
		memory.Delete("q/" + name)
	}
	check := func(q cluster.PositionQuery, rev, created int64, ahead string, isHead bool) {
		t.Helper()
		q.Below = "q/"
		onEtcd, err := s.ReadPosition(testContext(t), q)
		inMemory, _ := memory.Client("a").ReadPosition(t.Context(), q) // an error shows in the result
		for _, p := range []cluster.Position{onEtcd, inMemory} {
			if err != nil || p.Rev != rev || p.Own.Created != created || p.Ahead.Path != ahead || string(p.Ahead.Value) != ahead || p.IsHead != isHead {
				t.Errorf("%+v: got %+v, %v; want %q ahead at revision %d, head: %v", q, p, err, ahead, rev, isHead)
			}
		}
	}
	check(cluster.PositionQuery{Path: "q/d", Created: 4, At: 5}, 5, 4, "q/a", false)
	check(cluster.PositionQuery{Path: "q/d", Created: 4, At: 5, Head: true}, 5, 4, "q/c", true)
	check(cluster.PositionQuery{Path: "q/d", Created: 4, At: 6}, 6, 4, "q/a", true)
	check(cluster.PositionQuery{Path: "q/d", Created: 4}, 7, 4, "", false)
	check(cluster.PositionQuery{Path: "q/a", Created: 3}, 7, 0, "", false)
	memory.Compact()
	if _, err := etcdtest.Client(t, e.Endpoints()).Compact(testContext(t), 7); err != nil {
		t.Fatal(err)
	}
	check(cluster.PositionQuery{Path: "q/b", Created: 5, At: 5, Head: true}, 7, 5, "q/d", true)
}
