//go:build e2e

package webhook

import (
	"net/http"
	"strings"
	"testing"

	"github.com/drm-cluster/drm/internal/testing/certtest"
	"github.com/drm-cluster/drm/internal/testing/servertest"
)

// nginx closes a connection after a number of requests, and closes all connections at some point after a reload.
// Neither leaves an event in doubt.
func TestNginxBeforeAReceiver(t *testing.T) {
	t.Parallel()
	for _, protocol := range []string{"", "http2"} {
		t.Run("with "+protocol, func(t *testing.T) {
			rec := newReceiver(t, respondStatus(http.StatusNoContent))
			a := certtest.New(t, t.TempDir())
			a.Leaf("hooks.example")
			nginx := servertest.StartNginx(t, servertest.NginxConfig{
				Backend: rec.URL, Cert: a.Cert("hooks.example"), Key: a.Key("hooks.example"),
				HTTP2: protocol == "http2", Directives: "keepalive_requests 7;",
			})
			s := senderTo(t, "https://"+nginx.Address, `, "tls": {"ca_file": "`+a.Cert("ca")+`", "server_name": "hooks.example"}`)
			for s.try(t.Context()).effect != delivered { // nginx is starting
				if t.Context().Err() != nil {
					t.Fatal("nginx does not start")
				}
			}
			sendDuringDeploys(t, s, nginx.Reload, rec.counts)
			if last, _ := rec.last(t); !strings.HasPrefix(last.Proto, "HTTP/1") {
				t.Errorf("nginx passes on %s", last.Proto)
			}
		})
	}
}
