package command

import (
	"context"
	"errors"
	"os/exec"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/drm-cluster/drm/internal/node/supervise"
)

const (
	// foregroundPollInterval is how often drm checks whether it is in the foreground while a command waits for the
	// terminal.
	foregroundPollInterval = 200 * time.Millisecond

	suspendRefusal = "the command can't be suspended, because other machines would keep waiting for its lock; press Ctrl-C to stop it"
)

// Terminal moves the foreground of the controlling terminal between drm and a command. The process must ignore SIGTTOU.
type Terminal struct {
	fd  int // -1 if there is no terminal, so that every ioctl fails
	job int // the supervisor's process group, which is the shell's job
}

// OpenTerminal opens the controlling terminal for the drm exec whose supervisor has the given pid. The terminal is
// never closed.
func OpenTerminal(supervisor int) Terminal {
	fd, _ := unix.Open("/dev/tty", unix.O_RDONLY|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
	job, _ := unix.Getpgid(supervisor) // -1, which is never in the foreground, if the supervisor has exited
	return Terminal{fd, job}
}

// foregroundOf returns the foreground process group of fd, or 0 if fd is not the controlling terminal.
func foregroundOf(fd int) int {
	group, _ := unix.IoctlGetUint32(fd, unix.TIOCGPGRP)
	return int(group)
}

// InForeground reports whether drm's process group is in the foreground.
func (t Terminal) InForeground() bool { return t.job > 0 && foregroundOf(t.fd) == t.job }

// SharedWithParent reports whether drm is in the foreground of a terminal that its parent process uses too.
func (t Terminal) SharedWithParent() bool {
	session, _ := unix.Getsid(0)
	return t.InForeground() && session != unix.Getpid()
}

func (t Terminal) setForeground(group int) {
	_ = unix.IoctlSetPointerInt(t.fd, unix.TIOCSPGRP, group) // fails if the group or the terminal is gone
}

// Reclaim moves drm back to the foreground if the current foreground process group no longer exists.
func (t Terminal) Reclaim() {
	if group := foregroundOf(t.fd); group > 1 && errors.Is(unix.Kill(-group, 0), unix.ESRCH) {
		t.setForeground(t.job)
	}
}

// setForegroundAtStart makes cmd start in the foreground if drm is in the foreground and not in a pipeline. It reports
// whether it did.
func (t Terminal) setForegroundAtStart(cmd *exec.Cmd) bool {
	lend := t.InForeground() && foregroundOf(unix.Stdin) == t.job && foregroundOf(unix.Stdout) == t.job
	cmd.SysProcAttr = &syscall.SysProcAttr{Foreground: lend, Ctty: t.fd}
	return lend
}

// keepRunning resumes c whenever the terminal suspends it, until ctx ends. A command that needs the terminal is moved
// to the foreground as soon as drm is there.
func (t Terminal) keepRunning(ctx context.Context, c *supervise.Command, warn func(string)) {
	for lent := false; ; c.Signal(unix.SIGCONT) {
		s, ok := t.awaitSuspension(ctx, c)
		if ok && s != unix.SIGTTIN && s != unix.SIGTTOU {
			warn(suspendRefusal)
			continue
		}
		if !ok || !t.awaitForeground(ctx, c, warn) {
			if lent {
				t.Reclaim()
			}
			return
		}
		t.setForeground(c.Group())
		lent = true
	}
}

// awaitSuspension waits until the terminal suspends c, and returns the signal, or false if ctx ends first. SIGSTOP
// counts only in the foreground, where editors raise it after Ctrl-Z. In the background it comes from an operator, and
// is respected.
func (t Terminal) awaitSuspension(ctx context.Context, c *supervise.Command) (syscall.Signal, bool) {
	for {
		select {
		case s := <-c.Suspended():
			if s != unix.SIGSTOP || foregroundOf(t.fd) == c.Group() {
				return s, true
			}
		case <-ctx.Done():
			return 0, false
		}
	}
}

// awaitForeground waits until drm or c is in the foreground. It returns false if ctx ends first.
func (t Terminal) awaitForeground(ctx context.Context, c *supervise.Command, warn func(string)) bool {
	for i := 0; !t.InForeground() && foregroundOf(t.fd) != c.Group(); i++ {
		if i == 0 {
			warn("the command holds its lock and waits for the terminal; bring it to the foreground with fg")
		}
		select {
		case <-time.After(foregroundPollInterval):
		case <-ctx.Done():
			return false
		}
	}
	return true
}
