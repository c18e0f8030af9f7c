//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"go.etcd.io/etcd/pkg/v3/proxy"
	"go.uber.org/zap"
	"golang.org/x/sys/unix"

	"github.com/drm-cluster/drm/internal/benchmark"
	"github.com/drm-cluster/drm/internal/testing/etcdtest"
	"github.com/drm-cluster/drm/internal/testing/ports"
)

// wrapper is a program that runs a command under a named lock.
type wrapper struct {
	title   string
	program string
	local   bool                                 // the lock is a file, and etcd is not used
	args    func(endpoint, lock string) []string // the arguments before the command
}

// newCommand prepares the wrapper to run command. It ignores the cluster that the user's shell is set up for.
func (w wrapper) newCommand(ctx context.Context, endpoint, lock string, command ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, w.program, append(w.args(endpoint, lock), command...)...)
	cmd.Env = slices.DeleteFunc(os.Environ(), func(v string) bool {
		return strings.HasPrefix(v, "DRM_") || strings.HasPrefix(v, "ETCDCTL_")
	})
	return cmd
}

// newExecWrapper returns drm exec with the benchmark's TTL.
func (s *stage) newExecWrapper() wrapper {
	return wrapper{title: "drm exec", program: s.Program, args: func(endpoint, lock string) []string {
		return []string{"exec", lock, "--endpoints=" + endpoint, "--ttl=" + s.b.ttl.String(), "--"}
	}}
}

// findEtcdWrappers returns drm exec and etcdctl lock, in that order, with the same TTL and otherwise their defaults.
func (s *stage) findEtcdWrappers(ctx context.Context) ([]wrapper, error) {
	etcdctl, err := etcdtest.FindTool(ctx, "etcdctl")
	if err != nil {
		return nil, err
	}
	return []wrapper{
		s.newExecWrapper(),
		{title: "etcdctl lock", program: etcdctl, args: func(endpoint, lock string) []string {
			return []string{"lock", lock, "--endpoints=" + endpoint, fmt.Sprintf("--ttl=%.0f", s.b.ttl.Seconds()), "--"}
		}},
	}, nil
}

// measureExec times "true" under a free lock. The wrappers take turns, so that other load affects both alike.
func measureExec(ctx context.Context, s *stage) ([]row, error) {
	const warmUps, runs = 5, 200
	wrappers, err := s.findEtcdWrappers(ctx)
	if err != nil {
		return nil, err
	}
	var elapsed, used [2][]time.Duration
	for range warmUps + runs {
		for i, w := range wrappers {
			cmd := w.newCommand(ctx, s.Client.Endpoints()[0], "job", "true")
			began := time.Now()
			if out, err := cmd.CombinedOutput(); err != nil {
				return nil, fmt.Errorf("run %s: %w\n%s", w.title, err, out)
			}
			elapsed[i] = append(elapsed[i], time.Since(began))
			used[i] = append(used[i], cmd.ProcessState.UserTime()+cmd.ProcessState.SystemTime())
		}
	}
	medianRow := func(what string, times []time.Duration) row {
		return valueRow(what, 1, 1000*benchmark.SpreadOf(times[warmUps:]).P50.Seconds(), "ms")
	}
	drm := medianRow(fmt.Sprintf("drm exec NAME -- true, median of %d", runs), elapsed[0])
	etcdctl := medianRow("  etcdctl lock NAME -- true", elapsed[1]).baselineOf(drm)
	return []row{
		drm, medianRow("    processor time", used[0]), etcdctl, medianRow("    processor time", used[1]),
		valueRow("  drm exec / etcdctl lock", 1, etcdctl.Ratio, "").atMost(2),
	}, nil
}

// job is a wrapper and its command, in a session of their own. The command is a shell with one child. Only these two
// hold the write end of a FIFO, so end of file means that nothing of the command is left.
type job struct {
	cmd   *exec.Cmd
	log   string
	fifo  int // the read end, non-blocking
	shell int // the command's pid, once pollStarted has returned true
}

// startJob starts a wrapper and does not wait for its command. The caller must call close.
func (s *stage) startJob(ctx context.Context, w wrapper, endpoint, lock, trap string) (*job, error) {
	log, err := os.CreateTemp(s.Dir, lock+"-")
	if err != nil {
		return nil, fmt.Errorf("create log: %w", err)
	}
	defer log.Close()
	path := log.Name() + ".fifo"
	if err := unix.Mkfifo(path, 0o600); err != nil {
		return nil, fmt.Errorf("create FIFO: %w", err)
	}
	fifo, err := unix.Open(path, unix.O_RDONLY|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, fmt.Errorf("open FIFO: %w", err)
	}
	script := fmt.Sprintf(`exec 9>"$0"; printf $$ >&9; trap %s; sleep %.0f & wait`, trap, (waitTimeout + 5*s.b.ttl).Seconds())
	cmd := w.newCommand(ctx, endpoint, lock, "sh", "-c", script, path)
	cmd.Stderr, cmd.SysProcAttr = log, &syscall.SysProcAttr{Setsid: true}
	if err := cmd.Start(); err != nil {
		_ = unix.Close(fifo)
		return nil, fmt.Errorf("start %s: %w", w.title, err)
	}
	return &job{cmd: cmd, log: log.Name(), fifo: fifo}, nil
}

// close kills the session. The wrapper is reaped last, so that the session's id cannot be reused earlier.
func (j *job) close() {
	j.kill()
	_ = j.cmd.Wait()
	_ = unix.Close(j.fifo)
}

// kill freezes and then kills all processes of the session, so that none reacts to the death of another.
func (j *job) kill() {
	signalAll(j.listProcesses(), syscall.SIGSTOP)
	signalAll(j.listProcesses(), syscall.SIGKILL)
}

// awaitStart waits until the command has started. It returns an error if the wrapper exits first.
func (j *job) awaitStart(ctx context.Context) error {
	return pollUntil(ctx, func() (bool, error) { return j.pollStarted(), j.checkWrapper() })
}

// pollStarted reports whether the command has started.
func (j *job) pollStarted() bool {
	var text [16]byte
	if n, _ := unix.Read(j.fifo, text[:]); n > 0 {
		j.shell, _ = strconv.Atoi(string(text[:n]))
	}
	return j.shell != 0
}

// pollEnded reports whether a started command and its children have all ended.
func (j *job) pollEnded() bool {
	n, err := unix.Read(j.fifo, make([]byte, 1))
	return n == 0 && err == nil
}

// checkWrapper returns an error if the wrapper has exited.
func (j *job) checkWrapper() error {
	var info unix.Siginfo
	if err := unix.Waitid(unix.P_PID, j.cmd.Process.Pid, &info, unix.WEXITED|unix.WNOHANG|unix.WNOWAIT, nil); err != nil {
		return fmt.Errorf("check wrapper: %w", err)
	}
	if info.Signo == 0 {
		return nil
	}
	text, _ := os.ReadFile(j.log)
	return fmt.Errorf("the wrapper exited unexpectedly\n%s", text)
}

// listProcesses returns the pids of the session. The leader comes last: its death makes the kernel continue the stopped
// process groups that it orphans.
func (j *job) listProcesses() (pids []int) {
	leader := j.cmd.Process.Pid
	entries, _ := os.ReadDir("/proc")
	for _, entry := range entries {
		if pid, err := strconv.Atoi(entry.Name()); err == nil && pid != leader {
			if session, _ := unix.Getsid(pid); session == leader {
				pids = append(pids, pid)
			}
		}
	}
	return append(pids, leader)
}

// listWrapperProcesses returns the pids of the session that run the wrapper's program.
func (j *job) listWrapperProcesses() []int {
	program, _ := os.Stat(j.cmd.Path)
	return slices.DeleteFunc(j.listProcesses(), func(pid int) bool {
		running, _ := os.Stat(fmt.Sprintf("/proc/%d/exe", pid))
		return !os.SameFile(program, running)
	})
}

func signalAll(pids []int, signal syscall.Signal) {
	for _, pid := range pids {
		_ = syscall.Kill(pid, signal) // the process may have ended
	}
}

// fault is an event that hits the holder of a lock while a second wrapper waits for that lock.
type fault struct {
	title     string
	trap      string // arguments of sh's trap in the holder's command
	needsEtcd bool
	inject    func(holder *job, link proxy.Server)
}

// listFaults returns the rows of the overlap table. A slow command takes longer than the TTL to stop.
func listFaults(ttl time.Duration) []fault {
	slowTitle := fmt.Sprintf("; the command needs %.0f s to stop", 1.5*ttl.Seconds())
	slowTrap := fmt.Sprintf(`'trap "" TERM; kill $!; sleep %.0f; exit' TERM`, 1.5*ttl.Seconds())
	return []fault{
		{title: "all of the wrapper's processes are killed", inject: func(j *job, _ proxy.Server) {
			pids := j.listWrapperProcesses()
			signalAll(pids, syscall.SIGSTOP) // so that none reacts to the death of another
			signalAll(pids, syscall.SIGKILL)
		}},
		{title: "all of the wrapper's processes are frozen", inject: func(j *job, _ proxy.Server) {
			signalAll(j.listWrapperProcesses(), syscall.SIGSTOP)
		}},
		{title: "the wrapper is cut off from etcd", needsEtcd: true, inject: func(_ *job, link proxy.Server) {
			link.BlackholeTx()
			link.BlackholeRx()
		}},
		{title: "SIGTERM to the wrapper" + slowTitle, trap: slowTrap, inject: func(j *job, _ proxy.Server) {
			_ = j.cmd.Process.Signal(syscall.SIGTERM)
		}},
		{title: "SIGTERM to every process, as from systemd" + slowTitle, trap: slowTrap, inject: func(j *job, _ proxy.Server) {
			signalAll(slices.Concat([]int{j.shell}, j.listProcesses()), syscall.SIGTERM) // the shell before its child
		}},
		{title: "the command exits and leaves a child", trap: "'exit 0' USR1", inject: func(j *job, _ proxy.Server) {
			_ = syscall.Kill(j.shell, syscall.SIGUSR1)
		}},
	}
}

// measureOverlaps runs every fault with every wrapper. The experiments mostly wait, so they run concurrently.
func measureOverlaps(ctx context.Context, s *stage) ([]row, error) {
	wrappers, err := s.findEtcdWrappers(ctx)
	if err != nil {
		return nil, err
	}
	flock, err := exec.LookPath("flock")
	if err != nil {
		return nil, fmt.Errorf("find flock, which is part of util-linux: %w", err)
	}
	wrappers = append(wrappers, wrapper{title: "flock", program: flock, local: true, args: func(_, lock string) []string {
		return []string{filepath.Join(s.Dir, lock)}
	}})
	faults := listFaults(s.b.ttl)
	rows := make([]row, len(faults)*len(wrappers))
	errs := make([]error, len(rows))
	var experiments sync.WaitGroup
	for i := range rows {
		f, w := faults[i/len(wrappers)], wrappers[i%len(wrappers)]
		rows[i] = row{What: f.title, Resources: 1, Unit: "s", Column: "`" + w.title + "`", Baseline: w.program != s.Program}
		if !rows[i].Baseline {
			rows[i] = rows[i].exactly(0)
		}
		if w.local {
			rows[i].Column += " (one machine only)"
		}
		if w.local && f.needsEtcd {
			rows[i].Cell = "does not apply"
			continue
		}
		experiments.Go(func() {
			result, err := s.runExperiment(ctx, w, f, fmt.Sprintf("job%d", i))
			if err != nil {
				errs[i] = fmt.Errorf("%s, %s: %w", w.title, f.title, err)
			}
			rows[i].Value, rows[i].Cell = result.overlap().Seconds(), result.String()
		})
	}
	experiments.Wait()
	return rows, errors.Join(errs...)
}

// experiment holds times since the fault. An event that was not seen has the time watched.
type experiment struct{ firstEnded, secondStarted, watched time.Duration }

func (x experiment) overlap() time.Duration { return max(0, x.firstEnded-x.secondStarted) }

func (x experiment) String() string {
	start := fmt.Sprintf("second starts at %.1f s", x.secondStarted.Seconds())
	if x.secondStarted == x.watched {
		start = fmt.Sprintf("no second within %.0f s", x.watched.Seconds())
	}
	switch running := x.firstEnded == x.watched; {
	case x.overlap() == 0 && running:
		return "no overlap; first keeps running, " + start
	case x.overlap() == 0:
		return "no overlap; " + start
	case running:
		return fmt.Sprintf("**overlap of %.0f s, ongoing**; %s", x.overlap().Seconds(), start)
	}
	return fmt.Sprintf("**overlap of %s s**; %s", formatNumber(x.overlap().Seconds()), start)
}

// runExperiment starts a holder and a waiter of the lock, injects the fault, and watches both commands for four TTLs.
func (s *stage) runExperiment(ctx context.Context, w wrapper, f fault, lock string) (experiment, error) {
	endpoint, watch := s.Client.Endpoints()[0], 4*s.b.ttl
	link, linkEndpoint, err := startProxy(endpoint)
	if err != nil {
		return experiment{}, err
	}
	defer link.Close()
	first, err := s.startJob(ctx, w, linkEndpoint, lock, f.trap)
	if err != nil {
		return experiment{}, err
	}
	defer first.close()
	if err := first.awaitStart(ctx); err != nil {
		return experiment{}, err
	}
	second, err := s.startJob(ctx, w, endpoint, lock, "")
	if err != nil {
		return experiment{}, err
	}
	defer second.close()
	if err := sleep(ctx, s.b.ttl); err != nil { // the waiter queues, and the holder renews its lease
		return experiment{}, err
	}
	if second.pollStarted() || first.pollEnded() {
		return experiment{}, errors.New("the lock was released before the fault")
	}
	x, began := experiment{firstEnded: watch, secondStarted: watch, watched: watch}, time.Now()
	f.inject(first, link)
	err = pollUntil(ctx, func() (bool, error) {
		// In this order, an overlap is reported only if the first command was alive after the second had started.
		now := time.Since(began)
		if second.pollStarted() {
			x.secondStarted = min(x.secondStarted, now)
		}
		if first.pollEnded() {
			x.firstEnded = min(x.firstEnded, now)
		}
		return now >= max(x.firstEnded, x.secondStarted), second.checkWrapper()
	})
	return x, err
}

// startProxy starts a TCP proxy to the etcd at target.
func startProxy(target string) (link proxy.Server, endpoint string, err error) {
	address, _, err := ports.Reserve("127.0.0.1")
	if err != nil {
		return nil, "", err
	}
	link = proxy.NewServer(proxy.ServerConfig{
		Logger: zap.NewNop(),
		From:   url.URL{Scheme: "tcp", Host: address},
		To:     url.URL{Scheme: "tcp", Host: strings.TrimPrefix(target, "http://")},
	})
	select {
	case <-link.Ready():
		return link, "http://" + address, nil
	case err := <-link.Error():
		return nil, "", fmt.Errorf("start proxy: %w", err)
	}
}
