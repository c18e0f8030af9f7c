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
	// bucket is the time in which events share leases.
	bucket = time.Hour
	// maxOnLease is how many events a publisher puts on a lease: when it ends, etcd deletes them all in one go.
	maxOnLease = 1000
	// shared is how many leases of a bucket all publishers use first, so that many who publish little don't need one
	// each.
	shared = 16
)

// retention hands out the leases that events are put on. Their ids are computed from the prefix, the bucket and a
// number. So publishers that know nothing of each other, such as commands that publish one event, use the same ones.
type retention struct {
	store *lease.Store
	space uint64 // the first 31 bits: other clusters on the same etcd have other leases
	now   func() time.Time

	turn    chan struct{} // holds a token while somebody looks at what is below
	bucket  int64
	lease   cluster.LeaseID // of the bucket; 0 for none
	left    int             // how many more it takes from this publisher
	private bool            // no other publisher chooses lease
	topic   string          // if set, the first lease of a bucket is this topic's; see avoid
}

func newRetention(store *lease.Store) *retention {
	return &retention{store: store, space: xxhash.Sum64String(store.Prefix()) >> 33, now: time.Now, turn: make(chan struct{}, 1)}
}

// take returns a lease for n events.
func (r *retention) take(ctx context.Context, n int) (cluster.LeaseID, error) {
	select {
	case r.turn <- struct{}{}:
		defer func() { <-r.turn }()
	case <-ctx.Done():
		return 0, context.Cause(ctx)
	}
	now := r.now().UnixNano() / int64(bucket)
	if r.bucket != now {
		r.bucket, r.lease, r.left = now, 0, 0
	}
	if r.left < n {
		if err := r.grant(ctx); err != nil {
			return 0, err
		}
	}
	r.left -= n
	return r.lease, nil
}

// grant finds the next lease: first one of those that are shared, then such as nobody has.
func (r *retention) grant(ctx context.Context) error {
	for first := r.lease == 0; ; first = false {
		n := rand.Uint64N(shared)
		if !first {
			n = shared + rand.Uint64N(1<<16-shared)
		} else if r.topic != "" {
			n = shared + xxhash.Sum64String(r.topic)%(1<<16-shared)
		}
		id := cluster.LeaseID(r.space<<32 | uint64(r.bucket)&0xffff<<16 | n)
		existed, err := r.store.Share(ctx, id, MaxRetention+bucket)
		if err != nil {
			return err
		}
		if first || !existed {
			r.lease, r.left, r.private = id, maxOnLease, !first
			return nil
		}
	}
}

// lost forgets a lease that etcd does not know any more.
func (r *retention) lost(id cluster.LeaseID) {
	r.turn <- struct{}{}
	defer func() { <-r.turn }()
	if r.lease == id {
		r.lease, r.left = 0, 0
	}
}

// isLeaseDenied reports whether etcd refused a put only because its lease has keys that the user may not write.
func isLeaseDenied(err error) bool {
	var denied interface{ LeaseDenied() bool }
	return errors.As(err, &denied) && denied.LeaseDenied()
}

// avoid stops using a lease that etcd has denied, and reports whether another one may help. The next lease is shared
// only with the restricted publishers of topic, so that they need not create one each. After that it is a private one.
func (r *retention) avoid(id cluster.LeaseID, topic string) bool {
	r.turn <- struct{}{}
	defer func() { <-r.turn }()
	if r.lease != id {
		return true
	}
	r.left = 0
	if r.topic == "" {
		r.lease, r.topic = 0, topic
	}
	return !r.private
}
