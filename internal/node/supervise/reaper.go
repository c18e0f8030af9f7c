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

// Reaper starts processes and reaps all children of this process: those that it started and, where the system supports
// it, their orphaned descendants. It relies only on wait4 to detect an exit, because a closed pipe or a stopped process
// does not prove one.
type Reaper struct {
	sigchld   chan os.Signal
	stop      chan struct{}
	stopped   chan struct{}
	reapChild reapFunc
	afterReap func() // called with mu held after each round of reaping

	mu       sync.Mutex
	children map[int]*Child // running children, by pid
	groups   groupList
	// inherited lists the children that the process had before it executed this program, such as tee in "drm > >(tee
	// log)". They are reaped, but neither killed nor awaited.
	inherited []int
}

// reapFunc returns the pid and status of a child that has exited or is suspended, or the pid 0 if there is none.
type reapFunc func() (pid int, status syscall.WaitStatus, err error)

// Child is a process that a Reaper has started.
type Child struct {
	PID    int
	Exited chan syscall.WaitStatus // receives one value when the process has exited
	handle *os.Process             // used for signals, because the pid may be reused

	suspended chan syscall.Signal // buffers the signal that suspended the process
}

// NewReaper makes this process the parent of its orphaned descendants, and starts reaping. A process may have only one
// Reaper, because it consumes the exit status of every child.
func NewReaper() (*Reaper, error) {
	reapAny := func() (int, syscall.WaitStatus, error) { return waitChild(anyChild, syscall.WNOHANG|syscall.WUNTRACED) }
	return newReaper(reapAny, func() {})
}

// newReaper is NewReaper with the function that reaps one child, and a callback that runs after each round of reaping.
func newReaper(reapChild reapFunc, afterReap func()) (*Reaper, error) {
	if err := adoptOrphans(); err != nil {
		return nil, fmt.Errorf("become the parent of orphaned processes: %w", err)
	}
	f := &Reaper{
		sigchld:   make(chan os.Signal, 1),
		stop:      make(chan struct{}),
		stopped:   make(chan struct{}),
		reapChild: reapChild,
		afterReap: afterReap,
		children:  map[int]*Child{},
	}
	f.inherited, _ = f.listOrphans() // without /proc, KillAll waits for them
	signal.Notify(f.sigchld, syscall.SIGCHLD)
	go f.reapLoop()
	return f, nil
}

// Start starts cmd in its own process group, so that Ctrl-C reaches only this process, which decides what to forward.
// cmd's streams must be files, and its Wait method must not be called.
func (r *Reaper) Start(cmd *exec.Cmd) (*Child, error) { return r.start(cmd, true) }

func (r *Reaper) start(cmd *exec.Cmd, ownGroup bool) (*Child, error) {
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: ownGroup}
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.startLocked(cmd)
}

// startLocked starts cmd and registers it. The caller must hold r.mu, so that a child that exits immediately is
// registered before it is reaped.
func (r *Reaper) startLocked(cmd *exec.Cmd) (*Child, error) {
	if err := cmd.Start(); err != nil {
		return nil, fmt.Errorf("start %s: %w", cmd.Path, err)
	}
	c := &Child{PID: cmd.Process.Pid, Exited: make(chan syscall.WaitStatus, 1), handle: cmd.Process, suspended: make(chan syscall.Signal, 1)}
	r.children[c.PID] = c
	if cmd.SysProcAttr.Setpgid {
		r.groups.add(c.PID)
	}
	return c, nil
}

// Signal sends a signal to the child. It does nothing if the child has exited.
func (c *Child) Signal(s os.Signal) { _ = c.handle.Signal(s) }

// reapLoop reaps children after each SIGCHLD, until stopReaping is called. Signals coalesce, so each round reaps all
// exited children.
func (r *Reaper) reapLoop() {
	defer close(r.stopped)
	for {
		select {
		case <-r.sigchld:
			r.reapChildren()
		case <-r.stop:
			return
		}
	}
}

// wake requests a round of reaping.
func (r *Reaper) wake() {
	select {
	case r.sigchld <- syscall.SIGCHLD:
	default:
	}
}

// reapChildren delivers all pending exit and stop statuses without blocking, and then calls afterReap.
func (r *Reaper) reapChildren() {
	r.mu.Lock()
	defer r.mu.Unlock()
	defer r.afterReap()
	for {
		pid, status, err := r.reapChild()
		if err != nil || pid == 0 {
			return
		}
		r.deliverStatus(pid, status)
	}
}

// deliverStatus passes a wait status to the Child with that pid, if there is one. The caller must hold r.mu.
func (r *Reaper) deliverStatus(pid int, status syscall.WaitStatus) {
	ended := status.Exited() || status.Signaled()
	switch c := r.children[pid]; {
	case c == nil:
		r.inherited = slices.DeleteFunc(r.inherited, func(other int) bool { return ended && other == pid })
	case ended:
		delete(r.children, pid)
		c.Exited <- status
	case len(c.suspended) == 0:
		c.suspended <- status.StopSignal()
	}
}

func (r *Reaper) stopReaping() {
	signal.Stop(r.sigchld)
	close(r.stop)
	<-r.stopped
}

// KillAll stops reaping, kills all descendants, waits for them, and returns their number. It must be called only once.
func (r *Reaper) KillAll() int {
	r.stopReaping()
	r.mu.Lock()
	defer r.mu.Unlock()
	for ended := 0; ; ended++ {
		pid, status, err := waitChild(anyChild, syscall.WNOHANG)
		if err == nil && pid == 0 {
			if !r.killChildren() && len(r.inherited) > 0 {
				return ended
			}
			pid, status, err = waitChild(anyChild, 0)
		}
		if errors.Is(err, syscall.ECHILD) {
			return ended
		}
		r.deliverStatus(pid, status)
	}
}

const anyChild = -1

// waitChild calls wait4 for a pid or anyChild, and retries on EINTR.
func waitChild(child, options int) (pid int, status syscall.WaitStatus, err error) {
	for {
		pid, err = syscall.Wait4(child, &status, options, nil)
		if !errors.Is(err, syscall.EINTR) {
			return pid, status, err
		}
	}
}

// ExitCode converts a wait status to the exit code that a shell would report: 128+n after signal n.
func ExitCode(status syscall.WaitStatus) int {
	if status.Signaled() {
		return 128 + int(status.Signal())
	}
	return status.ExitStatus()
}

// DescribeExit describes a worker's exit, given its supervisor's exit code. The text is stored in etcd as the reason
// for the end of the term.
func DescribeExit(code int) string {
	switch {
	case code == 0:
		return "its worker has shut down cleanly"
	case code == ExitFenced:
		return "its worker was ended: it did not renew its leases, and others may take over soon"
	case code == ExitCrashed:
		return "its worker has crashed"
	case code > 128:
		return fmt.Sprintf("its worker was ended by a signal (%v)", syscall.Signal(code-128))
	}
	return fmt.Sprintf("its worker has ended with code %d", code)
}
