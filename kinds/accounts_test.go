package kinds_test

import (
	"crypto/rand"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/gorilla/websocket"

	"github.com/drm-cluster/drm"
	"github.com/drm-cluster/drm/internal/testing/wait"
	"github.com/drm-cluster/drm/kinds"
)

const backendToken = "token-of-the-backend"

// provider plays the cloud and the platform of docs/accounts.md. An account's refresh token is its name and a number.
// Connections stay open whatever happens to their tokens.
type provider struct {
	*testing.T
	node   *drm.Node
	url    string
	blocks []string // the JSON of the page

	mu       sync.Mutex
	lifetime int               // of access tokens, in seconds
	issued   map[string]int    // token responses, by account
	refusals map[string]string // the body of the token endpoint's 400, by account
	open     map[string]int    // connections, by account
	notices  map[string][]string
	atSink   []string // the header Account-Token of each request
}

func startProvider(t *testing.T, lifetime int) *provider {
	t.Parallel()
	p := &provider{
		T: t, lifetime: lifetime,
		issued: map[string]int{}, refusals: map[string]string{}, open: map[string]int{}, notices: map[string][]string{},
	}
	mux := http.NewServeMux()
	mux.HandleFunc("/token", p.issueTokens)
	mux.HandleFunc("/events", p.serveEvents)
	mux.HandleFunc("/notices", p.receiveNotice)
	mux.HandleFunc("/messages", p.receiveMessage)
	server := httptest.NewServer(mux)
	t.Cleanup(server.Close)
	page, err := os.ReadFile("../docs/accounts.md")
	if err != nil {
		t.Fatal(err)
	}
	text := regexp.MustCompile(`https://\w+\.example\.com`).ReplaceAllString(string(page), server.URL)
	for _, found := range regexp.MustCompile("(?s)```json\n(.*?)```").FindAllStringSubmatch(text, -1) {
		p.blocks = append(p.blocks, strings.ReplaceAll(found[1], `{"from_env": "CLIENT_SECRET"}`, `"hush"`))
	}
	access := filepath.Join(t.TempDir(), "access")
	if err := os.WriteFile(access, []byte("backend token "+backendToken), 0o600); err != nil {
		t.Fatal(err)
	}
	p.url = server.URL
	p.node = runNode(t, drm.Options{Prefix: "/accounts/" + rand.Text() + "/", Access: drm.Access{File: access}}, kinds.Options{})
	p.putSpec("webhook", "notices", p.blocks[1])
	return p
}

// putSpec defines a resource with the members of all the objects. id is also its account.
func (p *provider) putSpec(kind, id string, objects ...string) {
	spec := map[string]any{}
	for _, object := range objects {
		var members map[string]any
		if err := json.Unmarshal([]byte(strings.ReplaceAll(object, "REFRESH_TOKEN", id+"/0")), &members); err != nil {
			p.Fatal(err)
		}
		maps.Copy(spec, members)
	}
	if url, ok := spec["url"].(string); ok && kind == "websocket" {
		spec["url"] = strings.Replace(url, "http", "ws", 1)
		delete(spec, "stream")
		delete(spec, "timeout")
	}
	if err := p.node.Put(p.Context(), kind, id, spec); err != nil {
		p.Fatal(err)
	}
}

func (p *provider) issueTokens(w http.ResponseWriter, r *http.Request) {
	sent := r.FormValue("refresh_token")
	id, _, _ := strings.Cut(sent, "/")
	p.mu.Lock()
	defer p.mu.Unlock()
	if sent != fmt.Sprint(id, "/", p.issued[id]) {
		p.Errorf("got the spent refresh token %s, want number %d", sent, p.issued[id])
	}
	if refusal := p.refusals[id]; refusal != "" {
		http.Error(w, refusal, http.StatusBadRequest)
		return
	}
	p.issued[id]++
	fmt.Fprintf(w, `{"access_token": "%s/access-%d", "refresh_token": "%[1]s/%[2]d", "expires_in": %d}`, id, p.issued[id], p.lifetime)
}

func (p *provider) serveEvents(w http.ResponseWriter, r *http.Request) {
	id, _, _ := strings.Cut(strings.TrimPrefix(r.Header.Get("Authorization"), "Bearer "), "/")
	conn, err := new(websocket.Upgrader).Upgrade(w, r, nil)
	if err != nil {
		return
	}
	defer conn.Close()
	p.change(func() { p.open[id]++ })
	_ = conn.WriteJSON("hello")
	_, _, _ = conn.ReadMessage()
}

func (p *provider) receiveNotice(_ http.ResponseWriter, r *http.Request) {
	var e struct {
		Type string
		Data struct{ Resource string }
	}
	_ = json.NewDecoder(r.Body).Decode(&e)
	_, id, _ := strings.Cut(e.Data.Resource, "/")
	p.change(func() { p.notices[id] = append(p.notices[id], e.Type) })
}

// receiveMessage takes the first token that it gets for expired.
func (p *provider) receiveMessage(w http.ResponseWriter, r *http.Request) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if token := r.Header.Get("Account-Token"); token != "" {
		if p.atSink = append(p.atSink, token); len(p.atSink) == 1 {
			w.WriteHeader(http.StatusUnauthorized)
		}
	}
}

func (p *provider) change(f func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	f()
}

func (p *provider) await(what string, holds func() bool) {
	p.Helper()
	wait.Until(p, what, func() (ok bool) {
		p.change(func() { ok = holds() })
		return ok
	})
}

// The token endpoint rejects four accounts whose connections stay open: in the standard's words, in words that the spec
// declares, in words that blame the client, and in unclear ones, which a healthy account doesn't explain.
func TestRevokedAccountsAreNoticedWhileConnected(t *testing.T) {
	p := startProvider(t, 2)
	refusals := map[string]string{
		"standard": `{"error": "invalid_grant"}`, "unclear": `{"error": "invalid_request"}`, "declared": `{"error": "invalid_code"}`,
		"client": `{"error": "unauthorized_client"}`,
	}
	for _, id := range []string{"healthy", "standard", "unclear", "client"} {
		p.putSpec("websocket", id, p.blocks[0])
	}
	p.putSpec("websocket", "declared", strings.Replace(p.blocks[0], "CLIENT_ID", "alone", 1), p.blocks[2])
	p.await("all accounts are connected", func() bool { return len(p.open) == 5 })
	p.change(func() { p.refusals = refusals })
	p.await("four notices", func() bool { return len(p.notices) == 4 })
	wait.Until(t, "the state is auth_failed", func() bool {
		status, err := p.node.Get(t.Context(), "websocket", "standard")
		return err == nil && status.State == "auth_failed"
	})
	p.change(func() { p.refusals = nil })
	for id := range refusals {
		p.await("the recovery of "+id, func() bool { return len(p.notices[id]) > 1 })
		p.change(func() {
			want := []string{"drm.websocket.auth_failed", "drm.websocket.recovered"}
			if id == "unclear" || id == "client" {
				want[0] = "drm.websocket.failing"
			}
			if !slices.Equal(p.notices[id], want) || p.open[id] != 1 {
				t.Errorf("%s: got %q and %d connections, want %q and 1", id, p.notices[id], p.open[id], want)
			}
		})
	}
}

// The manual of release 0.7 gives the sink a copy of the resource's auth.
func TestSinkGetsTheAccountsToken(t *testing.T) {
	p := startProvider(t, 3600)
	auth := strings.Replace(p.findAuth("a"), "{", `{"header": "Account-Token", "prefix": "",`, 1)
	p.putSpec("websocket", "a", p.blocks[0], fmt.Sprintf(`{"sink": {"type": "http", "url": "%s/messages", %s}}`, p.url, auth))
	p.await("the sink has accepted a message", func() bool { return len(p.atSink) >= 2 })
	p.change(func() {
		if want := []string{"a/access-1", "a/access-2"}; !slices.Equal(p.atSink[:2], want) || p.issued["a"] != 2 {
			t.Errorf("got the tokens %q after %d refreshes, want %q after 2", p.atSink, p.issued["a"], want)
		}
	})
}
