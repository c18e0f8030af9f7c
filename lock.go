package drm

import (
	"context"
	"errors"
	"fmt"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/control"
)

// ErrLocked means that a lock is already held. Test for it with [errors.Is]; the error's text names the holder.
var ErrLocked = cluster.ErrLocked

// Lock acquires the cluster-wide lock name, calls f, and returns the error of f. The lock is released after f has
// returned or panicked. It excludes other goroutines of this process too. Lock does not need [Node.Run].
//
// Callers get the lock in the order in which they queued. Lock waits until ctx ends, also through an etcd outage, and
// then returns an error that matches the cause of ctx. If the call was queued behind another, the error also matches
// [ErrLocked], and names the holder if that is known.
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

// LockEpoch returns the fencing token of the lock name, given the context of the function that holds it. The function
// of [Node.Cron] gets its run's token this way, with the schedule's name. For any other context, LockEpoch returns 0.
func (n *Node) LockEpoch(ctx context.Context, name string) int64 {
	if lock := n.core().Control().EnclosingLock(ctx, name); lock != nil {
		return lock.Epoch
	}
	return 0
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
