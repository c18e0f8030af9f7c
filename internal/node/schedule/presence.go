package schedule

import (
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"math/rand/v2"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/doubt"
	"github.com/drm-cluster/drm/internal/base/limit"
	"github.com/drm-cluster/drm/internal/control"
)

// presence announces the schedules of one process, each with a key. The keys share one lease, which is renewed only
// while there are any. No lock depends on that lease: it tells reports and cordoned nodes which processes are there.
type presence struct {
	store   control.Backend
	ttl     time.Duration
	writing limit.Slots // for the writes of keys

	busy    chan struct{} // a semaphore that guards the fields below
	lease   cluster.LeaseID
	renewed time.Time
}

// newPresence returns a presence whose keys outlast their process by at most ttl. It makes no request.
func newPresence(store control.Backend, ttl time.Duration) *presence {
	return &presence{store: store, ttl: ttl, writing: limit.NewSlots(maxConcurrent), busy: make(chan struct{}, 1)}
}

// renewLease returns a lease that was renewed or granted moments ago.
func (p *presence) renewLease(ctx context.Context) (cluster.LeaseID, error) {
	select {
	case p.busy <- struct{}{}:
		defer func() { <-p.busy }()
	case <-ctx.Done():
		return 0, context.Cause(ctx)
	}
	began := time.Now()
	if p.lease != 0 && began.Sub(p.renewed) < p.ttl/8 {
		return p.lease, nil
	}
	if p.lease != 0 {
		err := p.store.Renew(ctx, []cluster.LeaseID{p.lease}, cluster.LowUrgency, func(ack cluster.Ack) {
			if ack.TTL <= 0 {
				p.lease = 0
			}
		})
		if err != nil {
			return 0, err
		}
	}
	if p.lease == 0 {
		id := cluster.LeaseID(rand.Int64() | 1)
		if _, err := p.store.Grant(ctx, id, p.ttl); err != nil {
			return 0, err
		}
		p.lease = id
	}
	p.renewed = began
	return p.lease, nil
}

// abandonLease lets the lease expire with a key that could not be deleted. The other keys move to a new one.
func (p *presence) abandonLease() {
	p.busy <- struct{}{}
	p.lease = 0
	<-p.busy
}

// announcement is the key of one Job.
type announcement struct {
	*presence
	log     *slog.Logger
	put     cluster.Op           // its lease is 0 until the key is known to exist
	changes chan control.Process // has a new value, until maintain receives it
	lostAt  time.Time            // when a write last got no response
	failed  bool                 // the last refresh should be repeated soon
	refused bool
}

// announce makes one attempt to create the key of a job. The caller must call maintain.
func (p *presence) announce(ctx context.Context, name string, process control.Process, log *slog.Logger) *announcement {
	a := &announcement{presence: p, log: log, put: cluster.Op{Path: control.ProcessPath(name, rand.Uint64())}, changes: make(chan control.Process, 1)}
	a.setValue(process)
	a.refresh(ctx)
	return a
}

// setValue makes the next refresh write process.
func (a *announcement) setValue(process control.Process) {
	a.put.Value, _ = json.Marshal(process) // it has only strings
	a.put.Lease = 0
}

// change makes maintain write process. It doesn't block, and must not be called concurrently.
func (a *announcement) change(process control.Process) {
	select {
	case <-a.changes:
	default:
	}
	a.changes <- process
}

// maintain keeps the key in the store until ctx ends, and then deletes it.
func (a *announcement) maintain(ctx context.Context) {
	for {
		pause := a.ttl / 4
		if a.failed {
			pause = min(pause, time.Second)
		}
		select {
		case process := <-a.changes:
			a.setValue(process)
		case <-time.After(pause):
		case <-ctx.Done():
		}
		if ctx.Err() != nil {
			break
		}
		a.refresh(ctx)
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
	defer cancel()
	err := a.writeKey(ctx, cluster.Op{Path: a.put.Path, Delete: true})
	if err != nil || time.Since(a.lostAt) < doubt.RequestLifetime { // a put may arrive after the deletion
		a.abandonLease()
	}
}

// refresh calls putKey. It logs the first refusal, and leaves other errors to the next call.
func (a *announcement) refresh(ctx context.Context) {
	err := a.putKey(ctx)
	refused := errors.Is(err, cluster.ErrRefused)
	if refused && !a.refused {
		a.log.Warn("reports will say that no process has the schedule, because etcd refuses this process's key", "err", err)
	}
	a.failed, a.refused = err != nil && !refused, a.refused || refused
}

// putKey renews the lease, and writes the key unless it is on that lease.
func (a *announcement) putKey(ctx context.Context) error {
	renewing, cancel := context.WithTimeout(ctx, min(a.ttl/4, requestTimeout))
	defer cancel()
	id, err := a.renewLease(renewing)
	if err != nil || id == a.put.Lease {
		return err
	}
	put := a.put
	put.Lease = id
	if err = a.writeKey(ctx, put); err == nil {
		a.put = put
	}
	return err
}

// writeKey waits for a slot and commits op.
func (a *announcement) writeKey(ctx context.Context, op cluster.Op) error {
	return callInSlot(ctx, a.writing, requestTimeout, func(ctx context.Context) error {
		_, err := a.store.Commit(ctx, []cluster.Op{op})
		if control.IsUnknownOutcome(err) {
			a.lostAt = time.Now()
		}
		return err
	})
}
