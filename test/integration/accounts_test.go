//go:build linux && e2e

package integration

import (
	"encoding/json"
	"fmt"
	"io"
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
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/testing/fleet"
	"github.com/drm-cluster/drm/internal/testing/long"
)

// clientSecret is the platform's secret at the cloud.
const clientSecret = "p+q&r"

// account is a user's account at the cloud, and the platform's record of its messages.
type account struct {
	key       cluster.Key
	issued    int  // token responses; only the last one's tokens are valid
	expired   bool // the access token
	revoked   bool
	lockedOut bool     // a spent refresh token was presented
	conn      chan int // messages for the open connection; nil: there is none
	epoch     string   // of the last connection
	sent      int      // the number of the last message

	received, unreported int  // the last number; messages that are missing without a gap event
	inGap                bool // a gap event has come since the last loss
}

// cloud plays both a device cloud with single-use refresh tokens and no replay, and the platform that receives.
type cloud struct {
	url      string
	mu       sync.Mutex
	accounts map[string]*account
	notices  map[string]string // by webhook-id
}

func newCloud(t *testing.T, accounts int) *cloud {
	c := &cloud{accounts: map[string]*account{}, notices: map[string]string{}}
	for i := range accounts {
		id := fmt.Sprint("account-", i)
		c.accounts[id] = &account{key: cluster.Key{Kind: []string{"http_poll", "websocket"}[i%2], ID: id}}
	}
	mux := http.NewServeMux()
	mux.HandleFunc("POST /token", c.issueTokens)
	mux.HandleFunc("GET /events", c.serveEvents)
	mux.HandleFunc("POST /messages", c.receiveMessage)
	mux.HandleFunc("POST /notices", func(_ http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		c.mu.Lock()
		defer c.mu.Unlock()
		c.notices[r.Header.Get("webhook-id")] = string(body)
	})
	server := httptest.NewServer(mux)
	t.Cleanup(server.Close)
	c.url = server.URL
	return c
}

func (a *account) formatToken(use string) string {
	return fmt.Sprintf("%s/%s+%d", a.key.ID, use, a.issued)
}

// sendMessage sends the next message, which is lost if there is no connection.
func (a *account) sendMessage() {
	a.sent++
	if a.conn != nil {
		a.conn <- a.sent
	}
}

func (a *account) disconnect() {
	if a.conn != nil {
		close(a.conn)
		a.conn = nil
	}
}

func (a *account) expireToken() {
	a.expired = true
	a.disconnect()
}

func (c *cloud) issueTokens(w http.ResponseWriter, r *http.Request) {
	switch {
	case r.FormValue("client_id") == "":
		http.Error(w, `{"error": "invalid_request", "error_description": "no client authentication mechanism provided"}`, http.StatusBadRequest)
		return
	case r.FormValue("client_id") != "CLIENT_ID" || r.FormValue("client_secret") != clientSecret:
		http.Error(w, `{"error": "invalid_client", "error_description": "client authentication failed"}`, http.StatusUnauthorized)
		return
	}
	token := r.FormValue("refresh_token")
	id, _, _ := strings.Cut(token, "/")
	c.mu.Lock()
	defer c.mu.Unlock()
	a := c.accounts[id]
	a.lockedOut = a.lockedOut || token != a.formatToken("refresh")
	if a.revoked || a.lockedOut {
		http.Error(w, `{"error": "invalid_grant", "error_description": "The user has revoked access"}`, http.StatusBadRequest)
		return
	}
	a.issued, a.expired = a.issued+1, false
	fmt.Fprintf(w, `{"access_token": %q, "refresh_token": %q, "expires_in": 3600}`, a.formatToken("access"), a.formatToken("refresh"))
}

// acceptConnection returns the messages of a new connection, or nil if its token is not valid.
func (c *cloud) acceptConnection(r *http.Request) <-chan int {
	token := strings.TrimPrefix(r.Header.Get("Authorization"), "Bearer ")
	id, _, _ := strings.Cut(token, "/")
	c.mu.Lock()
	defer c.mu.Unlock()
	a := c.accounts[id]
	if a == nil || a.expired || token != a.formatToken("access") {
		return nil
	}
	a.disconnect()
	if a.received > 0 {
		a.sendMessage() // every reconnect misses one
	}
	a.conn, a.epoch = make(chan int, 16), r.Header.Get("drm-fence")
	a.sendMessage()
	return a.conn
}

func (c *cloud) serveEvents(w http.ResponseWriter, r *http.Request) {
	messages := c.acceptConnection(r)
	switch {
	case messages == nil:
		w.WriteHeader(http.StatusUnauthorized)
	case websocket.IsWebSocketUpgrade(r):
		conn, err := new(websocket.Upgrader).Upgrade(w, r, nil)
		if err != nil {
			return
		}
		defer conn.Close()
		go func() { _, _, _ = conn.ReadMessage() }() // answers pings until the connection is closed
		for n := range messages {
			_ = conn.WriteJSON(map[string]int{"n": n})
		}
	default:
		w.Header().Set("Content-Type", "text/event-stream")
		for n := range messages {
			fmt.Fprintf(w, "data: {\"n\": %d}\n\n", n)
			_ = http.NewResponseController(w).Flush()
		}
	}
}

func (c *cloud) receiveMessage(w http.ResponseWriter, r *http.Request) {
	var event struct {
		Source, Type string
		Data         struct{ N int }
	}
	if json.NewDecoder(r.Body).Decode(&event) != nil {
		w.WriteHeader(http.StatusServiceUnavailable)
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	switch a := c.accounts[filepath.Base(event.Source)]; {
	case strings.HasSuffix(event.Type, ".gap"):
		a.inGap = true
	case event.Data.N > a.received:
		missing := event.Data.N - a.received - 1
		if !a.inGap {
			a.unreported += missing
		}
		// A killed worker's last message may arrive after its successor's gap event, so only a loss ends the gap.
		a.received, a.inGap = event.Data.N, a.inGap && missing == 0
	}
}

func (c *cloud) forEachAccount(f func(*account)) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, a := range c.accounts {
		f(a)
	}
}

// linkAccounts creates the resources of docs/accounts.md over the write API.
func (w *world) linkAccounts(c *cloud, token string) {
	page, err := os.ReadFile("../../docs/accounts.md")
	w.must(err)
	page = regexp.MustCompile(`https://\w+\.example\.com`).ReplaceAll(page, []byte(c.url))
	blocks := regexp.MustCompile("(?s)```json\n(.*?)```").FindAllStringSubmatch(string(page), -1)
	specs := map[string]string{"webhook/notices": blocks[1][1]}
	c.forEachAccount(func(a *account) {
		spec := strings.Replace(blocks[0][1], "REFRESH_TOKEN", a.formatToken("refresh"), 1)
		if a.key.Kind == "websocket" {
			spec = strings.Replace(strings.Replace(spec, "http", "ws", 1), `"stream": "sse", "timeout": "10m"`, `"handshake_timeout": "5m"`, 1)
		}
		specs[a.key.String()] = spec
	})
	var requests sync.WaitGroup
	slots := make(chan struct{}, 16)
	for resource, spec := range specs {
		request, err := http.NewRequestWithContext(w.ctx, http.MethodPut, "http://"+w.node(0).Address+"/v1/resources/"+resource, strings.NewReader(spec))
		w.must(err)
		request.Header.Set("Authorization", "Bearer "+token)
		slots <- struct{}{}
		requests.Go(func() {
			defer func() { <-slots }()
			response, err := http.DefaultClient.Do(request)
			if err != nil {
				w.t.Error(err)
				return
			}
			defer response.Body.Close()
			if body, _ := io.ReadAll(response.Body); response.StatusCode != http.StatusCreated {
				w.t.Errorf("PUT %s: %s %s", resource, response.Status, body)
			}
		})
	}
	requests.Wait()
}

// awaitAccounts waits until each account that is not revoked has delivered its last message from its current holder,
// which is not the node gone. It then expects that each has made the given number of token requests.
func (w *world) awaitAccounts(c *cloud, step, gone string, tokens int) {
	w.t.Helper()
	w.eventually(step, func() (ok bool, waiting string) {
		c.forEachAccount(func(a *account) {
			if a.lockedOut {
				w.t.Fatalf("%s: locked out: %+v", step, a)
			}
			if waiting == "" && !a.revoked && (a.conn == nil || a.received < a.sent) {
				waiting = fmt.Sprintf("%+v", a)
			}
		})
		if waiting != "" {
			return false, waiting
		}
		claims, err := w.Claims(w.ctx)
		w.must(err)
		c.forEachAccount(func(a *account) {
			if claim := claims[a.key]; waiting == "" && !a.revoked && (claim.Node == gone || a.epoch != fmt.Sprint(claim.Epoch) || a.received < a.sent) {
				waiting = fmt.Sprintf("%+v %+v", a, claim)
			}
		})
		return waiting == "", waiting
	})
	c.forEachAccount(func(a *account) {
		if a.unreported > 0 || !a.revoked && a.issued != tokens {
			w.t.Fatalf("%s: want %d token requests and no loss without a gap event: %+v", step, tokens, a)
		}
	})
}

func (w *world) findHolder(k cluster.Key) (holder *fleet.Node) {
	w.eventually("a holder of "+k.String(), func() (bool, string) {
		claims, err := w.Claims(w.ctx)
		w.must(err)
		if i := slices.IndexFunc(w.Nodes(), func(n *fleet.Node) bool { return n.ID == claims[k].Node && n.Worker.Running() }); i >= 0 {
			holder = w.node(i)
		}
		return holder != nil, fmt.Sprint(claims[k])
	})
	return holder
}

// Linked accounts survive token expiry, a crash and a drain: none is locked out, each loss has a gap event, and a
// revoked account produces one notice. At full size the test keeps two cores busy.
func TestLinkedAccounts(t *testing.T) {
	long.SkipUnlessLong(t)
	const token = "0123456789abcdef"
	accounts := 2000
	if long.Race() { // .ci/run has a step for the full size
		accounts = 100
		t.Parallel()
	}
	access := filepath.Join(t.TempDir(), "access")
	if err := os.WriteFile(access, []byte("anonymous read\nbackend put "+token), 0o600); err != nil {
		t.Fatal(err)
	}
	// The nodes inherit the variable, which no other test reads.
	if err := os.Setenv("CLIENT_SECRET", clientSecret); err != nil { //nolint:usetesting // t.Setenv panics in a parallel test
		t.Fatal(err)
	}
	c := newCloud(t, accounts)
	t.Cleanup(func() { c.forEachAccount((*account).disconnect) })
	w := newPopulatedWorld(t, 3, 0, noExpiry, "--access-file", access, "--log-level=info")
	w.linkAccounts(c, token)
	if t.Failed() {
		return
	}
	w.awaitAccounts(c, "linking", "", 1)

	revoked := c.accounts["account-0"]
	c.forEachAccount(func(a *account) {
		if a == revoked {
			a.revoked = true
			a.expireToken()
		}
	})
	w.eventually("a notice in the cloud's words", func() (bool, string) {
		c.mu.Lock()
		defer c.mu.Unlock()
		all := fmt.Sprint(c.notices)
		return regexp.MustCompile(`drm.http_poll.auth_failed.*http_poll/account-0.*The user has revoked access`).MatchString(all), all
	})

	killed := w.findHolder(revoked.key)
	c.forEachAccount((*account).sendMessage)
	killed.Worker.Kill()
	w.awaitAccounts(c, "failover", killed.ID, 1)

	drained := w.findHolder(revoked.key)
	c.forEachAccount((*account).sendMessage)
	w.expectDrm(0, drained.ID, "drain", drained.ID)
	w.awaitAccounts(c, "drain", drained.ID, 1)

	c.forEachAccount((*account).expireToken)
	w.awaitAccounts(c, "token expiry", drained.ID, 2)

	if malformed := w.clusterInfo(drained).Malformed; len(malformed) > 0 {
		t.Errorf("nodes report a key of drm as malformed: %v", malformed[0])
	}
	// On a slow machine other accounts take so long to reconnect that they are rightly failing, but never auth_failed.
	published, err := w.Client.Get(w.ctx, w.Prefix+"topics/accounts/", clientv3.WithPrefix(), clientv3.WithKeysOnly())
	w.must(err)
	c.mu.Lock()
	defer c.mu.Unlock()
	ids := slices.Collect(maps.Keys(c.notices))
	for _, kv := range published.Kvs {
		ids = append(ids, filepath.Base(string(kv.Key)))
	}
	ids = slices.DeleteFunc(ids, func(id string) bool {
		return !strings.Contains(id, "account-0_") && !strings.Contains(id, "auth_failed")
	})
	if ids = slices.Compact(ids); len(ids) != 1 {
		t.Errorf("%d notices of revocation, want 1: %.500s", len(ids), fmt.Sprint(ids))
	}
}
