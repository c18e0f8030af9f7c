package polling

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"sync"
	"testing"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/specs"
	"github.com/drm-cluster/drm/metrics"
	"github.com/drm-cluster/drm/resources/internal/egress"
	"github.com/drm-cluster/drm/resources/internal/httpclient"
	"github.com/drm-cluster/drm/resources/internal/pacing"
	"github.com/drm-cluster/drm/resources/internal/stream"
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

// open returns a Loop for a test server, and the counts that it reports to the meter.
func open(t *testing.T, to, fields string) (*Loop, map[string]int) {
	t.Helper()
	clients := httpclient.NewClients(&egress.Guard{AllowLoopback: true})
	t.Cleanup(clients.Close)
	results := map[string]int{}
	var mu sync.Mutex
	set := NewSet(Options{Clients: clients, Budgets: pacing.NewBudgets(func() int { return 2 }, metrics.Meter{}), Agent: "drm/test", Meter: metrics.Meter{
		Polls: func(kind, result string, _ time.Duration) {
			mu.Lock()
			defer mu.Unlock()
			results[kind+" "+result]++
		},
	}})
	return set.Loop(t.Context(), decodeSpec(t, to, fields), claim("a"), Last{}, newStream()), results
}

func claim(id string) cluster.Claim {
	return cluster.Claim{Key: cluster.Key{Kind: "http_poll", ID: id}, Epoch: 41, Report: func(cluster.Condition) {}}
}

func newStream() *stream.Stream { return stream.New(new(stream.Defaults()), "") }
