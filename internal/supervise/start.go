//go:build unix

// Package supervise lets a process watch another one, its worker, and end a node's term for it: when the worker dies,
// its leases are given back at once, and when it is stuck past its trust, it is killed.
//
//	supervisor ──── starts ────▶ worker
//	     ▲                          │
//	     └── guard pipe: which leases there are, until when they are trusted, how etcd is reached
//	     lifeline: a pipe that ends with the supervisor, however that ends
//
// A worker starts and ends foreign programs with Commands.
package supervise

import (
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/footprint"
	"github.com/drm-cluster/drm/internal/logs"
	"github.com/drm-cluster/drm/lease"
)

// The files that a worker finds its two pipes under.
const (
	GuardFD    = 3
	LifelineFD = 4
)

// Fenced is the exit code of a process that ended since its trust did.
const Fenced = 70

// Options says how a worker is to be watched. Log and Signals are required.
type Options struct {
	Log     *slog.Logger
	Signals <-chan os.Signal // to be passed on
	// Store is where leases are given back; nil: as the worker says that it reaches etcd.
	Store cluster.Store
	// Reload is called on SIGHUP; nil: nothing is.
	Reload func()
	// Lifeline is closed when whoever started this process is gone; nil: nobody minds.
	Lifeline <-chan struct{}

	// together leaves the worker in this process's group, so that it has the terminal too.
	together bool
	// transparent leaves it to the worker what each signal means.
	transparent bool
	// warn reports a problem that must be seen even without a log; default: Log.Error.
	warn func(string)
}

// Run starts a worker, and returns its exit code once it has ended, nothing that it started is left and its leases are
// revoked. The worker finds its pipes under GuardFD and LifelineFD.
func Run(cmd *exec.Cmd, o Options) (code int, err error) {
	s, err := startWorker(cmd, o, func(cmd *exec.Cmd, guard, lifeline *os.File) error {
		cmd.ExtraFiles = []*os.File{guard, lifeline}
		return nil
	})
	if err != nil {
		return 0, err
	}
	code, _ = s.watch()
	return code, nil
}

// startWorker starts cmd, after passPipes has arranged for it to inherit the worker's ends of both pipes.
func startWorker(cmd *exec.Cmd, o Options, passPipes func(cmd *exec.Cmd, guard, lifeline *os.File) error) (_ *supervisor, err error) {
	s := &supervisor{Options: o, clock: lease.Boottime, logQueue: logs.NewQueue(o.Log.Handler())}
	s.Log = slog.New(s.logQueue)
	if s.warn == nil {
		s.warn = func(problem string) { s.Log.Error(problem) }
	}
	if s.Reload == nil {
		s.Reload = func() {}
	}
	if s.family, err = NewFamily(); err != nil {
		return nil, err
	}
	var guardEnd, lifelineEnd *os.File
	if s.guard, guardEnd, err = newGuardPipe(); err != nil {
		return nil, err
	}
	defer guardEnd.Close()
	if lifelineEnd, s.lifeline, err = os.Pipe(); err != nil {
		return nil, fmt.Errorf("open lifeline: %w", err)
	}
	defer lifelineEnd.Close()
	if err := passPipes(cmd, guardEnd, lifelineEnd); err != nil {
		return nil, err
	}
	if s.worker, err = s.family.start(cmd, !o.together); err != nil {
		s.family.stopReaping() // the program goes on unsupervised, and waits for its own children
		return nil, err
	}
	time.AfterFunc(time.Second, footprint.Wait) // it triggers a garbage collection, which would slow the worker's start
	s.Log.Info(WorkerStarted, "worker", s.worker.PID, "supervisor", os.Getpid())
	return s, nil
}
