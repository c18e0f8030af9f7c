//go:build e2e

package kinds_test

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/gorilla/websocket"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/drm-cluster/drm"
	"github.com/drm-cluster/drm/internal/testing/etcdtest"
	"github.com/drm-cluster/drm/internal/testing/long"
	"github.com/drm-cluster/drm/internal/testing/redistest"
	"github.com/drm-cluster/drm/kinds"
)

// numberSource sends the numbers 1, 2, 3 and so on over HTTP and Redis. A client without a position gets new ones only.
type numberSource struct {
	redis *redistest.Server
	addr  string

	mu    sync.Mutex
	last  int
	grown chan struct{} // closed when last changes
}

func startNumberSource(t *testing.T) *numberSource {
	s := &numberSource{redis: redistest.Start(t), grown: make(chan struct{})}
	for _, user := range []string{"a", "b", "c"} {
		s.redis.Do("ACL", "SETUSER", user, "on", ">secret", "+@all", "~*", "&*")
	}
	server := httptest.NewServer(s)
	t.Cleanup(server.Close)
	s.addr = server.Listener.Addr().String()
	return s
}

// emit sends the next number, and returns it.
func (s *numberSource) emit() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.last++
	s.redis.Do("XADD", "numbers", "*", "n", s.last)
	s.redis.Do("PUBLISH", "numbers", fmt.Sprintf(`{"n":%d}`, s.last))
	close(s.grown)
	s.grown = make(chan struct{})
	return s.last
}

func (s *numberSource) read() (last int, grown <-chan struct{}) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.last, s.grown
}

func (s *numberSource) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	last, grown := s.read()
	at, err := strconv.Atoi(r.URL.Query().Get("after") + r.Header.Get("Last-Event-Id"))
	if err != nil {
		at = last
	}
	send := func(n int) {
		fmt.Fprintf(w, "id: %d\ndata: {\"n\":%[1]d}\n\n", n)
		_ = http.NewResponseController(w).Flush()
	}
	closed := r.Context().Done()
	switch r.URL.Path {
	case "/poll":
		items := []any{}
		for ; at < last; at++ {
			items = append(items, map[string]int{"n": at + 1})
		}
		_ = json.NewEncoder(w).Encode(map[string]any{"items": items, "last": last})
		return
	case "/socket":
		conn, err := (&websocket.Upgrader{}).Upgrade(w, r, nil)
		if err != nil {
			return
		}
		defer conn.Close()
		ended := make(chan struct{})
		go func() { _, _, _ = conn.ReadMessage(); close(ended) }()
		send, closed = func(n int) { _ = conn.WriteJSON(map[string]int{"n": n}) }, ended
	default:
		w.Header().Set("Content-Type", "text/event-stream")
	}
	for {
		for ; at < last; at++ {
			send(at + 1)
		}
		select {
		case <-closed:
			return
		case <-grown:
			last, grown = s.read()
		}
	}
}

// removalRig runs one feed of a numberSource on a node.
type removalRig struct {
	t        *testing.T
	ctx      context.Context
	source   *numberSource
	node     *drm.Node
	etcd     *clientv3.Client
	prefix   string
	received chan kinds.Message
	numbers  []int    // since the feed was last stopped
	gaps     []string // the same
}

// emitUntil emits numbers and collects the feed's messages until done returns true.
func (r *removalRig) emitUntil(what string, done func() bool) {
	r.t.Helper()
	tick := time.NewTicker(20 * time.Millisecond)
	defer tick.Stop()
	for !done() {
		select {
		case <-r.ctx.Done():
			r.t.Fatalf("waiting for %s; got %v and the gaps %q", what, r.numbers, r.gaps)
		case <-tick.C:
			r.source.emit()
		case m := <-r.received:
			var data struct{ N json.Number }
			if _ = json.Unmarshal(m.Data, &data); strings.HasSuffix(m.Type, ".gap") {
				r.gaps = append(r.gaps, string(m.Data))
			} else if n, err := strconv.Atoi(data.N.String()); err == nil {
				r.numbers = append(r.numbers, n)
			}
		}
	}
}

// readRevision returns the revision of a key, or 0 if it is absent.
func (r *removalRig) readRevision(path string) int64 {
	found, err := r.etcd.Get(r.ctx, r.prefix+path)
	if err != nil {
		r.t.Fatal(err)
	}
	if len(found.Kvs) == 0 {
		return 0
	}
	return found.Kvs[0].ModRevision
}

// A feed that is pruned or removed and then put back continues where it stopped, and so does one whose credentials are
// edited. If it can't, or if it is put back for another account, it reports a gap.
func TestFeedsThatArePutBack(t *testing.T) {
	t.Parallel()
	const web = `"headers": {"Token": "USER"}, "network": {"allow_http": true}`
	for name, feed := range map[string]struct {
		kind, spec, record string // record is the name of the stored position, if there is one
	}{
		"poll": {kind: "http_poll", record: "poll", spec: `{"url": "http://HTTP/poll", "interval": "100ms", "min_interval": "100ms", "emit": "items",
			"items": "data.items", "id": "data.n", "cursor": {"param": "after", "extract": "data.last"}, ` + web + `}`},
		"sse": {kind: "http_poll", record: "poll", spec: `{"url": "http://HTTP/sse", "stream": "sse", ` + web + `}`},
		"session": {kind: "websocket", record: "resume", spec: `{"url": "ws://HTTP/socket?after=${resume.n ?? ''}",
			"resume": {"capture": {"n": "data.n"}, "persist_every": "100ms", "max_age": "1h"}, ` + web + `}`},
		"socket": {kind: "websocket", spec: `{"url": "ws://HTTP/socket", ` + web + `}`},
		"stream": {kind: "redis", record: "cursor", spec: `{"url": "redis://USER@REDIS", "password": "secret", "mode": "stream", "stream": {"key": "numbers"}}`},
		"pubsub": {kind: "redis", spec: `{"url": "redis://USER@REDIS", "password": "secret", "channels": ["numbers"]}`},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := newRemovalRig(t)
			spec := func(user string) string {
				return strings.NewReplacer("HTTP", r.source.addr, "REDIS", r.source.redis.Addr, "USER", user).Replace(feed.spec)
			}
			prune := func() error { return r.node.Sync(r.ctx, feed.kind, nil) }
			remove := func() error { return r.node.Remove(r.ctx, feed.kind, "f") }
			pause := func() error {
				return r.node.Sync(r.ctx, feed.kind, map[string]any{"f": `{"paused": true, ` + spec("a")[1:]})
			}
			replays := feed.record != ""
			r.putBack(feed.kind, spec("a"), feed.record)
			for _, step := range []struct {
				name      string
				stop      func() error
				user      string
				continues bool
			}{
				{"pruned", prune, "a", replays},
				{"edited", pause, "b", replays},
				{"removed", remove, "b", replays},
				{"removed for another account", remove, "c", false},
				{"pruned for another account", prune, "a", false},
			} {
				if err := step.stop(); err != nil {
					t.Fatal(err)
				}
				r.emitUntil("the stop", func() bool { return r.readRevision("claims/"+feed.kind+"/f") == 0 && len(r.received) == 0 })
				missed := r.putBack(feed.kind, spec(step.user), feed.record)
				if got := slices.Contains(r.numbers, missed); got != step.continues || len(r.gaps) != map[bool]int{false: 1}[step.continues] {
					t.Errorf("%s: got %v and the gaps %q; want %d: %v, and otherwise one gap", step.name, r.numbers, r.gaps, missed, step.continues)
				}
			}
		})
	}
}

func newRemovalRig(t *testing.T) *removalRig {
	ctx, cancel := context.WithTimeout(t.Context(), long.Timeout())
	t.Cleanup(cancel)
	r := &removalRig{t: t, ctx: ctx, source: startNumberSource(t), prefix: "/" + t.Name() + "/", received: make(chan kinds.Message, 100_000)}
	r.node = runNode(t, drm.Options{Prefix: r.prefix}, kinds.Options{Receive: func(_ context.Context, m kinds.Message) error {
		m.Data = bytes.Clone(m.Data)
		r.received <- m
		return nil
	}})
	r.etcd = etcdtest.Client(t, []string{os.Getenv("ETCDCTL_ENDPOINTS")})
	return r
}

// putBack emits a number while the feed doesn't run, and returns it. It then puts the feed, and waits until that has
// delivered later numbers and stored its position in record, if that is not empty.
func (r *removalRig) putBack(kind, spec, record string) (missed int) {
	r.t.Helper()
	missed, r.numbers, r.gaps = r.source.emit(), nil, nil
	if err := r.node.Sync(r.ctx, kind, map[string]any{"f": spec}); err != nil {
		r.t.Fatal(err)
	}
	r.emitUntil("later numbers", func() bool { return len(r.numbers) > 3 && r.numbers[len(r.numbers)-3] > missed })
	path := "state/" + kind + "/f/" + record
	before := r.readRevision(path)
	r.emitUntil("the position to be stored", func() bool { return record == "" || r.readRevision(path) > before })
	return missed
}
