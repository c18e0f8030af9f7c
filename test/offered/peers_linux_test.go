//go:build e2e

package offered

import (
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/gorilla/websocket"

	"github.com/drm-cluster/drm/internal/testing/redistest"
	"github.com/drm-cluster/drm/internal/testing/wait"
)

// The stored specs name these addresses.
const (
	siteAddress  = "127.0.0.1:38431"
	redisAddress = "127.0.0.1:38432"
	feedAddress  = "127.0.0.1:38433"
)

// waitTimeout bounds each wait. It is not a performance limit.
const waitTimeout = 2 * time.Minute

// peers runs the servers to which the stored resources connect, and records their requests.
type peers struct {
	// isRecording selects the time before the archive was made: /hook/wait is down, and the token A0 is valid.
	isRecording bool
	redis       *redistest.Process

	mu          sync.Mutex
	added       int                 // items and entries added by addItem
	delisted    bool                // the source's list no longer has the entry "two"
	got         map[string][]string // IDs of the events, items and entries, and tokens, by path
	open        map[string]int      // open websockets, by path
	overlapPath string              // a path that had two connections at the same time
}

// startPeers starts the servers at their stored addresses. If a port is in use, by another run of this test or by an
// outgoing connection, it waits.
func startPeers(t *testing.T, o *peers) {
	t.Helper()
	o.got, o.open = map[string][]string{}, map[string]int{}
	serve(t, siteAddress, o.serveSite)
	serve(t, feedAddress, o.serveFeed)
	wait.UntilState(t, "start Redis", func() (bool, string) {
		_ = listen(t, redisAddress).Close() // wait for the port, which redis-server would not do
		var err error
		o.redis, err = redistest.RunAt(redisAddress, t.TempDir())
		return err == nil, fmt.Sprint(err)
	})
	t.Cleanup(o.redis.Kill)
	for n := 1; n <= 3; n++ { // the original entries; the stored cursor is past them
		o.addStreamEntry(t, n)
	}
}

// addStreamEntry adds entry n to the Redis stream.
func (o *peers) addStreamEntry(t *testing.T, n int) {
	t.Helper()
	if _, err := o.redis.Do("XADD", "ledger", fmt.Sprintf("%d-0", n), "id", n); err != nil {
		t.Fatal(err)
	}
}

func listen(t *testing.T, address string) (listener net.Listener) {
	t.Helper()
	wait.UntilState(t, "listen at "+address, func() (bool, string) {
		var err error
		listener, err = net.Listen("tcp", address)
		return err == nil, fmt.Sprint(err)
	})
	return listener
}

func serve(t *testing.T, address string, handle http.HandlerFunc) {
	t.Helper()
	server := &http.Server{Handler: handle}
	listener := listen(t, address)
	done := make(chan struct{})
	go func() { defer close(done); _ = server.Serve(listener) }()
	t.Cleanup(func() { _ = server.Close(); <-done })
}

// addItem adds an item to the polled list and table, and an entry to the stream.
func (o *peers) addItem(t *testing.T) {
	t.Helper()
	o.mu.Lock()
	o.added++
	n := o.added
	o.mu.Unlock()
	o.addStreamEntry(t, 3+n)
}

// delistEntry removes the entry "two" from the source's list.
func (o *peers) delistEntry() {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.delisted = true
}

// serveSite serves the polled URLs and the login, and receives the requests of webhooks and sinks.
func (o *peers) serveSite(w http.ResponseWriter, r *http.Request) {
	o.mu.Lock()
	defer o.mu.Unlock()
	w.Header().Set("Content-Type", "application/json")
	switch {
	case r.URL.Path == "/items":
		items := make([]string, 5+o.added)
		for i := range items {
			items[i] = fmt.Sprintf(`{"id": %d, "n": %d}`, i+1, (i+1)*(i+1))
		}
		_, _ = io.WriteString(w, "["+strings.Join(items, ",")+"]")
	case r.URL.Path == "/table":
		w.Header().Set("Content-Type", "text/csv")
		fmt.Fprintln(w, "id;n")
		for id := 1; id <= 5+o.added; id++ {
			fmt.Fprintf(w, "%d;%d\n", id, id*id)
		}
	case r.URL.Path == "/account":
		token := strings.TrimPrefix(r.Header.Get("Authorization"), "Bearer ")
		o.got[r.URL.Path] = append(o.got[r.URL.Path], token)
		if token != "A1" && !o.isRecording { // the stored access token, A0, is revoked
			w.WriteHeader(http.StatusUnauthorized)
		}
		_, _ = io.WriteString(w, "{}")
	case r.URL.Path == "/hook/wait" && o.isRecording:
		w.WriteHeader(http.StatusServiceUnavailable)
	case r.URL.Path == "/token" && o.isRecording:
		_, _ = io.WriteString(w, `{"access_token": "A0", "refresh_token": "R1", "expires_in": 3600}`)
	case r.URL.Path == "/token":
		o.got[r.URL.Path] = append(o.got[r.URL.Path], r.PostFormValue("refresh_token"))
		_, _ = io.WriteString(w, `{"access_token": "A1", "refresh_token": "R2", "expires_in": 3600}`)
	case r.URL.Path == "/list" && o.delisted:
		fmt.Fprintf(w, `{"data": [{"id": "one", "url": "ws://%s/one"}]}`, feedAddress)
	case r.URL.Path == "/list":
		fmt.Fprintf(w, `{"data": [{"id": "one", "url": "ws://%s/one"}, {"id": "two", "url": "ws://%[1]s/two"}]}`, feedAddress)
	case strings.HasPrefix(r.URL.Path, "/hook/"):
		o.got[r.URL.Path] = append(o.got[r.URL.Path], r.Header.Get("webhook-id"))
		if r.URL.Path == "/hook/dead" {
			w.WriteHeader(http.StatusBadRequest)
		}
	default:
		o.recordSinkRequest(r)
	}
}

// recordSinkRequest records the message, or the batch of messages, in a sink's request.
func (o *peers) recordSinkRequest(r *http.Request) {
	var all []json.RawMessage
	body, err := io.ReadAll(r.Body)
	if err != nil {
		return // the sink retries
	}
	if json.Unmarshal(body, &all) != nil {
		all = []json.RawMessage{body}
	}
	for _, one := range all {
		var message struct {
			Data struct {
				ID json.RawMessage `json:"id"`
			} `json:"data"`
		}
		_ = json.Unmarshal(one, &message)
		o.got[r.URL.Path] = append(o.got[r.URL.Path], strings.Trim(string(message.Data.ID), `"`))
	}
}

// serveFeed keeps a websocket open until the client closes it.
func (o *peers) serveFeed(w http.ResponseWriter, r *http.Request) {
	conn, err := (&websocket.Upgrader{}).Upgrade(w, r, nil)
	if err != nil {
		return
	}
	defer conn.Close()
	count := func(by int) {
		o.mu.Lock()
		defer o.mu.Unlock()
		o.open[r.URL.Path] += by
		if o.open[r.URL.Path] > 1 {
			o.overlapPath = r.URL.Path
		}
	}
	count(1)
	defer count(-1)
	for err == nil {
		_, _, err = conn.ReadMessage()
	}
}

// waitFor waits until come, which is called with o.mu held, returns true. On timeout it fails the test with the message
// otherwise.
func (o *peers) waitFor(t *testing.T, otherwise string, come func() bool) {
	t.Helper()
	wait.UntilState(t, otherwise, func() (bool, string) {
		o.mu.Lock()
		defer o.mu.Unlock()
		return come(), fmt.Sprintf("came: %v, open: %v", o.got, o.open)
	})
}

// hasReceived reports whether the event or token id has arrived at path. The caller must hold o.mu.
func (o *peers) hasReceived(path, id string) bool { return slices.Contains(o.got[path], id) }

func (o *peers) received(path string) []string {
	o.mu.Lock()
	defer o.mu.Unlock()
	return slices.Clone(o.got[path])
}
