//go:build unix

// Package supervise runs a node in a worker process, under a supervisor process. When the worker dies, the supervisor
// ends its term immediately, so that failover does not wait for the TTL of its leases. When the worker hangs past its
// trust deadline, the supervisor kills it.
//
//	supervisor ──── starts ────▶ worker
//	     ▲                          │
//	     ├── report pipe: the worker's leases, their trust deadline, the etcd configuration
//	     └── crash pipe: the runtime's report of a crash, which may name a resource
//	     lifeline: a pipe that closes when the supervisor exits for any reason
//
// A worker starts and stops external programs with Commands.
package supervise

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"math"
	"os"
	"os/exec"
	"syscall"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/footprint"
	"github.com/drm-cluster/drm/internal/node/crash"
	"github.com/drm-cluster/drm/internal/node/logs"
	"github.com/drm-cluster/drm/lease"
)

// Descriptors under which a worker that Run has started inherits its pipes.
const (
	ReportFD   = 3
	LifelineFD = 4
	CrashFD    = 5
)

const (
	// ExitFenced is the exit code of a process that was terminated because its trust deadline passed.
	ExitFenced = 70
	// ExitCrashed is the exit code after a crash, as a shell reports it for a process that has aborted.
	ExitCrashed = 128 + int(syscall.SIGABRT)
	// exitByRuntime is the code with which Go's runtime ends a crashed process. It also means a usage error, after which
	// service managers don't restart drm.
	exitByRuntime = 2
)

// Options configures a supervisor. Log and Signals are required.
type Options struct {
	Log     *slog.Logger
	Signals <-chan os.Signal // forwarded to the worker
	// Store is used to end the worker's term. If it is nil, the supervisor connects with the configuration that
	// the worker sends.
	Store cluster.Store
	// Reload, if not nil, is called on SIGHUP.
	Reload func()
	// Lifeline, if not nil, is closed when the supervisor's parent has exited. The supervisor then stops the worker.
	Lifeline <-chan struct{}

	// sharesGroup keeps the worker in this process's group, so that it can use the terminal.
	sharesGroup bool
	// forwardOnly forwards each signal immediately, without killing the worker after a second stop request.
	forwardOnly bool
	// isCrash reports whether a worker that has exited with exitByRuntime counts as crashed, given the runtime's report.
	isCrash func(report string) bool
	// warn reports a problem that must be visible even without a log. The default is Log.Error.
	warn func(string)
	// rereadLogin, if not nil, serves the connections that the supervisor opens with the worker's configuration.
	rereadLogin LoginReader
}

// LoginReader is a lease.Config.RereadLogin.
type LoginReader = func() (user, password string, err error)

// Run starts cmd as a worker and supervises it. It returns the exit code after the worker and all of its descendants
// have exited and its leases are released. The worker inherits its pipes as ReportFD, LifelineFD and CrashFD.
//
// The caller must have validated the worker's settings, because Run takes the worker's code 2 for a crash, and returns
// ExitCrashed. A crash of this process ends it with SIGABRT.
func Run(cmd *exec.Cmd, o Options) (code int, err error) {
	o.isCrash = func(string) bool { return true } // a crash during startup leaves no report
	s, err := startWorker(cmd, o, func(cmd *exec.Cmd, pipes ...*os.File) error {
		cmd.ExtraFiles = pipes
		return nil
	})
	if err != nil {
		return 0, err
	}
	abortOnCrash()
	code, _ = s.watch()
	return code, nil
}

// startWorker starts cmd, after passPipes has arranged for it to inherit the worker's ends of the report pipe,
// the lifeline and the crash pipe, in that order.
func startWorker(cmd *exec.Cmd, o Options, passPipes func(cmd *exec.Cmd, pipes ...*os.File) error) (_ *supervisor, err error) {
	s := &supervisor{Options: o, clock: lease.Boottime, logQueue: logs.NewQueue(o.Log.Handler())}
	s.Log = slog.New(s.logQueue)
	if s.warn == nil {
		s.warn = func(problem string) { s.Log.Error(problem) }
	}
	if s.Reload == nil {
		s.Reload = func() {}
	}
	s.reaper, err = NewReaper()
	if err != nil {
		return nil, err
	}
	var reportEnd, lifelineEnd, crashEnd *os.File
	s.reportPipe, reportEnd, err = newReportPipe()
	if err != nil {
		return nil, err
	}
	defer reportEnd.Close()
	lifelineEnd, s.lifeline, err = os.Pipe()
	if err != nil {
		return nil, fmt.Errorf("open lifeline: %w", err)
	}
	defer lifelineEnd.Close()
	s.crashPipe, crashEnd, err = os.Pipe()
	if err != nil {
		return nil, fmt.Errorf("open pipe for crashes: %w", err)
	}
	defer crashEnd.Close()
	if err := passPipes(cmd, reportEnd, lifelineEnd, crashEnd); err != nil {
		return nil, err
	}
	s.worker, err = s.reaper.start(cmd, !o.sharesGroup)
	if err != nil {
		s.reaper.stopReaping() // the program continues unsupervised, and waits for its own children
		return nil, err
	}
	time.AfterFunc(time.Second, footprint.ConfigureIdle) // delayed, because its garbage collection would slow the worker's start
	s.Log.Info(WorkerStarted, "worker", s.worker.PID, "supervisor", os.Getpid())
	return s, nil
}

const (
	// checkInterval limits how late an expired deadline is noticed after the machine was suspended. Go's timers stand
	// still during a suspend, but the deadline's clock does not.
	checkInterval = 250 * time.Millisecond
	// A supervisor returns unused memory to the system after firstShrinkDelay, and then every shrinkInterval. Startup and
	// each poll of etcd's members allocate some.
	firstShrinkDelay, shrinkInterval = 10 * time.Second, time.Minute
	// forceStopTimeout is how long a worker may take to exit after a second stop request before it is killed.
	forceStopTimeout = 5 * time.Second
	// endTermTimeout limits the attempt to end the worker's term. After it, the leases expire with their TTL.
	endTermTimeout = 3 * time.Second
	// frozenThreshold is how long before its exit a worker's last renewal must have been for the worker to count as
	// frozen since that renewal.
	frozenThreshold = time.Second
	// unkillableTimeout is how long after SIGKILL a remaining process is reported.
	unkillableTimeout = 3 * time.Second
)

// Log messages of the supervisor that "drm dev" parses.
const (
	WorkerStarted = "worker started"
	WorkerEnded   = "worker ended"
)

// supervisor watches one worker, and doesn't follow its resources. It kills the worker when its trust deadline passes.
// When the worker and all of its descendants have exited, it ends the worker's term.
type supervisor struct {
	Options
	clock      func() cluster.Instant
	reaper     *Reaper
	worker     *Child
	reportPipe *reportReader
	stores     storeSet
	lifeline   *os.File   // the write end
	crashPipe  *os.File   // the read end
	logQueue   logs.Queue // the handler of Log

	pendingSignals []os.Signal // received before the worker could handle signals
	stopRequests   int         // signals received, other than SIGHUP
	fenced         bool        // the worker was killed because its deadline had passed
	activity       activity
	cause          *crash.Cause // the resource that has crashed the worker, or nil
}

// watch waits for the worker to exit, kills its remaining descendants, and ends its term. It returns the
// supervisor's exit code and the worker's status.
func (s *supervisor) watch() (code int, status syscall.WaitStatus) {
	defer s.logQueue.Flush()
	defer s.lifeline.Close()
	defer s.crashPipe.Close()
	status = s.awaitExit()
	exitedAt := time.Now()
	code = ExitCode(status)
	report := s.readCrashReport()
	if code == exitByRuntime && s.isCrash(report) {
		code = ExitCrashed
	}
	if status.Signal() == syscall.SIGKILL {
		s.checkDeadlines() // sets s.fenced if the worker's own killTimer fired first
		if s.fenced {
			code = ExitFenced
		}
	}
	survived := time.AfterFunc(unkillableTimeout, func() {
		s.warn("a process that the worker left behind can't be killed; other machines take over when the lease expires")
	})
	left := s.reaper.KillAll()
	survived.Stop()
	level := slog.LevelInfo
	if code != 0 {
		level = slog.LevelWarn
	}
	s.Log.Log(context.Background(), level, WorkerEnded, "worker", s.worker.PID, "code", code)
	if c, found := crash.FindCause(report); found {
		s.cause = &c
		s.Log.Error("a goroutine of a resource crashed the worker", "kind", c.Key.Kind, "resource", c.Key.ID, "err", c.What)
	}
	if left > 0 {
		s.Log.Warn("killed the worker's remaining processes", "processes", left)
	}
	for n, g := range s.reportPipe.readLatest() {
		if len(g.Live) > 0 {
			s.endTerm(n, g, code, exitedAt)
		}
	}
	s.stores.close()
	return code, status
}

// awaitExit forwards signals and checks deadlines until wait4 reports the worker's exit.
func (s *supervisor) awaitExit() syscall.WaitStatus {
	check := time.NewTimer(checkInterval)
	defer check.Stop()
	var forceKill <-chan time.Time
	lifeline := s.Lifeline
	shrink := time.NewTimer(firstShrinkDelay)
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
			s.Log.Warn("the parent process has exited; stopping")
			// The parent, drm dev, also ran the cluster's etcd, so force an immediate stop with two requests. Use
			// different signals, because two equal ones could coalesce.
			forceKill = s.forwardSignal(syscall.SIGTERM, s.forwardSignal(syscall.SIGINT, forceKill))
		case <-shrink.C:
			footprint.Shrink()
			shrink.Reset(shrinkInterval)
		case <-forceKill:
			s.worker.Signal(syscall.SIGKILL)
			s.Log.Error("worker did not exit in time; killed it", "worker", s.worker.PID)
		case <-check.C:
			check.Reset(s.checkDeadlines())
		}
	}
}

// forwardSignal sends sig to the worker, and returns the timer channel on which the worker is to be killed: a new one
// at the second stop request, and otherwise forceKill. Signals are queued until the worker's first report, because they
// would kill a worker that has not installed its handlers.
func (s *supervisor) forwardSignal(sig os.Signal, forceKill <-chan time.Time) <-chan time.Time {
	if s.forwardOnly {
		s.worker.Signal(sig)
		return nil
	}
	if s.reportPipe.readLatest(); s.reportPipe.hasReport {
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

// checkDeadlines reads the worker's reports and kills the worker if a trust deadline has passed. It also delivers
// queued signals and opens etcd connections. It returns the delay until the next check.
func (s *supervisor) checkDeadlines() time.Duration {
	nodes := s.reportPipe.readLatest()
	if s.reportPipe.hasReport {
		for _, sig := range s.pendingSignals {
			s.worker.Signal(sig)
		}
		s.pendingSignals = nil
	}
	left := time.Duration(math.MaxInt64)
	for n, g := range nodes {
		if g.configComplete && s.Store == nil {
			s.stores.connect(n, g.etcdConfig, s.Options)
		}
		if g.Deadline != 0 {
			left = min(left, g.Deadline.Sub(s.clock()))
		}
	}
	if left > 0 {
		s.activity.takeSample(s.worker.PID, left)
		return min(left, checkInterval)
	}
	s.worker.Signal(syscall.SIGKILL) // kill before logging, because the log may be blocked too
	if !s.fenced {
		s.fenced = true
		log := s.Log
		if s.activity.lackedCPU() {
			log = log.With("hint", logs.LacksCPU+", or a function computes without returning; "+logs.CPURemedy)
		} else if s.sharesGroup { // a library program
			log = log.With("hint", "it was paused, or a function took longer than Options.StopTimeout to return")
		}
		log.Error("worker did not renew its leases in time; killed it", "worker", s.worker.PID, "late", -left)
	}
	return checkInterval
}

// endTerm ends the term of the worker's node n in etcd, so that other nodes take over its resources immediately.
// It marks the term as over, and revokes the leases only if it can't. If both fail, the leases expire with their TTL.
func (s *supervisor) endTerm(n int, g *nodeState, code int, exitedAt time.Time) {
	ctx, cancel := context.WithTimeout(context.Background(), endTermTimeout)
	defer cancel()
	ids, store := g.Leases(), s.Store
	if store == nil {
		if g.configComplete {
			s.stores.connect(n, g.etcdConfig, s.Options)
		}
		if store = s.stores.get(n); store == nil {
			s.Log.Warn("the supervisor has no connection to etcd; the worker's leases expire with their TTL", "leases", len(ids))
			return
		}
	}
	how := DescribeExit(code)
	if s.cause != nil {
		how = "its worker was crashed by a goroutine of " + s.cause.Key.String()
		s.recordCrash(store, g.Term, *s.cause)
	}
	if err := cluster.EndTerm(ctx, store, g.LeaseReport, how, s.sinceLastRun(g, exitedAt)); err != nil {
		s.Log.Error("revoke leases; those left expire with their TTL", "leases", len(ids), "err", err)
		return
	}
	s.Log.Info("released the worker's leases", "leases", len(ids), "took", time.Since(exitedAt))
}

// sinceLastRun returns the time since the worker's runners were last known to be running. That was at the worker's
// exit, or at its last renewal if it was frozen or cut off before.
func (s *supervisor) sinceLastRun(g *nodeState, ended time.Time) time.Duration {
	sinceExit, sinceRenewal := time.Since(ended), s.clock().Sub(g.Renewed)
	if g.Renewed != 0 && sinceRenewal > sinceExit+frozenThreshold {
		return sinceRenewal
	}
	return sinceExit
}

// storeSet holds the supervisor's etcd connections, one for each node of the worker. Each is opened as soon as its
// configuration arrives, so that only one write remains to be done when the worker dies.
type storeSet map[int]*lease.Store

// connect opens the connection for node n from its encoded configuration. It makes only one attempt per node, and logs
// a failure.
func (s *storeSet) connect(n int, reach []byte, o Options) {
	if _, tried := (*s)[n]; tried {
		return
	}
	if *s == nil {
		*s = storeSet{}
	}
	(*s)[n] = nil
	var r EtcdConfig
	err := json.Unmarshal(reach, &r)
	if err == nil {
		var cfg lease.Config
		if cfg, err = r.leaseConfig(); err == nil {
			cfg.Log, cfg.RereadLogin = o.Log, o.rereadLogin
			(*s)[n], err = lease.Open(cfg)
		}
	}
	if err != nil {
		o.Log.Warn("failover after a crash will wait for the TTL: the supervisor can't connect to etcd", "err", err)
		return
	}
	store := (*s)[n]
	// connects in advance; an error will recur when the store is used
	go func() { _, _ = store.Revision(context.Background()) }()
}

// get returns the connection for node n, or nil if there is none.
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
