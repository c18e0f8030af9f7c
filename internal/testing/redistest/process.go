// Package redistest runs real Redis servers (Debian's redis-server) for tests and benchmarks.
package redistest

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/gomodule/redigo/redis"

	"github.com/drm-cluster/drm/internal/testing/ports"
	"github.com/drm-cluster/drm/internal/testing/wait"
)

const (
	program = "redis-server"
	// startTimeout allows for a machine that runs many tests concurrently.
	startTimeout = time.Minute
)

// watchdogScript runs the server and kills it when the script's standard input is closed, so no server outlives the
// test process.
const watchdogScript = `"$@" </dev/null >/dev/null & echo $!; cat >/dev/null; kill -9 $!; wait $!`

// Process is a Redis server process. It is not safe for concurrent use.
type Process struct {
	Addr string // 127.0.0.1:port, the same after Restart

	dir   string
	args  []string
	cmd   *exec.Cmd
	stdin io.Closer
	pid   int
}

// Run starts a server with its files in dir, and waits until it responds. args are additional arguments, such as
// --appendonly yes. The first may be the path of a configuration file.
func Run(dir string, args ...string) (*Process, error) {
	addr, _, err := ports.Reserve("127.0.0.1") // never released, because the server may restart
	if err != nil {
		return nil, err
	}
	return RunAt(addr, dir, args...)
}

// RunAt is like Run, but listens on addr.
func RunAt(addr, dir string, args ...string) (*Process, error) {
	p := &Process{Addr: addr, dir: dir, args: args}
	if err := p.Restart(); err != nil {
		p.Kill()
		return nil, err
	}
	return p, nil
}

// Launch starts a killed server with its previous port and files. It doesn't wait until the server responds.
func (p *Process) Launch() error {
	_, port, err := net.SplitHostPort(p.Addr)
	if err != nil {
		return err
	}
	args := []string{"-c", watchdogScript, "sh", program}
	args = append(args, p.args...)
	args = append(args, "--repl-diskless-sync-delay", "0", "--port", port, "--bind", "127.0.0.1", "--dir", p.dir, "--logfile", p.log())
	p.cmd = exec.Command("sh", args...)
	stdin, err := p.cmd.StdinPipe()
	if err != nil {
		return err
	}
	p.stdin = stdin
	stdout, err := p.cmd.StdoutPipe()
	if err != nil {
		return err
	}
	if err := p.cmd.Start(); err != nil {
		p.cmd = nil
		return fmt.Errorf("start %s: %w", program, err)
	}
	line, err := bufio.NewReader(stdout).ReadString('\n')
	if err == nil {
		p.pid, err = strconv.Atoi(strings.TrimSpace(line))
	}
	return err
}

// Restart is like Launch, but waits until the server has loaded its data and responds. An authentication error counts
// as a response.
func (p *Process) Restart() error {
	if err := p.Launch(); err != nil {
		return err
	}
	var err error
	responds := func() bool {
		_, err = p.Do("PING")
		var reply redis.Error
		return err == nil || errors.As(err, &reply) && !strings.HasPrefix(string(reply), "LOADING")
	}
	if !wait.Within(startTimeout, responds) {
		log, _ := os.ReadFile(p.log())
		return fmt.Errorf("start %s: %w\n%s", program, err, log)
	}
	return nil
}

func (p *Process) log() string { return filepath.Join(p.dir, "log") }

// Do sends one command on a new connection.
func (p *Process) Do(command string, args ...any) (any, error) {
	conn, err := redis.Dial("tcp", p.Addr, redis.DialConnectTimeout(startTimeout), redis.DialReadTimeout(startTimeout))
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	return conn.Do(command, args...)
}

// Kill sends SIGKILL to the server and waits for it to exit. It does nothing if the server is not running.
func (p *Process) Kill() {
	if p.cmd == nil {
		return
	}
	_ = p.stdin.Close()
	_ = p.cmd.Wait() // the exit status of a killed process is irrelevant
	p.cmd = nil
}

// Stop freezes the server with SIGSTOP. Its connections stay open, but it doesn't respond.
func (p *Process) Stop() error { return syscall.Kill(p.pid, syscall.SIGSTOP) }

// Cont resumes a frozen server.
func (p *Process) Cont() error { return syscall.Kill(p.pid, syscall.SIGCONT) }
