package control

import (
	"reflect"
	"testing"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/lease"
)

// SnapshotFor describes a resource as Snapshot does, and reads no other unless the resource lacks a holder.
func TestSnapshotForOneResource(t *testing.T) {
	t.Parallel()
	s := startTestEtcd(t)
	s.addNode("a", 1<<40, false, "claims/websocket/held")
	for id, paused := range map[string]bool{"held": false, "paused": true, "unheld": false} {
		s.put("resources/websocket/"+id, map[string]bool{"paused": paused}, 1<<40, 0)
	}
	c := New(Config{Store: NewStore(s.Store, lease.Boottime)})
	whole, err := c.Snapshot(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	describe := func(s *cluster.Snapshot, key cluster.Key) cluster.ResourceInfo {
		info, _ := s.Resource(key)
		if info.Pending != nil {
			info.Pending = &cluster.PendingInfo{Reason: info.Pending.Reason, Detail: info.Pending.Detail}
		}
		return info
	}
	for id, resources := range map[string]int{"held": 1, "paused": 1, "unheld": 3, "missing": 3} {
		key := cluster.Key{Kind: "websocket", ID: id}
		part, err := c.SnapshotFor(t.Context(), key)
		if err != nil {
			t.Fatal(err)
		}
		if got, want := describe(part, key), describe(whole, key); !reflect.DeepEqual(got, want) || len(part.Resources("")) != resources {
			t.Errorf("%s: want %+v among %d resources, got %+v among %d", id, want, resources, got, len(part.Resources("")))
		}
	}
}
