// Package natstest starts real NATS servers with JetStream for tests, inside the test's own process. Everything listens
// on 127.0.0.1, lives in t.TempDir and ends with the test.
package natstest

import (
	"context"
	"fmt"
	"net/netip"
	"net/url"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/drm-cluster/drm/test/ports"
)

const readyTimeout = 20 * time.Second

// Server is one NATS server.
type Server struct {
	// URL is nats://127.0.0.1:port, or tls:// when Options.TLSConfig is set, and stays so over Stop and Start.
	URL string
	// Options are what it starts with. They may be changed while it is stopped.
	Options *server.Options

	server *server.Server
}

// Start runs a server until the test ends. The functions may change its options before it starts.
func Start(t testing.TB, configure ...func(*server.Options)) *Server {
	t.Helper()
	s := &Server{Options: &server.Options{
		Host: "127.0.0.1", Port: portOf(t, ports.Take(t, "127.0.0.1")), NoLog: true, NoSigs: true, JetStream: true, StoreDir: t.TempDir(),
	}}
	for _, c := range configure {
		c(s.Options)
	}
	t.Cleanup(s.Stop)
	s.Start(t)
	return s
}

// Start runs a stopped server again, on its data and its port.
func (s *Server) Start(t testing.TB) {
	t.Helper()
	var err error
	s.server, err = server.NewServer(s.Options)
	if err != nil {
		t.Fatalf("make a NATS server: %v", err)
	}
	s.server.Start()
	if !s.server.ReadyForConnections(readyTimeout) {
		s.Stop()
		t.Fatalf("the NATS server on %v was not ready within %s", s.server.Addr(), readyTimeout)
	}
	s.URL = "nats://" + s.server.Addr().String()
	if s.Options.TLSConfig != nil {
		s.URL = "tls://" + s.server.Addr().String()
	}
}

// Stop ends the server as SIGTERM does, and returns when it has ended.
func (s *Server) Stop() {
	if s.server != nil {
		s.server.Shutdown()
		s.server.WaitForShutdown()
	}
}

// Clients is how many connections there are.
func (s *Server) Clients() int { return s.server.NumClients() }

// Connects is how many connections there have been since it started.
func (s *Server) Connects(t testing.TB) int {
	t.Helper()
	v, err := s.server.Varz(nil)
	if err != nil {
		t.Fatal(err)
	}
	return int(v.TotalConnections)
}

// JetStream connects to the server as a publisher or an administrator would, until the test ends, and by itself again
// after a restart.
func (s *Server) JetStream(t testing.TB, options ...nats.Option) jetstream.JetStream {
	t.Helper()
	options = append(options, nats.MaxReconnects(-1), nats.ReconnectWait(10*time.Millisecond))
	conn, err := nats.Connect(s.URL, options...)
	if err != nil {
		t.Fatalf("connect to %s: %v", s.URL, err)
	}
	t.Cleanup(conn.Close)
	js, err := jetstream.New(conn)
	if err != nil {
		t.Fatal(err)
	}
	return js
}

// Stream makes a stream of the subjects, on disk.
func Stream(t testing.TB, js jetstream.JetStream, name string, subjects ...string) jetstream.Stream {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), readyTimeout)
	defer cancel()
	stream, err := js.CreateStream(ctx, jetstream.StreamConfig{Name: name, Subjects: subjects})
	if err != nil {
		t.Fatalf("make stream %s: %v", name, err)
	}
	return stream
}

// StartCluster runs so many servers that know each other, until the test ends. Streams come from Replicated.
func StartCluster(t testing.TB, n int) []*Server {
	t.Helper()
	routes := make([]*url.URL, n)
	for i := range routes {
		routes[i] = &url.URL{Scheme: "nats", Host: ports.Take(t, "127.0.0.1")}
	}
	servers := make([]*Server, n)
	for i := range servers {
		servers[i] = Start(t, func(o *server.Options) {
			o.ServerName = fmt.Sprintf("nats-%d", i+1)
			o.Cluster = server.ClusterOpts{Name: "test", Host: "127.0.0.1", Port: portOf(t, routes[i].Host)}
			o.Routes = routes
		})
	}
	return servers
}

func portOf(t testing.TB, address string) int {
	t.Helper()
	at, err := netip.ParseAddrPort(address)
	if err != nil {
		t.Fatal(err)
	}
	return int(at.Port())
}

// Replicated makes a stream on so many servers, as soon as they have elected a leader among them.
func Replicated(t testing.TB, js jetstream.JetStream, n int, name string, subjects ...string) {
	t.Helper()
	eventually(t, "make stream "+name, func(ctx context.Context) error {
		_, err := js.CreateOrUpdateStream(ctx, jetstream.StreamConfig{Name: name, Subjects: subjects, Replicas: n})
		return err
	})
}

// Elected waits until a stream answers.
func Elected(t testing.TB, js jetstream.JetStream, name string) {
	t.Helper()
	eventually(t, "look at stream "+name, func(ctx context.Context) error {
		_, err := js.Stream(ctx, name)
		return err
	})
}

// eventually tries something again and again, since servers tell nobody when they have a leader.
func eventually(t testing.TB, what string, try func(context.Context) error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), readyTimeout)
	defer cancel()
	tick := time.NewTicker(50 * time.Millisecond)
	defer tick.Stop()
	for {
		step, cancel := context.WithTimeout(ctx, time.Second)
		err := try(step)
		cancel()
		if err == nil {
			return
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			t.Fatalf("%s: %v", what, err)
		}
	}
}
