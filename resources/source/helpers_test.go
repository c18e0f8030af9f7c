package source

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/testing/etcdtest"
	"github.com/drm-cluster/drm/internal/testing/metertest"
	"github.com/drm-cluster/drm/internal/testing/statetest"
	"github.com/drm-cluster/drm/lease"
	"github.com/drm-cluster/drm/resources/internal/kindenv"
	"github.com/drm-cluster/drm/resources/websocket"
)

// rig provides a node's dependencies of sources on a real etcd.
type rig struct {
	*Runner
	t         testing.TB
	store     *lease.Store
	endpoints []string
	count     *metertest.Series

	mu    sync.Mutex
	shown map[string]cluster.Condition // by source
}

func newRig(t testing.TB) *rig {
	t.Helper()
	endpoints := etcdtest.Start(t).Endpoints()
	store, batcher := statetest.Open(t, lease.Config{Endpoints: endpoints, RequestTimeout: time.Minute})
	r := &rig{t: t, store: store, endpoints: endpoints, shown: map[string]cluster.Condition{}, count: metertest.New()}
	c := kindenv.Offline()
	c.Guard.AllowLoopback, c.Batcher = true, batcher
	c.Meter = r.count.Meter
	r.Runner = newRunner(c, websocket.Kind, "webhook")
	t.Cleanup(r.env.HTTP.Close)
	return r
}

// startSource starts a run of a source, as its next holder would.
func (r *rig) startSource(id, spec string) *reconciler {
	r.t.Helper()
	h, err := r.newReconciler(r.t.Context(), r.claim(id, spec))
	if err != nil {
		r.t.Fatal(err)
	}
	return h
}

func (r *rig) claim(id, spec string) cluster.Claim {
	r.t.Helper()
	k := cluster.Key{Kind: Kind, ID: id}
	return cluster.Claim{
		Key: k, Spec: json.RawMessage(spec), Epoch: r.put(cluster.ClaimPath(k), `{"node":"a"}`), Held: r.t.Context(),
		Report: func(c cluster.Condition) {
			r.mu.Lock()
			defer r.mu.Unlock()
			r.shown[id] = c
		},
	}
}

// put writes a key, or deletes it if the value is empty.
func (r *rig) put(path, value string) int64 {
	r.t.Helper()
	return statetest.Put(r.t, r.store, path, value)
}

func socket(id string) string { return "resources/websocket/" + id }

func (rc *reconciler) pollOnce(t testing.TB) {
	t.Helper()
	if err := rc.loop.Poll(rc.poll); err != nil {
		t.Fatal(err)
	}
}

// listResources returns the existing resources, each as id=path of its URL.
func (r *rig) listResources() string {
	r.t.Helper()
	var all []string
	err := r.store.List(r.t.Context(), lease.Range{Below: socket("")}, func(b cluster.Batch) error {
		for _, record := range b.Records {
			var spec struct{ URL string }
			if err := json.Unmarshal(record.Value, &spec); err != nil {
				return err
			}
			all = append(all, strings.TrimPrefix(record.Path, socket(""))+"="+spec.URL[strings.LastIndex(spec.URL, "/")+1:])
		}
		return nil
	})
	if err != nil {
		r.t.Fatal(err)
	}
	return strings.Join(all, " ")
}

// expect checks the existing resources, and that the source's error contains wantText, or is nil if wantText is empty.
func (r *rig) expect(step, want, id, wantText string) {
	r.t.Helper()
	if got := r.listResources(); got != want {
		r.t.Errorf("%s: there is %s; want %s", step, got, want)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	c := r.shown[id]
	if wantText == "" && c.Err != nil || wantText != "" && (c.Err == nil || !strings.Contains(c.Err.Error(), wantText)) {
		r.t.Errorf("%s: %q (%v); want %s", step, c.State, c.Err, wantText)
	}
}

// server serves a list that the test can replace.
type server struct {
	*httptest.Server
	mu     sync.Mutex
	answer http.HandlerFunc
	asked  int
}

func serve(t testing.TB, list string) *server {
	t.Helper()
	s := &server{answer: respondWith(list)}
	s.Server = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		s.mu.Lock()
		s.asked++
		answer := s.answer
		s.mu.Unlock()
		answer(w, r)
	}))
	t.Cleanup(s.Close)
	return s
}

func respondWith(text string) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, text) }
}

// setHandler replaces the server's handler.
func (s *server) setHandler(answer http.HandlerFunc) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.answer = answer
}

// spec returns a spec for the server, with additional fields.
func (s *server) spec(t testing.TB, fields string) string {
	t.Helper()
	u, err := url.Parse(s.URL)
	if err != nil {
		t.Fatal(err)
	}
	return fmt.Sprintf(`{"url": %q, "kind": "websocket", "network": {"allow_http": true, "ports": [%s]}%s}`, s.URL, u.Port(), fields)
}

// list returns a list of websocket entries, each given as id=path of its URL.
func list(entries ...string) string {
	for i, e := range entries {
		id, path, _ := strings.Cut(e, "=")
		entries[i] = fmt.Sprintf(`{"id": %q, "url": "wss://x.example/%s"}`, id, path)
	}
	return `{"data": [` + strings.Join(entries, ",") + `]}`
}

// newRunner returns a Runner that can list the given kinds, and checks their specs as those of websockets.
func newRunner(c kindenv.Config, kinds ...string) *Runner {
	env, builtIn := kindenv.New(c), map[string]cluster.Runner{}
	for _, kind := range kinds {
		builtIn[kind] = websocket.New(env)
	}
	return New(env, builtIn)
}
