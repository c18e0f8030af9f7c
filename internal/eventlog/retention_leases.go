package eventlog

import (
	"context"
	"errors"
	"math/rand/v2"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/lease"
)

const (
	// MaxRetention is the longest that an event is retained. In a cluster without trim, its lease ends then.
	MaxRetention = 7 * 24 * time.Hour
	// maxEventsPerLease limits the events that a publisher attaches to one lease, because etcd deletes them all
	// together when it expires.
	maxEventsPerLease = 1000
	// numSharedLeases is the number of leases in a bucket that all publishers use first, so that many small publishers
	// don't need one each.
	numSharedLeases = 16
)

// leasePool provides the leases that events are attached to. Lease IDs are computed from the key prefix, the time
// bucket and a number. Independent publishers, such as commands that publish one event each, therefore use the same
// leases.
type leasePool struct {
	store *lease.Store
	now   func() time.Time

	sem       chan struct{} // a lock for the fields below
	bucket    int64
	lease     cluster.LeaseID // the current lease in the bucket, or 0
	remaining int             // how many more events this publisher may attach to it
	private   bool            // no other publisher chooses lease
	topic     string          // if set, the first lease of a bucket is this topic's; see avoid
}

func newLeasePool(store *lease.Store) *leasePool {
	return &leasePool{store: store, now: time.Now, sem: make(chan struct{}, 1)}
}

// chooseLease returns the lease for the drafts of one call, or 0 for none.
func (p *Publisher) chooseLease(ctx context.Context, group []*draft) (cluster.LeaseID, error) {
	if !group[0].needsLease {
		return 0, nil
	}
	return p.leases.acquire(ctx, len(group))
}

// acquire returns a lease for n events.
func (p *leasePool) acquire(ctx context.Context, n int) (cluster.LeaseID, error) {
	select {
	case p.sem <- struct{}{}:
		defer func() { <-p.sem }()
	case <-ctx.Done():
		return 0, context.Cause(ctx)
	}
	now := FindBucket(p.now())
	if p.bucket != now {
		p.bucket, p.lease, p.remaining = now, 0, 0
	}
	if p.remaining < n {
		if err := p.nextLease(ctx); err != nil {
			return 0, err
		}
	}
	p.remaining -= n
	return p.lease, nil
}

// nextLease switches to another lease: the first in a bucket is a shared one, and later ones are newly created.
func (p *leasePool) nextLease(ctx context.Context) error {
	for first := p.lease == 0; ; first = false {
		n := rand.Uint64N(numSharedLeases)
		if !first {
			n = numSharedLeases + rand.Uint64N(1<<16-numSharedLeases)
		} else if p.topic != "" {
			n = numSharedLeases + xxhash.Sum64String(p.topic)%(1<<16-numSharedLeases)
		}
		id := NewLeaseID(p.store.Prefix(), p.bucket, n)
		existed, err := p.store.Share(ctx, id, MaxRetention+BucketDuration)
		if err != nil {
			return err
		}
		if first || !existed {
			p.lease, p.remaining, p.private = id, maxEventsPerLease, !first
			return nil
		}
	}
}

// invalidate stops using a lease that no longer exists in etcd.
func (p *leasePool) invalidate(id cluster.LeaseID) {
	p.sem <- struct{}{}
	defer func() { <-p.sem }()
	if p.lease == id {
		p.lease, p.remaining = 0, 0
	}
}

// isLeaseDenied reports whether etcd refused a put only because its lease has keys that the user may not write.
func isLeaseDenied(err error) bool {
	var denied interface{ LeaseDenied() bool }
	return errors.As(err, &denied) && denied.LeaseDenied()
}

// avoid stops using a lease that etcd has denied, and reports whether another one may help. The next lease is shared
// only with the restricted publishers of topic, so that they need not create one each. After that it is a private one.
func (p *leasePool) avoid(id cluster.LeaseID, topic string) bool {
	p.sem <- struct{}{}
	defer func() { <-p.sem }()
	if p.lease != id {
		return true
	}
	p.remaining = 0
	if p.topic == "" {
		p.lease, p.topic = 0, topic
	}
	return !p.private
}
