// Package servertest runs third-party servers, such as nginx, as child processes of a test.
//
// A server needs no privileges and keeps its files in a temporary directory. It stops when the test ends, and also when
// the test process is killed.
package servertest

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/drm-cluster/drm/internal/base/times"
	"github.com/drm-cluster/drm/internal/testing/wait"
)

// lifeline is a shell script that replaces itself with the server, and terminates the server's process group when the
// pipe at descriptor 3 is closed.
const lifeline = `(cat <&3 >/dev/null; kill 0) & exec "$@" 3<&-`

// FindProgram returns the path of a command. If the command is missing, FindProgram names the Debian package to install
// and skips the test, or fails it if CI=true.
func FindProgram(t testing.TB, command, debianPackage string) string {
	t.Helper()
	path, err := exec.LookPath(command)
	if err != nil {
		if os.Getenv("CI") == "true" {
			t.Fatalf("%v: install Debian's package %s", err, debianPackage)
		}
		t.Skipf("%v: install Debian's package %s to run this test", err, debianPackage)
	}
	return path
}

// WriteConfig writes a configuration file into a new temporary directory and returns the file's path.
func WriteConfig(t testing.TB, text string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "config")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// Server is a running server process.
type Server struct {
	Name    string // the base name of the program
	Address string // the TCP address on which the server listens

	t        testing.TB
	dir      string
	process  *os.Process
	lifeline *os.File // the write end of the pipe
	exited   chan struct{}
}

// Start runs program in a temporary directory and returns when address accepts connections. The program must stay in
// the foreground. If the test fails, the server's standard error is logged.
func Start(t testing.TB, address, program string, args ...string) *Server {
	t.Helper()
	s := &Server{Name: filepath.Base(program), Address: address, t: t, dir: t.TempDir(), exited: make(chan struct{})}
	stdout, stderr := s.createLog("stdout"), s.createLog("stderr")
	defer stdout.Close()
	defer stderr.Close()
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	cmd := exec.Command("sh", append([]string{"-c", lifeline, "sh", program}, args...)...)
	cmd.Dir, cmd.Stdout, cmd.Stderr, cmd.ExtraFiles = s.dir, stdout, stderr, []*os.File{r}
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} // the lifeline signals the whole group, and so does Apache
	if err := cmd.Start(); err != nil {
		_ = w.Close()
		t.Fatalf("start %s: %v", s.Name, err)
	}
	s.process, s.lifeline = cmd.Process, w
	go func() {
		_ = cmd.Wait() // a server that is stopped by a signal has no useful exit code
		close(s.exited)
	}()
	t.Cleanup(func() {
		s.Stop()
		if text := s.Stderr(); t.Failed() && text != "" {
			t.Logf("end of the standard error of %s:\n%s", s.Name, text[max(len(text)-1000, 0):])
		}
	})
	s.waitForListener()
	return s
}

// Stop terminates the server and waits for its main process to exit. Stop may be called more than once.
func (s *Server) Stop() {
	_ = s.lifeline.Close()
	<-s.exited
}

// Stdout returns the server's standard output so far. The last line may be incomplete.
func (s *Server) Stdout() string { return s.readLog("stdout") }

// Stderr returns the server's standard error so far. The last line may be incomplete.
func (s *Server) Stderr() string { return s.readLog("stderr") }

// createLog opens a log file in append mode, because a server may have several processes that write to it.
func (s *Server) createLog(name string) *os.File {
	s.t.Helper()
	file, err := os.OpenFile(filepath.Join(s.dir, name), os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
	if err != nil {
		s.t.Fatal(err)
	}
	return file
}

func (s *Server) readLog(name string) string {
	text, err := os.ReadFile(filepath.Join(s.dir, name))
	if err != nil {
		s.t.Errorf("read %s of %s: %v", name, s.Name, err)
	}
	return string(text)
}

func (s *Server) waitForListener() {
	s.t.Helper()
	wait.UntilState(s.t, s.Name+" listens", func() (bool, string) {
		conn, err := net.Dial("tcp", s.Address)
		if err == nil {
			_ = conn.Close()
		} else if times.IsClosed(s.exited) {
			s.t.Fatalf("%s exited before it listened on %s", s.Name, s.Address)
		}
		return err == nil, fmt.Sprint(err)
	})
}
