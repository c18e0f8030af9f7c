//go:build linux && e2e

package integration

import (
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"testing"

	"github.com/drm-cluster/drm/internal/testing/etcdtest"
	"github.com/drm-cluster/drm/internal/testing/long"
	"github.com/drm-cluster/drm/internal/testing/wait"
	"github.com/drm-cluster/drm/resources/trim"
)

// Operators can list, drop and replay events that are in doubt, from the command line and over HTTP. The holder
// executes each request once, and reports the result.
func TestOperatorsResolveEventsInDoubt(t *testing.T) {
	long.SkipUnlessLong(t)
	t.Parallel()
	w := newWorld(t, etcdtest.Start(t).Endpoints())
	r := newReceiver(t)
	u, err := url.Parse(r.URL)
	w.must(err)
	w.must(w.Put(w.ctx, "resources/webhook/shop", fmt.Sprintf(`{"url": %q, "topics": ["t"], "timeout": "5s", "breaker": {"failures": 0},
		"network": {"allow_http": true, "ports": [%s]}}`, r.URL+"/unanswered", u.Port())))
	n := w.start(nodeID(0))
	for _, id := range []string{"e1", "e2", "e3"} {
		w.must(w.Put(w.ctx, "topics/t/"+id, `{"n":1}`))
	}
	for _, id := range []string{"e1", "e2", "e3"} {
		w.awaitWebhookState("shop", "doubt/", "~"+id)
	}
	w.expectDrm(0, "0 sending, 0 waiting, 3 in doubt, 0 dead", "deliveries", "webhook/shop")
	w.expectDrm(0, `"error": "call `+r.URL, "deliveries", "webhook/shop", "-o", "json", "--in-doubt")
	w.expectDrm(1, "no resource webhook/shpo", "deliveries", "webhook/shpo")
	w.expectDrm(1, "did you mean e3?", "drop", "webhook/shop", "e33")
	w.expectDrm(2, "only resources of kind webhook", "replay", "websocket/shop", "e1")
	w.expectDrm(2, "select events in exactly one way", "replay", "webhook/shop")
	w.expectDrm(0, "would drop 1 event", "drop", "webhook/shop", "e1", "--dry-run")
	w.expectDrm(0, "1 event dropped", "drop", "webhook/shop", "e1")
	w.expectDrm(1, "no such event", "drop", "webhook/shop", "e1")
	w.expectDrm(0, "dropped by an operator", "deliveries", "webhook/shop", "e1")
	close(r.fixed)
	if status, answer := w.post(n, "/v1/resources/webhook/shop/replay", `{"events": ["t/e2"]}`); status != http.StatusOK || !strings.Contains(answer, `"done": 1`) {
		t.Errorf("replay over HTTP: %d %s", status, answer)
	}
	w.awaitPosts(r, "/unanswered e2", 2)
	w.expectDrm(0, "1 event to be sent now", "replay", "webhook/shop", "--all-doubt")
	w.awaitPosts(r, "/unanswered e3", 2)
	w.awaitDelivered("shop", "t/e3")
	w.expectDrm(1, "has consumed the log only up to", "replay", "webhook/shop", "--since", "1000000")
	w.expectDrm(0, "3 events, subject to the webhook's filters", "replay", "webhook/shop", "--since", "1")
	w.awaitPosts(r, "/unanswered e1", 2)
	w.awaitPosts(r, "/unanswered e2", 3)
	w.awaitPosts(r, "/unanswered e3", 3)
	w.awaitDelivered("shop", "t/e3")
	w.expectDrm(0, "0 in doubt, 0 dead", "deliveries", "webhook/shop")
	w.expectDrm(0, `"state": "delivered"`, "deliveries", "webhook/shop", "t/e1", "-o", "json")
	w.expectDrm(0, `"delivered": true`, "test", "webhook/shop", "-o", "json")
	if status, answer := w.post(n, "/v1/resources/webhook/shop/test", ""); status != http.StatusOK || !strings.Contains(answer, `"delivered": true`) {
		t.Errorf("a test event over HTTP: %d %s", status, answer)
	}

	w.must(w.Put(w.ctx, "resources/webhook/shop", `{"paused": true}`))
	w.expectDrm(1, "nothing was requested: no node holds webhook/shop: paused", "replay", "webhook/shop", "e1")
	if count := r.count("/unanswered e1"); count != 2 {
		t.Errorf("e1 came %d times", count)
	}
}

// A 410 response disables a webhook, even across a failover, until "drm retry". The waiting event is then delivered
// with the timestamp of its first attempt.
func TestRetryEnablesADisabledWebhook(t *testing.T) {
	t.Parallel()
	w := newWorld(t, etcdtest.Start(t).Endpoints())
	r := newReceiver(t)
	w.putWebhook("shop", r.URL+"/gone", "effectively_once")
	first := w.start(nodeID(0))
	w.must(w.Put(w.ctx, "topics/t/e1", `{"n":1}`))
	w.awaitWebhookState("shop", "cursor", `"disabled":`)
	first.Worker.Kill()
	w.awaitProcessExit(first.Worker)
	w.start(nodeID(1))
	w.awaitKeys("the trouble of the second node", w.Prefix+"status/webhook/shop", func(kv map[string]string) bool {
		noted := kv[w.Prefix+"status/webhook/shop"]
		return strings.Contains(noted, `"state":"disabled"`) && strings.Contains(noted, "drm retry webhook/shop") && strings.Contains(noted, nodeID(1))
	})
	w.expectDrm(0, "nothing will be sent while webhook/shop is disabled", "replay", "webhook/shop", "e1")
	w.expectDrm(1, "the receiver answered 410", "test", "webhook/shop")
	close(r.fixed)
	w.expectDrm(0, "being retried; it was disabled on "+nodeID(1), "retry", "webhook/shop")
	w.awaitPosts(r, "/gone e1", 2)
	w.awaitDelivered("shop", "t/e1")
	r.mu.Lock()
	defer r.mu.Unlock()
	if bodies := r.bodies["/gone e1"]; bodies[0] != bodies[1] || !strings.Contains(bodies[0], `"timestamp":"20`) {
		t.Errorf("the attempts have the bodies %q; want the same, with a timestamp", bodies)
	}
}

// A node that holds a webhook creates the trim resource, which deletes delivered events and the state of removed
// webhooks. A node that stores nothing doesn't create it.
func TestNodesTrimTheStore(t *testing.T) {
	t.Parallel()
	w := newPopulatedWorld(t, 1, 1)
	r := newReceiver(t)
	resource := w.Prefix + "resources/" + trim.Key.String()
	w.awaitKeys("no trimming", resource, func(kv map[string]string) bool {
		if len(kv) > 0 {
			t.Errorf("a node that holds a websocket has put %v", kv)
		}
		return true
	})
	w.putWebhook("shop", r.URL+"/taken", "effectively_once")
	w.awaitKeys("trimming", resource, func(kv map[string]string) bool { return kv[resource] == string(trim.Default()) })
	w.must(w.Put(w.ctx, "resources/"+trim.Key.String(), `{"retention":"0s","grace":"0s","every":"1s"}`))
	for i := range 3 {
		w.must(w.Put(w.ctx, fmt.Sprintf("topics/t/e%d", i), `{"n":1}`))
		w.awaitPosts(r, fmt.Sprintf("/taken e%d", i), 1)
	}
	gone := func(kv map[string]string) bool { return len(kv) == 0 }
	w.awaitKeys("no events", w.Prefix+"topics/", gone)
	w.must(w.Delete(w.ctx, "resources/webhook/shop"))
	w.awaitKeys("nothing of the webhook", w.Prefix+"state/webhook/", gone)
}

// Publishers get 429 while the backlog exceeds --max-backlog, and succeed again once a webhook catches up.
func TestPublishersWaitForWebhooks(t *testing.T) {
	t.Parallel()
	w := newWorld(t, etcdtest.Start(t).Endpoints())
	r := newReceiver(t)
	w.putWebhook("shop", r.URL+"/slow", "at_least_once")
	n := w.start(nodeID(0), "--max-backlog=3")
	publish := func() *http.Response {
		response, err := http.Post("http://"+n.Address+"/v1/events/t", "application/json", strings.NewReader("{}"))
		w.must(err)
		response.Body.Close()
		return response
	}
	full := func(want bool) (tries int) {
		wait.Until(t, fmt.Sprint("the topic is full: ", want), func() bool {
			response := publish()
			tries++
			throttled := response.StatusCode == http.StatusTooManyRequests
			if throttled && response.Header.Get("Retry-After") == "" {
				t.Error("the response has no Retry-After")
			}
			return throttled == want
		})
		return tries
	}
	if tries := full(true); tries < 4 {
		t.Errorf("backpressure began at event %d; the backlog limit is 3", tries)
	}
	close(r.fixed)
	full(false)
}
