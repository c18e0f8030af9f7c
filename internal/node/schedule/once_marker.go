package schedule

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/times"
	"github.com/drm-cluster/drm/internal/control"
)

const (
	// minChoiceTimeout lets the choice of a caller outlast an election in etcd.
	minChoiceTimeout = 10 * time.Second
	// cordonDelay is how long a call on a cordoned node waits for one on another node, unless its period is shorter.
	// Nothing tells it whether there will be one.
	cordonDelay = 15 * time.Second
)

var (
	errCordoned  = errors.New("the node is cordoned")
	errContended = errors.New("another call has written the marker")
	errOvertaken = errors.New("its caller reached etcd only after a later call")
)

// claimPeriod returns nil once the marker is this call's, and ErrNotChosen if another call has the period. It retries
// failed requests for timeout.
func (c *onceCall) claimPeriod(ctx context.Context, timeout time.Duration) error {
	for began, pause := time.Now(), retryPause; ; {
		err := callInSlot(ctx, c.job.Group.locking, minChoiceTimeout, c.tryClaim)
		switch {
		case err == nil:
			return nil
		case errors.Is(err, errContended):
		case errors.Is(err, errCordoned):
			_ = times.Sleep(ctx, time.Second) // the next request fails if ctx has ended
			c.deferred += time.Second
		case errors.Is(err, ErrNotChosen), errors.Is(err, cluster.ErrRefused), time.Since(began)-c.deferred >= timeout,
			times.Sleep(ctx, pause) != nil:
			return c.withdrawMarker(ctx, cmp.Or(context.Cause(ctx), err))
		default:
			pause = min(2*pause, lockPollInterval)
		}
	}
}

// tryClaim reads the earlier calls, and writes the marker if none of them excludes this one.
func (c *onceCall) tryClaim(ctx context.Context) error {
	j := c.job
	state, err := j.Control.ReadOnce(ctx, j.Name)
	if err != nil || c.lease != 0 && state.Marker.Lease == c.lease { // a write without a response has succeeded
		return err
	}
	due, err := c.chooseTime(ctx, state)
	if err != nil {
		return err
	}
	if c.deferred < min(cordonDelay, c.call.Period) {
		cordoned, err := j.Control.FindCordoned(ctx, j.Node)
		if len(cordoned) > 0 || err != nil && !errors.Is(err, cluster.ErrRefused) {
			return cmp.Or(err, errCordoned)
		}
	}
	c.call.Due, c.lastEpoch = due, state.Record.FindNewestRun().Epoch
	op, err := state.ReplaceMarker(c.call, j.Now().UTC().Truncate(time.Millisecond), c.wrongClock)
	if err != nil {
		return err
	}
	if err := c.writeMarker(ctx, op); err != nil {
		return fmt.Errorf("write %s: %w", op.Path, err)
	}
	return nil
}

// chooseTime returns the time for which the call may run, or ErrNotChosen. That is its own, unless it repeats a run:
// a backup of 03:00 that is repeated at 09:00 must not take the period of the next night.
func (c *onceCall) chooseTime(ctx context.Context, state control.OnceState) (due time.Time, err error) {
	call, now := c.job.newCall(c.once), c.job.Now()
	verdict, waited := state.Judge(call, now), now.Sub(call.Due)-c.deferred
	c.wrongClock = verdict.WrongClock
	switch taken, marked := !verdict.Taken.IsZero(), state.Marker.Rev != 0; {
	case verdict.Overtaken && !taken && !state.Denied:
		return due, cmp.Or(c.job.MissOnce(ctx, c.once, errOvertaken), ErrNotChosen)
	case verdict.Overtaken, taken && (marked || waited >= call.Period/2):
		return due, ErrNotChosen
	case taken:
		return verdict.Taken, c.checkRepeat(ctx, state.Record, now.Sub(verdict.Taken))
	case state.Denied && !marked && waited >= call.Period:
		return due, fmt.Errorf("the call has outlasted its period, and only %s shows whether the job has run: %w",
			c.job.Control.ScheduleKey(c.job.Name), cluster.ErrRefused)
	}
	return call.Due, nil
}

// checkRepeat returns ErrNotChosen unless an operator has deleted the missing marker, which asks for another run. The
// lease of a deleted marker still exists. age is that of the marker's time.
func (c *onceCall) checkRepeat(ctx context.Context, s *control.ScheduleRecord, age time.Duration) (err error) {
	deleted := false
	switch {
	case !s.TriggeredAt.IsZero():
		deleted = true
	case s.MarkerLease == 0:
		deleted = c.wasUnrecordedMarkerDeleted(age)
	default: // a renewal needs no permission, and the lease has no key to prolong
		err = c.job.Group.store.Renew(ctx, []cluster.LeaseID{cluster.LeaseID(s.MarkerLease)}, cluster.HighUrgency, func(ack cluster.Ack) { deleted = ack.TTL > 0 })
	}
	if deleted {
		return nil
	}
	return cmp.Or(err, ErrNotChosen)
}

// writeMarker commits op on the call's lease, which it grants if necessary.
func (c *onceCall) writeMarker(ctx context.Context, op cluster.Op) error {
	store := c.job.Group.store
	if c.lease == 0 {
		id := cluster.LeaseID(rand.Int64() | 1)
		if _, err := store.Grant(ctx, id, c.call.Period); err != nil {
			return err
		}
		c.lease = id
	}
	op.Lease = c.lease
	answer, err := store.Commit(ctx, []cluster.Op{op})
	switch {
	case errors.Is(err, cluster.ErrLeaseNotFound):
		c.lease, c.inDoubt = 0, false
	case control.IsUnknownOutcome(err):
		c.inDoubt = true
	case err == nil && !answer.Results[0].Done:
		return errContended
	}
	return err
}

// withdrawMarker revokes the lease of a call that doesn't run because of cause, and returns cause. Its marker would
// keep all other calls of the period from running.
func (c *onceCall) withdrawMarker(ctx context.Context, cause error) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
	defer cancel()
	if c.lease != 0 && c.job.Group.store.Revoke(ctx, c.lease) != nil && c.inDoubt {
		return fmt.Errorf("%w; the key may exist, and then no caller runs the command in this period", cause)
	}
	return cause
}
