package lease

import (
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/drm-cluster/drm/cluster"
)

// Range is all keys whose paths begin with Below, which must not be empty.
type Range struct {
	Below string
	// KeysOnly leaves values out of listings. What is watched has them all the same.
	KeysOnly bool
	// Few: there are few keys as a rule. A listing then takes one question to the store instead of two.
	Few bool
	// At has a listing tell what was there at that revision, as far back as etcd keeps its history; 0: now.
	At int64
}

// keys are what a listing or a watch is about.
type keys struct {
	name       string // for the log
	below      string // the narrowest path prefix that covers the keys
	first, end []byte
	only       bool          // no values in listings
	few        bool          // one question gives them all, as a rule
	at         int64         // the revision to list; 0: the present one
	fresh      time.Duration // how often the watch is proven to be up to date
	recheck    time.Duration // how often all is listed again in the background
}

// control is what planning needs.
func (s *Store) control() keys {
	return keys{
		name: "control", first: s.key(cluster.ControlFirst), end: s.key(cluster.ControlEnd),
		fresh: s.cfg.FreshEvery, recheck: s.cfg.ReconcileEvery,
	}
}

// aside is how much more seldom than the control range other keys are proven to be up to date: no trust hangs on
// them, and each proof is a request. What it finds out is that a watch has fallen silent.
const aside = 4

// never is when keys beside the control range are listed in the background. Who follows them notices a lost event when
// it next reads the key.
const never = time.Duration(math.MaxInt64 / 2)

func (s *Store) keysOf(r Range) keys {
	end := s.key(r.Below)
	end[len(end)-1]++ // paths are ASCII up to where they are cut, so nothing is carried over
	return keys{
		name: r.Below, below: r.Below, first: s.key(r.Below), end: end, only: r.KeysOnly, few: r.Few, at: r.At,
		fresh: aside * s.cfg.FreshEvery, recheck: never,
	}
}

// FollowRange lists a range and then delivers every later change, as Follow does with the control range. It ends with
// cluster.ErrRestored when the store was restored or replaced. On a store that uses Follow, it then fails until Follow
// is called again, so that the node notices the restore first. A listing shows neither deleted keys nor the order of
// changes.
func (s *Store) FollowRange(ctx context.Context, r Range, out chan<- cluster.Batch) error {
	era, err := s.pin.present()
	if err != nil {
		return s.explain("follow "+r.Below, err)
	}
	return s.follow(ctx, era, s.keysOf(r), out)
}

// ErrForgotten says that etcd's history doesn't go back to the revision asked for.
var ErrForgotten = errors.New("etcd has compacted its history since then")

// List reads a range as of one revision and passes pages of records on, in the order of paths; at least one, even when
// it is empty. An error of each ends it.
func (s *Store) List(ctx context.Context, r Range, each func(cluster.Batch) error) error {
	err := s.list(ctx, s.keysOf(r), each)
	if r.At != 0 && errors.Is(err, rpctypes.ErrCompacted) {
		return fmt.Errorf("list what was there at revision %d: %w", r.At, ErrForgotten)
	}
	return err
}

// Count tells how many keys a range has, and the store's revision. It costs far less than a listing.
func (s *Store) Count(ctx context.Context, r Range) (n, rev int64, err error) {
	keys := s.keysOf(r)
	answer, err := s.read(ctx, "read", &pb.RangeRequest{Key: keys.first, RangeEnd: keys.end, CountOnly: true})
	if err != nil {
		return 0, 0, s.explain("count keys", s.diagnoseRange(ctx, err, keys))
	}
	return answer.Count, answer.Header.Revision, nil
}

// Share grants a lease that others may have granted already, and tells whether they had: then nothing was changed. It
// asks first, since etcd's log warns of each lease that is asked for twice.
func (s *Store) Share(ctx context.Context, id cluster.LeaseID, ttl time.Duration) (existed bool, err error) {
	existed, err = ask(ctx, s, "check", slow, func(ctx context.Context, m *member) (bool, error) {
		_, err := grantedBefore(ctx, m, id)
		if errors.Is(err, rpctypes.ErrLeaseNotFound) {
			return false, nil
		}
		return err == nil, err
	})
	if existed || err != nil {
		return existed, s.explain(fmt.Sprintf("look for lease %v", id), err)
	}
	_, err = s.Grant(ctx, id, ttl)
	if errors.Is(err, rpctypes.ErrLeaseExist) {
		return true, nil
	}
	return false, err
}
