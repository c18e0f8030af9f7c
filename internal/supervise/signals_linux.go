package supervise

import (
	"os"
	"os/signal"
	"runtime"
	"slices"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"
)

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

// IgnoreDuringStart prepares the start of a child, which inherits an ignored signal and gets the default action for a
// caught one. Until restore is called, the signals in ignored are ignored. Afterwards they go to signals again, and
// SIGTTOU is ignored, so that this process can use the terminal from the background.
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

// signalFilter receives the supervisor's signals, and passes on those that the worker has not received itself.
type signalFilter struct {
	forward chan os.Signal
}

// catchSignals catches the forwarded signals, except those that the process was started to ignore, as by nohup: a child
// inherits only a signal that is still ignored.
func catchSignals() signalFilter {
	f := signalFilter{make(chan os.Signal, 16)}
	for _, s := range forwardedSignals {
		if !signal.Ignored(s) {
			signal.Notify(f.forward, s)
		}
	}
	return f
}

// catchIgnored catches the remaining signals once the worker has started: the program may have a handler for them.
func (f signalFilter) catchIgnored() {
	for _, s := range forwardedSignals {
		signal.Notify(f.forward, s)
	}
	signal.Ignore(unix.SIGPIPE) // a closed log must not end the supervisor
}

func (f signalFilter) stop() { signal.Stop(f.forward) }

// receive takes signals with sigtimedwait, which unlike os/signal reports who sent them: Ctrl-C has reached the worker
// too, and kill -INT has not. Linux delivers a signal to the main thread if it can, so receive must run there. A signal
// that another thread gets arrives through os/signal and is always forwarded. receive returns if the system call is not
// available.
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

// exitLike ends this process with the worker's exit code. If the worker died of a request to end, this process dies of
// the same signal: shells and systemd treat that differently from an exit code.
func exitLike(code int, status syscall.WaitStatus) {
	if s := status.Signal(); slices.Contains([]syscall.Signal{unix.SIGHUP, unix.SIGINT, unix.SIGTERM}, s) {
		DieOf(s)
	}
	os.Exit(code)
}

// DieOf ends this process by the signal s. It returns if the process was started to ignore s.
func DieOf(s syscall.Signal) {
	signal.Reset(s)
	runtime.LockOSThread()
	_ = unix.Tgkill(os.Getpid(), unix.Gettid(), s) // to this thread, because the main thread would swallow it
}
