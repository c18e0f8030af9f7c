package etcdtest

import (
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/drm-cluster/drm/internal/testing/ports"
)

const startTimeout = time.Minute

// Server is a one-member etcd cluster in a child process. Its methods must not be called concurrently.
type Server struct {
	Endpoint string // http://127.0.0.1:port, or https:// with the flag --cert-file
	Dir      string // the data directory

	flags    []string
	cmd      *exec.Cmd // nil while the member is stopped
	commands io.Writer
	replies  io.Reader
	log      strings.Builder
}

// Endpoints returns Endpoint as a list, for a client's configuration.
func (s *Server) Endpoints() []string { return []string{s.Endpoint} }

// Start runs a member until the test ends. The flags are etcd's, such as --quota-backend-bytes=1048576.
func Start(t testing.TB, flags ...string) *Server {
	t.Helper()
	s := &Server{Dir: t.TempDir(), flags: flags}
	s.Start(t)
	t.Cleanup(s.kill)
	return s
}

// Start runs a stopped member again, on the data in Dir and on the port that it had.
func (s *Server) Start(t testing.TB) {
	t.Helper()
	if s.Endpoint == "" {
		scheme := "http://"
		if slices.ContainsFunc(s.flags, func(f string) bool { return strings.HasPrefix(f, "--cert-file") }) {
			scheme = "https://"
		}
		s.Endpoint = scheme + ports.Take(t, "127.0.0.1")
	}
	if err := s.startProcess(ports.Take(t, "127.0.0.1")); err != nil {
		t.Fatal(err)
	}
}

// startProcess returns when the member is ready.
func (s *Server) startProcess(peerAddress string) error {
	program, err := Build()
	if err != nil {
		return err
	}
	cmd := newCommand(program, append([]string{
		"embed", "--data-dir=" + s.Dir, "--listen-client-urls=" + s.Endpoint, "--listen-peer-urls=http://" + peerAddress,
		"--heartbeat-interval=100", "--election-timeout=500", "--unsafe-no-fsync", "--log-level=error",
	}, s.flags...))
	cmd.Env = append(cmd.Env, "GOMAXPROCS=1") // saves a third of the CPU time, and tests run dozens of members at once
	cmd.Stderr = &s.log
	s.commands, err = cmd.StdinPipe()
	if err == nil {
		s.replies, err = cmd.StdoutPipe()
	}
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		return fmt.Errorf("start etcd: %w", err)
	}
	s.cmd = cmd
	return s.awaitReply("start")
}

func (s *Server) sendCommand(command string) error {
	fmt.Fprintln(s.commands, command) // if the process has died, awaitReply reports that with the log
	return s.awaitReply(command)
}

// awaitReply waits for the member to confirm an action, and kills the member if it doesn't.
func (s *Server) awaitReply(action string) error {
	process := s.cmd.Process
	defer time.AfterFunc(startTimeout, func() { _ = process.Kill() }).Stop()
	if _, err := fmt.Fscanf(s.replies, "ok\n"); err != nil {
		s.kill()
		return fmt.Errorf("%s etcd: it exited, or didn't reply within %v: %w\n%s", action, startTimeout, err, &s.log)
	}
	return nil
}

// Stop shuts the member down gracefully and keeps its data. Stopping a stopped member does nothing.
func (s *Server) Stop() {
	if s.cmd != nil {
		_ = s.sendCommand("close") // the member is gone either way
		s.kill()
	}
}

func (s *Server) kill() {
	if s.cmd != nil {
		_ = s.cmd.Process.Kill()
		_ = s.cmd.Wait()
		s.cmd = nil
	}
}

// StopAndReadLog stops the member and returns its log. Only errors are logged, unless --log-level is given.
func (s *Server) StopAndReadLog() string {
	s.Stop()
	return s.log.String()
}

// BlockWrites keeps the member from applying writes, including the revocation of expired leases, until unblock is
// called or the test ends. Further calls of unblock do nothing.
func (s *Server) BlockWrites(t testing.TB) (unblock func()) {
	t.Helper()
	if err := s.sendCommand("block"); err != nil {
		t.Fatal(err)
	}
	unblock = sync.OnceFunc(func() {
		if err := s.sendCommand("unblock"); err != nil {
			t.Error(err)
		}
	})
	t.Cleanup(unblock)
	return unblock
}

// SetAlarm activates or deactivates an alarm of the member.
func (s *Server) SetAlarm(t testing.TB, action pb.AlarmRequest_AlarmAction, alarm pb.AlarmType) {
	t.Helper()
	maintenance := pb.NewMaintenanceClient(Client(t, s.Endpoints()).ActiveConnection())
	status, err := maintenance.Status(t.Context(), &pb.StatusRequest{})
	if err == nil {
		_, err = maintenance.Alarm(t.Context(), &pb.AlarmRequest{Action: action, Alarm: alarm, MemberID: status.Header.MemberId})
	}
	if err != nil {
		t.Fatalf("set alarm: %v", err)
	}
}

// Main runs a package's tests with an etcd member, which examples find through ETCDCTL_ENDPOINTS.
func Main(m *testing.M) int {
	dir, err := os.MkdirTemp("", "drm-examples-")
	if err != nil {
		panic(err)
	}
	defer os.RemoveAll(dir)
	address, release, err := ports.Reserve("127.0.0.1")
	if err != nil {
		panic(err)
	}
	defer release()
	s := &Server{Endpoint: "http://" + address, Dir: dir}
	if err := s.startProcess("127.0.0.1:0"); err != nil {
		panic(err)
	}
	defer s.kill()
	os.Setenv("ETCDCTL_ENDPOINTS", address)
	return m.Run()
}
