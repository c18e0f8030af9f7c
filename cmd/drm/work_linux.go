package main

import (
	"log/slog"
	"time"

	"github.com/drm-cluster/drm"
	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/command"
	"github.com/drm-cluster/drm/internal/supervise"
)

// afterGrace is the time to kill a command at the end of its grace period, and to save its last cursor.
const afterGrace = 2 * time.Second

// runWork is both processes of drm work.
func runWork(p process, s *settings) error {
	p.signals = command.MergeTerms(p.signals)
	if s.guardFD == 0 {
		return runSupervisor(p, s)
	}
	return runWorker(p, s, (*worker).openForCommands)
}

// openForCommands opens the node of drm work.
func (w *worker) openForCommands() error {
	commands, err := supervise.NewCommands(w.command.grace, w.log)
	if err != nil {
		return err
	}
	newGuard := func(*slog.Logger) func(cluster.Guarded) { return commands.Guard(w.guard.Next().Tell) }
	if err := w.open(newGuard, w.command.grace+afterGrace); err != nil {
		return err
	}
	if err := command.Check(w.command.argv[0]); err != nil {
		w.log.Error("every resource will fail on this node until the command can be run", "err", err)
	}
	w.onOrphaned = commands.CutGrace // whoever kills the supervisor means the commands too
	(*drm.Node)(w.member).Handle(w.command.name, &command.Work{Argv: w.command.argv, Node: w.member, Commands: commands, Leaving: w.leaving.Done()})
	return nil
}
