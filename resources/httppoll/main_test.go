package httppoll

import (
	"bytes"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"strings"
	"sync"
	"testing"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/timeouts"
	"github.com/drm-cluster/drm/internal/testing/etcdtest"
	"github.com/drm-cluster/drm/internal/testing/long"
	"github.com/drm-cluster/drm/internal/testing/metertest"
	"github.com/drm-cluster/drm/internal/testing/statetest"
	"github.com/drm-cluster/drm/lease"
	"github.com/drm-cluster/drm/resources/internal/httpx"
	"github.com/drm-cluster/drm/resources/internal/kindenv"
)

func TestMain(m *testing.M) {
	long.SetParallelism(8)
	timeouts.Stretch(timeouts.OfFeeds...)
	os.Exit(m.Run())
}

// testTimeout is how long a test waits for something that should happen immediately.
var testTimeout = long.Timeout()

// rig provides a node's dependencies of http_poll on a real etcd, and captures the stdout sink.
type rig struct {
	*Runner
	t     testing.TB
	store *lease.Store
	keys  map[*poller]cluster.Key

	count *metertest.Series

	mu    sync.Mutex
	out   bytes.Buffer
	shown map[string]cluster.Condition // by resource
}

func newRig(t testing.TB) *rig {
	t.Helper()
	store, batcher := statetest.Open(t, lease.Config{Endpoints: etcdtest.Start(t).Endpoints(), RequestTimeout: testTimeout})
	r := &rig{t: t, store: store, keys: map[*poller]cluster.Key{}, count: metertest.New(), shown: map[string]cluster.Condition{}}
	c := kindenv.Offline()
	c.Guard.AllowLoopback, c.Batcher, c.Meter, c.Stdout, c.Agent = true, batcher, r.count.Meter, r, "drm/test"
	r.Runner = New(kindenv.New(c))
	t.Cleanup(r.env.HTTP.Close)
	return r
}

// Write captures the output of the stdout sink.
func (r *rig) Write(p []byte) (int, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.out.Write(p)
}

// takeOutput returns the messages since its last call, as id=data.
func (r *rig) takeOutput() []string {
	r.mu.Lock()
	defer r.mu.Unlock()
	var got []string
	for line := range strings.Lines(r.out.String()) {
		var e struct {
			ID         string
			Data       json.RawMessage
			DataBase64 string `json:"data_base64"`
		}
		if err := json.Unmarshal([]byte(line), &e); err != nil {
			r.t.Fatalf("%s: %v", line, err)
		}
		got = append(got, e.ID+"="+string(e.Data)+e.DataBase64)
	}
	r.out.Reset()
	return got
}

// shortenGaps replaces each gap in the result of takeOutput with the word "gap".
func shortenGaps(output []string) []string {
	for i, message := range output {
		if strings.HasPrefix(message, "gap-") {
			output[i] = "gap"
		}
	}
	return output
}

// state returns the reported condition of a resource.
func (r *rig) state(id string) cluster.Condition {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.shown[id]
}

// claim claims a resource again, as its next holder would.
func (r *rig) claim(id, spec string) cluster.Claim {
	r.t.Helper()
	k := cluster.Key{Kind: Kind, ID: id}
	epoch := statetest.Put(r.t, r.store, cluster.ClaimPath(k), `{"node":"a"}`)
	return cluster.Claim{
		Key: k, Spec: json.RawMessage(spec), Epoch: epoch, Node: "a", Held: r.t.Context(),
		Report: func(c cluster.Condition) {
			r.mu.Lock()
			defer r.mu.Unlock()
			r.shown[id] = c
		},
	}
}

// startPoller starts a run that polls only when the test calls pollOnce.
func (r *rig) startPoller(id, spec string) *poller {
	r.t.Helper()
	h, err := r.newPoller(r.t.Context(), r.claim(id, spec))
	if err != nil {
		r.t.Fatal(err)
	}
	r.keys[h] = cluster.Key{Kind: Kind, ID: id}
	return h
}

// pollOnce performs one poll.
func pollOnce(h *poller) error { return h.loop.Poll(h.poll) }

// endCooldown ends the wait after a 429.
func (r *rig) endCooldown(h *poller) {
	r.env.ConnectLimiter.Cooldowns.End(httpx.HostOf(h.spec.URL.Outline), h.feed.Tokens.Secrets.HashCredentials())
}

// expectState checks the state of a resource and that its error contains wantText.
func (r *rig) expectState(id, state, wantText string) {
	r.t.Helper()
	c := r.state(id)
	if c.State != state || wantText == "" && c.Err != nil || wantText != "" && (c.Err == nil || !strings.Contains(c.Err.Error(), wantText)) {
		r.t.Errorf("%s is %q (%v); want %q (%s)", id, c.State, c.Err, state, wantText)
	}
}

// server responds with a replaceable handler and records the requests.
type server struct {
	*httptest.Server
	mu     sync.Mutex
	answer http.HandlerFunc
	asked  []*http.Request
}

func serve(t testing.TB, answer http.HandlerFunc) *server {
	t.Helper()
	s := &server{answer: answer}
	s.Server = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		s.mu.Lock()
		s.asked = append(s.asked, r)
		answer := s.answer
		s.mu.Unlock()
		answer(w, r)
	}))
	t.Cleanup(s.Close)
	return s
}

// setHandler replaces the server's handler.
func (s *server) setHandler(answer http.HandlerFunc) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.answer = answer
}

// queries returns the queries of the requests since its last call.
func (s *server) queries() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	var all []string
	for _, r := range s.asked {
		all = append(all, r.URL.RequestURI())
	}
	s.asked = nil
	return all
}

// spec returns a spec for the server, with additional fields.
func (s *server) spec(t testing.TB, fields string) string {
	t.Helper()
	u, err := url.Parse(s.URL)
	if err != nil {
		t.Fatal(err)
	}
	return fmt.Sprintf(`{"url": %q, "network": {"allow_http": true, "ports": [%s]}, "min_interval": "100ms"%s}`, s.URL+"/l", u.Port(), fields)
}

// respondWith returns a handler that responds with text.
func respondWith(text string) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, text) }
}

func status(code int) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(code) }
}
