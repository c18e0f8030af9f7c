//go:build linux && e2e

package integration

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/drm-cluster/drm/internal/testing/etcdtest"
	"github.com/drm-cluster/drm/internal/testing/wait"
)

// Each webhook with an event in doubt publishes a notice, and one command resolves them although one is paused.
func TestDoubtsOfManyWebhooks(t *testing.T) {
	t.Parallel()
	w := newWorld(t, etcdtest.Start(t).Endpoints())
	var isFixed atomic.Bool
	var notices, delivered atomic.Int64
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case r.URL.Path == "/ops":
			notices.Add(1)
		case isFixed.Load():
			delivered.Add(1)
		default:
			w.WriteHeader(http.StatusGatewayTimeout)
		}
	}))
	t.Cleanup(server.Close)
	u, err := url.Parse(server.URL)
	w.must(err)
	put := func(id, fields string) {
		w.must(w.Put(w.ctx, "resources/webhook/"+id, fmt.Sprintf(`{"url": "%s/%s", %s, "network": {"allow_http": true, "ports": [%s]}}`, u, id, fields, u.Port())))
	}
	put("ops", `"topics": ["ops"], "event_types": ["drm.webhook.in_doubt"]`)
	for id := range strings.FieldsSeq("a b c d e") {
		put(id, `"topics": ["t"], "notify": {"topic": "ops"}`)
	}
	w.start(nodeID(0))
	w.must(w.Put(w.ctx, "topics/t/e1", `{"n":1}`))
	wait.Until(t, "five notices", func() bool { return notices.Load() == 5 })
	isFixed.Store(true)
	w.expectDrm(2, "exactly one of --all-doubt", "replay", "webhook", "--since", "1h")
	w.expectDrm(1, "no resource webhook/x", "drop", "webhook/a", "webhook/x", "--all-doubt")
	w.expectDrm(0, "5 events selected in 5 webhooks; nothing was requested", "drop", "webhook", "--all-doubt", "--dry-run")
	w.expectDrm(0, "0 events selected", "drop", "webhook", "--all-doubt", "--label", "node=other")
	w.expectDrm(0, "2 events selected in 2 webhooks; 2 dropped", "drop", "webhook/d", "webhook/e", "--all-doubt")
	put("a", `"topics": ["t"], "paused": true`)
	wait.Until(t, "the release of webhook/a", func() bool {
		claim, err := w.Client.Get(w.ctx, w.Prefix+"claims/webhook/a")
		return err == nil && claim.Count == 0
	})
	w.expectDrm(1, "3 events selected in 3 webhooks; 2 replayed", "replay", "webhook", "--all-doubt")
	wait.Until(t, "two deliveries", func() bool { return delivered.Load() == 2 })
	w.expectDrm(1, "no node holds webhook/a: paused", "replay", "webhook", "--all-doubt", "-o", "json")
	w.expectDrm(0, "0 events selected", "replay", "webhook", "--all-doubt", "--state=-paused")
	put("a", `"topics": ["other"]`)
	w.awaitWebhookState("a", "dead/", "~e1")
	w.expectDrm(0, "1 event withheld", "replay", "webhook", "--all-dead")
	w.expectDrm(1, "1 event withheld", "replay", "webhook/a", "e1")
}
