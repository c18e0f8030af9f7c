package egress

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"sync/atomic"

	"github.com/drm-cluster/drm/internal/specs"
	"github.com/drm-cluster/drm/resources/internal/httpx"
	"github.com/drm-cluster/drm/resources/internal/pool"
)

// This file lets lasting connections to one server resume each other's TLS sessions, which spares both sides
// the certificates. The key exchange is the usual one. HTTP requests keep their sessions in the pools of package
// httpclient, because they often have no connection open.

// key identifies the connections that share a session. Those through different proxies don't, because the server could
// link them.
type key struct {
	config        *tls.Config // differs with each setting, and with the contents of each file
	addr, proxy   string
	proxyPassword specs.Secret
}

// sessions holds the last session of a key.
type sessions struct {
	tls.ClientSessionCache
	// isRefused is set once the server has ended a handshake with an alert. OpenSSL does that for every resumption if it
	// asks for client certificates without a session id context, as in Redis with "tls-session-caching no".
	isRefused atomic.Bool
}

// Get implements tls.ClientSessionCache.
func (s *sessions) Get(server string) (*tls.ClientSessionState, bool) {
	if s.isRefused.Load() {
		return nil, false
	}
	return s.ClientSessionCache.Get(server)
}

// configs has a configuration with a session cache for as long as a connection uses it.
var configs pool.Weak[key, tls.Config]

// ResumeTLS is TLS.Client for a connection that was opened under n. A client certificate usually belongs to one
// account, so its session is not kept.
func ResumeTLS(ctx context.Context, t TLS, n Network, conn net.Conn, addr string, protos ...string) (*tls.Conn, error) {
	host, _, err := net.SplitHostPort(httpx.ASCIIAddress(addr))
	if err != nil || t.CertFile != "" {
		return t.Client(ctx, conn, addr, protos...)
	}
	shared, err := t.Config(host, protos...)
	if err != nil {
		return nil, err
	}
	config, _ := configs.Get(key{shared, addr, n.Proxy, n.ProxyPassword}, func() (*tls.Config, error) {
		config := shared.Clone()
		config.ClientSessionCache = &sessions{ClientSessionCache: tls.NewLRUClientSessionCache(1)}
		return config, nil
	})
	secured := tls.Client(conn, config)
	err = secured.HandshakeContext(ctx)
	if alert, ok := errors.AsType[*net.OpError](err); ok && alert.Op == "remote error" {
		config.ClientSessionCache.(*sessions).isRefused.Store(true)
	}
	return secured, err
}
