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
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"syscall"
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

	// sharesGroup leaves the worker in this process's group, so that it has the terminal too.
	sharesGroup bool
	// forwardOnly leaves it to the worker what each signal means.
	forwardOnly bool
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
	s.reaper, err = NewFamily()
	if err != nil {
		return nil, err
	}
	var guardEnd, lifelineEnd *os.File
	s.guard, guardEnd, err = newGuardPipe()
	if err != nil {
		return nil, err
	}
	defer guardEnd.Close()
	lifelineEnd, s.lifeline, err = os.Pipe()
	if err != nil {
		return nil, fmt.Errorf("open lifeline: %w", err)
	}
	defer lifelineEnd.Close()
	if err := passPipes(cmd, guardEnd, lifelineEnd); err != nil {
		return nil, err
	}
	s.worker, err = s.reaper.start(cmd, !o.sharesGroup)
	if err != nil {
		s.reaper.stopReaping() // the program goes on unsupervised, and waits for its own children
		return nil, err
	}
	time.AfterFunc(time.Second, footprint.Wait) // it triggers a garbage collection, which would slow the worker's start
	s.Log.Info(WorkerStarted, "worker", s.worker.PID, "supervisor", os.Getpid())
	return s, nil
}

const (
	// checkInterval bounds how late a passed deadline is noticed after the machine was suspended: Go's timers stand
	// still meanwhile, the deadline doesn't.
	checkInterval = 250 * time.Millisecond
	// A supervisor gives back the memory that it doesn't need so often: its start takes some, and so does each look at
	// etcd's members.
	shrinkInterval = 10 * time.Second
	// forceStopTimeout is how long a worker may take to stop everything after a second signal.
	forceStopTimeout = 5 * time.Second
	// revokeTimeout bounds the wish to be quick: what is not revoked by then expires with its TTL.
	revokeTimeout = 3 * time.Second
	// frozenThreshold is how old a worker's last renewal must be at its end for the worker to count as frozen since.
	frozenThreshold = time.Second
	// unkillableTimeout is how long after SIGKILL a remaining process is reported.
	unkillableTimeout = 3 * time.Second
)

// Lines of the supervisor's log that "drm dev" reads.
const (
	WorkerStarted = "worker started"
	WorkerEnded   = "worker ended"
)

// supervisor watches one worker. It holds no resource and knows nothing of them: it ends the worker when its trust is
// over, and when the worker is gone, with everything that it started, gives its leases back at once.
type supervisor struct {
	Options
	clock    func() cluster.Instant
	reaper   *Family
	worker   *Child
	guard    *guardReader
	stores   storeSet
	lifeline *os.File   // the writing end
	logQueue logs.Queue // under Log

	pendingSignals []os.Signal // came before the worker could take them
	stopRequests   int         // how often the worker was asked to end
	fenced         bool        // it was killed because its deadline had passed
}

// watch returns the exit code once the worker has ended, nothing that it started is left and its leases are revoked.
func (s *supervisor) watch() (code int, status syscall.WaitStatus) {
	defer s.logQueue.Flush()
	defer s.lifeline.Close()
	status = s.awaitExit()
	exitedAt := time.Now()
	code = ExitCode(status)
	if status.Signal() == syscall.SIGKILL {
		s.checkDeadlines() // the worker's killTimer may have been quicker than this process
		if s.fenced {
			code = Fenced
		}
	}
	survived := time.AfterFunc(unkillableTimeout, func() {
		s.warn("a process that the worker left behind can't be killed; other machines take over when the lease expires")
	})
	left := s.reaper.End()
	survived.Stop()
	level := slog.LevelInfo
	if code != 0 {
		level = slog.LevelWarn
	}
	s.Log.Log(context.Background(), level, WorkerEnded, "worker", s.worker.PID, "code", code)
	if left > 0 {
		s.Log.Warn("killed what the worker left behind", "processes", left)
	}
	for n, g := range s.guard.readLatest() {
		if len(g.Live) > 0 {
			s.revokeLeases(n, g, code, exitedAt)
		}
	}
	s.stores.close()
	return code, status
}

// awaitExit passes signals on until wait4 says that the worker has ended.
func (s *supervisor) awaitExit() syscall.WaitStatus {
	check := time.NewTimer(checkInterval)
	defer check.Stop()
	var forceKill <-chan time.Time
	lifeline := s.Lifeline
	shrink := time.NewTicker(shrinkInterval)
	defer shrink.Stop()
	for {
		select {
		case status := <-s.worker.Exited:
			return status
		case sig := <-s.Signals:
			if sig == syscall.SIGHUP {
				s.Reload()
			}
			forceKill = s.forwardSignal(sig, forceKill)
		case sig := <-s.worker.suspended:
			if sig == syscall.SIGTSTP && !s.sharesGroup { // forwarded before the worker could catch it
				s.worker.Signal(syscall.SIGCONT)
			}
		case <-lifeline:
			lifeline = nil
			s.Log.Warn("the process that started this one is gone; ending")
			// It was the cluster's etcd too. Two requests mean: at once; of one signal, two could become one.
			forceKill = s.forwardSignal(syscall.SIGTERM, s.forwardSignal(syscall.SIGINT, forceKill))
		case <-shrink.C:
			footprint.Shrink()
		case <-forceKill:
			s.worker.Signal(syscall.SIGKILL)
			s.Log.Error("worker did not end; killed it", "worker", s.worker.PID)
		case <-check.C:
			check.Reset(s.checkDeadlines())
		}
	}
}

// forwardSignal gives a signal to the worker; from the second request to end on, it has a few seconds. A process that has
// only just begun would die of any signal, so they wait until the worker has said its first word.
func (s *supervisor) forwardSignal(sig os.Signal, forceKill <-chan time.Time) <-chan time.Time {
	if s.forwardOnly {
		s.worker.Signal(sig)
		return nil
	}
	if s.guard.readLatest(); s.guard.hasReport {
		s.worker.Signal(sig)
	} else {
		s.pendingSignals = append(s.pendingSignals, sig)
	}
	if sig == syscall.SIGHUP {
		return forceKill
	}
	s.stopRequests++
	if s.stopRequests == 2 {
		return time.After(forceStopTimeout)
	}
	return forceKill
}

// checkDeadlines kills a worker whose deadline has passed, however stopped or stuck it is, and returns when to look again.
func (s *supervisor) checkDeadlines() time.Duration {
	nodes := s.guard.readLatest()
	if s.guard.hasReport {
		for _, sig := range s.pendingSignals {
			s.worker.Signal(sig)
		}
		s.pendingSignals = nil
	}
	left := checkInterval
	for n, g := range nodes {
		if g.configComplete && s.Store == nil {
			s.stores.connect(n, g.etcdConfig, s.Log)
		}
		if g.Deadline != 0 {
			left = min(left, g.Deadline.Sub(s.clock()))
		}
	}
	if left > 0 {
		return left
	}
	s.worker.Signal(syscall.SIGKILL) // before a word is said of it: whoever reads the log may have stopped too
	if !s.fenced {
		s.fenced = true
		log := s.Log
		if s.sharesGroup { // a library program
			log = log.With("hint", "it was paused, or a function took longer than Options.StopTimeout to return")
		}
		log.Error("worker did not renew its leases in time; killed it", "worker", s.worker.PID, "late", -left)
	}
	return checkInterval
}

// revokeLeases has others take over what a node held.
func (s *supervisor) revokeLeases(n int, g *nodeState, code int, exitedAt time.Time) {
	ctx, cancel := context.WithTimeout(context.Background(), revokeTimeout)
	defer cancel()
	ids, store := g.Leases(), s.Store
	if store == nil {
		if g.configComplete {
			s.stores.connect(n, g.etcdConfig, s.Log)
		}
		if store = s.stores.get(n); store == nil {
			s.Log.Warn("etcd can't be reached from here as the worker reached it; its leases expire with their TTL", "leases", len(ids))
			return
		}
	}
	if err := cluster.EndTerm(ctx, store, g.Guarded, HowEnded(code), s.sinceLastRun(g, exitedAt)); err != nil {
		s.Log.Error("revoke leases; those left expire with their TTL", "leases", len(ids), "err", err)
		return
	}
	s.Log.Info("gave leases back", "leases", len(ids), "took", time.Since(exitedAt))
}

// sinceLastRun returns how long ago the runners of a worker were last known to run: when the worker ended, or at its
// last renewal if it was frozen or cut off before.
func (s *supervisor) sinceLastRun(g *nodeState, ended time.Time) time.Duration {
	sinceExit, sinceRenewal := time.Since(ended), s.clock().Sub(g.Renewed)
	if g.Renewed != 0 && sinceRenewal > sinceExit+frozenThreshold {
		return sinceRenewal
	}
	return sinceExit
}

// storeSet are the supervisor's own connections to etcd, one for each node of the worker. They are opened as soon as the
// worker says how, so that once it is dead, only the write is left to do.
type storeSet map[int]*lease.Store

// connect opens the way of a node, once.
func (s *storeSet) connect(n int, reach []byte, log *slog.Logger) {
	if _, tried := (*s)[n]; tried {
		return
	}
	if *s == nil {
		*s = storeSet{}
	}
	(*s)[n] = nil
	var r Reach
	err := json.Unmarshal(reach, &r)
	if err == nil {
		var cfg lease.Config
		if cfg, err = r.leaseConfig(); err == nil {
			cfg.Log = log
			(*s)[n], err = lease.Open(cfg)
		}
	}
	if err != nil {
		log.Warn("a crash of this program will cost the others a TTL: its supervisor can't reach etcd", "err", err)
		return
	}
	store := (*s)[n]
	go func() { _, _ = store.Revision(context.Background()) }() // connects in advance; an error shows again when it matters
}

// get returns the way of a node, nil if there is none.
func (s storeSet) get(n int) cluster.Store {
	if store := s[n]; store != nil {
		return store
	}
	return nil
}

func (s storeSet) close() {
	for _, store := range s {
		if store != nil {
			_ = store.Close()
		}
	}
}
