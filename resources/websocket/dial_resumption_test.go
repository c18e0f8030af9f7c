package websocket

import (
	"crypto/tls"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/gorilla/websocket"

	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/testing/certtest"
)

// A refused TLS session costs no backoff, and the server is offered no other.
func TestServerThatRefusesTLSSessions(t *testing.T) {
	config := &tls.Config{}
	refused := certtest.RefuseSessions(config)
	url := serveWith(t, func(s *httptest.Server) {
		s.TLS, s.Config.ErrorLog = config, log.New(io.Discard, "", 0)
		s.StartTLS()
	}, upgradeHandler(t, func(conn *websocket.Conn, _ *http.Request) { _ = readUntilClosed(conn) }))
	for range 4 {
		start(t, url, `, "tls": {"insecure_skip_verify": true}, "reconnect": {"initial": "1h", "max": "1h"}`).awaitState(control.StateConnected)
	}
	if refused.Load() != 1 {
		t.Errorf("the server has refused %d handshakes, want 1", refused.Load())
	}
}
