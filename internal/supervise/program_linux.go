package supervise

import (
	"bytes"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"runtime"
	"strconv"
	"syscall"

	"golang.org/x/sys/unix"
)

// workerVariable tells a worker the pid of its supervisor and the descriptors of its guard pipe and lifeline. The
// worker unsets it at once, and it counts only for a child of that pid.
const workerVariable = "SUPERVISED_BY"

// Program starts this program again as its own worker, supervises it, and ends this process as the worker has ended.
// The worker gets the same arguments, environment, descriptors, process group and ignored signals. Program returns only
// if the worker can't be started.
func Program(log *slog.Logger) (err error) {
	runOnMainThread(func() { err = superviseProgram(log) }, maxThreadSearch)
	return err
}

func superviseProgram(log *slog.Logger) error {
	signals := catchSignals()
	s, err := startSelf(Options{Log: log, Signals: signals.forward, together: true})
	if err != nil {
		signals.stop()
		return err
	}
	signals.catchIgnored()
	go func() { exitLike(s.watch()) }()
	signals.receive()
	select {}
}

// Wrap is Program for drm exec. It logs nothing, and returns the exit code and the worker's status. The worker has its
// own process group, so that it outlives a signal to the caller's group and can end the command.
//
// Wrap forwards the signals that are already in signals, and all WrapperSignals. The worker starts with those in ignored
// ignored.
func Wrap(signals chan os.Signal, ignored []os.Signal, warn func(string)) (code int, status syscall.WaitStatus, err error) {
	signal.Notify(signals, WrapperSignals()...)
	restore := IgnoreDuringStart(signals, ignored)
	s, err := startSelf(Options{Log: slog.New(slog.DiscardHandler), Signals: signals, warn: warn})
	restore()
	if err != nil {
		return 0, 0, err
	}
	code, status = s.watch()
	return code, status, nil
}

// startSelf starts this program again as a worker, and hands the inherited descriptors over to it.
func startSelf(o Options) (*supervisor, error) {
	inherited := inheritedDescriptors()
	cmd := exec.Command("/proc/self/exe", os.Args[1:]...)
	cmd.Args[0] = os.Args[0]
	cmd.Stdin, cmd.Stdout, cmd.Stderr = os.Stdin, os.Stdout, os.Stderr
	o.transparent = true
	s, err := startWorker(cmd, o, passUnderOwnNumbers)
	if err == nil {
		releaseDescriptors(inherited)
	}
	return s, err
}

// passUnderOwnNumbers lets the worker inherit its pipes under the numbers that they have here. Fixed numbers would
// replace descriptors that the program was started with, such as an activated socket.
func passUnderOwnNumbers(cmd *exec.Cmd, guard, lifeline *os.File) error {
	for _, f := range []*os.File{guard, lifeline} {
		if _, err := unix.FcntlInt(f.Fd(), unix.F_SETFD, 0); err != nil {
			return fmt.Errorf("pass a pipe to the worker: %w", err)
		}
	}
	cmd.Env = append(os.Environ(), fmt.Sprintf("%s=%d %d %d", workerVariable, os.Getpid(), guard.Fd(), lifeline.Fd()))
	return nil
}

// inheritedDescriptors returns the descriptors that a child inherits, except standard error.
func inheritedDescriptors() (fds []int) {
	entries, _ := os.ReadDir("/proc/self/fd") // without /proc no worker can be started either
	for _, e := range entries {
		fd, _ := strconv.Atoi(e.Name())
		if flags, err := unix.FcntlInt(uintptr(fd), unix.F_GETFD, 0); err == nil && flags&unix.FD_CLOEXEC == 0 && fd != unix.Stderr {
			fds = append(fds, fd)
		}
	}
	return fds
}

// releaseDescriptors points fds at /dev/null, so that a pipe or socket is really closed when the worker closes it.
func releaseDescriptors(fds []int) {
	null, err := os.OpenFile(os.DevNull, os.O_RDWR, 0)
	if err != nil {
		return
	}
	defer null.Close()
	for _, fd := range fds {
		_ = unix.Dup3(int(null.Fd()), fd, unix.O_CLOEXEC) // on failure it stays open until the worker ends
	}
}

// maxThreadSearch is more than the number of idle threads in a program that has just started.
const maxThreadSearch = 64

// runOnMainThread calls f on the process's first thread, or on another one if that is not found in so many attempts.
// Each attempt occupies one thread, so that the scheduler must use another for the next.
func runOnMainThread(f func(), attempts int) {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	if unix.Gettid() == os.Getpid() || attempts == 0 {
		f()
		return
	}
	done := make(chan struct{})
	go func() {
		defer close(done)
		runOnMainThread(f, attempts-1)
	}()
	<-done
}

// ErrNotChild means that this process has the environment of a worker, but its parent is not the supervisor. Either the
// supervisor is gone already, or a worker has started this process before it called OpenWorker.
var ErrNotChild = errors.New("the supervisor is gone")

// OpenWorker returns the guard pipe of a process that Program or Wrap has started, and a channel that is closed when the
// supervisor is gone. In any other process it returns a nil pipe.
func OpenWorker() (guard *Pipe, gone <-chan struct{}, err error) {
	value := os.Getenv(workerVariable)
	_ = os.Unsetenv(workerVariable)
	var supervisor, guardFD, lifelineFD int
	if n, _ := fmt.Sscan(value, &supervisor, &guardFD, &lifelineFD); n != 3 {
		return nil, nil, nil
	}
	if supervisor != os.Getppid() {
		return nil, nil, ErrNotChild
	}
	adoptIdentity(supervisor)
	if gone, _, err = OpenLifeline(lifelineFD); err != nil {
		return nil, nil, err
	}
	guard, err = OpenPipe(guardFD)
	return guard, gone, err
}

// adoptIdentity gives the worker the supervisor's process name, in place of "exe", and the sockets and watchdog that
// systemd has addressed to the supervisor's pid.
func adoptIdentity(supervisor int) {
	for _, variable := range []string{"LISTEN_PID", "WATCHDOG_PID"} {
		if os.Getenv(variable) == strconv.Itoa(supervisor) {
			_ = os.Setenv(variable, strconv.Itoa(os.Getpid()))
		}
	}
	name, err := os.ReadFile(fmt.Sprintf("/proc/%d/comm", supervisor))
	if err != nil {
		return
	}
	threads, _ := filepath.Glob("/proc/self/task/*/comm") // the pattern is well-formed
	for _, thread := range threads {
		_ = os.WriteFile(thread, bytes.TrimSuffix(name, []byte("\n")), 0) // only for display
	}
}
