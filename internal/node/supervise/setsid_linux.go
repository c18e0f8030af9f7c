package supervise

import (
	"os/exec"
	"path/filepath"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"
)

// setsid(1) executes its program in place, unless it leads a process group, as a command's first process does. It then
// forks, and exits with 0 while the program runs. That must not count as the end of the command:
//
//	drm exec x -- setsid JOB            setsid is started without a group of its own, and creates one
//	drm exec x -- nice setsid JOB       setsid forks, and JOB becomes the command's successor
const setsidName = "setsid"

// createsOwnGroup reports whether cmd moves to a new process group by itself.
func createsOwnGroup(cmd *exec.Cmd) bool { return filepath.Base(cmd.Path) == setsidName }

// successor is the process that setsid has forked. It takes the place of a command's first process in Wait and Signal.
type successor struct {
	pid    int
	exited chan syscall.WaitStatus
	reaped bool
}

// reapChild is the reapFunc of Commands. It looks at a child before reaping it, because the child's name is gone
// afterwards. The reaper calls it with its lock held.
func (c *Commands) reapChild() (pid int, status syscall.WaitStatus, err error) {
	for {
		next := peekChild(unix.P_ALL, 0, unix.WEXITED|unix.WSTOPPED)
		if next == 0 {
			return 0, 0, nil
		}
		maySucceed := c.reaper.children[next] == nil && leadsSession(next) // a successor may be reported before its parent
		for cmd := range c.live {
			if next == cmd.Group() || maySucceed {
				cmd.detectSuccessor()
			}
		}
		pid, status, err = waitChild(next, syscall.WNOHANG|syscall.WUNTRACED)
		if pid != 0 || err != nil { // otherwise the child was continued meanwhile
			c.deliverToSuccessor(pid, status)
			return pid, status, err
		}
	}
}

// deliverToSuccessor passes the status of a child that has exited to the command whose successor it is, if any.
func (c *Commands) deliverToSuccessor(pid int, status syscall.WaitStatus) {
	if cmd := c.findSucceeded(pid); cmd != nil && !status.Stopped() {
		cmd.successor.reaped = true
		cmd.successor.exited <- status
	}
}

// findSucceeded returns the command whose successor is the unreaped child pid, or nil.
func (c *Commands) findSucceeded(pid int) *Command {
	for cmd := range c.live {
		if s := cmd.successor; s != nil && s.pid == pid && !s.reaped {
			return cmd
		}
	}
	return nil
}

// detectSuccessor sets cmd.successor if the command's first process is a setsid that has exited and is not reaped yet.
// The successor is the newest orphan that leads a session or is about to, and that belongs to no other command.
func (cmd *Command) detectSuccessor() {
	c := cmd.commands
	if cmd.successor != nil || c.reaper.children[cmd.Group()] != cmd.leader ||
		peekChild(unix.P_PID, cmd.Group(), unix.WEXITED) == 0 || readProcess(cmd.Group()).name != setsidName {
		return
	}
	orphans, _ := c.reaper.listOrphans() // without a successor, the orphans get the grace period
	var newest process
	for _, pid := range orphans {
		p, owner := readProcess(pid), c.findOwner(pid)
		forked := p.name == setsidName || leadsSession(pid)
		if forked && (owner == nil || owner == cmd) && c.findSucceeded(pid) == nil && p.startedAt >= newest.startedAt {
			newest = p
		}
	}
	if newest.pid != 0 {
		cmd.successor = &successor{pid: newest.pid, exited: make(chan syscall.WaitStatus, 1)}
	}
}

func leadsSession(pid int) bool {
	session, _ := unix.Getsid(pid) // -1 if there is no such process
	return session == pid
}

// peekChild returns the pid of a child that has an event for the given arguments of waitid, or 0 if there is none. The
// event stays pending.
func peekChild(idType, id, events int) int {
	var info unix.Siginfo
	if unix.Waitid(idType, id, &info, events|unix.WNOHANG|unix.WNOWAIT, nil) != nil {
		return 0
	}
	type childInfo struct { // the start of siginfo_t for SIGCHLD
		_   [3]int32
		_   [0]uintptr
		pid int32
	}
	return int((*childInfo)(unsafe.Pointer(&info)).pid)
}
