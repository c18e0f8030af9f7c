package supervise

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"slices"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/timeouts"
)

const (
	// sweepInterval limits how long a stop takes to find an orphan that was adopted without a SIGCHLD.
	sweepInterval = 100 * time.Millisecond
	// slowStopThreshold is how long the end of a command must take before Wait calls onSlowStop.
	slowStopThreshold = time.Second
)

// Commands starts and stops the external programs of a worker. A process may create only one, never closes it, and must
// start no other children.
//
// A command has finished when no child of this process can belong to it. This process is a subreaper, so that covers
// all descendants.
type Commands struct {
	grace  time.Duration
	log    *slog.Logger
	reaper *Reaper
	timer  *killTimer

	graceCut chan struct{}
	// CutGrace limits the grace period of every stop, present or future, to half a second.
	CutGrace func()

	protectedGroups map[int]bool // process groups of this process and its parent, which are never signalled

	// Guarded by reaper.mu.
	live   map[*Command]bool
	groups map[int]*Command // newest live command by process group; an empty group's ID may be reused
}

// NewCommands returns the Commands of this process. grace is the time from SIGTERM to SIGKILL in a planned stop, and
// the time that descendants get to finish after a command's first process has exited. log must not block.
func NewCommands(grace time.Duration, log *slog.Logger) (_ *Commands, err error) {
	parentGroup, _ := unix.Getpgid(os.Getppid()) // a parent that has exited needs no protection
	c := &Commands{
		grace: grace, log: log, graceCut: make(chan struct{}),
		live: map[*Command]bool{}, groups: map[int]*Command{}, protectedGroups: map[int]bool{unix.Getpgrp(): true, parentGroup: true},
	}
	c.CutGrace = sync.OnceFunc(func() { close(c.graceCut) })
	c.timer, err = newKillTimer()
	if err != nil {
		return nil, err
	}
	c.reaper, err = newReaper(c.reapChild, c.sweep)
	return c, err
}

// WrapLeaseReporter returns a cluster.Config.ReportLeases that passes each trust deadline to the kernel's kill timer,
// and then calls next. Every lease under which a command runs must report to such a callback.
func (c *Commands) WrapLeaseReporter(next func(cluster.LeaseReport)) func(cluster.LeaseReport) {
	setDeadline := c.timer.addDeadline()
	return func(report cluster.LeaseReport) {
		setDeadline(report.Deadline)
		next(report)
	}
}

// Contains reports whether a process is in the group of a running command.
func (c *Commands) Contains(pid int) bool {
	group, _ := unix.Getpgid(pid) // -1 if it has exited
	c.reaper.mu.Lock()
	defer c.reaper.mu.Unlock()
	return c.groups[group] != nil
}

// Command is a process in its own process group, together with all of its descendants.
type Command struct {
	commands *Commands
	held     context.Context
	tag      string
	stdin    os.FileInfo // nil if it is unknown
	leader   *Child
	awaited  chan syscall.WaitStatus // the exit of leader, then that of successor; used only by Wait
	pipe     killPipe
	done     chan struct{} // closed when all of the command's processes have exited

	// Guarded by reaper.mu.
	ending     bool           // the first process has exited, or the stop has begun
	stopSignal syscall.Signal // 0 until the stop begins, then SIGTERM, then SIGKILL
	sentSignal syscall.Signal // the value of stopSignal in the last sweep
	successor  *successor     // nil unless the first process was a setsid that has forked
	leftovers  []Leftover
	terminated map[int]bool // targets of kill(2) that have been sent SIGTERM
}

// Start starts cmd, whose streams must be files. held must end when the lock or claim is lost. tag is an entry of
// cmd.Env that no other running command has; it identifies descendants that leave the process group. The caller must
// call Wait.
func (c *Commands) Start(held context.Context, cmd *exec.Cmd, tag string) (_ *Command, err error) {
	c.reaper.mu.Lock()
	defer c.reaper.mu.Unlock()
	if held.Err() != nil {
		return nil, context.Cause(held)
	}
	r := &Command{commands: c, held: held, tag: tag, done: make(chan struct{}), terminated: map[int]bool{}}
	if file, ok := cmd.Stdin.(*os.File); ok {
		r.stdin, _ = file.Stat() // a closed standard input is no pipe
	}
	r.pipe, err = newKillPipe()
	if err != nil {
		return nil, err
	}
	if cmd.SysProcAttr == nil {
		cmd.SysProcAttr = new(syscall.SysProcAttr)
	}
	// Pdeathsig covers the moment before the pipe is armed. It is tied to the calling thread, so no goroutine of this
	// process may exit while it is locked to its thread.
	cmd.SysProcAttr.Setpgid, cmd.SysProcAttr.Pdeathsig = true, syscall.SIGKILL
	if createsOwnGroup(cmd) {
		cmd.SysProcAttr.Setpgid, cmd.SysProcAttr.Foreground = false, false
	}
	if err = c.timer.setArmed(true); err == nil {
		r.leader, err = c.reaper.startLocked(cmd)
	}
	if err == nil {
		if err = r.pipe.arm(r.leader.PID); err != nil {
			_, _ = unix.Kill(r.leader.PID, unix.SIGKILL), unix.Kill(-r.leader.PID, unix.SIGKILL)
		}
		_ = cmd.Process.Release() // signals go to the group
	}
	if err != nil {
		r.release()
		return nil, err
	}
	r.awaited = r.leader.Exited
	c.live[r], c.groups[r.Group()] = true, r
	return r, nil
}

// release closes the command's kill pipe, and disarms the kill timer if no command is running. cmd must not be in
// Commands.live.
func (cmd *Command) release() {
	cmd.pipe.close()
	_ = cmd.commands.timer.setArmed(len(cmd.commands.live) > 0) // a timer that stays armed is safe
}

// Group returns the command's process group.
func (cmd *Command) Group() int { return cmd.leader.PID }

// Suspended returns a channel that receives the stop signal each time the command's first process is suspended.
func (cmd *Command) Suspended() <-chan syscall.Signal { return cmd.leader.suspended }

// WasContinued reports whether the command's first process was continued, or has exited, since it was last suspended.
func (cmd *Command) WasContinued() bool {
	var info unix.Siginfo
	err := unix.Waitid(unix.P_PID, cmd.leader.PID, &info, unix.WCONTINUED|unix.WNOHANG|unix.WNOWAIT, nil)
	return err != nil || info.Signo != 0
}

// Signal sends s to the command's process group and to that of its successor, if they still exist.
func (cmd *Command) Signal(s syscall.Signal) {
	cmd.commands.reaper.mu.Lock()
	defer cmd.commands.reaper.mu.Unlock()
	if cmd.hasGroup() {
		_ = unix.Kill(-cmd.Group(), s)
	}
	if next := cmd.successor; next != nil && hasChild(unix.P_PGID, next.pid) && !next.reaped {
		_ = unix.Kill(-next.pid, s)
	}
}

// hasGroup reports whether the command's process group still contains a child of this process. The caller must hold
// reaper.mu.
func (cmd *Command) hasGroup() bool {
	return cmd.commands.groups[cmd.Group()] == cmd && hasChild(unix.P_PGID, cmd.Group())
}

// Wait returns the status of the command's first process, after all of the command's processes have exited. It stops
// the command when ctx ends, the lock or claim is lost, or the grace period has passed since the first process exited.
// onSlowStop, if not nil, is called if processes remain a second after that exit or the start of the stop.
func (cmd *Command) Wait(ctx context.Context, onSlowStop func()) syscall.WaitStatus {
	status, exited := cmd.awaitFirst(ctx.Done(), cmd.held.Done())
	var watcher sync.WaitGroup
	defer watcher.Wait()
	if onSlowStop != nil {
		watcher.Go(func() {
			select {
			case <-cmd.done:
			case <-time.After(slowStopThreshold):
				onSlowStop()
			}
		})
	}
	if exited && !slices.Contains(stopRequests, status.Signal()) {
		cmd.awaitDescendants(ctx)
	}
	cmd.stop()
	if !exited {
		status, _ = cmd.awaitFirst(cmd.done, nil)
	}
	return status
}

// stopRequests are the signals with which a user ends a command, as with Ctrl-C. If the first process dies of one, its
// descendants are stopped without delay.
var stopRequests = []syscall.Signal{unix.SIGHUP, unix.SIGINT, unix.SIGQUIT, unix.SIGTERM}

// awaitFirst returns the status of the command's first process, or of its successor if it has one. exited is false if
// canceled or lost is closed first; awaitFirst may then be called again.
func (cmd *Command) awaitFirst(canceled, lost <-chan struct{}) (status syscall.WaitStatus, exited bool) {
	for {
		select {
		case status = <-cmd.awaited:
		default: // an exit takes precedence
			select {
			case status = <-cmd.awaited:
			case <-canceled:
				return 0, false
			case <-lost:
				return 0, false
			}
		}
		next := cmd.successor // final since the first process was reaped
		if status != 0 || next == nil || cmd.awaited == next.exited {
			return status, true
		}
		cmd.awaited = next.exited
	}
}

// awaitDescendants waits, without sending a signal, until all of the command's processes have exited. It returns early
// after the grace period, or if the command must stop.
func (cmd *Command) awaitDescendants(ctx context.Context) {
	c := cmd.commands
	cmd.setStopSignal(0)
	for expired, sweep := time.After(c.grace), time.Tick(sweepInterval); ; {
		select {
		case <-sweep:
			c.reaper.wake()
			continue
		case <-cmd.done:
		case <-expired:
		case <-ctx.Done():
		case <-cmd.held.Done():
		case <-c.graceCut:
		}
		return
	}
}

// stop sends SIGTERM, and SIGKILL after the grace period. It waits without a timeout until all of the command's
// processes have exited.
func (cmd *Command) stop() {
	c := cmd.commands
	cmd.setStopSignal(unix.SIGTERM)
	killAt := time.Now().Add(c.grace)
	kill, sweep := time.After(c.grace), time.Tick(sweepInterval)
	lost, cut := cmd.held.Done(), c.graceCut
	shorten := func() {
		lost, cut = nil, nil
		kill = time.After(min(time.Until(killAt), timeouts.ShortGrace.Duration()))
	}
	var survived <-chan time.Time
	for {
		select {
		case <-cmd.done:
			return
		case <-lost:
			shorten()
		case <-cut:
			shorten()
		case <-kill:
			cmd.setStopSignal(unix.SIGKILL)
			survived = time.After(unkillableTimeout)
		case <-sweep:
			c.reaper.wake()
		case <-survived:
			c.log.Error("a process of the command can't be killed; its lock or claim is kept until it exits",
				"command", cmd.tag, "group", cmd.Group(), "hint", "it may run as another user, or hang in the kernel")
		}
	}
}

// setStopSignal marks the command as ending, sets the signal that sweep sends to its processes, and triggers a sweep.
// The signal 0 leaves the processes alone.
func (cmd *Command) setStopSignal(s syscall.Signal) {
	f := cmd.commands.reaper
	f.mu.Lock()
	cmd.ending, cmd.stopSignal = true, s
	f.mu.Unlock()
	f.wake()
}

// sweep signals the processes of the stopping commands, and finishes each command that has no process left. The reaper
// calls it after each round with its lock held, so a child's pid and process group cannot be reused meanwhile.
func (c *Commands) sweep() {
	stopping := map[*Command][]int{} // the children that may belong to each stopping command
	for r := range c.live {
		switch {
		case !r.ending:
		case c.reaper.children[r.Group()] == r.leader:
			stopping[r] = []int{r.Group()}
		default:
			stopping[r] = nil
		}
	}
	if len(stopping) == 0 {
		return
	}
	orphans, err := c.reaper.listOrphans()
	for _, pid := range orphans {
		owner := c.findOwner(pid)
		for r := range stopping {
			if owner == nil || owner == r {
				stopping[r] = append(stopping[r], pid)
			}
		}
	}
	for r, children := range stopping {
		if r.sentSignal != r.stopSignal && r.hasFirstExited() {
			r.recordLeftovers(children)
		}
		r.sentSignal = r.stopSignal
		for _, pid := range children {
			r.signalTarget(c.chooseTarget(pid))
		}
		switch { // /proc may be unreadable, or hide the processes of other users
		case len(children) > 0:
		case r.hasGroup():
			r.signalTarget(-r.Group())
		case err == nil && (len(c.live) > 1 || !hasChild(unix.P_ALL, 0)):
			delete(c.live, r)
			if c.groups[r.Group()] == r {
				delete(c.groups, r.Group())
			}
			r.release()
			close(r.done)
		}
	}
}

// hasFirstExited reports whether the command's first process, and its successor if any, are reaped. The caller must
// hold reaper.mu.
func (cmd *Command) hasFirstExited() bool {
	return cmd.commands.reaper.children[cmd.Group()] != cmd.leader && (cmd.successor == nil || cmd.successor.reaped)
}

// findOwner returns the command that an orphan belongs to, by its process group or its environment. It returns nil if
// the orphan may belong to any command.
func (c *Commands) findOwner(pid int) *Command {
	if group, _ := unix.Getpgid(pid); c.groups[group] != nil || len(c.live) == 1 {
		return c.groups[group]
	}
	environment, _ := os.ReadFile(fmt.Sprintf("/proc/%d/environ", pid)) // if unreadable, the owner is unknown
	entries := map[string]bool{}
	for entry := range bytes.SplitSeq(environment, []byte{0}) {
		entries[string(entry)] = true
	}
	for r := range c.live {
		if entries[r.tag] {
			return r
		}
	}
	return nil
}

// chooseTarget returns the argument of kill(2) for a child: its whole process group, unless drm is in that group.
func (c *Commands) chooseTarget(pid int) int {
	if group, _ := unix.Getpgid(pid); group > 1 && !c.protectedGroups[group] {
		return -group
	}
	return pid
}

// signalTarget sends the command's stop signal to target: SIGTERM only once, and SIGKILL on every call. Errors are
// ignored, because the next sweep finds any process that remains.
func (cmd *Command) signalTarget(target int) {
	switch {
	case cmd.stopSignal == 0:
	case cmd.stopSignal == unix.SIGKILL:
		_ = unix.Kill(target, unix.SIGKILL)
	case !cmd.terminated[target]:
		cmd.terminated[target] = true
		_, _ = unix.Kill(target, unix.SIGTERM), unix.Kill(target, unix.SIGCONT)
	}
}
