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
	"slices"
	"strconv"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"
)

// workerVariable passes a worker the pid of its supervisor and the descriptors of its pipes. The
// worker unsets it immediately, and it is valid only in a child of that pid.
const workerVariable = "SUPERVISED_BY"

// workerLinks is the value of workerVariable.
type workerLinks struct{ supervisor, reportFD, lifelineFD, crashFD int }

func readWorkerVariable() (w workerLinks, found bool) {
	_, err := fmt.Sscan(os.Getenv(workerVariable), &w.supervisor, &w.reportFD, &w.lifelineFD, &w.crashFD)
	return w, err == nil
}

// A process has one crash output, and the last call sets it. So a worker opens the crash pipe before the code of its
// program runs, which may set an output of its own.
func init() {
	if w, found := readWorkerVariable(); found && w.supervisor == os.Getppid() {
		ReportCrashes(w.crashFD)
	}
}

// Program starts this program again as its own worker, supervises it, and exits with the worker's status. The worker
// gets the same arguments, environment, descriptors, process group and ignored signals.
// Program returns only if the worker can't be started.
func Program(log *slog.Logger) (err error) {
	runOnMainThread(func() { err = superviseProgram(log) }, maxThreadSearch)
	return err
}

// superviseProgram implements Program. It should run on the main thread; see signalFilter.receive.
func superviseProgram(log *slog.Logger) error {
	signals := catchSignals()
	s, err := startSelf(Options{
		Log: log, Signals: signals.forward, sharesGroup: true,
		isCrash: func(string) bool { return false }, // the program exits as it would without a supervisor
	})
	if err != nil {
		signals.stop()
		return err
	}
	signals.catchIgnored()
	go func() { exitLike(s.watch()) }()
	signals.receive()
	select {}
}

// Wrap is the variant of Program for drm exec. It logs nothing, and returns the exit code and the worker's status. The
// worker has its own process group, so that it survives a signal to the caller's group and can stop the command.
//
// Wrap forwards the signals that are already in signals, and all WrapperSignals. The worker initially ignores the
// signals in ignored. reread supplies the login when etcd refuses the one that the worker has sent. Crashes end
// as in Run.
func Wrap(signals chan os.Signal, ignored []os.Signal, warn func(string), reread LoginReader) (code int, status syscall.WaitStatus, err error) {
	signal.Notify(signals, WrapperSignals()...)
	restore := IgnoreDuringStart(signals, ignored)
	s, err := startSelf(Options{
		Log: slog.New(slog.DiscardHandler), Signals: signals, warn: warn, rereadLogin: reread,
		isCrash: func(report string) bool { return report != "" }, // without a report, the code is the command's
	})
	restore()
	if err != nil {
		return 0, 0, err
	}
	abortOnCrash()
	code, status = s.watch()
	return code, status, nil
}

// startSelf starts this program again as a worker, and hands the inherited descriptors over to it.
func startSelf(o Options) (*supervisor, error) {
	inherited := inheritedDescriptors()
	cmd := exec.Command("/proc/self/exe", os.Args[1:]...)
	cmd.Args[0], cmd.Env = os.Args[0], os.Environ()
	cmd.Stdin, cmd.Stdout, cmd.Stderr = os.Stdin, os.Stdout, os.Stderr
	o.forwardOnly = true
	s, err := startWorker(cmd, o, passUnderOwnNumbers)
	if err == nil {
		releaseDescriptors(inherited)
	}
	return s, err
}

// passUnderOwnNumbers lets the worker inherit its pipes under their current descriptor numbers. Fixed numbers would
// replace descriptors that the program was started with, such as an activated socket.
func passUnderOwnNumbers(cmd *exec.Cmd, pipes ...*os.File) error {
	variable := fmt.Sprintf("%s=%d", workerVariable, os.Getpid())
	for _, f := range pipes {
		if _, err := unix.FcntlInt(f.Fd(), unix.F_SETFD, 0); err != nil {
			return fmt.Errorf("pass a pipe to the worker: %w", err)
		}
		variable += fmt.Sprint(" ", f.Fd())
	}
	cmd.Env = append(cmd.Env, variable)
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
		_ = unix.Dup3(int(null.Fd()), fd, unix.O_CLOEXEC) // on failure the descriptor stays open until the worker exits
	}
}

// maxThreadSearch is more than the number of idle threads in a program that has just started.
const maxThreadSearch = 64

// runOnMainThread calls f on the process's main thread, or on another thread if it does not find the main thread within
// attempts tries. Each try occupies one thread, so that the scheduler must use a different one for the next.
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

// OpenWorker returns the report pipe of a process that Program or Wrap has started, and a channel that is closed when
// the supervisor exits. In any other process it returns a nil pipe.
func OpenWorker() (reportPipe *Pipe, gone <-chan struct{}, err error) {
	w, found := readWorkerVariable()
	_ = os.Unsetenv(workerVariable)
	if !found {
		return nil, nil, nil
	}
	if w.supervisor != os.Getppid() {
		return nil, nil, ErrNotChild
	}
	adoptIdentity(w.supervisor)
	if gone, _, err = OpenLifeline(w.lifelineFD); err != nil {
		return nil, nil, err
	}
	reportPipe, err = OpenPipe(w.reportFD)
	return reportPipe, gone, err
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

// forwardedSignals are the signals that Program passes to its worker. Job control needs no forwarding: the terminal and
// the shell stop and continue the whole process group.
var forwardedSignals = []syscall.Signal{
	unix.SIGHUP, unix.SIGINT, unix.SIGQUIT, unix.SIGABRT, unix.SIGUSR1, unix.SIGUSR2, unix.SIGALRM, unix.SIGTERM, unix.SIGWINCH,
}

// WrapperSignals returns the signals that both processes of drm exec catch.
func WrapperSignals() []os.Signal {
	all := []os.Signal{unix.SIGTSTP}
	for _, s := range forwardedSignals {
		all = append(all, s)
	}
	return all
}

// IgnoreDuringStart prepares for starting a child, which inherits ignored signals and gets the default action for
// caught ones. Until restore is called, this process ignores the signals in ignored. Afterwards they are delivered to
// signals again, and SIGTTOU is ignored, so that this process can use the terminal from the background.
func IgnoreDuringStart(signals chan<- os.Signal, ignored []os.Signal) (restore func()) {
	signal.Notify(make(chan os.Signal, 1), unix.SIGTTOU)
	for _, s := range ignored {
		signal.Ignore(s)
	}
	return func() {
		signal.Ignore(unix.SIGTTOU)
		for _, s := range ignored {
			signal.Notify(signals, s)
		}
	}
}

// sentByKernel is SI_KERNEL, the si_code of the signals that a terminal sends.
const sentByKernel = 0x80

// signalFilter receives the supervisor's signals, and forwards those that the worker has not received directly.
type signalFilter struct {
	forward chan os.Signal
}

// catchSignals catches forwardedSignals, except those that were ignored at startup, as under nohup. The worker can
// inherit them only if they are still ignored when it starts.
func catchSignals() signalFilter {
	f := signalFilter{make(chan os.Signal, 16)}
	for _, s := range forwardedSignals {
		if !signal.Ignored(s) {
			signal.Notify(f.forward, s)
		}
	}
	return f
}

// catchIgnored catches the remaining signals after the worker has started, because the program may install handlers for
// them.
func (f signalFilter) catchIgnored() {
	for _, s := range forwardedSignals {
		signal.Notify(f.forward, s)
	}
	signal.Ignore(unix.SIGPIPE) // a closed log must not terminate the supervisor
}

func (f signalFilter) stop() { signal.Stop(f.forward) }

// receive waits for signals with sigtimedwait, which unlike os/signal reports the sender: Ctrl-C has reached the worker
// too, and kill -INT has not. Linux delivers a signal to the main thread if it can, so receive must run there. A signal
// that another thread gets arrives through os/signal and is always forwarded. receive returns only if the system call
// is not available.
func (f signalFilter) receive() {
	var set unix.Sigset_t
	for _, s := range forwardedSignals {
		set.Val[0] |= 1 << (s - 1)
	}
	const setBytes = 8
	for {
		var info unix.Siginfo
		n, _, errno := unix.Syscall6(unix.SYS_RT_SIGTIMEDWAIT, uintptr(unsafe.Pointer(&set)), uintptr(unsafe.Pointer(&info)), 0, setBytes, 0, 0)
		switch s := syscall.Signal(n); {
		case errno == unix.EINTR:
		case errno != 0:
			return
		case info.Code != sentByKernel || !reachesGroup(s):
			f.forward <- s
		}
	}
}

// reachesGroup reports whether the kernel sends s to the whole process group. A hang-up goes to the session's leader
// alone, and to the group when the leader has exited.
func reachesGroup(s syscall.Signal) bool {
	if s == unix.SIGHUP {
		session, err := unix.Getsid(0)
		return err == nil && session != os.Getpid()
	}
	return s != unix.SIGALRM
}

// exitLike exits with the worker's exit code. If the worker died of SIGHUP, SIGINT or SIGTERM, this process dies of the
// same signal, because shells and systemd treat that differently from an exit code.
func exitLike(code int, status syscall.WaitStatus) {
	if s := status.Signal(); slices.Contains([]syscall.Signal{unix.SIGHUP, unix.SIGINT, unix.SIGTERM}, s) {
		ExitBySignal(s)
	}
	os.Exit(code)
}

// ExitBySignal terminates this process with the signal s. It returns if s was ignored at startup.
func ExitBySignal(s syscall.Signal) {
	signal.Reset(s)
	runtime.LockOSThread()
	_ = unix.Tgkill(os.Getpid(), unix.Gettid(), s) // target this thread, because the main thread would consume the signal
}
