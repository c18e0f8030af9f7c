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

	"github.com/drm-cluster/drm/test/redistest"
)

// The stored specs name these addresses.
const (
	siteAddress  = "127.0.0.1:38431"
	redisAddress = "127.0.0.1:38432"
	feedAddress  = "127.0.0.1:38433"
)

// waitTimeout is how long a test waits for what must happen; it is no promise.
const waitTimeout = 2 * time.Minute

// peers are the other sides of the stored resources, and what came there.
type peers struct {
	redis *redistest.Process

	mu          sync.Mutex
	changed     *sync.Cond
	added       int                 // items and entries added since
	got         map[string][]string // by path: the ids of events, items and entries
	open        map[string]int      // websockets, by path
	overlapPath string              // a path that was open twice at once
}

// startPeers starts them at the addresses that they had. Whoever has one of these ports now is waited for: another run of
// this test, or an outgoing connection that was given it.
func startPeers(t *testing.T) *peers {
	t.Helper()
	o := &peers{got: map[string][]string{}, open: map[string]int{}}
	o.changed = sync.NewCond(&o.mu)
	serve(t, siteAddress, o.serveSite)
	serve(t, feedAddress, o.serveFeed)
	var err error
	for end := time.Now().Add(waitTimeout); ; {
		listener := listen(t, redisAddress) // which redis-server would not wait for
		_ = listener.Close()
		o.redis, err = redistest.RunAt(redisAddress, t.TempDir())
		if err == nil {
			break
		}
		if time.Now().After(end) {
			t.Fatal(err)
		}
	}
	t.Cleanup(o.redis.Kill)
	for n := 1; n <= 3; n++ { // as it was; the cursor is behind them
		o.addStreamEntry(t, n)
	}
	return o
}

// addStreamEntry adds an entry to the stream that is followed.
func (o *peers) addStreamEntry(t *testing.T, n int) {
	t.Helper()
	if _, err := o.redis.Do("XADD", "ledger", fmt.Sprintf("%d-0", n), "id", n); err != nil {
		t.Fatal(err)
	}
}

func listen(t *testing.T, address string) net.Listener {
	t.Helper()
	again := time.NewTicker(50 * time.Millisecond)
	defer again.Stop()
	for end := time.Now().Add(waitTimeout); ; <-again.C {
		listener, err := net.Listen("tcp", address)
		if err == nil {
			return listener
		}
		if time.Now().After(end) {
			t.Fatal(err)
		}
	}
}

func serve(t *testing.T, address string, handle http.HandlerFunc) {
	t.Helper()
	server := &http.Server{Handler: handle}
	listener := listen(t, address)
	done := make(chan struct{})
	go func() { defer close(done); _ = server.Serve(listener) }()
	t.Cleanup(func() { _ = server.Close(); <-done })
}

// addItem adds an item to what is polled, and an entry to the stream.
func (o *peers) addItem(t *testing.T) {
	t.Helper()
	o.mu.Lock()
	o.added++
	n := o.added
	o.mu.Unlock()
	o.addStreamEntry(t, 3+n)
}

// serveSite is the site that is polled and posted to.
func (o *peers) serveSite(w http.ResponseWriter, r *http.Request) {
	o.mu.Lock()
	defer o.mu.Unlock()
	defer o.changed.Broadcast()
	w.Header().Set("Content-Type", "application/json")
	switch {
	case r.URL.Path == "/items":
		items := make([]string, 5+o.added)
		for i := range items {
			items[i] = fmt.Sprintf(`{"id": %d, "n": %d}`, i+1, (i+1)*(i+1))
		}
		_, _ = io.WriteString(w, "["+strings.Join(items, ",")+"]")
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

// recordSinkRequest takes a message, or several at once.
func (o *peers) recordSinkRequest(r *http.Request) {
	var all []json.RawMessage
	body, err := io.ReadAll(r.Body)
	if err != nil {
		return // it comes again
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

// serveFeed keeps a websocket open until the other side ends it.
func (o *peers) serveFeed(w http.ResponseWriter, r *http.Request) {
	conn, err := (&websocket.Upgrader{}).Upgrade(w, r, nil)
	if err != nil {
		return
	}
	defer conn.Close()
	count := func(by int) {
		o.mu.Lock()
		defer o.mu.Unlock()
		defer o.changed.Broadcast()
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

// waitFor waits for something to have come.
func (o *peers) waitFor(t *testing.T, otherwise string, come func() bool) {
	t.Helper()
	late := false
	defer time.AfterFunc(waitTimeout, func() {
		o.mu.Lock()
		defer o.mu.Unlock()
		late = true
		o.changed.Broadcast()
	}).Stop()
	o.mu.Lock()
	defer o.mu.Unlock()
	for !come() {
		if late {
			t.Fatalf("%s; came: %v, open: %v", otherwise, o.got, o.open)
		}
		o.changed.Wait()
	}
}

// hasReceived tells whether an event came to a path; it is for until.
func (o *peers) hasReceived(path, id string) bool { return slices.Contains(o.got[path], id) }

func (o *peers) received(path string) []string {
	o.mu.Lock()
	defer o.mu.Unlock()
	return slices.Clone(o.got[path])
}
