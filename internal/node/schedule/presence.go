package schedule

import (
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"math/rand/v2"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/times"
	"github.com/drm-cluster/drm/internal/control"
)

// Presence announces the schedules of one process, each with a key. The keys share one lease, which is renewed only
// while there are any. No run depends on that lease: it only tells reports which processes are there.
type Presence struct {
	store control.Backend
	ttl   time.Duration

	busy    chan struct{} // a semaphore that guards the fields below
	lease   cluster.LeaseID
	renewed time.Time
}

// NewPresence returns a Presence whose keys outlast their process by at most ttl. It makes no request.
func NewPresence(store control.Backend, ttl time.Duration) *Presence {
	return &Presence{store: store, ttl: ttl, busy: make(chan struct{}, 1)}
}

// renewLease returns a lease that was renewed or granted moments ago.
func (p *Presence) renewLease(ctx context.Context) (cluster.LeaseID, error) {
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
		err := p.store.Renew(ctx, []cluster.LeaseID{p.lease}, func(ack cluster.Ack) {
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
func (p *Presence) abandonLease() {
	p.busy <- struct{}{}
	p.lease = 0
	<-p.busy
}

// announcement is the key of one Job.
type announcement struct {
	*Presence
	log     *slog.Logger
	put     cluster.Op // its lease is 0 until the key is known to exist
	failed  bool       // the last refresh should be repeated soon
	refused bool
}

// announce makes one attempt to create the key of a job. The caller must call maintain.
func (p *Presence) announce(ctx context.Context, name string, process control.Process, log *slog.Logger) *announcement {
	value, _ := json.Marshal(process) // it has only strings
	a := &announcement{Presence: p, log: log, put: cluster.Op{Path: control.ProcessPath(name, rand.Uint64()), Value: value}}
	a.refresh(ctx)
	return a
}

// maintain keeps the key in the store until ctx ends, and then deletes it.
func (a *announcement) maintain(ctx context.Context) {
	for {
		pause := a.ttl / 4
		if a.failed {
			pause = min(pause, time.Second)
		}
		if times.Sleep(ctx, pause) != nil {
			break
		}
		a.refresh(ctx)
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
	defer cancel()
	if _, err := a.store.Commit(ctx, []cluster.Op{{Path: a.put.Path, Delete: true}}); err != nil {
		a.abandonLease()
	}
}

// refresh calls putKey with a timeout. It logs the first refusal, and leaves other errors to the next call.
func (a *announcement) refresh(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, min(a.ttl/4, requestTimeout))
	defer cancel()
	err := a.putKey(ctx)
	refused := errors.Is(err, cluster.ErrRefused)
	if refused && !a.refused {
		a.log.Warn("reports will say that no process has the schedule, because etcd refuses this process's key", "err", err)
	}
	a.failed, a.refused = err != nil && !refused, a.refused || refused
}

// putKey renews the lease, and writes the key unless it is on that lease.
func (a *announcement) putKey(ctx context.Context) error {
	id, err := a.renewLease(ctx)
	if err != nil || id == a.put.Lease {
		return err
	}
	put := a.put
	put.Lease = id
	if _, err = a.store.Commit(ctx, []cluster.Op{put}); err == nil {
		a.put = put
	}
	return err
}
