package postgrestest

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/drm-cluster/drm/internal/testing/ports"
	"github.com/drm-cluster/drm/internal/testing/servertest"
	"github.com/drm-cluster/drm/internal/testing/wait"
)

// StopSignal ends a server at once. SIGKILL would leave shared memory behind.
const StopSignal = syscall.SIGQUIT

// FindPrograms returns the directory of PostgreSQL's server programs. Debian's packages don't put them on PATH.
func FindPrograms() (string, error) {
	if program, err := exec.LookPath("initdb"); err == nil {
		program, err = filepath.EvalSymlinks(program)
		return filepath.Dir(program), err
	}
	if found, _ := filepath.Glob("/usr/lib/postgresql/*/bin/initdb"); found != nil {
		return filepath.Dir(found[len(found)-1]), nil
	}
	return "", errors.New("initdb is not on PATH; install PostgreSQL's server")
}

// Server is an empty database with the default settings, which include synchronous commit.
type Server struct {
	URL string
	// Cmd runs the server, and has not been started. The caller removes Cmd.Dir, which has the data.
	Cmd *exec.Cmd
}

// Create initializes a database whose server will listen at address.
func Create(ctx context.Context, address string) (*Server, error) {
	bin, err := FindPrograms()
	if err != nil {
		return nil, err
	}
	data, err := os.MkdirTemp("", "drm-postgres-") // another user couldn't enter a test's own directory
	if err != nil {
		return nil, err
	}
	attributes := &syscall.SysProcAttr{Pdeathsig: StopSignal}
	if os.Getuid() == 0 { // PostgreSQL refuses to run as root
		const nobody = 65534
		attributes.Credential = &syscall.Credential{Uid: nobody, Gid: nobody}
		if err := os.Chown(data, nobody, nobody); err != nil {
			return nil, errors.Join(err, os.Remove(data))
		}
	}
	create := exec.CommandContext(ctx, filepath.Join(bin, "initdb"), "-D", data, "-U", "test", "-A", "trust", "--no-sync", "--no-locale", "-E", "UTF8")
	create.Dir, create.SysProcAttr = data, attributes
	if out, err := create.CombinedOutput(); err != nil {
		return nil, errors.Join(fmt.Errorf("initdb: %w\n%s", err, out), os.RemoveAll(data))
	}
	host, port, _ := strings.Cut(address, ":")
	server := exec.Command(filepath.Join(bin, "postgres"), "-D", data, "-h", host, "-p", port, "-k", "")
	server.Dir, server.SysProcAttr = data, attributes
	return &Server{URL: "postgres://test@" + address + "/postgres?sslmode=disable", Cmd: server}, nil
}

// IsReady reports whether the server accepts connections.
func (s *Server) IsReady(ctx context.Context) bool {
	return exec.CommandContext(ctx, filepath.Join(filepath.Dir(s.Cmd.Path), "pg_isready"), "-d", s.URL).Run() == nil
}

// Start runs a server until the test ends, and returns its URL. Without PostgreSQL, it skips the test, or fails it if
// CI=true.
func Start(t testing.TB) (url string) {
	t.Helper()
	bin, _ := FindPrograms()
	servertest.FindProgram(t, filepath.Join(bin, "initdb"), "postgresql")
	s, err := Create(t.Context(), ports.Take(t, "127.0.0.1"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(s.Cmd.Dir) })
	s.Cmd.Stderr = t.Output()
	if err := s.Cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _, _ = s.Cmd.Process.Signal(StopSignal), s.Cmd.Wait() })
	wait.Until(t, "PostgreSQL to accept connections", func() bool { return s.IsReady(t.Context()) })
	return s.URL
}
