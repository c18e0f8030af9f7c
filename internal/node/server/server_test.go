package server

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/cluster/clustertest"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/control/history"
	"github.com/drm-cluster/drm/lease"
)

// node is a fake node, with canned responses of its loop and an in-memory store.
type node struct {
	mu        sync.Mutex
	stats     cluster.Stats
	info      cluster.ClusterInfo
	resources map[cluster.Key]cluster.ResourceInfo
	loopErr   error
	storeErr  error
	records   []cluster.Record // returned by List
	past      *history.History
	commits   atomic.Int64 // requests to the store

	memory *clustertest.Memory
	store  *clustertest.Client
}

func newNode() *node {
	memory := clustertest.NewMemory(1)
	return &node{
		stats: cluster.Stats{
			At: time.Now(), Term: 7, Planned: true, Trust: time.Hour, Resources: map[string]int{"websocket": 3, "redis": 1},
		},
		resources: map[cluster.Key]cluster.ResourceInfo{},
		memory:    memory,
		store:     memory.Client("a"),
	}
}

// add makes a resource known to the loop.
func (n *node) add(info cluster.ResourceInfo) { n.resources[info.Key] = info }

func (n *node) set(change func(*node)) {
	n.mu.Lock()
	defer n.mu.Unlock()
	change(n)
}

func (n *node) cluster() Cluster {
	return Cluster{
		Stats: func() cluster.Stats { n.mu.Lock(); defer n.mu.Unlock(); return n.stats },
		Info:  func(context.Context) (cluster.ClusterInfo, error) { return n.info, n.loopErr },
		Resource: func(_ context.Context, key cluster.Key) (cluster.ResourceInfo, bool, error) {
			info, known := n.resources[key]
			return info, known, n.loopErr
		},
		Resources: func(_ context.Context, kind string, after cluster.Key, limit int) ([]cluster.ResourceInfo, error) {
			var page []cluster.ResourceInfo
			for _, key := range slices.SortedFunc(maps.Keys(n.resources), cluster.Key.Compare) {
				if (kind == "" || key.Kind == kind) && key.Compare(after) > 0 && len(page) < limit {
					page = append(page, n.resources[key])
				}
			}
			return page, n.loopErr
		},
		Find: func(_ context.Context, keys []cluster.Key) (found []cluster.ResourceInfo, rev int64, err error) {
			n.mu.Lock()
			defer n.mu.Unlock()
			for _, key := range keys {
				if info, known := n.resources[key]; known {
					found = append(found, info)
				}
			}
			return found, n.memory.Rev(), n.loopErr
		},
	}
}

// control returns a client of the node's store. cfg may have the fields that publishing needs.
func (n *node) control(cfg control.Config) *control.Client {
	cfg.Store = nodeStore{n: n}
	return control.New(cfg)
}

// nodeStore is the store of a node, which fails with its storeErr.
type nodeStore struct {
	control.Store
	n *node
}

func (s nodeStore) Commit(ctx context.Context, ops []cluster.Op) (cluster.Answer, error) {
	if s.n.storeErr != nil {
		return cluster.Answer{}, s.n.storeErr
	}
	s.n.commits.Add(1)
	return s.n.store.Commit(ctx, ops)
}

func (s nodeStore) List(_ context.Context, r lease.Range, each func(cluster.Batch) error) error {
	records := slices.DeleteFunc(slices.Clone(s.n.records), func(rec cluster.Record) bool { return !strings.HasPrefix(rec.Path, r.Below) })
	return cmp.Or(s.n.storeErr, each(cluster.Batch{Records: records}))
}

func (n *node) handler() http.Handler {
	return New(Options{
		Cluster: n.cluster(), Control: n.control(control.Config{}),
		Metrics: http.NotFoundHandler(), History: n.past,
		Node: "Node-A", Version: "v1.2.3",
		AllowedHosts: []string{"drm.example.com:7376", ".svc.cluster.local"},
	})
}

// request sends one request to a real server, and returns the response and its body.
func (n *node) request(t *testing.T, method, path string, header ...string) (*http.Response, string) {
	t.Helper()
	server := httptest.NewServer(n.handler())
	defer server.Close()
	request, err := http.NewRequestWithContext(t.Context(), method, server.URL+path, nil)
	if err != nil {
		t.Fatal(err)
	}
	for i := 0; i < len(header); i += 2 {
		request.Header.Set(header[i], header[i+1])
	}
	if host := request.Header.Get("Host"); host != "" {
		request.Host = host
	}
	answer, err := server.Client().Do(request)
	if err != nil {
		t.Fatal(err)
	}
	defer answer.Body.Close()
	body, err := io.ReadAll(answer.Body)
	if err != nil {
		t.Fatal(err)
	}
	return answer, string(body)
}

// get decodes one JSON response into value.
func (n *node) get(t *testing.T, path string, value any) {
	t.Helper()
	answer, body := n.request(t, "GET", path)
	if answer.StatusCode != http.StatusOK || answer.Header.Get("Content-Type") != "application/json" {
		t.Fatalf("GET %s: %s\n%s", path, answer.Status, body)
	}
	if err := json.Unmarshal([]byte(body), value); err != nil {
		t.Fatalf("GET %s: %v\n%s", path, err, body)
	}
}

// Every error is JSON with one sentence that includes what to do.
func TestErrors(t *testing.T) {
	for _, c := range []struct {
		name, method, path string
		status             int
		wantText           string
	}{
		{"no such page", "GET", "/v2/cluster", 404, "GET / lists the routes"},
		{"kind as a path", "GET", "/v1/resources/websocket", 404, "/v1/resources?kind=websocket"},
		{"no such id", "GET", "/v1/resources/websocket/nope", 404, "no key /drm/resources/websocket/nope"},
		{"no such kind", "GET", "/v1/resources/webscoket/a", 404, "existing kinds: redis, websocket"},
		{"id that can't be", "GET", "/v1/resources/websocket/a%20b", 400, "is not allowed"},
		{"id with a slash", "GET", "/v1/resources/websocket/a%2Fb", 400, "is not allowed"},
		{"kind that can't be", "GET", "/v1/resources?kind=a%2Fb", 400, "kind:"},
		{"limit not a number", "GET", "/v1/resources?limit=some", 400, "a number or all"},
		{"after no key", "GET", "/v1/resources?after=r1", 400, "KIND/ID"},
		{"parameter misspelt", "GET", "/v1/resources?kinds=redis", 400, "valid parameters: kind, state, limit, after"},
		{"parameter twice", "GET", "/v1/resources?kind=a&kind=b", 400, "give it once"},
		{"parameter where none is", "GET", "/v1/cluster?kind=a", 400, "this route takes none"},
		{"query malformed", "GET", "/v1/resources?kind=%zz", 400, "read query"},
		{"write", "PUT", "/v1/resources/websocket/a", 403, "--access-file"},
		{"delete the index", "DELETE", "/", 405, "only GET"},
		{"post to health", "POST", "/healthz", 405, "only GET"},
	} {
		t.Run(c.name, func(t *testing.T) {
			answer, body := newNode().request(t, c.method, c.path)
			var reported struct{ Error string }
			if err := json.Unmarshal([]byte(body), &reported); err != nil {
				t.Fatalf("%s: %v\n%s", answer.Status, err, body)
			}
			if answer.StatusCode != c.status || !strings.Contains(reported.Error, c.wantText) {
				t.Errorf("%s %q, want %d with %q", answer.Status, reported.Error, c.status, c.wantText)
			}
			if allow := answer.Header.Get("Allow"); (c.status == 405) != (allow == "GET, HEAD") {
				t.Errorf("Allow is %q", allow)
			}
		})
	}
}

// A node whose loop doesn't respond reports that, and refers to other nodes.
func TestLoopDoesNotAnswer(t *testing.T) {
	n := newNode()
	n.loopErr = errors.New("query the node's event loop: context deadline exceeded")
	for _, path := range []string{"/v1/cluster", "/v1/resources", "/v1/resources/websocket/a"} {
		answer, body := n.request(t, "GET", path)
		if answer.StatusCode != 503 || !strings.Contains(body, "try another node") {
			t.Errorf("GET %s: %s %s", path, answer.Status, body)
		}
	}
}

// At most two requests query the loop concurrently. A request that times out waiting gets an error.
func TestConcurrentLoopQueriesAreLimited(t *testing.T) {
	inside, leave := make(chan struct{}, maxLoopQueries+1), make(chan struct{})
	n := newNode()
	c := n.cluster()
	c.Info = func(ctx context.Context) (cluster.ClusterInfo, error) {
		inside <- struct{}{}
		select {
		case <-leave:
		case <-ctx.Done():
		}
		return cluster.ClusterInfo{}, nil
	}
	handler := New(Options{Cluster: c, Control: n.control(control.Config{}), Metrics: http.NotFoundHandler(), Node: "a"})
	var done sync.WaitGroup
	for range maxLoopQueries {
		done.Go(func() {
			handler.ServeHTTP(httptest.NewRecorder(), newLocalRequest(t.Context(), "GET", "http://localhost/v1/cluster", nil))
		})
		<-inside
	}
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Millisecond)
	defer cancel()
	answer := httptest.NewRecorder()
	handler.ServeHTTP(answer, newLocalRequest(ctx, "GET", "http://localhost/v1/cluster", nil))
	if answer.Code != 503 || len(inside) > 0 {
		t.Errorf("the third is answered %d, and let in: %t", answer.Code, len(inside) > 0)
	}
	close(leave)
	done.Wait()
}

func TestIndex(t *testing.T) {
	_, text := newNode().request(t, "GET", "/")
	if !strings.HasPrefix(text, "drm v1.2.3, node Node-A\n") || !strings.Contains(text, "\nGET /v1/resources/{kind}/{id}  ") ||
		!strings.Contains(text, "\nPOST /v1/resources/{kind}/{id}/retry  ") {
		t.Errorf("index is\n%s", text)
	}
	answer, body := newNode().request(t, "GET", "/", "Accept", "application/json")
	var index struct {
		Node      string
		Endpoints []struct{ Method, Path, Says string }
	}
	if err := json.Unmarshal([]byte(body), &index); err != nil || index.Node != "Node-A" || len(index.Endpoints) < 12 {
		t.Errorf("%s: %v\n%s", answer.Status, err, body)
	}
}

func (n *node) setStale(stale *cluster.Stale) {
	n.set(func(n *node) { n.stats.Stale, n.info.Stale = stale, stale })
}

var staleSinceNoon = &cluster.Stale{Node: "a", Since: time.Date(2026, 11, 24, 12, 0, 0, 0, time.UTC), Stopped: true}

// The store never responds here, so each response also shows that the server didn't wait for it.
func TestEveryResponseReportsAStaleView(t *testing.T) {
	n := newNode()
	n.startHistory(t)
	n.add(cluster.ResourceInfo{Key: ws("a"), SpecRev: 1, Holder: "b", State: "unknown", Weight: 1})
	n.store.Cut(true)
	n.setStale(staleSinceNoon)
	for path, status := range map[string]int{
		"/v1/cluster": 200, "/v1/board": 200, "/v1/history": 200, "/v1/resources": 200, "/v1/resources/websocket/a": 200,
		"/v1/resources/websocket/other": 503, "/v1/locks": 503, "/readyz": 503, "/": 200,
	} {
		answer, body := n.request(t, "GET", path, "Accept", "text/html")
		if answer.StatusCode != status || answer.Header.Get(staleHeader) != "2026-11-24T12:00:00Z" ||
			!strings.Contains(body, "no contact with etcd since 2026-11-24T12:00:00Z; it runs no resources") || strings.Contains(body, "are held") {
			t.Errorf("%s: %s, %v\n%s", path, answer.Status, answer.Header, body)
		}
	}
	if status, body := n.probe("/livez"); status != 200 {
		t.Errorf("/livez: %d %s", status, body)
	}
}

func TestStreamReportsAStaleView(t *testing.T) {
	n := newNode()
	n.startHistory(t)
	server := httptest.NewServer(n.handler())
	defer server.Close()
	stream := n.openChanges(t, server, "")
	defer stream.close()
	n.setStale(staleSinceNoon)
	stream.expect(`stale {"node":"a","since":"2026-11-24T12:00:00Z","stopped":true,"detail":`)
	n.setStale(nil)
	stream.expect("reset {}")
}

// An outage that begins while the stream reads records is reported before the unknown phases, because it may be over
// before the next flush, and only the reset at its end corrects them.
func TestStreamReportsAnOutageDuringARead(t *testing.T) {
	n := newNode()
	n.startHistory(t)
	n.storeErr = context.DeadlineExceeded
	n.add(cluster.ResourceInfo{Key: ws("a"), SpecRev: 1, Holder: "b", State: control.StateHeld, Weight: 1})
	c := n.cluster()
	c.Find = func(ctx context.Context, keys []cluster.Key) ([]cluster.ResourceInfo, int64, error) {
		n.setStale(staleSinceNoon)
		return n.cluster().Find(ctx, keys)
	}
	server := httptest.NewServer(New(Options{Cluster: c, Control: n.control(control.Config{}), Metrics: http.NotFoundHandler(), History: n.past}))
	defer server.Close()
	stream := n.openChanges(t, server, "")
	defer stream.close()
	n.memory.Put("resources/websocket/a", `{}`)
	if stream.expect("stale {"); t.Failed() {
		return
	}
	stream.expect(`resource {"resource":"websocket/a","holder":"b","phase":"unknown"`)
	n.setStale(nil)
	for event := stream.next(); event != "reset {}"; event = stream.next() {
		if !strings.HasPrefix(event, "history ") {
			t.Fatalf("got %s, want a reset", event)
		}
	}
}

// A board whose phases are unknown says why, also if the view became stale while the records were read.
func TestBoardReportsAnOutageDuringARead(t *testing.T) {
	n := newNode()
	n.add(cluster.ResourceInfo{Key: ws("a"), SpecRev: 1, Holder: "b", State: control.StateHeld, Weight: 1})
	n.storeErr, n.stats.Stale = context.DeadlineExceeded, staleSinceNoon
	var got boardResponse
	n.get(t, "/v1/board", &got)
	if got.Stale == nil || got.Resources[0].Phase != control.Unknown {
		t.Errorf("got %+v, want an unknown phase and its cause", got)
	}
}
