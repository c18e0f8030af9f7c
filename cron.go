package drm

import (
	"context"
	"fmt"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/control/cron"
)

// Cron calls f once for each scheduled time, in one of the processes that call Cron with the same name. due is the
// scheduled time, in the schedule's time zone. Cron does not need [Node.Run]. Beside it, call Cron in a goroutine: Run
// waits for a run in progress.
//
// schedule has one of these forms:
//
//	30 2 * * mon-fri                  minute, hour, day, month and weekday, as in crontab
//	0 0 L * *                         the last day of the month
//	0 9 * * mon#2,friL                the second Monday and the last Friday of the month; also 1#2,5L
//	@daily                            also @hourly, @weekly, @monthly and @yearly, in upper or lower case
//	@every 90s                        whole seconds, counted from 1970; also 1d12h, where a day is 24 hours
//	CRON_TZ=Europe/Berlin 0 9 * * *   in that time zone instead of UTC
//
// A time that daylight saving skips runs when the clock jumps, and a time that it repeats runs the first time. A
// schedule whose hour begins with * follows real time. On machines without a time zone database, import time/tzdata.
//
// Each time is recorded in etcd before f is called, so a run that fails, panics or dies with its process is not
// repeated. Results are logged, and [Node.Schedules] reports the last runs. If times were missed, because all processes
// were down or a run took too long, the newest runs immediately and the others are recorded as missed. A new schedule,
// or a new expression, runs no past time. A process whose ID is cordoned leaves the runs to the others, if there are
// any.
//
// f runs under the lock name, so runs never overlap. The rules of [Node.Lock] apply to f and its context, except that
// the context outlasts ctx by [Options.FinishTimeout]. If f stops early, it should return the context's error, so that
// the run is recorded as interrupted. [Node.LockEpoch] returns the run's fencing token.
//
// Cron continues through failed runs and etcd outages. It returns nil when ctx ends, or [ErrClosed] when the node is
// closed, in both cases after f has returned. It fails immediately if schedule is invalid or never fires, or if etcd
// refuses the first requests.
func (n *Node) Cron(ctx context.Context, name, schedule string, f func(ctx context.Context, due time.Time) error) error {
	if err := cluster.CheckID(name); err != nil {
		return fmt.Errorf("cron: name: %w", err)
	}
	expression, err := cron.Parse(schedule)
	if err != nil {
		return fmt.Errorf("cron %s: %w", name, err)
	}
	if f == nil {
		return fmt.Errorf("cron %s: the function is nil", name)
	}
	job := n.core().NewJob(name)
	job.Expression, job.Lock = expression, n.Lock
	job.Func = func(ctx context.Context, due time.Time) (*int, error) { return nil, f(ctx, due) }
	if err := n.core().RunSchedule(ctx, job); err != nil {
		return fmt.Errorf("cron %s: %w", name, err)
	}
	return nil
}
