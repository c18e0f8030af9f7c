//go:build linux && e2e

package integration

import (
	"bufio"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/drm-cluster/drm/internal/testing/etcdtest"
	"github.com/drm-cluster/drm/internal/testing/wait"
)

// supervised is a process of testdata/program.
type supervised struct {
	*exec.Cmd
	t     *testing.T
	lines chan string // from its standard output
}

func startSupervised(t *testing.T, cmd *exec.Cmd) *supervised {
	t.Helper()
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer w.Close()
	cmd.Stdout = w
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	p := &supervised{cmd, t, make(chan string, 100)}
	go func() {
		defer r.Close()
		defer close(p.lines)
		for lines := bufio.NewScanner(r); lines.Scan(); {
			p.lines <- lines.Text()
		}
	}()
	t.Cleanup(func() { _, _ = cmd.Process.Kill(), cmd.Wait() }) // the worker exits with its supervisor
	return p
}

// expect returns the rest of the next line, which must begin with prefix.
func (p *supervised) expect(prefix string) string {
	p.t.Helper()
	select {
	case line := <-p.lines:
		rest, ok := strings.CutPrefix(line, prefix)
		if !ok {
			p.t.Fatalf("the program printed %q, want %q", line, prefix)
		}
		return strings.TrimSpace(rest)
	case <-time.After(waitTimeout):
		p.t.Fatalf("the program has not printed %q", prefix)
		return ""
	}
}

func (p *supervised) expectNumber(prefix string) int {
	p.t.Helper()
	n, err := strconv.Atoi(p.expect(prefix))
	if err != nil {
		p.t.Fatal(err)
	}
	return n
}

// status waits for the supervisor to exit, and returns its wait status.
func (p *supervised) status() syscall.WaitStatus {
	defer time.AfterFunc(waitTimeout, func() { _ = p.Process.Kill() }).Stop()
	_ = p.Wait()
	return p.ProcessState.Sys().(syscall.WaitStatus)
}

// fullPipe returns the write end of a pipe whose buffer is full.
func fullPipe(t *testing.T) *os.File {
	t.Helper()
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { r.Close(); w.Close() })
	size, err := unix.FcntlInt(w.Fd(), unix.F_GETPIPE_SZ, 0)
	if err == nil {
		_, err = w.Write(make([]byte, size))
	}
	if err != nil {
		t.Fatal(err)
	}
	return w
}

// openTerminal returns both sides of a new pseudo-terminal.
func openTerminal(t *testing.T) (master, slave *os.File) {
	t.Helper()
	master, err := os.OpenFile("/dev/ptmx", os.O_RDWR|syscall.O_NOCTTY, 0)
	if err != nil {
		t.Skipf("no pseudo-terminal here: %v", err)
	}
	number, err := unix.IoctlGetInt(int(master.Fd()), unix.TIOCGPTN)
	if err == nil {
		err = unix.IoctlSetPointerInt(int(master.Fd()), unix.TIOCSPTLCK, 0)
	}
	if err == nil {
		slave, err = os.OpenFile(fmt.Sprint("/dev/pts/", number), os.O_RDWR|syscall.O_NOCTTY, 0)
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { master.Close(); slave.Close() })
	return master, slave
}

func TestSupervise(t *testing.T) {
	t.Parallel()
	program := filepath.Join(t.TempDir(), "program")
	if out, err := exec.CommandContext(t.Context(), "go", "build", "-ldflags=-s -w", "-o", program, "./testdata/program").CombinedOutput(); err != nil {
		t.Fatalf("build a program with the library: %v\n%s", err, out)
	}
	for name, test := range map[string]func(*testing.T, string){
		"inherits":          testWorkerInherits,
		"crash output":      testWorkerKeepsItsCrashOutput,
		"signals":           testWorkerGetsEachSignalOnce,
		"worker killed":     testLockOfAKilledWorker,
		"worker frozen":     testLockOfAFrozenWorker,
		"supervisor killed": testLockOfAKilledSupervisor,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t, program)
		})
	}
}

func testWorkerInherits(t *testing.T, program string) {
	cmd := exec.Command("sh", "-c", `trap "" HUP; LISTEN_PID=$$ exec "$0" describe`, program)
	for _, text := range []string{"three", "four"} {
		r, w, err := os.Pipe()
		if err != nil {
			t.Fatal(err)
		}
		defer r.Close()
		fmt.Fprint(w, text)
		w.Close()
		cmd.ExtraFiles = append(cmd.ExtraFiles, r)
	}
	p := startSupervised(t, cmd)
	p.expect(fmt.Sprint("name=program 3=three 4=four addressed=true nohup=true parent=", p.Process.Pid))
}

// The program calls debug.SetCrashOutput before Supervise.
func testWorkerKeepsItsCrashOutput(t *testing.T, program string) {
	p := startSupervised(t, exec.Command(program, "crash"))
	p.expect("panic: on purpose")
	p.status()
}

// SIGWINCH, sent through the supervisor, marks the point by which a second SIGINT would have been forwarded.
func testWorkerGetsEachSignalOnce(t *testing.T, program string) {
	master, slave := openTerminal(t)
	cmd := exec.Command(program, "signals")
	cmd.Stdin, cmd.SysProcAttr = slave, &syscall.SysProcAttr{Setsid: true, Setctty: true}
	p := startSupervised(t, cmd)
	p.expect("ready")
	for _, interrupt := range []func(){
		func() { _ = p.Process.Signal(syscall.SIGINT) },
		func() { _, _ = master.Write([]byte{3}) }, // Ctrl-C
	} {
		awaitSignalWait(t, p.Process.Pid)
		interrupt()
		p.expect("interrupt")
		awaitSignalWait(t, p.Process.Pid) // SIGWINCH would wake another thread, which would take a pending SIGINT
		_ = p.Process.Signal(syscall.SIGWINCH)
		p.expect("window changed")
	}
	_ = p.Process.Signal(syscall.SIGTERM)
	if status := p.status(); status.Signal() != syscall.SIGTERM {
		t.Errorf("the worker died of SIGTERM, and the supervisor ended with status %#x", status)
	}
}

// awaitSignalWait waits until the main thread of a supervisor sleeps in sigtimedwait and its runtime is idle. Otherwise
// another thread may get the signal, and forwards it whoever sent it.
func awaitSignalWait(t *testing.T, pid int) {
	t.Helper()
	var previous []threadState // equal states prove that no thread ran while the others were read
	wait.UntilState(t, "one thread of the supervisor is in sigtimedwait, and the others are idle", func() (bool, string) {
		threads := readThreads(t, pid)
		isIn := func(call any) bool {
			return slices.ContainsFunc(threads, func(s threadState) bool { return s.call == fmt.Sprint(call) })
		}
		unchanged := slices.Equal(threads, previous)
		previous = threads
		// The runtime's monitor, which interrupts threads to preempt them, calls nanosleep until everything is idle.
		return unchanged && isIn(unix.SYS_RT_SIGTIMEDWAIT) && !isIn("running") && !isIn(-1) && !isIn(unix.SYS_NANOSLEEP), fmt.Sprintf("%+v", threads)
	})
}

// threadState is what /proc shows of a thread.
type threadState struct {
	call     string // the number of the system call that the thread sleeps in, -1 if it sleeps elsewhere, or "running"
	switches string // the counts of context switches
}

func readThreads(t *testing.T, pid int) (threads []threadState) {
	t.Helper()
	dirs, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*", pid)) // the pattern is well-formed
	for _, dir := range dirs {
		call, err := os.ReadFile(dir + "/syscall")
		if err != nil && filepath.Base(dir) == strconv.Itoa(pid) {
			t.Skipf("the supervisor's system call can't be seen here: %v", err)
		}
		status, _ := os.ReadFile(dir + "/status") // a thread that has ended gets an empty state
		var s threadState
		s.call, _, _ = strings.Cut(strings.TrimSpace(string(call)), " ")
		_, s.switches, _ = strings.Cut(string(status), "voluntary_ctxt_switches:")
		threads = append(threads, s)
	}
	return threads
}

// contendForALock starts a holder, whose log is blocked, and a waiter. It returns them and the pid of the holder's
// worker.
func contendForALock(t *testing.T, program string, ttl time.Duration) (holder, waiter *supervised, worker int) {
	etcd := etcdtest.Start(t)
	start := func(ttl time.Duration) *supervised {
		cmd := exec.Command(program, "lock", ttl.String())
		cmd.Env, cmd.Stderr = append(os.Environ(), "ETCDCTL_ENDPOINTS="+etcd.Endpoint), fullPipe(t)
		return startSupervised(t, cmd)
	}
	holder = start(ttl)
	worker = holder.expectNumber("asks")
	holder.expect("enters")
	waiter = start(time.Hour)
	waiter.expect("asks")
	return holder, waiter, worker
}

func testLockOfAKilledWorker(t *testing.T, program string) {
	holder, waiter, worker := contendForALock(t, program, time.Hour)
	_ = syscall.Kill(worker, syscall.SIGKILL)
	waiter.expect("enters")
	if code := holder.status().ExitStatus(); code != 128+int(syscall.SIGKILL) {
		t.Errorf("the supervisor ended with code %d", code)
	}
}

func testLockOfAFrozenWorker(t *testing.T, program string) {
	holder, waiter, worker := contendForALock(t, program, ttl)
	_ = syscall.Kill(worker, syscall.SIGSTOP)
	waiter.expect("enters")
	if syscall.Kill(worker, 0) == nil {
		t.Error("the frozen holder lives beside the next one")
		_ = syscall.Kill(worker, syscall.SIGKILL)
	}
	if code := holder.status().ExitStatus(); code != 70 {
		t.Errorf("the supervisor ended with code %d", code)
	}
}

func testLockOfAKilledSupervisor(t *testing.T, program string) {
	holder, waiter, _ := contendForALock(t, program, ttl)
	_ = holder.Process.Kill()
	if left, entered := holder.expectNumber("leaves"), waiter.expectNumber("enters"); entered < left {
		t.Errorf("two holders for %v", time.Duration(left-entered))
	}
}
