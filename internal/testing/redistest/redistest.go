package redistest

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/gomodule/redigo/redis"

	"github.com/drm-cluster/drm/internal/testing/ports"
	"github.com/drm-cluster/drm/internal/testing/wait"
)

// Server is a Process that lasts as long as a test.
type Server struct {
	*Process
	t testing.TB
}

// Start runs a server until the test ends. If redis-server is not installed, it skips the test, or fails it if CI=true.
func Start(t testing.TB, args ...string) *Server {
	t.Helper()
	if _, err := exec.LookPath(program); err != nil {
		if os.Getenv("CI") == "true" {
			t.Fatalf("%v: install Debian's package redis-server", err)
		}
		t.Skipf("%v: install Debian's package redis-server to run this test", err)
	}
	p, err := RunAt(ports.Take(t, "127.0.0.1"), t.TempDir(), args...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(p.Kill)
	return &Server{Process: p, t: t}
}

// URL returns the server's redis:// URL.
func (s *Server) URL() string { return "redis://" + s.Addr }

// Do sends a command, which must succeed.
func (s *Server) Do(command string, args ...any) any {
	s.t.Helper()
	reply, err := s.Process.Do(command, args...)
	if err != nil {
		s.t.Fatalf("%s: %v", command, err)
	}
	return reply
}

// Restart starts the killed server, and waits until it responds.
func (s *Server) Restart() {
	s.t.Helper()
	if err := s.Process.Restart(); err != nil {
		s.t.Fatal(err)
	}
}

// Stop freezes the server.
func (s *Server) Stop() {
	s.t.Helper()
	if err := s.Process.Stop(); err != nil {
		s.t.Fatalf("stop redis: %v", err)
	}
}

// Cont resumes the frozen server.
func (s *Server) Cont() {
	s.t.Helper()
	if err := s.Process.Cont(); err != nil {
		s.t.Fatalf("continue redis: %v", err)
	}
}

// TLSServer is a server with an additional TLS port, which requires client certificates.
type TLSServer struct {
	*Server
	TLSAddr string
}

// StartTLS runs a TLSServer until the test ends. ca, cert and key are the paths of the clients' CA, and of the server's
// certificate and key.
func StartTLS(t testing.TB, ca, cert, key string, args ...string) *TLSServer {
	t.Helper()
	addr := ports.Take(t, "127.0.0.1")
	_, port, err := net.SplitHostPort(addr)
	if err != nil {
		t.Fatal(err)
	}
	s := Start(t, append(args, "--tls-port", port, "--tls-ca-cert-file", ca, "--tls-cert-file", cert, "--tls-key-file", key)...)
	return &TLSServer{Server: s, TLSAddr: addr}
}

// Follow makes the server a replica of master, and waits until it has synchronized.
func (s *Server) Follow(master *Server) {
	s.t.Helper()
	host, port, err := net.SplitHostPort(master.Addr)
	if err != nil {
		s.t.Fatal(err)
	}
	s.Do("REPLICAOF", host, port)
	s.WaitFor("follow "+master.Addr, func() bool {
		role, err := redis.Values(s.Do("ROLE"), nil)
		return err == nil && len(role) == 5 && fmt.Sprintf("%s", role[3]) == "connected"
	})
}

// WaitFor is wait.Until for the server's test.
func (s *Server) WaitFor(what string, reached func() bool) {
	s.t.Helper()
	wait.Until(s.t, what, reached)
}

// StartSentinel runs a sentinel until the test ends. It monitors master under name, and considers it down after 200 ms.
// config holds further lines of its configuration file.
func StartSentinel(t testing.TB, name string, master *Server, config ...string) *Server {
	t.Helper()
	host, port, err := net.SplitHostPort(master.Addr)
	if err != nil {
		t.Fatal(err)
	}
	path := filepath.Join(t.TempDir(), "sentinel.conf")
	text := fmt.Sprintf("sentinel monitor %[1]s %[2]s %[3]s 1\nsentinel down-after-milliseconds %[1]s 200\nsentinel failover-timeout %[1]s 1000\n",
		name, host, port)
	if err := os.WriteFile(path, []byte(text+strings.Join(config, "\n")), 0o600); err != nil {
		t.Fatal(err)
	}
	return Start(t, path, "--sentinel")
}

// LastSlot is the last slot of a cluster.
const LastSlot = 16383

// StartCluster runs a cluster of two nodes until the test ends, each with half of the slots. args are passed to both.
func StartCluster(t testing.TB, args ...string) (first, second *Server) {
	t.Helper()
	first, second = startMembers(t, args)
	first.Do("CLUSTER", "ADDSLOTSRANGE", 0, LastSlot/2)
	second.Do("CLUSTER", "ADDSLOTSRANGE", LastSlot/2+1, LastSlot)
	awaitCluster(first, second)
	return first, second
}

// MoveSlot starts migrating a cluster slot, as redis-cli does. Move its keys with MoveKey, then call done to assign the
// slot to its new server. The IMPORTING step is required: it bumps the new owner's epoch, and without that each server
// may redirect to the other forever.
func MoveSlot(slot any, from, to *Server) (done func()) {
	from.t.Helper()
	here, there := from.Do("CLUSTER", "MYID"), to.Do("CLUSTER", "MYID")
	to.Do("CLUSTER", "SETSLOT", slot, "IMPORTING", here)
	from.Do("CLUSTER", "SETSLOT", slot, "MIGRATING", there)
	return func() {
		from.t.Helper()
		for _, s := range []*Server{to, from} {
			s.Do("CLUSTER", "SETSLOT", slot, "NODE", there)
		}
	}
}

// MoveKey moves a key to the server that is importing its slot.
func (s *Server) MoveKey(key string, to *Server) {
	s.t.Helper()
	host, port, err := net.SplitHostPort(to.Addr)
	if err != nil {
		s.t.Fatal(err)
	}
	s.Do("MIGRATE", host, port, key, 0, startTimeout.Milliseconds())
}
