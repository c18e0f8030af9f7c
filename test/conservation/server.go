//go:build linux && e2e

package conservation

import (
	"context"
	"net"
	"net/http"
	"sync"
	"testing"

	"github.com/drm-cluster/drm/test/ports"
)

// webServer is an HTTP server that can restart on the same address.
type webServer struct {
	*http.ServeMux
	t       *testing.T
	address string
	stop    func() // closes all connections, including websockets, and waits for the listener to close
}

// startWebServer runs a server until the test ends.
func startWebServer(t *testing.T) *webServer {
	s := &webServer{ServeMux: http.NewServeMux(), t: t, address: ports.Take(t, "127.0.0.1")}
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
	serving.Go(func() { _ = server.Serve(listener) }) // Serve always returns an error
	s.stop = func() {
		_ = server.Close()
		cancel()
		serving.Wait()
	}
}
