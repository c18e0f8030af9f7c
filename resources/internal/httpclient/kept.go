package httpclient

import (
	"context"
	"net"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/drm-cluster/drm/internal/base/tcp"
	"github.com/drm-cluster/drm/resources/internal/httpx"
)

// keptTimeout is how long an unused HTTPS connection of polls is kept. It outlasts the default interval of a minute.
// Plain HTTP has no handshake to save, and is what small devices speak, which may serve one connection at a time.
const keptTimeout = 90 * time.Second

// keptProbes keeps a NAT from forgetting an idle connection, and finds a dead one as soon as HTTP/2's pings do.
var keptProbes = net.KeepAliveConfig{Enable: true, Idle: pingAfter, Interval: 5 * time.Second, Count: 3}

// keptConns bounds the connections that a node's polls keep between their requests. Each time that their number has
// grown by maxGrowth, it closes the idle ones. Connections in use don't count again, so a thousand long polls cost the
// others one handshake. It is safe for concurrent use.
type keptConns struct {
	maxGrowth     int
	checkInterval time.Duration // of followDNS
	closing       sync.Mutex    // a second caller of closeIdle returns only when the descriptors are free

	mu     sync.Mutex
	owners map[*socket]*http.Transport // of the open connections, also if the transport has been replaced
	growth int
}

// configure makes t keep its TLS connections for keptTimeout, and count them. hasProxy means that they are tunnels.
func (k *keptConns) configure(t *http.Transport, hasProxy bool) {
	dial := t.DialTLSContext
	t.DialTLSContext = func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := dial(ctx, network, addr)
		if err == nil {
			s := conn.(interface{ NetConn() net.Conn }).NetConn().(*socket)
			k.followDNS(s, addr, hasProxy, exchangeOf(ctx).watch.replacer())
			k.add(s, t)
		}
		return conn, err
	}
	t.IdleConnTimeout, t.HTTP2 = keptTimeout, &http.HTTP2Config{SendPingTimeout: pingAfter}
}

// followDNS looks up the host of addr after each checkInterval, until s is closed, and calls retire unless the host
// still has the address of s. Otherwise a poll would stay with the old server of a host that has moved. Only a proxy
// knows the address behind its tunnel, so that is retired without a lookup.
func (k *keptConns) followDNS(s *socket, addr string, isTunnel bool, retire func()) {
	remote, isTCP := s.RemoteAddr().(*net.TCPAddr)
	if !isTCP {
		return
	}
	host, _, _ := net.SplitHostPort(httpx.ASCIIAddress(addr)) // the dial has accepted addr
	resolver := net.DefaultResolver
	k.mu.Lock()
	defer k.mu.Unlock()
	s.dnsCheck = time.AfterFunc(k.checkInterval, func() {
		var found []net.IP
		if !isTunnel {
			found, _ = resolver.LookupIP(context.Background(), "ip", host) // the next dial reports a failure
		}
		k.mu.Lock()
		defer k.mu.Unlock()
		switch {
		case s.dnsCheck == nil:
		case slices.ContainsFunc(found, remote.IP.Equal):
			s.dnsCheck.Reset(k.checkInterval)
		default:
			retire()
		}
	})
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
	if s.dnsCheck != nil {
		s.dnsCheck.Stop()
		s.dnsCheck = nil
	}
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
