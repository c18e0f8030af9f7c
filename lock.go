package drm

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/control"
	scheduling "github.com/drm-cluster/drm/internal/node/schedule"
)

// ErrLocked means that a lock is already held. Test for it with [errors.Is]; the error's text names the holder.
var ErrLocked = cluster.ErrLocked

// Lock acquires the cluster-wide lock name, calls f, and returns the error of f. The lock is released after f has
// returned or panicked. It excludes other goroutines of this process too. Lock does not need [Node.Run].
//
// Callers get the lock in the order in which they queued. Lock waits until ctx ends, also through an etcd outage, and
// then returns an error that matches the cause of ctx. If the holder is known, the error names it and also matches
// [ErrLocked].
//
// epoch increases from holder to holder: use it as a fencing token.
//
// The context of f ends with ctx, and when the lock is lost: etcd is unreachable for too long, the lock's key is
// deleted, or the node is closed. After a loss, f must return within [Options.StopTimeout], and Lock returns
// [ErrFenced]. If f is still running when another process may get the lock, this process exits with code 70. The
// context's Err method checks the clock, so a process that was paused notices a loss immediately. Derived contexts end
// a moment later.
//
// Locks are not reentrant. While f runs, Lock, TryLock and Cron fail immediately with [ErrLocked] if they are called on
// the same Node, with the same name, and with a context derived from that of f.
func (n *Node) Lock(ctx context.Context, name string, f func(ctx context.Context, epoch int64) error) error {
	return n.runLocked(ctx, n.core().Locker().Lock, name, f)
}

// TryLock is like [Node.Lock], but does not wait for a holder: it returns [ErrLocked] immediately, without calling f.
// The error names the holder. A process that crashes remains the holder until its lease ends.
//
// If etcd is unreachable, TryLock returns a different error within five seconds, except while
// [Options.WaitForEtcd] has it wait for the first answer.
func (n *Node) TryLock(ctx context.Context, name string, f func(ctx context.Context, epoch int64) error) error {
	return n.runLocked(ctx, n.core().Locker().TryLock, name, f)
}

type lockedFunc = func(ctx context.Context, epoch int64) error

// runLocked calls f under the lock name. acquire is the Lock or TryLock method of the node's Locker.
func (n *Node) runLocked(ctx context.Context, acquire func(context.Context, string, lockedFunc) error, name string, f lockedFunc) error {
	if err := cluster.CheckID(name); err != nil {
		return fmt.Errorf("lock: name: %w", err)
	}
	sandbox := n.core().Sandbox()
	defer sandbox.Checkpoint(ctx)
	if n.core().Control().EnclosingLock(ctx, name) != nil {
		return fmt.Errorf("lock %s: already %w by this caller on %s; nested locks need different names", name, ErrLocked, n.ID())
	}
	if err := n.core().AwaitEtcd(ctx); err != nil {
		return fmt.Errorf("lock %s: %w", name, err)
	}
	called := false
	err := acquire(ctx, name, func(held context.Context, epoch int64) error {
		called = true
		ctx, unmark := n.core().Control().MarkLocked(ctx, name, &control.HeldLock{Held: held, Epoch: epoch})
		defer unmark()
		ctx, cancel := context.WithCancelCause(ctx)
		defer cancel(nil)
		defer context.AfterFunc(held, func() { cancel(ErrFenced) })()
		switch err := sandbox.Call(lockContext{ctx, held, cancel}, func(ctx context.Context) error { return f(ctx, epoch) }); {
		case held.Err() == nil:
			return err
		case err == nil, err == context.Canceled, err == ErrFenced: //nolint:errorlint // a wrapped error has more detail
			return fmt.Errorf("lock %s: %w (%s)", name, ErrFenced, context.Cause(held).Error())
		default:
			return fmt.Errorf("lock %s: %w; %w", name, ErrFenced, err)
		}
	})
	switch {
	case called:
		return err
	case errors.Is(err, cluster.ErrLockerClosed):
		err = ErrClosed
	}
	return fmt.Errorf("lock %s: %w", name, err)
}

// lockContext is the context of a lock's function.
type lockContext struct {
	context.Context
	held   context.Context
	cancel context.CancelCauseFunc
}

// Err checks the lock's lease against the clock.
func (c lockContext) Err() error {
	if c.Context.Err() == nil && c.held.Err() != nil {
		c.cancel(ErrFenced)
	}
	return c.Context.Err()
}

// Cron calls f once for each scheduled time, in one of the processes that call Cron with the same name. due is the
// scheduled time, in the schedule's time zone. Cron does not need [Node.Run].
//
// schedule has one of these forms:
//
//	30 2 * * mon-fri                  minute, hour, day, month and weekday, as in crontab
//	@daily                            also @hourly, @weekly, @monthly and @yearly
//	@every 90s                        whole seconds, counted from 1970
//	CRON_TZ=Europe/Berlin 0 9 * * *   in that time zone instead of UTC
//
// A time that daylight saving skips runs when the clock jumps, and a time that it repeats runs the first time. A
// schedule whose hour begins with * follows real time. On machines without a time zone database, import time/tzdata.
//
// Each time is recorded in etcd before f is called, so a run that fails, panics or dies with its process is not
// repeated. Failures are logged, and "drm get locks" shows the last result. If times were missed, because all processes
// were down or a run took too long, the newest runs immediately and the others never. The very first start of a
// schedule runs no past time.
//
// f runs under the lock name, so runs never overlap. The rules of [Node.Lock] apply to f and its context.
//
// Cron continues through failed runs and etcd outages. It returns nil when ctx ends, or [ErrClosed] when the node is
// closed, in both cases after f has returned. It fails immediately if schedule is invalid or never fires, or if etcd
// refuses the first requests.
func (n *Node) Cron(ctx context.Context, name, schedule string, f func(ctx context.Context, due time.Time) error) error {
	if err := cluster.CheckID(name); err != nil {
		return fmt.Errorf("cron: name: %w", err)
	}
	expression, err := scheduling.Parse(schedule)
	if err != nil {
		return fmt.Errorf("cron %s: %w", name, err)
	}
	if f == nil {
		return fmt.Errorf("cron %s: the function is nil", name)
	}
	if err := n.core().RunSchedule(ctx, scheduling.Job{Name: name, Expression: expression, Func: f, Lock: n.Lock}); err != nil {
		return fmt.Errorf("cron %s: %w", name, err)
	}
	return nil
}
