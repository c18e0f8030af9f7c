package trim

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/internal/eventlog"
	"github.com/drm-cluster/drm/lease"
)

const (
	// roundsPerSweep is the interval between two sweeps of the log, as a multiple of the spec's every.
	roundsPerSweep = 10
	// leasesPerStep is how many leases a sweep tends between two rounds.
	leasesPerStep = 500
	// minRemainingTTL is the TTL below which a lease with events is extended. It exceeds two intervals between sweeps.
	minRemainingTTL = 24 * time.Hour
	// openBuckets is for how many buckets a publisher may choose a lease: its own, and one more for a clock that is
	// behind or a request that is late.
	openBuckets = 2
)

// logSweep is a run's progress in sweeping what publishers store beside events: reservations of ids, and leases.
type logSweep struct {
	dueAt            cluster.Instant   // of the next sweep
	reservationsDone bool              // in the current sweep
	leases           []cluster.LeaseID // those that the current sweep has yet to tend
	loggedRefusal    bool              // in this run
}

// sweepLog does one step of a sweep, if one is due, and reports whether another step should follow. Steps are bounded,
// so that passes go on between them. An error is only logged, and the next sweep tries again.
//
// Reservations go first, because they keep leases from being empty.
func (t *trimmer) sweepLog(ctx context.Context) (more bool) {
	s := &t.sweep
	if t.clock() < s.dueAt {
		return false
	}
	if !s.reservationsDone {
		more, err := t.sweepReservations(ctx)
		if t.logSweepError(ctx, err); more {
			return true
		}
		all, err := t.env.Etcd.ListLeases(ctx)
		t.logSweepError(ctx, err)
		s.leases = slices.DeleteFunc(all, func(id cluster.LeaseID) bool { return !eventlog.IsEventLease(t.env.Etcd.Prefix(), id) })
		s.reservationsDone = true
	}
	for n := 0; n < leasesPerStep && len(s.leases) > 0; n++ {
		err := t.tendLease(ctx, s.leases[0])
		s.leases = s.leases[1:]
		if t.logSweepError(ctx, err); err != nil && !errors.Is(err, cluster.ErrRefused) {
			s.leases = nil // each further lease would wait for a timeout
		}
	}
	if len(s.leases) > 0 {
		return true
	}
	*s = logSweep{dueAt: t.clock().Add(roundsPerSweep * time.Duration(t.spec.Every)), loggedRefusal: s.loggedRefusal}
	return false
}

// logSweepError logs err unless it is nil. Of etcd's refusals, which every sweep gets again, a run logs only the first.
func (t *trimmer) logSweepError(ctx context.Context, err error) {
	switch {
	case err == nil || ctx.Err() != nil:
	case !errors.Is(err, cluster.ErrRefused):
		t.env.Log.Warn("the sweep of event ids and leases is postponed", "err", err)
	case !t.sweep.loggedRefusal:
		t.sweep.loggedRefusal = true
		t.env.Log.Info("etcd refuses a part of the sweep of event ids and leases; such leases end by themselves", "err", err)
	}
}

// sweepReservations deletes up to t.perPass reservations whose event is gone. more reports that there may be others.
func (t *trimmer) sweepReservations(ctx context.Context) (more bool, err error) {
	ops, err := t.findStaleReservations(ctx)
	if err != nil {
		return false, fmt.Errorf("list the reservations of event ids: %w", err)
	}
	deleted := 0
	for part := range slices.Chunk(ops, cluster.MaxCommit) {
		done, err := t.commitDeletions(ctx, part)
		if err != nil {
			return false, fmt.Errorf("delete the reservations of event ids: %w", err)
		}
		deleted += done
	}
	if deleted > 0 {
		t.env.Log.Info("deleted the reservations of ids whose events are gone", "keys", deleted)
	}
	return deleted > 0 && len(ops) == t.perPass, nil
}

// errEnough ends a listing early.
var errEnough = errors.New("enough keys were listed")

// findStaleReservations returns the deletions of up to t.perPass reservations whose event is gone. Each applies only
// while the event is absent, because a publisher may use a reservation again without writing it.
func (t *trimmer) findStaleReservations(ctx context.Context) (ops []cluster.Op, err error) {
	n, rev, err := t.env.Etcd.Count(ctx, lease.Range{Below: eventlog.TakenRoot})
	if n == 0 || err != nil {
		return nil, err
	}
	stored := newBloomFilter()
	err = forEachRecord(ctx, t.env.Etcd, lease.Range{Below: eventlog.Root, KeysOnly: true}, func(rec cluster.Record) { stored.add(rec.Path) })
	if err != nil {
		return nil, err
	}
	err = t.env.Etcd.List(ctx, lease.Range{Below: eventlog.TakenRoot}, func(b cluster.Batch) error {
		for _, rec := range b.Records {
			topic := string(rec.Value)
			event := eventlog.Root + topic + "/" + rec.Path[len(eventlog.TakenRoot):]
			if rec.Rev > rev || stored.mayContain(event) || events.CheckTopic(topic) != nil {
				continue
			}
			op := t.deleteOp(rec.Path, rec.Rev)
			op.If = append(op.If, cluster.Guard{Path: event})
			if ops = append(ops, op); len(ops) == t.perPass {
				return errEnough
			}
		}
		return ctx.Err()
	})
	if errors.Is(err, errEnough) {
		err = nil
	}
	return ops, err
}

// tendLease revokes an event lease that is empty and closed. It extends one that would soon end with events, because
// nobody would record their loss.
func (t *trimmer) tendLease(ctx context.Context, id cluster.LeaseID) error {
	now, root := time.Now(), []byte(t.env.Etcd.Prefix()+eventlog.Root)
	granted, remaining, keys, err := t.env.Etcd.InspectLease(ctx, id)
	switch {
	case errors.Is(err, cluster.ErrLeaseNotFound):
	case err != nil:
		return err
	case len(keys) == 0 && granted >= eventlog.MaxRetention && t.isLeaseClosed(id, granted-remaining, now):
		return t.env.Etcd.Revoke(ctx, id)
	case remaining < minRemainingTTL && slices.ContainsFunc(keys, func(key []byte) bool { return bytes.HasPrefix(key, root) }):
		return t.env.Etcd.ExtendLease(ctx, id)
	}
	return nil
}

// isLeaseClosed reports whether publishers have stopped choosing a lease. etcd can't make a revocation conditional, so
// an event that is put on an empty lease just before would be deleted.
//
// Publishers choose by their wall clocks. In case this node's clock is far ahead of theirs, the lease's age, which etcd
// measures, must also exceed the open buckets, or the retention if that is shorter.
func (t *trimmer) isLeaseClosed(id cluster.LeaseID, age time.Duration, now time.Time) bool {
	minAge := min(openBuckets*eventlog.BucketDuration, time.Duration(t.spec.Retention+t.spec.Every))
	return eventlog.CountBucketsSince(id, now) >= openBuckets && age > minAge
}
