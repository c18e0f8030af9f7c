//go:build e2e

package manual

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"path"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/gorilla/websocket"
	standardwebhooks "github.com/standard-webhooks/standard-webhooks/libraries/go"

	"github.com/drm-cluster/drm/internal/testing/ports"
	"github.com/drm-cluster/drm/internal/testing/wait"
)

const (
	subscriberKey = "whsec_LxQtXnhGFa/lkwFMZ5ptKDX7fVO4ePVa"
	// The first calls for these ticks are under way at the kill. The subscriber has processed only the first.
	processedTick, unprocessedTick = 9, 10
)

// startProvider serves the ticks up to last for each account. It replays three more than it is asked to, as if the
// cursor had not been saved before a crash.
func startProvider(t *testing.T, last *atomic.Int64) (url string) {
	return "ws" + strings.TrimPrefix(startServer(t, func(w http.ResponseWriter, r *http.Request) {
		account := path.Base(r.URL.Path)
		if got := r.Header.Get("Authorization"); got != "Bearer token-"+account {
			t.Errorf("%s connected with %q, want its own token", account, got)
		}
		conn, err := new(websocket.Upgrader).Upgrade(w, r, nil)
		if err != nil {
			return
		}
		defer conn.Close()
		after, _ := strconv.ParseInt(r.FormValue("after"), 10, 64)
		for sent, poll := max(after-3, 0), time.Tick(10*time.Millisecond); err == nil && t.Context().Err() == nil; <-poll {
			if sent < last.Load() {
				sent++
				err = conn.WriteJSON(map[string]any{"account": account, "tick": sent})
			}
		}
	}), "http")
}

// subscriber is a webhook receiver that answers probes, and doesn't deduplicate.
type subscriber struct {
	t             *testing.T
	account, name string
	hanging       atomic.Int32 // calls that get no response

	mu    sync.Mutex
	ids   []string // of the processed events
	ticks []int    // of the processed messages
}

func (s *subscriber) readTicks() []int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Sorted(slices.Values(s.ticks))
}

func (s *subscriber) serveProbe(w http.ResponseWriter, r *http.Request) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !slices.Contains(s.ids, path.Base(r.URL.Path)) {
		w.WriteHeader(http.StatusNotFound)
	}
}

func (s *subscriber) serveEvent(_ http.ResponseWriter, r *http.Request) {
	body, err := io.ReadAll(r.Body)
	if err != nil {
		return
	}
	var event struct {
		Type string
		Data struct {
			Account string
			Tick    int
		}
	}
	verifier, _ := standardwebhooks.NewWebhook(subscriberKey)
	if err := verifier.Verify(body, r.Header); err != nil || json.Unmarshal(body, &event) != nil {
		s.t.Errorf("%s got %s, want a signed event: %v", s.name, body, err)
	}
	if event.Type == "drm.websocket.gap" { // a node that can't rule out a loss reports one
		return
	}
	if event.Data.Account != s.account {
		s.t.Errorf("%s got %s, want only events of %s", s.name, body, s.account)
	}
	tick := event.Data.Tick
	hangs := (tick == processedTick || tick == unprocessedTick) && s.hanging.Load() < 2
	if !hangs || tick == processedTick {
		s.mu.Lock()
		s.ids, s.ticks = append(s.ids, r.Header.Get("Webhook-Id")), append(s.ticks, tick)
		s.mu.Unlock()
	}
	if hangs {
		s.hanging.Add(1)
		<-r.Context().Done()
	}
}

// callPlatform sends a request to a copy's API, and checks the status of the response.
func callPlatform(t *testing.T, method, target, body string, want int) {
	t.Helper()
	req, _ := http.NewRequestWithContext(t.Context(), method, "http://"+target, strings.NewReader(body))
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	if text, _ := io.ReadAll(resp.Body); resp.StatusCode != want {
		t.Fatalf("%s %s: got %s %s, want %d", method, target, resp.Status, text, want)
	}
}

// The copy that holds all connections and webhooks is killed during its calls. Each subscriber still processes each
// message of its account once, including those from the time without a holder.
func TestPlatform(t *testing.T) {
	p, a, b := buildProgram(t, "platform"), ports.Take(t, "127.0.0.1"), ports.Take(t, "127.0.0.1")
	var last atomic.Int64
	provider := startProvider(t, &last)
	subscribers := []*subscriber{{t: t, account: "acme", name: "crm"}, {t: t, account: "acme", name: "audit"}, {t: t, account: "initech", name: "crm"}}
	kill := p.start("-loopback", "-provider", provider, "-listen", a)
	defer kill() // before the servers wait for their hanging calls
	for _, s := range subscribers {
		body := fmt.Sprintf(`{"url": %q, "probe": "%s/{id}", "secret": %q}`, startServer(t, s.serveEvent), startServer(t, s.serveProbe), subscriberKey)
		callPlatform(t, http.MethodPut, a+"/accounts/*/subscribers/"+s.name, body, http.StatusBadRequest)
		callPlatform(t, http.MethodPut, a+"/accounts/"+s.account+"/subscribers/"+s.name, body, http.StatusOK)
		callPlatform(t, http.MethodPut, a+"/accounts/"+s.account, `{"token": "token-`+s.account+`"}`, http.StatusOK)
	}
	callPlatform(t, http.MethodPut, a+"/accounts/acme", `{"token": {"from_env": "HOME"}}`, http.StatusBadRequest)
	awaitAll := func(what string, done func(*subscriber) bool) {
		for _, s := range subscribers {
			wait.Until(t, what+" at "+s.account+":"+s.name, func() bool { return done(s) })
		}
	}
	last.Store(processedTick - 1)
	awaitAll("the first events", func(s *subscriber) bool { return len(s.readTicks()) >= processedTick-1 })
	last.Store(unprocessedTick)
	awaitAll("two calls", func(s *subscriber) bool { return s.hanging.Load() == 2 })

	kill()
	const total = 20
	last.Store(total)
	p.start("-loopback", "-provider", provider, "-listen", b)
	awaitAll("all events", func(s *subscriber) bool { return len(slices.Compact(s.readTicks())) == total })

	for _, s := range subscribers {
		wait.Until(t, "the webhook to have no event in doubt", func() bool {
			status, _ := p.client.Get(t.Context(), "webhook", s.account+":"+s.name)
			return status.Phase == "running"
		})
		callPlatform(t, http.MethodDelete, b+"/accounts/"+s.account+"/subscribers/"+s.name, "", http.StatusOK)
		callPlatform(t, http.MethodDelete, b+"/accounts/"+s.account, "", http.StatusOK)
		if got := s.readTicks(); len(got) != total {
			t.Errorf("%s:%s processed the ticks %v, want each once", s.account, s.name, got)
		}
	}
	for _, kind := range []string{"websocket", "webhook"} {
		if left, err := p.client.List(t.Context(), kind); len(left) > 0 || err != nil {
			t.Errorf("after the deletions, got %v, %v; want no %s", left, err, kind)
		}
	}
}
