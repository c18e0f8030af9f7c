package httpclient

import (
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/drm-cluster/drm/internal/testing/certtest"
	"github.com/drm-cluster/drm/resources/internal/egress"
)

// No request fails at a server that refuses sessions, and it is offered only one, whichever pool makes the connection.
func TestServerThatRefusesSessions(t *testing.T) {
	ca := certtest.New(t, t.TempDir())
	ca.Leaf("hook")
	s := httptest.NewUnstartedServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { _, _ = io.Copy(io.Discard, r.Body) }))
	s.TLS, s.Config.ErrorLog = ca.Server("hook"), log.New(io.Discard, "", 0)
	refused := certtest.RefuseSessions(s.TLS)
	s.StartTLS()
	t.Cleanup(s.Close)
	fields := fmt.Sprintf(`, "tls": {"ca_file": %q, "cert_file": %q, "key_file": %q}`, ca.Cert("ca"), ca.Cert("hook"), ca.Key("hook"))
	for _, connection := range []string{Fresh, Reuse, ExpectContinue} {
		c := open(t, s.URL, fields+`, "connection": "`+connection+`"`, egress.Network{})
		for i := range 3 {
			if resp, err := c.postHello(t.Context()); err != nil || !resp.Accepted {
				t.Errorf("%s, request %d: got %+v, %v; want it accepted", connection, i, resp, err)
			}
		}
		if _, err := c.Query(t.Context(), http.MethodGet, s.URL, http.Header{}); err != nil {
			t.Errorf("%s: Query returned %v, want no error", connection, err)
		}
	}
	if refused.Load() != 1 {
		t.Errorf("the server has refused %d handshakes, want 1", refused.Load())
	}
}
