package httpclient

import (
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"sync"
	"testing"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/specs"
	"github.com/drm-cluster/drm/internal/state"
	"github.com/drm-cluster/drm/internal/testing/statetest"
	"github.com/drm-cluster/drm/resources/internal/egress"
	"github.com/drm-cluster/drm/resources/internal/placeholder"
	"github.com/drm-cluster/drm/resources/internal/tokens"
)

// testSpec has the fields that the spec of a webhook or a sink gives to this package.
type testSpec struct {
	placeholder.Request[placeholder.Common]
	Target
}

// fillWith returns a Message.Fill that sends the message to the given URL.
func fillWith(url string) func(http.Header, string) (string, error) {
	return func(http.Header, string) (string, error) { return url, nil }
}

// decodeTarget decodes a target from the fields of a spec.
func decodeTarget(t *testing.T, url, fields string) *Target {
	t.Helper()
	to := testSpec{Target: DefaultTarget()}
	if err := specs.Decode([]byte(`{"url": "`+url+`"`+fields+`}`), &to); err != nil {
		t.Fatal(err)
	}
	if err := to.Target.Check(&to.Request, nil); err != nil {
		t.Fatal(err)
	}
	return &to.Target
}

// open returns a Client that may connect to this machine.
func open(t *testing.T, url, fields string, n egress.Network) *Client {
	t.Helper()
	return openInRun(t, newCache(t.Context(), t), url, fields, n)
}

// openInRun is open for the run that owns cache.
func openInRun(t *testing.T, cache *tokens.Cache, url, fields string, n egress.Network) *Client {
	t.Helper()
	pools := NewPools(&egress.Guard{AllowLoopback: true}, nil)
	t.Cleanup(pools.Close)
	return pools.Open(decodeTarget(t, url, fields), n, 0, cache)
}

// postHello posts a small message.
func (c *Client) postHello(ctx context.Context) (*BufferedResponse, error) {
	return c.Post(ctx, Message{ID: "m1", Header: http.Header{}, Body: []byte("hello")})
}

// server records the requests that it receives, with their bodies.
type server struct {
	*httptest.Server
	mu       sync.Mutex
	requests []*http.Request
	bodies   []string
}

func serve(t *testing.T, answer http.HandlerFunc) *server {
	t.Helper()
	s := &server{}
	s.Server = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, err := io.ReadAll(r.Body)
		if err != nil {
			return
		}
		s.mu.Lock()
		s.requests, s.bodies = append(s.requests, r), append(s.bodies, string(body))
		s.mu.Unlock()
		answer(w, r)
	}))
	t.Cleanup(s.Close)
	return s
}

func respondOK(http.ResponseWriter, *http.Request) {}

// headerValues returns the values of a header in all received requests.
func (s *server) headerValues(header string) []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	var values []string
	for _, r := range s.requests {
		values = append(values, r.Header.Get(header))
	}
	return values
}

// newCache returns the token cache of a run with the context ctx, whose claim is held until the test ends.
func newCache(ctx context.Context, t testing.TB) *tokens.Cache {
	cache := tokens.NewCache(ctx, statetest.Run(t, state.EmptyStore{}), cluster.Claim{Held: t.Context()})
	t.Cleanup(cache.Close)
	return cache
}
