//go:build unix

package supervise

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"slices"
	"sync"
	"syscall"
)

// Family starts processes and reaps whatever becomes a child of this one: those it started and, where the system
// can do that, what they leave behind when they die. What is known of a child's end comes from wait4 alone:
// a closed pipe or a stopped process proves nothing.
type Family struct {
	sigchld   chan os.Signal
	stop      chan struct{}
	stopped   chan struct{}
	afterReap func() // called under mu after each round of reaping

	mu       sync.Mutex
	children map[int]*Child // by pid; those still running
	groups   groupList
	// inherited are the children that the process had before it became this program, such as tee in "drm > >(tee log)".
	// They are reaped, but neither killed nor awaited.
	inherited []int
}

// Child is a process that a family started.
type Child struct {
	PID    int
	Exited chan syscall.WaitStatus // gets one value, once the process has ended
	handle *os.Process             // never the bare pid, which the system may give to another process

	suspended chan syscall.Signal // holds the signal that has suspended the process, until it is received
}

// NewFamily makes this process the parent of its orphaned descendants and begins to reap. A process has one
// family at most, since it takes every child's exit status.
func NewFamily() (*Family, error) { return newReaper(func() {}) }

func newReaper(afterReap func()) (*Family, error) {
	if err := adoptOrphans(); err != nil {
		return nil, fmt.Errorf("become the parent of orphaned processes: %w", err)
	}
	f := &Family{
		sigchld:   make(chan os.Signal, 1),
		stop:      make(chan struct{}),
		stopped:   make(chan struct{}),
		afterReap: afterReap,
		children:  map[int]*Child{},
	}
	f.inherited, _ = f.listOrphans() // without /proc, End waits for them
	signal.Notify(f.sigchld, syscall.SIGCHLD)
	go f.reapLoop()
	return f, nil
}

// Start starts cmd in a process group of its own, so that a Ctrl-C reaches only this process, which decides what
// to pass on. cmd's output must be files; its Wait must not be called.
func (f *Family) Start(cmd *exec.Cmd) (*Child, error) { return f.start(cmd, true) }

func (f *Family) start(cmd *exec.Cmd, ownGroup bool) (*Child, error) {
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: ownGroup}
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.startLocked(cmd)
}

// startLocked starts cmd. The caller holds f.mu, so that a child that ends at once is known before it is reaped.
func (f *Family) startLocked(cmd *exec.Cmd) (*Child, error) {
	if err := cmd.Start(); err != nil {
		return nil, fmt.Errorf("start %s: %w", cmd.Path, err)
	}
	c := &Child{PID: cmd.Process.Pid, Exited: make(chan syscall.WaitStatus, 1), handle: cmd.Process, suspended: make(chan syscall.Signal, 1)}
	f.children[c.PID] = c
	if cmd.SysProcAttr.Setpgid {
		f.groups.add(c.PID)
	}
	return c, nil
}

// Signal sends a signal to the child; a child that has ended already is left alone.
func (c *Child) Signal(s os.Signal) { _ = c.handle.Signal(s) }

// reapLoop collects exit statuses until end is called. SIGCHLDs coalesce, so each one makes it collect all there are.
func (f *Family) reapLoop() {
	defer close(f.stopped)
	for {
		select {
		case <-f.sigchld:
			f.reapChildren()
		case <-f.stop:
			return
		}
	}
}

// wake requests a round of reaping.
func (f *Family) wake() {
	select {
	case f.sigchld <- syscall.SIGCHLD:
	default:
	}
}

func (f *Family) reapChildren() {
	f.mu.Lock()
	defer f.mu.Unlock()
	defer f.afterReap()
	for {
		pid, status, err := waitAny(syscall.WNOHANG | syscall.WUNTRACED)
		if err != nil || pid == 0 {
			return
		}
		f.deliverStatus(pid, status)
	}
}

func (f *Family) deliverStatus(pid int, status syscall.WaitStatus) {
	ended := status.Exited() || status.Signaled()
	switch c := f.children[pid]; {
	case c == nil:
		f.inherited = slices.DeleteFunc(f.inherited, func(other int) bool { return ended && other == pid })
	case ended:
		delete(f.children, pid)
		c.Exited <- status
	case len(c.suspended) == 0:
		c.suspended <- status.StopSignal()
	}
}

func (f *Family) stopReaping() {
	signal.Stop(f.sigchld)
	close(f.stop)
	<-f.stopped
}

// End kills every descendant and returns when none is left, with the number there were. A family ends once.
func (f *Family) End() int {
	f.stopReaping()
	f.mu.Lock()
	defer f.mu.Unlock()
	for ended := 0; ; ended++ {
		pid, status, err := waitAny(syscall.WNOHANG)
		if err == nil && pid == 0 {
			if !f.killChildren() && len(f.inherited) > 0 {
				return ended
			}
			pid, status, err = waitAny(0)
		}
		if errors.Is(err, syscall.ECHILD) {
			return ended
		}
		f.deliverStatus(pid, status)
	}
}

// waitAny is wait4 for any child.
func waitAny(options int) (pid int, status syscall.WaitStatus, err error) {
	for {
		pid, err = syscall.Wait4(-1, &status, options, nil)
		if !errors.Is(err, syscall.EINTR) {
			return pid, status, err
		}
	}
}

// ExitCode is the code with which a shell would report the end of a process.
func ExitCode(status syscall.WaitStatus) int {
	if status.Signaled() {
		return 128 + int(status.Signal())
	}
	return status.ExitStatus()
}

// HowEnded says for people how a worker ended, by the code that its supervisor ends with.
func HowEnded(code int) string {
	switch {
	case code == 0:
		return "its worker has left in order"
	case code == Fenced:
		return "its worker was ended: it did not renew its leases, and others may take over soon"
	case code > 128:
		return fmt.Sprintf("its worker was ended by a signal (%v)", syscall.Signal(code-128))
	}
	return fmt.Sprintf("its worker has ended with code %d", code)
}
