//go:build e2e

package natsconn

import (
	"fmt"
	"testing"

	"github.com/nats-io/nats-server/v2/server"

	"github.com/drm-cluster/drm/internal/testing/certtest"
	"github.com/drm-cluster/drm/internal/testing/natstest"
)

// A later connection resumes the TLS session, unless the server has refused one.
func TestTLSSessions(t *testing.T) {
	t.Parallel()
	ca := certtest.New(t, t.TempDir())
	ca.Leaf("nats")
	fields := fmt.Sprintf(`, "tls": {"ca_file": %q, "cert_file": %q, "key_file": %q}`, ca.Cert("ca"), ca.Cert("nats"), ca.Key("nats"))
	refusing := ca.Server("nats")
	refused := certtest.RefuseSessions(refusing)
	for _, resumes := range []bool{true, false} {
		srv := natstest.Start(t, func(o *server.Options) {
			if o.TLSConfig = refusing; resumes {
				o.TLSConfig = ca.Server("nats")
			}
		})
		for i := range 3 {
			c := newLocalConns().Open(mustTarget(t, srv.URL, fields))
			state, err := inspectTLS(mustConnect(t, c))
			if want := resumes && i > 0; err != nil || state.DidResume != want {
				t.Errorf("connection %d: resumed is %t with the error %v, want %t", i, state.DidResume, err, want)
			}
			c.Close()
		}
	}
	if refused.Load() != 1 {
		t.Errorf("the server has refused %d handshakes, want 1", refused.Load())
	}
}
