package library_test

import (
	"net/http"
	"testing"

	"github.com/drm-cluster/drm"
	"github.com/drm-cluster/drm/internal/testing/etcdtest"
)

// A node that joins or leaves changes why a resource is unassigned, although no key of that resource is written.
func TestChangeStreamFollowsWhyAResourceIsUnassigned(t *testing.T) {
	t.Parallel()
	etcd := etcdtest.Start(t)
	observer, _ := runNode(t, drm.Options{ID: "observer", Endpoints: etcd.Endpoints()}, func(n *drm.Node) { n.HandleFunc("idle", holdUntilDone) })
	awaitResponse(t, observer.Handler(), "/v1/history", http.StatusOK, containsAll())
	awaitChange := followChanges(t, observer)
	if err := observer.Put(t.Context(), "job", "fast", `{"requires": {"disk": "ssd"}}`); err != nil {
		t.Fatal(err)
	}
	awaitChange("job/fast", `"reason":"kind"`)
	worker, _ := runNode(t, drm.Options{ID: "worker", Endpoints: etcd.Endpoints()}, func(n *drm.Node) { n.HandleFunc("job", holdUntilDone) })
	awaitChange("job/fast", `"reason":"requires"`)
	if err := worker.Close(); err != nil {
		t.Fatal(err)
	}
	awaitChange("job/fast", `"reason":"kind"`)
}
