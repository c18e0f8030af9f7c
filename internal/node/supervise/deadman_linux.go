package supervise

import (
	"errors"
	"fmt"
	"sync"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/drm-cluster/drm/cluster"
)

// Two dead man's switches in the kernel kill commands when no drm process can. Neither needs privileges.
//
//	the lease's deadline passes ─▶ killTimer kills the worker ─▶ each killPipe closes and kills a command's group

// killTimer sends SIGKILL to this process at the earliest deadline of its leases, even if the process is stopped.
type killTimer struct {
	id int32

	mu        sync.Mutex
	deadlines []cluster.Instant // one per lease reporter; 0 if it reports no lease
	armed     bool
}

func newKillTimer() (*killTimer, error) {
	event := struct { // struct sigevent, whose zero sigev_notify is SIGEV_SIGNAL
		_      uintptr
		signal int32
		_      [56]byte
	}{signal: int32(unix.SIGKILL)}
	t := new(killTimer)
	_, _, errno := unix.Syscall(unix.SYS_TIMER_CREATE, unix.CLOCK_BOOTTIME, uintptr(unsafe.Pointer(&event)), uintptr(unsafe.Pointer(&t.id)))
	if errno != 0 {
		return nil, fmt.Errorf("create the deadline timer: %w", errno)
	}
	return t, nil
}

// addDeadline adds a deadline slot to the timer, and returns the function that sets it.
func (t *killTimer) addDeadline() func(cluster.Instant) {
	t.mu.Lock()
	defer t.mu.Unlock()
	i := len(t.deadlines)
	t.deadlines = append(t.deadlines, 0)
	return func(deadline cluster.Instant) {
		t.mu.Lock()
		defer t.mu.Unlock()
		t.deadlines[i] = deadline
		_ = t.apply() // on failure the previous deadline stays in force
	}
}

// setArmed enables or disables the timer. It is armed only while a command runs.
func (t *killTimer) setArmed(armed bool) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.armed = armed
	return t.apply()
}

// apply sets the kernel timer to the earliest deadline, or disarms it. The caller must hold t.mu.
func (t *killTimer) apply() error {
	var earliest cluster.Instant // 0 disarms the timer
	for _, d := range t.deadlines {
		if t.armed && d != 0 && (earliest == 0 || d < earliest) {
			earliest = d
		}
	}
	spec := unix.ItimerSpec{Value: unix.NsecToTimespec(int64(earliest))}
	_, _, errno := unix.Syscall6(unix.SYS_TIMER_SETTIME, uintptr(t.id), unix.TIMER_ABSTIME, uintptr(unsafe.Pointer(&spec)), 0, 0, 0)
	if errno != 0 {
		return fmt.Errorf("set the deadline timer: %w", errno)
	}
	return nil
}

// killPipe is a pipe that only this process has open, and never writes to. When one end is closed, the kernel signals
// the owner of the other. Both ends are armed, because a dying process closes them in no defined order.
type killPipe [2]int

func newKillPipe() (p killPipe, err error) {
	if err := unix.Pipe2(p[:], unix.O_CLOEXEC); err != nil {
		return p, fmt.Errorf("open a pipe: %w", err)
	}
	return p, nil
}

// arm makes the kernel send SIGKILL to a process group when the pipe is closed.
func (p killPipe) arm(group int) error {
	for _, fd := range p {
		_, ownerErr := unix.FcntlInt(uintptr(fd), unix.F_SETOWN, -group)
		_, signalErr := unix.FcntlInt(uintptr(fd), unix.F_SETSIG, int(unix.SIGKILL))
		_, asyncErr := unix.FcntlInt(uintptr(fd), unix.F_SETFL, unix.O_ASYNC)
		if err := errors.Join(ownerErr, signalErr, asyncErr); err != nil {
			return fmt.Errorf("tie the command to this process: %w", err)
		}
	}
	return nil
}

func (p killPipe) close() {
	_, _ = unix.Close(p[0]), unix.Close(p[1])
}
