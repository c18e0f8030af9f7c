package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/drm-cluster/drm"
	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/cmd/drm/internal/command"
	"github.com/drm-cluster/drm/internal/node"
	"github.com/drm-cluster/drm/internal/node/logs"
	"github.com/drm-cluster/drm/internal/node/schedule"
	"github.com/drm-cluster/drm/internal/node/supervise"
	"github.com/drm-cluster/drm/lease"
)

// runExec is the entry point of both processes of drm exec. The supervisor starts the same command line again as its
// worker.
func runExec(p process, s *execSettings) error {
	reportPipe, gone, err := supervise.OpenWorker()
	switch {
	case err != nil:
		return withExitCode(exitError, err)
	case reportPipe != nil:
		return runExecWorker(p, s, reportPipe, gone)
	}
	if s.onceIn == 0 { // with --once-in, the worker checks the command, and records the error
		if err := command.Check(s.argv[0]); err != nil {
			return classifyExecError(err, lease.Config{})
		}
	}
	terminal, interrupts := command.OpenTerminal(os.Getpid()), make(chan os.Signal, 1)
	signal.Notify(interrupts, syscall.SIGINT)
	foreground := terminal.InForeground()
	code, status, err := supervise.Wrap(p.signals, p.ignored, p.printLine, s.newLoginSource().readLogin)
	if foreground {
		terminal.Reclaim() // a killed worker cannot do this itself
	}
	if code == 128+int(syscall.SIGINT) && len(interrupts) > 0 && terminal.SharedWithParent() {
		// after Ctrl-C, a shell continues its script or loop unless the child died of SIGINT
		supervise.ExitBySignal(syscall.SIGINT)
	}
	switch {
	case err != nil:
		return withExitCode(exitError, err)
	case status.Signal() != syscall.SIGKILL:
		return &codedError{code: code}
	case code == exitFenced:
		return withExitCode(code, &command.LostError{Name: s.name, Cause: cluster.ErrTrustEnded})
	}
	return withExitCode(code, errors.New("the worker process was killed, and any running command with it"))
}

// runExecWorker acquires the lock and runs the command.
func runExecWorker(p process, s *execSettings, reportPipe *supervise.Pipe, gone <-chan struct{}) error {
	level := slog.LevelError // cron mails every line
	if s.schedule != nil {
		level = slog.LevelInfo
	}
	handler := logs.NewQueue(logs.New(p.stderr, "text", level))
	defer handler.Flush()
	logs.CaptureLibraries(handler)
	log := slog.New(handler)
	s.warnOfIgnoredVariables(log)
	commands, err := supervise.NewCommands(s.grace, log)
	if err != nil {
		return withExitCode(exitError, err)
	}
	e := &command.Exec{
		Name: s.name, Argv: s.argv, Wait: time.Duration(s.wait), OnceIn: s.onceIn, Schedule: s.schedule, FinishTimeout: s.finishTimeout,
		Began: time.Now(), Commands: commands, Ignored: p.ignored, Warn: p.printLine,
	}
	e.CatchSignals(p.signals, gone)
	cfg, err := s.etcdConfig(log)
	if err != nil {
		return withExitCode(exitConfig, err)
	}
	cfg.TendEvery = memberPollInterval
	n, err := node.Open(context.Background(), node.Config{
		Self: cluster.Node{ID: s.node}, Etcd: cfg, TTL: s.ttl, Log: log,
		WaitForEtcd: newWaitPolicy(cfg, s.etcdWait), SkipCheck: true, WarnOfServer: p.printLine,
		NewLeaseReporter: func(log *slog.Logger) func(cluster.LeaseReport) {
			return commands.WrapLeaseReporter(reportPipe.NewLeaseReporter(cfg, nil, log))
		},
	})
	if err != nil {
		return withExitCode(exitConfig, err)
	}
	defer n.Close()
	err = e.Run(n, func(ctx context.Context) error { return awaitRefusedLogin(ctx, n.Etcd().Trouble) })
	if errors.Is(err, schedule.ErrNotChosen) {
		return &codedError{code: s.skipExitCode}
	}
	return classifyExecError(err, cfg)
}

// classifyExecError maps an error of command.Exec to an exit code. The command's own exit status is passed on without a
// message.
func classifyExecError(err error, cfg lease.Config) error {
	var (
		lost     *command.LostError
		exit     command.ExitError
		leftover command.LeftoverError
		signaled command.SignalError
		start    *command.StartError
		coded    *codedError
	)
	switch {
	case errors.As(err, &lost):
		return withExitCode(exitFenced, lost)
	case errors.Is(err, drm.ErrFenced):
		return withExitCode(exitFenced, err)
	case errors.As(err, &exit):
		return &codedError{code: supervise.ExitCode(syscall.WaitStatus(exit))}
	case errors.As(err, &leftover): // its message is already printed
		return &codedError{code: exitCutOff}
	case errors.As(err, &signaled):
		return &codedError{code: 128 + int(signaled)}
	case errors.As(err, &start) && start.Missing():
		return withExitCode(exitNotFound, start)
	case start != nil:
		return withExitCode(exitCannotRun, start)
	case errors.Is(err, drm.ErrLocked):
		return withExitCode(exitNotStarted, fmt.Errorf("not started: %w", err))
	case errors.Is(err, command.ErrWaitExpired):
		return withExitCode(exitNotStarted, fmt.Errorf("not started: %w, and etcd has not reported a holder", err))
	case errors.As(err, &coded):
		return coded
	}
	return classifyConnectError(context.Background(), err, cfg)
}

// killAndSaveTimeout is the time allowed after a command's grace period for killing it and saving its last cursor.
const killAndSaveTimeout = 2 * time.Second

// runWork is the entry point of both processes of drm work.
func runWork(p process, s *settings) error {
	p.signals = command.DedupSIGTERM(p.signals)
	if s.reportFD == 0 {
		return runSupervisor(p, s)
	}
	return runWorker(p, s, (*worker).openForCommands)
}

// openForCommands opens the node of drm work, with a handler that runs the user's command.
func (w *worker) openForCommands() error {
	commands, err := supervise.NewCommands(w.command.grace, w.log)
	if err != nil {
		return err
	}
	newLeaseReporter := func(*slog.Logger) func(cluster.LeaseReport) {
		return commands.WrapLeaseReporter(w.reportPipe.NewChannel().Report)
	}
	if err := w.openNode(newLeaseReporter, w.command.grace+killAndSaveTimeout); err != nil {
		return err
	}
	if err := command.Check(w.command.argv[0]); err != nil {
		w.log.Error("every resource will fail on this node until the command can be run", "err", err)
	}
	w.onOrphaned = commands.CutGrace // killing the supervisor is meant to stop the commands too
	(*drm.Node)(w.member).Handle(w.command.name, &command.Work{
		Argv: w.command.argv, Node: w.member, Commands: commands, Leaving: w.leaving.Done(),
		RestartAlways: w.command.restartAlways, PrefixOutput: w.command.prefixOutput, Grace: w.command.grace,
	})
	w.member.DeferStart(w.command.name)
	return nil
}
