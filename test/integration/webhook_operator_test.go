//go:build linux

package integration

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os/exec"
	"strings"
	"testing"

	"github.com/drm-cluster/drm/test/etcdtest"
	"github.com/drm-cluster/drm/test/fleet"
	"github.com/drm-cluster/drm/test/long"
)

// operate gives a command of an operator, and returns what it says and its exit code.
func (w *world) operate(args ...string) (said string, code int) {
	w.t.Helper()
	cmd := exec.CommandContext(w.ctx, program, args...)
	cmd.Env = append(cmd.Environ(), "ETCDCTL_ENDPOINTS="+strings.Join(w.Client.Endpoints(), ","))
	out, err := cmd.CombinedOutput()
	exit := (*exec.ExitError)(nil)
	if err != nil && !errors.As(err, &exit) {
		w.t.Fatalf("drm %s: %v", strings.Join(args, " "), err)
	}
	return string(out), cmd.ProcessState.ExitCode()
}

// says expects of a command that it says something, and ends with a code.
func (w *world) says(code int, text string, args ...string) {
	w.t.Helper()
	if said, got := w.operate(args...); got != code || !strings.Contains(said, text) {
		w.t.Fatalf("drm %s: code %d: %s\nwant code %d, and %q", strings.Join(args, " "), got, said, code, text)
	}
}

// post posts to a node's API, and returns the status and the answer.
func (w *world) post(n *fleet.Node, path, body string) (status int, answer string) {
	w.t.Helper()
	request, err := http.NewRequestWithContext(w.ctx, http.MethodPost, "http://"+n.Address+path, strings.NewReader(body))
	w.must(err)
	response, err := http.DefaultClient.Do(request)
	w.must(err)
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	w.must(err)
	return response.StatusCode, string(text)
}

// Operators see what is in doubt and decide about it, from the command line and over HTTP; the holder does it once, and
// says so.
func TestOperatorsDecideWhatIsInDoubt(t *testing.T) {
	long.Only(t)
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
		w.kept("shop", "doubt/", "~"+id)
	}
	w.says(0, "0 sending, 0 waiting, 3 in doubt, 0 dead", "deliveries", "webhook/shop")
	w.says(0, `"error": "call `+r.URL, "deliveries", "webhook/shop", "-o", "json", "--in-doubt")
	w.says(1, "no resource webhook/shpo", "deliveries", "webhook/shpo")
	w.says(1, "did you mean e3?", "drop", "webhook/shop", "e33")
	w.says(2, "only resources of kind webhook", "replay", "websocket/shop", "e1")
	w.says(2, "say which events", "replay", "webhook/shop")
	w.says(0, "would forget 1 event", "drop", "webhook/shop", "e1", "--dry-run")
	w.says(0, "1 event forgotten", "drop", "webhook/shop", "e1")
	w.says(1, "no such event", "drop", "webhook/shop", "e1")
	w.says(0, "dropped by an operator", "deliveries", "webhook/shop", "e1")
	close(r.mended)
	if status, answer := w.post(n, "/v1/resources/webhook/shop/replay", `{"events": ["t/e2"]}`); status != http.StatusOK || !strings.Contains(answer, `"done": 1`) {
		t.Errorf("replay over HTTP: %d %s", status, answer)
	}
	w.came(r, "/unanswered e2", 2)
	w.says(0, "1 event to be sent now", "replay", "webhook/shop", "--all-doubt")
	w.came(r, "/unanswered e3", 2)
	w.delivered("shop", "t/e3")
	w.says(1, "the log is taken up to", "replay", "webhook/shop", "--since", "1000000")
	w.says(0, "3 events, as far as it is wanted", "replay", "webhook/shop", "--since", "1")
	w.came(r, "/unanswered e1", 2)
	w.came(r, "/unanswered e2", 3)
	w.came(r, "/unanswered e3", 3)
	w.delivered("shop", "t/e3")
	w.says(0, "0 in doubt, 0 dead", "deliveries", "webhook/shop")
	w.says(0, `"state": "delivered"`, "deliveries", "webhook/shop", "t/e1", "-o", "json")
	w.says(0, `"delivered": true`, "test", "webhook/shop", "-o", "json")
	if status, answer := w.post(n, "/v1/resources/webhook/shop/test", ""); status != http.StatusOK || !strings.Contains(answer, `"delivered": true`) {
		t.Errorf("a test event over HTTP: %d %s", status, answer)
	}

	w.must(w.Put(w.ctx, "resources/webhook/shop", `{"paused": true}`))
	w.says(1, "nothing was asked: nobody holds webhook/shop: paused", "replay", "webhook/shop", "e1")
	if count := r.count("/unanswered e1"); count != 2 {
		t.Errorf("e1 came %d times", count)
	}
}

// A webhook whose receiver said that it is gone is disabled, on whichever node, until drm retry; then what waits is
// delivered, and says the same of its time as the first attempt.
func TestRetryEnablesADisabledWebhook(t *testing.T) {
	t.Parallel()
	w := newWorld(t, etcdtest.Start(t).Endpoints())
	r := newReceiver(t)
	w.webhook("shop", r.URL+"/gone", "effectively_once")
	first := w.start(nodeID(0))
	w.must(w.Put(w.ctx, "topics/t/e1", `{"n":1}`))
	w.kept("shop", "cursor", `"disabled":`)
	first.Worker.Kill()
	w.ended(first.Worker)
	w.start(nodeID(1))
	w.keys("the trouble of the second node", w.Prefix+"status/webhook/shop", func(kv map[string]string) bool {
		noted := kv[w.Prefix+"status/webhook/shop"]
		return strings.Contains(noted, `"state":"disabled"`) && strings.Contains(noted, "drm retry webhook/shop") && strings.Contains(noted, nodeID(1))
	})
	w.says(0, "nothing will be sent while webhook/shop is disabled", "replay", "webhook/shop", "e1")
	w.says(1, "it answered 410", "test", "webhook/shop")
	close(r.mended)
	w.says(0, "tried again; it was disabled on "+nodeID(1), "retry", "webhook/shop")
	w.came(r, "/gone e1", 2)
	w.delivered("shop", "t/e1")
	r.mu.Lock()
	defer r.mu.Unlock()
	if bodies := r.bodies["/gone e1"]; bodies[0] != bodies[1] || !strings.Contains(bodies[0], `"timestamp":"20`) {
		t.Errorf("the attempts have the bodies %q; want the same, with a timestamp", bodies)
	}
}
