package cluster

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/drm-cluster/drm/internal/times"
)

// lockLease is a lease of an attempt to take a lock.
type lockLease struct {
	*lease
	term    *lockTerm
	unwatch func() bool // keeps the loss of the lease from ending the attempt
}

// lockLeases holds the leases that an attempt's key may be on: one, or two while the key moves after an election
// (election.go). It is the context of the lock's function, and ends as soon as either lease is lost.
type lockLeases struct {
	context.Context
	cancel context.CancelCauseFunc
	leases atomic.Pointer[[]lockLease] // oldest first; written by one goroutine at a time
}

func newLockLeases(t *lockTerm, l *lease) *lockLeases {
	s := new(lockLeases)
	s.Context, s.cancel = context.WithCancelCause(context.Background())
	s.leases.Store(new([]lockLease))
	s.add(t, l)
	return s
}

func (s *lockLeases) all() []lockLease { return *s.leases.Load() }

func (s *lockLeases) newest() lockLease { return s.all()[len(s.all())-1] }

func (s *lockLeases) add(t *lockTerm, l *lease) {
	unwatch := context.AfterFunc(l.ctx, func() { s.lose(context.Cause(l.ctx)) })
	s.leases.Store(new(append(slices.Clone(s.all()), lockLease{l, t, unwatch})))
}

// lose ends the attempt and the renewal of its leases.
func (s *lockLeases) lose(cause error) {
	s.cancel(cause)
	for _, l := range s.all() {
		l.lose(cause)
	}
}

// Err checks the clock, so that a process that was paused notices the loss before the watchdog does.
func (s *lockLeases) Err() error {
	for _, l := range s.all() {
		if l.trusted(l.term.cfg.Clock(), l.term.timing.stop) {
			continue
		}
		l.lose(ErrTrustEnded)
		if cause := context.Cause(l.ctx); !errors.Is(cause, errReplaced) { // the key may have moved during this call
			s.lose(cause)
		}
	}
	return s.Context.Err()
}

// Value lets RightOf find s in derived contexts.
func (s *lockLeases) Value(key any) any {
	if key == (fenceKey{}) {
		return s
	}
	return s.Context.Value(key)
}

// enforceDeadline has the watchdog and the supervisor end the process when the trust in l ends.
func (l lockLease) enforceDeadline() {
	l.runners.Store(1)
	l.term.tellSupervisor()
}

// liftDeadlines undoes enforceDeadline, once the lock's function has returned.
func (s *lockLeases) liftDeadlines() {
	for _, l := range s.all() {
		l.runners.Store(0)
	}
}

// replaceLeases moves a holder's key to a new lease after each election, until stop is called.
func (k *Locker) replaceLeases(q *lockQueue) (stop func()) {
	ctx, cancel := context.WithCancel(q.held)
	var replacing sync.WaitGroup
	replacing.Go(func() {
		for ctx.Err() == nil {
			select {
			case <-q.held.all()[0].inherited:
			case <-ctx.Done():
			}
			for failures := 0; ctx.Err() == nil && k.replaceInheritedLease(ctx, q) != nil; failures++ {
				_ = times.Pause(ctx, leaseMoveDelay(failures)) // the loop looks at ctx
			}
		}
	})
	return func() {
		cancel()
		replacing.Wait()
	}
}

// replaceInheritedLease moves a holder's key to a new lease if its lease is inherited. After an error the lock is still
// held, and the next call continues the move.
func (k *Locker) replaceInheritedLease(ctx context.Context, q *lockQueue) error {
	held := q.held
	old := held.all()[0]
	if !times.IsClosed(old.inherited) {
		return nil
	}
	if len(held.all()) == 1 {
		t, l, err := k.grantLease(ctx)
		if err != nil {
			return err
		}
		if l.deadline() < old.deadline() { // a slow grant must not shorten the holder's trust
			t.renewAll(ctx, k.cfg.Clock())
		}
		if !l.trusted(k.cfg.Clock(), t.timing.stop) {
			k.startRelease(t, l)
			return ErrTrustEnded
		}
		held.add(t, l)
		held.newest().enforceDeadline()
	}
	if err := q.putKey(ctx, false); err != nil {
		return err
	}
	old.unwatch()
	held.leases.Store(new(held.all()[1:]))
	old.runners.Store(0)
	old.lose(errReplaced)
	k.startRelease(old.term, old.lease)
	return nil
}
