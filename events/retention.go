package events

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
	// MaxRetention is how long an event stays at most: etcd deletes it then, whether or not anybody trims.
	MaxRetention = 7 * 24 * time.Hour
	// bucketDuration is the time in which events share leases.
	bucketDuration = time.Hour
	// maxEventsPerLease is how many events a publisher puts on a lease: when it ends, etcd deletes them all in one go.
	maxEventsPerLease = 1000
	// numSharedLeases is how many leases of a bucket all publishers use first, so that many who publish little don't need one
	// each.
	numSharedLeases = 16
)

// leasePool hands out the leases that events are put on. Their ids are computed from the prefix, the bucket and a
// number. So publishers that know nothing of each other, such as commands that publish one event, use the same ones.
type leasePool struct {
	store    *lease.Store
	idPrefix uint64 // the first 31 bits: other clusters on the same etcd have other leases
	now      func() time.Time

	sem       chan struct{} // holds a token while somebody looks at what is below
	bucket    int64
	lease     cluster.LeaseID // of the bucket; 0 for none
	remaining int             // how many more it takes from this publisher
	private   bool            // no other publisher chooses lease
	topic     string          // if set, the first lease of a bucket is this topic's; see avoid
}

func newLeasePool(store *lease.Store) *leasePool {
	return &leasePool{store: store, idPrefix: xxhash.Sum64String(store.Prefix()) >> 33, now: time.Now, sem: make(chan struct{}, 1)}
}

// acquire returns a lease for n events.
func (r *leasePool) acquire(ctx context.Context, n int) (cluster.LeaseID, error) {
	select {
	case r.sem <- struct{}{}:
		defer func() { <-r.sem }()
	case <-ctx.Done():
		return 0, context.Cause(ctx)
	}
	now := r.now().UnixNano() / int64(bucketDuration)
	if r.bucket != now {
		r.bucket, r.lease, r.remaining = now, 0, 0
	}
	if r.remaining < n {
		if err := r.nextLease(ctx); err != nil {
			return 0, err
		}
	}
	r.remaining -= n
	return r.lease, nil
}

// nextLease finds the next lease: first one of those that are shared, then such as nobody has.
func (r *leasePool) nextLease(ctx context.Context) error {
	for first := r.lease == 0; ; first = false {
		n := rand.Uint64N(numSharedLeases)
		if !first {
			n = numSharedLeases + rand.Uint64N(1<<16-numSharedLeases)
		} else if r.topic != "" {
			n = numSharedLeases + xxhash.Sum64String(r.topic)%(1<<16-numSharedLeases)
		}
		id := cluster.LeaseID(r.idPrefix<<32 | uint64(r.bucket)&0xffff<<16 | n)
		existed, err := r.store.Share(ctx, id, MaxRetention+bucketDuration)
		if err != nil {
			return err
		}
		if first || !existed {
			r.lease, r.remaining, r.private = id, maxEventsPerLease, !first
			return nil
		}
	}
}

// invalidate forgets a lease that etcd does not know any more.
func (r *leasePool) invalidate(id cluster.LeaseID) {
	r.sem <- struct{}{}
	defer func() { <-r.sem }()
	if r.lease == id {
		r.lease, r.remaining = 0, 0
	}
}

// isLeaseDenied reports whether etcd refused a put only because its lease has keys that the user may not write.
func isLeaseDenied(err error) bool {
	var denied interface{ LeaseDenied() bool }
	return errors.As(err, &denied) && denied.LeaseDenied()
}

// avoid stops using a lease that etcd has denied, and reports whether another one may help. The next lease is shared
// only with the restricted publishers of topic, so that they need not create one each. After that it is a private one.
func (r *leasePool) avoid(id cluster.LeaseID, topic string) bool {
	r.sem <- struct{}{}
	defer func() { <-r.sem }()
	if r.lease != id {
		return true
	}
	r.remaining = 0
	if r.topic == "" {
		r.lease, r.topic = 0, topic
	}
	return !r.private
}
