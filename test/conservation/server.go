//go:build linux

package conservation

import (
	"context"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/drm-cluster/drm/internal/testing/certtest"
	"github.com/drm-cluster/drm/internal/testing/ports"
)

// webServer is an HTTP server that can restart on the same address.
type webServer struct {
	*http.ServeMux
	t       *testing.T
	address string
	ca      *certtest.Authority // if not nil, the server uses TLS and HTTP/2
	outages atomic.Int64        // the number of calls of forgetConnections
	stop    func()              // closes all connections, including websockets, and waits for the listener to close
}

// startWebServer runs a server until the test ends.
func startWebServer(t *testing.T, ca *certtest.Authority) *webServer {
	s := &webServer{ServeMux: http.NewServeMux(), t: t, address: ports.Take(t, "127.0.0.1"), ca: ca}
	if ca != nil {
		ca.Leaf("server")
	}
	s.start()
	t.Cleanup(func() { s.stop() })
	return s
}

func (s *webServer) start() {
	listener, err := net.Listen("tcp", s.address)
	must(s.t, err)
	ctx, cancel := context.WithCancel(context.Background())
	server := &http.Server{Handler: s, BaseContext: func(net.Listener) context.Context { return ctx }}
	var serving sync.WaitGroup
	serving.Go(func() { // serving always ends with an error
		if s.ca == nil {
			_ = server.Serve(natListener{listener, s})
		} else {
			_ = server.ServeTLS(natListener{listener, s}, s.ca.Cert("server"), s.ca.Key("server"))
		}
	})
	s.stop = func() {
		_ = server.Close()
		cancel()
		serving.Wait()
	}
}

// forgetConnections makes the open connections discard all data without closing, as after a NAT has forgotten them.
func (s *webServer) forgetConnections() { s.outages.Add(1) }

// natListener accepts connections that the server can forget.
type natListener struct {
	net.Listener
	server *webServer
}

func (l natListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	outages := l.server.outages.Load()
	return &natConn{conn, func() bool { return l.server.outages.Load() > outages }}, nil
}

type natConn struct {
	net.Conn
	isForgotten func() bool
}

func (c *natConn) Read(b []byte) (int, error) {
	for {
		if n, err := c.Conn.Read(b); err != nil || !c.isForgotten() {
			return n, err
		}
	}
}

func (c *natConn) Write(b []byte) (int, error) {
	if c.isForgotten() {
		return len(b), nil
	}
	return c.Conn.Write(b)
}
