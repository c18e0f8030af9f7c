//go:build e2e

// Package natstest runs real NATS servers with JetStream inside the test process. They listen on 127.0.0.1, store their
// data in t.TempDir, and stop when the test ends.
package natstest

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"net/url"
	"strconv"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/drm-cluster/drm/internal/testing/ports"
	"github.com/drm-cluster/drm/internal/testing/wait"
)

const readyTimeout = 20 * time.Second

// Server is one NATS server.
type Server struct {
	// URL is nats://127.0.0.1:port, or tls:// if Options.TLSConfig is set. It stays the same across Stop and Start.
	URL string
	// Options configure the server. They may be changed while it is stopped.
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

// Start restarts a stopped server with its previous data and port.
func (s *Server) Start(t testing.TB) {
	t.Helper()
	address := net.JoinHostPort(s.Options.Host, strconv.Itoa(s.Options.Port))
	wait.Until(t, address+" is free", func() bool { return ports.IsFree(address) })
	var err error
	s.server, err = server.NewServer(s.Options)
	if err != nil {
		t.Fatalf("make a NATS server: %v", err)
	}
	s.server.Start()
	if !s.server.ReadyForConnections(readyTimeout) {
		s.Stop()
		t.Fatalf("the NATS server on %s was not ready within %s", address, readyTimeout)
	}
	s.URL = "nats://" + s.server.Addr().String()
	if s.Options.TLSConfig != nil {
		s.URL = "tls://" + s.server.Addr().String()
	}
}

// Reload changes the options of the running server, which keeps its connections.
func (s *Server) Reload(t testing.TB, configure func(*server.Options)) {
	t.Helper()
	s.Options = s.Options.Clone()
	configure(s.Options)
	if err := s.server.ReloadOptions(s.Options); err != nil {
		t.Fatalf("reload the NATS server: %v", err)
	}
}

// Stop shuts the server down gracefully, and waits until it has stopped.
func (s *Server) Stop() {
	if s.server != nil {
		s.server.Shutdown()
		s.server.WaitForShutdown()
	}
}

// Clients returns the number of open connections.
func (s *Server) Clients() int { return s.server.NumClients() }

// Connects returns the total number of connections since the server started.
func (s *Server) Connects(t testing.TB) int {
	t.Helper()
	v, err := s.server.Varz(nil)
	if err != nil {
		t.Fatal(err)
	}
	return int(v.TotalConnections)
}

// JetStream returns a client for publishing and administration. It reconnects after a restart, and is closed when the
// test ends.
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

// CreateStream creates a file-backed stream for the subjects.
func CreateStream(t testing.TB, js jetstream.JetStream, name string, subjects ...string) jetstream.Stream {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), readyTimeout)
	defer cancel()
	stream, err := js.CreateStream(ctx, jetstream.StreamConfig{Name: name, Subjects: subjects})
	if err != nil {
		t.Fatalf("create stream %s: %v", name, err)
	}
	return stream
}

// StartCluster runs a cluster of n servers until the test ends. Create its streams with CreateReplicatedStream.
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

// CreateReplicatedStream creates a stream with n replicas, retrying until the servers have elected a leader.
func CreateReplicatedStream(t testing.TB, js jetstream.JetStream, n int, name string, subjects ...string) {
	t.Helper()
	retryRequest(t, "create stream "+name, func(ctx context.Context) error {
		_, err := js.CreateOrUpdateStream(ctx, jetstream.StreamConfig{Name: name, Subjects: subjects, Replicas: n})
		return err
	})
}

// AwaitStreamLeader waits until a stream has a leader and responds.
func AwaitStreamLeader(t testing.TB, js jetstream.JetStream, name string) {
	t.Helper()
	retryRequest(t, "read stream "+name, func(ctx context.Context) error {
		_, err := js.Stream(ctx, name)
		return err
	})
}

// retryRequest calls try until it succeeds, and gives each call a second. Servers don't announce a new leader, and
// leave requests unanswered until there is one.
func retryRequest(t testing.TB, what string, try func(context.Context) error) {
	t.Helper()
	wait.UntilState(t, what, func() (bool, string) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		err := try(ctx)
		return err == nil, fmt.Sprint(err)
	})
}
