package diagnose

import (
	"strings"
	"testing"

	"github.com/drm-cluster/drm/internal/testing/etcdtest"
	"github.com/drm-cluster/drm/lease"
)

// The remedy for a full database advises compaction only to an etcd that has not compacted.
func TestAdviceOnSpace(t *testing.T) {
	endpoints := etcdtest.Start(t).Endpoints()
	store, err := lease.Open(lease.Config{Endpoints: endpoints})
	if err != nil {
		t.Fatal(err)
	}
	defer store.Close()
	d, client := &doctor{store: store}, etcdtest.Client(t, endpoints)
	put, err := client.Put(t.Context(), "key", "")
	if err != nil {
		t.Fatal(err)
	}
	if got := d.adviseOnSpace(t.Context(), Warning); !strings.Contains(got, "enable compaction") {
		t.Errorf("want the advice to enable compaction, got %q", got)
	}
	if _, err := client.Compact(t.Context(), put.Header.Revision); err != nil {
		t.Fatal(err)
	}
	if got := d.adviseOnSpace(t.Context(), Warning); strings.Contains(got, "enable compaction") || !strings.Contains(got, "write less") {
		t.Errorf("want the advice to write less, got %q", got)
	}
}
