package command

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/drm-cluster/drm"
	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/control/cron"
	"github.com/drm-cluster/drm/internal/node"
	"github.com/drm-cluster/drm/internal/node/supervise"
)

// ErrWaitExpired means that Exec.Wait has expired and the command was not started.
var ErrWaitExpired = errors.New("--wait has expired")

// SignalError means that a signal interrupted the wait, and the command was not started.
type SignalError syscall.Signal

func (e SignalError) Error() string { return syscall.Signal(e).String() }

// maxLockAttempts is how often TryLock is called while etcd returns errors. Retrying matters with --once-in, where no
// other machine would make up for the run.
const maxLockAttempts = 3

// terminationSignals cancel the wait for the lock, and stop a schedule.
var terminationSignals = []os.Signal{syscall.SIGTERM, syscall.SIGINT, syscall.SIGHUP, syscall.SIGQUIT}

// Exec is the worker of drm exec. It handles all signals of the process.
type Exec struct {
	Name string
	Argv []string
	// Wait limits the wait for the lock or, with Schedule, how late a run may start.
	Wait time.Duration
	// At most one of OnceIn and Schedule is set.
	OnceIn   time.Duration
	Schedule *cron.Expression
	// Began is when drm started, which decides the period of OnceIn.
	Began time.Time
	// FinishTimeout is how long a scheduled run may continue after SIGTERM before its grace period begins.
	FinishTimeout time.Duration

	Commands *supervise.Commands
	// Ignored lists the signals that were ignored when drm started, as under nohup. The command ignores them too.
	Ignored []os.Signal
	// Warn prints a line for the user at the terminal.
	Warn func(string)

	node       *node.Node
	terminal   Terminal
	signals    chan os.Signal
	waiting    context.Context // canceled when no further command may start
	cancelWait context.CancelCauseFunc
	stopping   context.Context // canceled when the grace period begins
	stop       context.CancelFunc

	mu        sync.Mutex // serializes signal handling with command starts
	running   *supervise.Command
	finishing bool // a SIGTERM has begun FinishTimeout
}

// CatchSignals handles signals until the process exits, starting with those already in the channel. It must be called
// before Run. When supervisorGone closes, it acts as on two SIGTERMs, because killing the supervisor is meant to stop
// the command.
func (e *Exec) CatchSignals(signals chan os.Signal, supervisorGone <-chan struct{}) {
	e.terminal, e.signals = OpenTerminal(os.Getppid()), signals
	signal.Notify(e.signals, supervise.WrapperSignals()...)
	signal.Ignore(syscall.SIGTTOU)
	e.waiting, e.cancelWait = context.WithCancelCause(context.Background())
	e.stopping, e.stop = context.WithCancel(context.Background())
	go func() {
		for signals := DedupSIGTERM(e.signals); ; {
			select {
			case s := <-signals:
				e.handleSignal(s.(syscall.Signal))
			case <-supervisorGone:
				supervisorGone = nil
				e.Commands.CutGrace()
				e.stop()
				e.handleSignal(syscall.SIGTERM)
			}
		}
	}()
}

// handleSignal refuses SIGTSTP, starts the grace period on the first SIGTERM and cuts it short on the second. With
// FinishTimeout, one more SIGTERM comes before those, and starts that timeout. handleSignal forwards all other signals,
// and the last SIGTERM, to the running command.
func (e *Exec) handleSignal(s syscall.Signal) {
	if s == syscall.SIGTSTP {
		if e.terminal.job > 1 {
			_ = syscall.Kill(-e.terminal.job, syscall.SIGCONT) // resume the rest of the pipeline
		}
		e.Warn(suspendRefusal)
		return
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	if slices.Contains(terminationSignals, os.Signal(s)) && !slices.Contains(e.Ignored, os.Signal(s)) {
		e.cancelWait(SignalError(s))
	}
	if s == syscall.SIGTERM {
		if e.FinishTimeout > 0 && !e.finishing {
			e.finishing = true
			time.AfterFunc(e.FinishTimeout, e.stop)
			return
		}
		if e.stopping.Err() == nil {
			e.stop() // Command.Wait sends the signal
			return
		}
		e.Commands.CutGrace()
	}
	if e.running != nil {
		e.running.Signal(s)
	}
}

// Run runs the command under a lock of node n. The error matches drm.ErrFenced if the lock was lost. Otherwise it may
// be an ExitError, LeftoverError, *StartError, SignalError, drm.ErrLocked, ErrWaitExpired, schedule.ErrNotChosen, or an
// etcd error.
//
// awaitFailure runs until its context ends. If it returns an error, no further command starts, and Run returns that
// error instead of waiting.
func (e *Exec) Run(n *node.Node, awaitFailure func(context.Context) error) error {
	e.node = n
	watching, stop := context.WithCancel(context.Background())
	failed := make(chan error, 1)
	go func() {
		err := awaitFailure(watching)
		if err != nil {
			e.cancelWait(err)
		}
		failed <- err
	}()
	err := e.runInMode()
	stop()
	if failure := <-failed; err == nil && e.Schedule != nil { // a schedule ends without an error
		return failure
	}
	return err
}

// runInMode runs the schedule, or the command once.
func (e *Exec) runInMode() error {
	if e.Schedule != nil {
		return e.runSchedule()
	}
	deadline := time.Now().Add(e.Wait)
	if e.OnceIn > 0 {
		return e.runOnce(deadline)
	}
	if err := e.node.AwaitEtcd(e.waiting); err != nil {
		return err
	}
	return e.runLocked(deadline, func(ctx context.Context, _ int64) error { return e.runCommand(ctx) })
}

// runLocked waits for the lock until deadline, and calls f once.
func (e *Exec) runLocked(deadline time.Time, f func(context.Context, int64) error) (err error) {
	locks, wait, called := (*drm.Node)(e.node), time.Until(deadline), false
	run := func(ctx context.Context, epoch int64) error {
		called = true
		return f(ctx, epoch)
	}
	decided := func() bool {
		return called || e.waiting.Err() != nil || errors.Is(err, drm.ErrLocked) || errors.Is(err, cluster.ErrRefused)
	}
	if wait > 0 {
		ctx, cancel := context.WithTimeoutCause(e.waiting, wait, ErrWaitExpired)
		defer cancel()
		// If the wait was too short for etcd to respond, fall through to TryLock, as if there were no wait.
		if err = locks.Lock(ctx, e.Name, run); decided() || wait >= time.Second {
			return err
		}
	}
	for range maxLockAttempts {
		if err = locks.TryLock(e.waiting, e.Name, run); decided() {
			break
		}
	}
	return err
}

// runCommand runs the command, and returns when it and all of its descendants have exited. ctx is used only to find the
// lock.
func (e *Exec) runCommand(ctx context.Context, variables ...string) error {
	lock := e.node.Control().EnclosingLock(ctx, e.Name)
	epoch := fmt.Sprint("DRM_EPOCH=", lock.Epoch)
	cmd := newCmd(e.Argv, append(variables, epoch)...)
	if e.Schedule == nil && e.terminal.setForegroundAtStart(cmd) { // with a schedule, Ctrl-C must reach drm to stop it
		defer e.terminal.Reclaim()
	}
	var status syscall.WaitStatus
	var leftovers LeftoverError
	c, err := e.start(lock.Held, cmd, epoch)
	if err == nil {
		var watcher sync.WaitGroup
		watching, unwatch := context.WithCancel(context.Background())
		watcher.Go(func() { e.terminal.keepRunning(watching, c, e.Warn) })
		status = c.Wait(e.stopping, nil)
		unwatch()
		watcher.Wait()
		leftovers = c.Leftovers()
	}
	if lock.Held.Err() != nil {
		return &LostError{e.Name, context.Cause(lock.Held)}
	}
	if len(leftovers) > 0 {
		e.Warn(leftovers.Error())
	}
	switch {
	case status != 0:
		return ExitError(status)
	case leftovers.cutsOffWork():
		return leftovers
	}
	return err
}

// start starts cmd, unless a termination signal has arrived.
func (e *Exec) start(held context.Context, cmd *exec.Cmd, tag string) (_ *supervise.Command, err error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.waiting.Err() != nil {
		return nil, context.Cause(e.waiting)
	}
	defer supervise.IgnoreDuringStart(e.signals, e.Ignored)()
	e.running, err = e.Commands.Start(held, cmd, tag)
	if err != nil {
		return nil, newStartError(e.Argv[0], err)
	}
	return e.running, nil
}

// LostError means that the command was stopped because its lock was lost.
type LostError struct {
	Name  string
	Cause error
}

func (e *LostError) Error() string {
	reason := e.Cause.Error()
	if errors.Is(e.Cause, cluster.ErrTrustEnded) {
		reason = "its lease was not renewed in time; etcd was unreachable, or drm was paused"
	}
	return fmt.Sprintf("lost the lock %s in etcd, and stopped the command: %s", e.Name, reason)
}
