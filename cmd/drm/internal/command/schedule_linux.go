package command

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/drm-cluster/drm"
	"github.com/drm-cluster/drm/internal/control/cron"
	"github.com/drm-cluster/drm/internal/node/schedule"
	"github.com/drm-cluster/drm/internal/node/supervise"
)

// runSchedule runs the command at the times of e.Schedule, until a signal ends it.
func (e *Exec) runSchedule() error {
	n := e.node
	job := n.NewJob(e.Name)
	job.Expression, job.MaxDelay, job.FinishTimeout = e.Schedule, cmp.Or(e.Wait, time.Second), e.FinishTimeout
	job.Func, job.Lock = e.runScheduled, (*drm.Node)(n).Lock
	job.Check = func() error { return Check(e.Argv[0]) }
	warnOfIgnoredZone(job.Log, e.Schedule)
	return n.RunSchedule(e.waiting, job)
}

// warnOfIgnoredZone logs a time zone in the environment that cron would apply to expression, and drm doesn't.
func warnOfIgnoredZone(log *slog.Logger, expression *cron.Expression) {
	variable := "CRON_TZ"
	if os.Getenv(variable) == "" {
		variable = "TZ"
	}
	zone := strings.TrimPrefix(os.Getenv(variable), ":")
	if expression.LacksZone() && !slices.Contains([]string{"", "UTC", "UTC0", "Etc/UTC"}, zone) {
		log.Warn("the schedule's times are in UTC, although "+variable+" is set; begin the expression with CRON_TZ=ZONE", variable, zone)
	}
}

// runOnce runs the command if this is the first call of its period, and records the run. A machine without the command
// leaves the period to the others.
func (e *Exec) runOnce(deadline time.Time) (result error) {
	job, once := e.node.NewJob(e.Name), schedule.Once{Period: e.OnceIn, Began: e.Began, Warn: e.Warn}
	job.Log = slog.New(slog.DiscardHandler) // the exit code tells the result, and cron mails every line
	if err := Check(e.Argv[0]); err != nil {
		_ = job.MissOnce(e.waiting, once, err) // the exit code reports it too
		return err
	}
	if err := e.node.AwaitEtcd(e.waiting); err != nil {
		return err
	}
	once.Wait = time.Until(deadline)
	job.Lock = func(_ context.Context, _ string, f func(context.Context, int64) error) error {
		return e.runLocked(deadline, f)
	}
	job.Func = func(ctx context.Context, _ time.Time) (*int, error) {
		result = e.runCommand(ctx)
		return e.describeRun(result)
	}
	if err := job.RunOnce(e.waiting, once); err != nil {
		return err
	}
	return result
}

// runScheduled runs the command for the scheduled time due. Ctrl-C during the run stops the schedule.
func (e *Exec) runScheduled(ctx context.Context, due time.Time) (exitCode *int, err error) {
	err = e.runCommand(ctx, "DRM_SCHEDULED="+due.Format(time.RFC3339))
	if errors.Is(err, ExitError(syscall.SIGINT)) && e.terminal.InForeground() { // Ctrl-C, while the run had the terminal
		e.cancelWait(SignalError(syscall.SIGINT))
	}
	return e.describeRun(err)
}

// describeRun converts the result of runCommand to that of a schedule.Job's Func. A command that drm has stopped counts
// as interrupted even if it exits with 0, as many do on SIGTERM.
func (e *Exec) describeRun(err error) (exitCode *int, _ error) {
	if lost, ok := errors.AsType[*LostError](err); ok {
		return nil, fmt.Errorf("%w: %w", schedule.ErrStopped, lost)
	}
	if exit, failed := errors.AsType[ExitError](err); failed || err == nil || errors.As(err, new(LeftoverError)) {
		exitCode = new(supervise.ExitCode(syscall.WaitStatus(exit)))
	}
	// A SIGTERM reaches a running command only through e.stopping. The other termination signals are forwarded.
	undisturbed := e.waiting.Err() == nil || exitCode != nil && errors.Is(context.Cause(e.waiting), SignalError(syscall.SIGTERM))
	if e.stopping.Err() != nil || err != nil && !undisturbed {
		return exitCode, fmt.Errorf("%w by the shutdown of its process", schedule.ErrStopped)
	}
	return exitCode, err
}
