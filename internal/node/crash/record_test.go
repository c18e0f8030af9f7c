package crash

import (
	"encoding/json"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/cluster/clustertest"
)

func TestHoldGrowsWithCrashesInARow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const term = cluster.TermID(7)
		memory := clustertest.NewMemory(1)
		store := memory.Client("supervisor")
		if _, err := store.Grant(t.Context(), term.Lease(1), 100*time.Hour); err != nil {
			t.Fatal(err)
		}
		memory.Put(cluster.ResourcePath(tenant), `{}`)
		if _, err := store.Commit(t.Context(), []cluster.Op{{Path: cluster.ClaimPath(tenant), Value: []byte(`{"node":"a"}`), Lease: term.Lease(1)}}); err != nil {
			t.Fatal(err)
		}
		crashAfter := func(wait time.Duration, of cluster.TermID, wantCount int, wantHold time.Duration) {
			t.Helper()
			time.Sleep(wait)
			hold, err := Record(t.Context(), store, of, Cause{tenant, "panic: x"})
			record, _ := memory.Get(cluster.StatusPath(tenant))
			var s status
			_ = json.Unmarshal(record.Value, &s) // the comparison fails without a status
			if err != nil || hold != wantHold || s.Attempts != wantCount || !strings.Contains(s.Error, "node a") {
				t.Errorf("want crash %d and a hold of %v, got %v, %v and the status %s", wantCount, wantHold, hold, err, record.Value)
			}
		}
		crashAfter(0, term, 1, 0)
		crashAfter(0, term+1, 1, 0) // a goroutine that has outlived its run
		crashAfter(9*time.Minute, term, 2, 0)
		crashAfter(9*time.Minute, term, 3, 2*time.Minute)
		crashAfter(11*time.Minute, term, 4, 4*time.Minute)
		crashAfter(15*time.Minute, term, 1, 0) // it has run for 11 minutes
		crashAfter(0, term, 2, 0)
		memory.Delete(cluster.ResourcePath(tenant))
		memory.Put(cluster.ResourcePath(tenant), `{}`)
		crashAfter(0, term, 1, 0)
	})
}
