//go:build linux && e2e

package integration

import (
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/drm-cluster/drm/internal/node/supervise"
	"github.com/drm-cluster/drm/internal/testing/etcdtest"
)

// buildExecProbe builds testdata/execprobe as "probe", in the directory of drm.
var buildExecProbe = sync.OnceValues(func() ([]byte, error) {
	probe := filepath.Join(filepath.Dir(locateDrm()), "probe")
	return exec.Command("go", "build", "-ldflags=-s -w", "-o", probe, "./testdata/execprobe").CombinedOutput()
})

// execWorld runs shell scripts that call drm exec. The TTL and the grace period default to an hour, so a test fails if
// drm waits for either.
type execWorld struct{ *world }

func newExecWorld(t *testing.T) execWorld {
	t.Helper()
	return newExecWorldOn(t, etcdtest.Start(t).Endpoints())
}

func newExecWorldOn(t *testing.T, endpoints []string) execWorld {
	t.Helper()
	if out, err := buildExecProbe(); err != nil {
		t.Fatalf("build the probe: %v\n%s", err, out)
	}
	// If the tests run under nohup or in the background, scripts must not inherit the ignored signals.
	for _, s := range []os.Signal{syscall.SIGHUP, syscall.SIGINT} {
		if signal.Ignored(s) {
			signal.Notify(make(chan os.Signal, 1), s)
		}
	}
	return execWorld{newWorld(t, endpoints)}
}

// runCase runs a subtest on the same etcd, with its own key prefix and working directory.
func (w execWorld) runCase(name string, test func(w execWorld)) {
	w.t.Run(name, func(t *testing.T) {
		sub := execWorld{newWorld(t, w.Client.Endpoints())}
		sub.Prefix = fmt.Sprintf("/%x/", name)
		test(sub)
	})
}

// execScript is a running shell script.
type execScript struct {
	*supervised
	w          execWorld
	input      io.Writer
	stderrPath string
}

// startScript starts a script in a new process group. A new session would get its own share of the processors
// (autogroup), and many of those starve etcd.
func (w execWorld) startScript(script string) *execScript {
	w.t.Helper()
	cmd := exec.Command("sh", "-c", script)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	input, err := cmd.StdinPipe()
	w.must(err)
	return w.startShell(cmd, input)
}

func (w execWorld) startShell(cmd *exec.Cmd, input io.Writer) *execScript {
	w.t.Helper()
	stderr, err := os.CreateTemp(w.Dir, "stderr")
	w.must(err)
	defer stderr.Close()
	cmd.Dir, cmd.Stderr = w.Dir, stderr
	cmd.Env = []string{
		"PATH=" + filepath.Dir(w.Program) + ":" + filepath.Dir(locateDrm()) + ":" + os.Getenv("PATH"), "GORACE=atexit_sleep_ms=0",
		"DRM_ENDPOINTS=" + w.Client.Endpoints()[0], "DRM_PREFIX=" + w.Prefix,
		"DRM_TTL=1h", "DRM_GRACE=1h", "DRM_WAIT_FOR_ETCD=" + waitTimeout.String(),
	}
	cmd.Env = append(cmd.Env, w.env...)
	s := &execScript{startSupervised(w.t, cmd), w, input, stderr.Name()}
	w.t.Cleanup(func() {
		if s.ProcessState == nil {
			_ = syscall.Kill(-s.Process.Pid, syscall.SIGKILL)
		}
		if text := s.readStderr(); text != "" && w.t.Failed() || strings.Contains(text, "DATA RACE") {
			w.t.Errorf("standard error of %s:\n%s", cmd, text)
		}
	})
	return s
}

// startExec starts drm exec for the lock "job". The process of the result is the supervisor.
func (w execWorld) startExec(args string) *execScript {
	w.t.Helper()
	return w.startScript("exec drm exec job " + args)
}

// startHolder starts a command that prints its signals, and exits with 0 on finishCommand.
func (w execWorld) startHolder(flags string) *execScript {
	w.t.Helper()
	s := w.startExec(flags + " -- probe ready read")
	s.expectProcess("ready")
	return s
}

// startWaiter queues a command behind the holder. See expectTurn.
func (w execWorld) startWaiter() *execScript {
	w.t.Helper()
	s := w.startExec("--node waiter -- probe ready")
	w.awaitContenders(2)
	return s
}

// awaitContenders waits until the lock has n keys: those of the holder and the waiters.
func (w execWorld) awaitContenders(n int64) {
	w.t.Helper()
	w.eventually(fmt.Sprint(n, " contenders"), func() (bool, string) {
		keys, err := w.Client.Get(w.ctx, w.Prefix+"turns/job/", clientv3.WithPrefix())
		w.must(err)
		return keys.Count == n, fmt.Sprint(keys.Kvs)
	})
}

// awaitListing waits until the output of drm get matches pattern.
func (w execWorld) awaitListing(pattern string) {
	w.t.Helper()
	w.eventually("drm get shows "+pattern, func() (bool, string) {
		out, _ := w.runDrm("get", "--prefix", w.Prefix)
		return regexp.MustCompile(pattern).MatchString(out), out
	})
}

func (s *execScript) sendInput(text string) {
	s.t.Helper()
	_, err := io.WriteString(s.input, text)
	s.w.must(err)
}

func (s *execScript) sendSignal(sig syscall.Signal) {
	s.t.Helper()
	s.w.must(s.Process.Signal(sig))
}

// expectProcess returns the process whose pid follows prefix in the next line. The end of the test kills the process.
func (s *execScript) expectProcess(prefix string) *os.Process {
	s.t.Helper()
	p, err := os.FindProcess(s.expectNumber(prefix))
	s.w.must(err)
	s.t.Cleanup(func() { _ = p.Kill() })
	return p
}

func (s *execScript) readStderr() string {
	text, err := os.ReadFile(s.stderrPath)
	s.w.must(err)
	return string(text)
}

func (s *execScript) awaitStderr(pattern string) {
	s.t.Helper()
	s.w.eventually("standard error matches "+pattern, func() (bool, string) {
		text := s.readStderr()
		return regexp.MustCompile(pattern).MatchString(text), text
	})
}

// drainOutput returns the remaining standard output, once the script and all of its descendants have closed the pipe.
func (s *execScript) drainOutput() string {
	s.t.Helper()
	var lines []string
	for late := time.After(waitTimeout); ; {
		select {
		case line, open := <-s.lines:
			if !open {
				return strings.Join(lines, "\n")
			}
			lines = append(lines, line)
		case <-late:
			s.t.Fatalf("a process is still running, after the output %q", lines)
		}
	}
}

// checkExit waits for the end of all processes, and compares the exit code as a shell reports it. The patterns must
// match the remaining standard output and the whole standard error, without the final newline.
func (s *execScript) checkExit(code int, stdout, stderr string) error {
	s.t.Helper()
	matchWhole := func(pattern, text string) bool {
		return regexp.MustCompile(`^(?:` + pattern + `)\n?$`).MatchString(text)
	}
	out, got, errOut := s.drainOutput(), supervise.ExitCode(s.status()), s.readStderr()
	if got != code || !matchWhole(stdout, out) || !matchWhole(stderr, errOut) {
		return fmt.Errorf("got code %d, stdout %q, stderr %q; want %d, %#q, %#q", got, out, errOut, code, stdout, stderr)
	}
	return nil
}

func (s *execScript) expectExit(code int, stdout, stderr string) {
	s.t.Helper()
	s.w.must(s.checkExit(code, stdout, stderr))
}

// finishCommand completes the last step of a probe, "read", and expects a silent exit with 0.
func (s *execScript) finishCommand() {
	s.t.Helper()
	s.sendInput("end\n")
	s.expectExit(0, "read end", "")
}

// expectTurn expects a waiter to run its command, with no other probe alive.
func (s *execScript) expectTurn() {
	s.t.Helper()
	s.expectExit(0, `ready \d+`, "")
}
