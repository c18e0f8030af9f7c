package polling

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"sync"
	"testing"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/specs"
	"github.com/drm-cluster/drm/internal/state"
	"github.com/drm-cluster/drm/internal/testing/metertest"
	"github.com/drm-cluster/drm/internal/testing/statetest"
	"github.com/drm-cluster/drm/resources/internal/kindenv"
	"github.com/drm-cluster/drm/resources/internal/stream"
	"github.com/drm-cluster/drm/resources/internal/tokens"
)

// server records the headers of the requests that it receives.
type server struct {
	*httptest.Server
	mu  sync.Mutex
	got []http.Header
}

func serve(t *testing.T, answer http.HandlerFunc) *server {
	t.Helper()
	s := &server{}
	s.Server = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		s.mu.Lock()
		s.got = append(s.got, r.Header)
		s.mu.Unlock()
		answer(w, r)
	}))
	t.Cleanup(s.Close)
	return s
}

// lastHeader returns the headers of the last request.
func (s *server) lastHeader() http.Header {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.got[len(s.got)-1]
}

// decodeSpec decodes a spec for a test server from additional fields.
func decodeSpec(t *testing.T, to, fields string) *Spec {
	t.Helper()
	u, err := url.Parse(to)
	if err != nil {
		t.Fatal(err)
	}
	s := Defaults()
	text := fmt.Sprintf(`{"url": %q, "network": {"allow_http": true, "ports": [%s]}%s}`, to, u.Port(), fields)
	if err := specs.Decode([]byte(text), &s); err != nil {
		t.Fatal(err)
	}
	if err := s.Check(); err != nil {
		t.Fatal(err)
	}
	return &s
}

// open returns a Loop for a test server, and a function that returns its requests by kind and result.
func open(t *testing.T, to, fields string) (*Loop, func() map[string]int) {
	t.Helper()
	count := metertest.New()
	c := kindenv.Offline()
	c.Guard.AllowLoopback, c.WorkingNodes, c.Agent = true, func() int { return 2 }, "drm/test"
	c.Batcher = statetest.Run(t, state.EmptyStore{})
	c.Meter = count.Meter
	results := func() map[string]int { return count.Counts("drm_poll_requests_total", "kind", "result") }
	env := kindenv.New(c)
	t.Cleanup(env.HTTP.Close)
	return newLoop(t.Context(), env, decodeSpec(t, to, fields), claim("a")), results
}

func claim(id string) cluster.Claim {
	return cluster.Claim{Key: cluster.Key{Kind: "http_poll", ID: id}, Epoch: 41, Report: func(cluster.Condition) {}}
}

func newStream() *stream.Stream { return stream.New(new(stream.Defaults()), "") }

// newLoop returns the Loop of a resource that has never polled.
func newLoop(ctx context.Context, env *kindenv.Env, spec *Spec, c cluster.Claim) *Loop {
	cache := tokens.NewCache(ctx, env.Batcher, cluster.Claim{Held: ctx})
	return NewLoop(ctx, env, spec, c, cache, LastPoll{}, newStream())
}
