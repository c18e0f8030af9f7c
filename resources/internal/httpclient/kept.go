package httpclient

import (
	"context"
	"net"
	"net/http"
	"sync"
	"time"

	"github.com/drm-cluster/drm/internal/base/tcp"
)

// keptTimeout is how long an unused connection of polls is kept. It outlasts the default interval of a minute.
const keptTimeout = 90 * time.Second

// keptProbes keeps a NAT from forgetting an idle connection, and finds a dead one as soon as HTTP/2's pings do.
var keptProbes = net.KeepAliveConfig{Enable: true, Idle: pingAfter, Interval: 5 * time.Second, Count: 3}

// keptConns bounds the connections that a node's polls keep between their requests. Each time that their number has
// grown by maxGrowth, it closes the idle ones. Connections in use don't count again, so a thousand long polls cost the
// others one handshake. It is safe for concurrent use.
type keptConns struct {
	maxGrowth int
	closing   sync.Mutex // a second caller of closeIdle returns only when the descriptors are free

	mu     sync.Mutex
	owners map[*socket]*http.Transport // of the open connections, also if the transport has been replaced
	growth int
}

// configure makes t keep its connections for keptTimeout, and count them.
func (k *keptConns) configure(t *http.Transport) {
	type dialFunc = func(ctx context.Context, network, addr string) (net.Conn, error)
	count := func(dial dialFunc) dialFunc {
		return func(ctx context.Context, network, addr string) (net.Conn, error) {
			conn, err := dial(ctx, network, addr)
			if err == nil {
				k.add(conn.(interface{ NetConn() net.Conn }).NetConn().(*socket), t)
			}
			return conn, err
		}
	}
	t.DialContext, t.DialTLSContext = count(t.DialContext), count(t.DialTLSContext)
	t.IdleConnTimeout, t.HTTP2 = keptTimeout, &http.HTTP2Config{SendPingTimeout: pingAfter}
}

// add counts s, a new connection of owner, until it is closed.
func (k *keptConns) add(s *socket, owner *http.Transport) {
	if conn := tcp.Unwrap(s); conn != nil {
		_ = conn.SetKeepAliveConfig(keptProbes) // a request finds out if the connection is broken
	}
	s.kept = k
	k.mu.Lock()
	k.owners[s] = owner
	k.growth++
	isFull := k.growth > k.maxGrowth
	k.mu.Unlock()
	if isFull {
		k.closeIdle()
	}
}

func (k *keptConns) remove(s *socket) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.owners[s] != nil {
		delete(k.owners, s)
		k.growth = max(0, k.growth-1)
	}
}

// closeIdle closes the connections that have no request.
func (k *keptConns) closeIdle() {
	k.closing.Lock()
	defer k.closing.Unlock()
	owners := map[*http.Transport]bool{}
	k.mu.Lock()
	for _, owner := range k.owners {
		owners[owner] = true
	}
	k.growth = 0
	k.mu.Unlock()
	for owner := range owners {
		owner.CloseIdleConnections()
	}
}
