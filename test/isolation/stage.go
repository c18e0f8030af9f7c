//go:build linux && e2e

package isolation

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/drm-cluster/drm/internal/testing/provider"
	"github.com/drm-cluster/drm/internal/testing/redistest"
)

// The ID of an account is one of these and a number.
const healthy, neighbour = "healthy-", "neighbour-"

var accountID = regexp.MustCompile(`(healthy|neighbour)-\d+`)

func isHealthy(id string) bool { return strings.HasPrefix(id, healthy) }

// stage is the node and the servers of one scenario. Its methods, except intercept, are for the test's goroutine.
type stage struct {
	node
	*judge
	t        *testing.T
	kind     *kind
	redis    *redistest.Server // nil for other kinds
	accounts int               // created so far
	events   int               // published so far
	// treat is called for each request, and reports whether it has responded. Set it before the first account.
	treat func(service provider.Service, id string, w http.ResponseWriter, r *http.Request) bool
}

// site is the hosts that an account uses.
type site struct {
	provider *provider.Server
	platform *provider.Server // has the sinks
	redis    string           // the provider's address for Redis
}

func newStage(t *testing.T, n node, k *kind) *stage {
	s := &stage{node: n, judge: &judge{received: map[string]map[int]bool{}}, t: t, kind: k}
	if k == redisStreams {
		s.redis = redistest.Start(t, "--user", "account", "on", ">"+redisPassword, "~*", "+@all")
	}
	return s
}

// startSite starts a site whose provider completes rate handshakes a second, or any number for 0.
func (s *stage) startSite(rate int) *site {
	start := func(c provider.Config) *provider.Server {
		c.Listener, c.Intercept, c.Period, c.Latency = s.listen(), s.intercept, period, 20*time.Millisecond
		server, err := provider.Start(c)
		must(s.t, err)
		s.t.Cleanup(server.Close)
		return server
	}
	config := provider.Config{Rate: rate}
	if rate > 0 {
		config.Slow = provider.Handshakes
	}
	at := &site{provider: start(config), platform: start(provider.Config{})}
	if s.redis != nil {
		var err error
		at.redis, err = at.provider.Relay(s.redis.Addr)
		must(s.t, err)
	}
	return at
}

// intercept is provider.Config.Intercept. It calls s.treat, and tells the judge of each accepted message. A webhook's
// requests count as provider.Handshakes.
func (s *stage) intercept(w http.ResponseWriter, r *http.Request, next http.Handler) {
	body, _ := io.ReadAll(r.Body)
	r.Body = io.NopCloser(bytes.NewReader(body))
	id, service := accountID.FindString(r.URL.Path), provider.Handshakes
	if id == "" {
		id, service = string(accountID.Find(body)), provider.Tokens
	} else if strings.HasPrefix(r.URL.Path, "/sink/") {
		service = provider.Sink
	}
	switch {
	case s.treat != nil && s.treat(service, id, w, r):
	case r.Method == http.MethodPost && service != provider.Tokens:
		response := httptest.NewRecorder()
		if next.ServeHTTP(response, r); response.Code == http.StatusOK {
			s.recordMessages(id, body)
		}
		w.WriteHeader(response.Code)
	default:
		next.ServeHTTP(w, r)
	}
}

// addAccounts creates n accounts whose IDs begin with prefix. edit may be nil.
func (s *stage) addAccounts(prefix string, n int, at *site, edit func(provider.Spec)) {
	specs := map[string]string{}
	for range n {
		s.accounts++
		id := fmt.Sprint(prefix, s.accounts)
		spec := s.kind.newSpec(s, at, id)
		if edit != nil {
			edit(spec)
		}
		text, err := json.Marshal(spec)
		must(s.t, err)
		specs[id] = string(text)
		if isHealthy(id) {
			s.watchAccount(id)
		}
	}
	s.putSpecs(s.kind.resourceKind, specs)
}

// offerMessage gives each account one more message, unless its provider does that by itself.
func (s *stage) offerMessage() {
	switch s.events++; s.kind {
	case webhooks:
		s.publish(s.events)
	case redisStreams:
		s.redis.Do("XADD", eventTopic, "*", "seq", s.events)
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
