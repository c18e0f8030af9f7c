package drm

import (
	"context"
	"errors"
	"fmt"

	"github.com/drm-cluster/drm/cluster"
)

// Lock runs f while no other process, and no other caller in this one, runs one under the same name, and returns the
// error of f. It waits for its turn until ctx ends, also through an outage of etcd; callers are served in the order in
// which they queued. Run need not go on.
//
// epoch grows from holder to holder: use it as a fencing token. The ctx of f also ends when the lock is lost:
// when etcd can't be reached for too long, the lock's key is deleted, or the node is closed. Its own Err,
// though not that of a context derived from it, asks the clock, so that a process which was paused notices at once.
// Lock then returns ErrFenced. f has a second to return; if it is still running when another process may get the lock,
// this process is ended with code 70.
//
// The lock is released after f has returned or panicked. f must not ask for the same lock again: it would wait for
// itself.
func (n *Node) Lock(ctx context.Context, name string, f func(ctx context.Context, epoch int64) error) error {
	if err := cluster.CheckID(name); err != nil {
		return fmt.Errorf("lock: name: %w", err)
	}
	sandbox := n.core().Sandbox()
	defer sandbox.Checkpoint(ctx)
	called := false
	err := n.core().Locker().Lock(ctx, name, func(held context.Context, epoch int64) error {
		called = true
		ctx, cancel := context.WithCancelCause(ctx)
		defer cancel(nil)
		defer context.AfterFunc(held, func() { cancel(ErrFenced) })()
		switch err := sandbox.Call(lockContext{ctx, held, cancel}, func(ctx context.Context) error { return f(ctx, epoch) }); {
		case held.Err() == nil:
			return err
		case err == nil, err == context.Canceled, err == ErrFenced: //nolint:errorlint // a wrapped one has more to say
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

// Err asks the clock whether the lock is still held.
func (c lockContext) Err() error {
	if c.Context.Err() == nil && c.held.Err() != nil {
		c.cancel(ErrFenced)
	}
	return c.Context.Err()
}
