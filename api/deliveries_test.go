package api

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/testing/etcdtest"
	"github.com/drm-cluster/drm/lease"
	"github.com/drm-cluster/drm/resources/webhook"
)

// A webhook's deliveries are listed, a replay or drop is accepted or rejected with the reason, and a dry run sends no
// request to the holder.
func TestDeliveries(t *testing.T) {
	store, err := lease.Open(lease.Config{Endpoints: etcdtest.Start(t).Endpoints()})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { store.Close() })
	handler := New(Options{
		Cluster: Cluster{Stats: func() cluster.Stats { return cluster.Stats{Resources: map[string]int{webhook.Kind: 1}} }},
		Node:    "a", Metrics: http.NotFoundHandler(), Webhooks: webhook.NewOperator(store),
	})
	const ref, other = "0000000000000002~orders~o-1", "0000000000000003~orders~o-2"
	storeLedger(t, store, ref, other)
	for _, c := range []struct {
		method, path, body string
		status             int
		wantText           string
	}{
		{"GET", "webhook/shop/deliveries", "", 200, `"cursor": "9/orders/o-9"`},
		{"GET", "webhook/shop/deliveries", "", 200, `"events": 243`},
		{"GET", "webhook/shop/deliveries?state=dead,waiting", "", 200, `"reason": "it answered 404"`},
		{"GET", "webhook/shop/deliveries?since=2026-01-01T12:00:00Z", "", 200, other},
		{"GET", "webhook/shop/deliveries?limit=1", "", 200, `"left": 2`},
		{"GET", "webhook/shop/deliveries?state=done", "", 400, "the states are sending, waiting, in_doubt and dead"},
		{"GET", "webhook/shop/deliveries?since=36500d&limit=all", "", 200, other},
		{"GET", "webhook/shop/deliveries?since=now", "", 400, "how long ago"},
		{"GET", "webhook/shop/deliveries?limit=some", "", 400, "a number or all"},
		{"GET", "webhook/shop/deliveries?dead=1", "", 400, "unknown parameter"},
		{"GET", "webhook/shop/deliveries/orders/o-2", "", 200, `"state": "in_doubt"`},
		{"GET", "webhook/shop/deliveries/o-2", "", 200, other},
		{"GET", "webhook/shop/deliveries/o-3", "", 404, "neither in the webhook's records nor in the log"},
		{"POST", "webhook/shop/test", `{"dta": 1}`, 400, "unknown field"},
		{"POST", "webhook/shpo/test", "", 404, "no resource webhook/shpo"},
		{"GET", "webhook/shpo/deliveries", "", 404, "no resource webhook/shpo"},
		{"GET", "websocket/a/deliveries", "", 404, "only resources of kind webhook"},
		{"POST", "webhook/shop/replay", `{"all": "in_doubt", "dry_run": true}`, 200, other},
		{"POST", "webhook/shop/replay", `{"after": "0", "dry_run": true}`, 200, `"after": "0"`},
		{"POST", "webhook/shop/drop", `{"events": ["o-1"], "dry_run": true}`, 400, "is the name of"},
		{"POST", "webhook/shop/drop", `{"events": ["o-3"], "dry_run": true}`, 404, "did you mean"},
		{"POST", "webhook/shop/drop", `{"after": "0"}`, 400, "can't be dropped"},
		{"POST", "webhook/shop/replay", `{"after": "x"}`, 400, "read position"},
		{"POST", "webhook/shop/replay", `{"since": "x"}`, 400, "how long ago"},
		{"POST", "webhook/shop/replay", `{"al": "dead"}`, 400, "unknown field"},
		{"POST", "webhook/shop/replay", ``, 400, "the body is not"},
		{"POST", "webhook/shop/replay?all=dead", `{}`, 400, "unknown parameter"},
		{"GET", "webhook/shop/replay", "", 405, "only POST"},
	} {
		status, message := request(t, handler, c.method, "/v1/resources/"+c.path, c.body)
		if status != c.status || !strings.Contains(message, c.wantText) {
			t.Errorf("%s %s %s: %d %s; want %d, %s", c.method, c.path, c.body, status, message, c.status, c.wantText)
		}
	}
	err = store.List(t.Context(), lease.Range{Below: "asks/"}, func(b cluster.Batch) error {
		if len(b.Records) > 0 {
			t.Errorf("a dry run has asked: %+v", b.Records)
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}

// request sends a request to handler, and returns the status and the raw body.
func request(t *testing.T, handler http.Handler, method, path, body string) (int, string) {
	t.Helper()
	recorder := httptest.NewRecorder()
	handler.ServeHTTP(recorder, httptest.NewRequestWithContext(t.Context(), method, "http://localhost"+path, strings.NewReader(body)))
	return recorder.Code, recorder.Body.String()
}

// storeLedger stores webhook/shop and two events in an empty etcd. The webhook's ledger refers to ref and other.
func storeLedger(t *testing.T, store *lease.Store, ref, other string) {
	t.Helper()
	for _, id := range []string{"o-1", "o-2"} { // at the revisions 2 and 3
		if _, err := store.Commit(t.Context(), []cluster.Op{{Path: "topics/orders/" + id, Value: []byte("1")}}); err != nil {
			t.Fatal(err)
		}
	}
	shop := cluster.Key{Kind: webhook.Kind, ID: "shop"}
	for path, value := range map[string]string{
		cluster.ResourcePath(shop):            `{}`,
		cluster.StatePath(shop, "trimmed"):    `{"events": 243}`,
		cluster.StatePath(shop, "cursor"):     `{"topics": ["orders"], "at": {"rev": "9", "name": "orders/o-9"}}`,
		cluster.StatePath(shop, "dead/"+ref):  `{"attempt": 3, "since": "2026-01-01T00:00:00Z", "status": 404, "reason": "it answered 404"}`,
		cluster.StatePath(shop, "doubt/"+ref): `{"attempt": 1, "since": "2026-01-01T00:00:00Z"}`, cluster.StatePath(shop, "doubt/"+other): `{"since": "2026-01-02T00:00:00Z"}`,
	} {
		if _, err := store.Commit(t.Context(), []cluster.Op{{Path: path, Value: []byte(value)}}); err != nil {
			t.Fatal(err)
		}
	}
}
