package lease

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/times"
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

// keyRange are what a listing or a watch is about.
type keyRange struct {
	name           string // for the log
	below          string // the narrowest path prefix that covers the keys
	first, end     []byte
	keysOnly       bool          // no values in listings
	few            bool          // one question gives them all, as a rule
	at             int64         // the revision to list; 0: the present one
	freshInterval  time.Duration // how often the watch is proven to be up to date
	relistInterval time.Duration // how often all is listed again in the background
}

// controlKeys is what planning needs.
func (s *Store) controlKeys() keyRange {
	return keyRange{
		name: "control", first: s.key(cluster.ControlFirst), end: s.key(cluster.ControlEnd),
		freshInterval: s.cfg.FreshEvery, relistInterval: s.cfg.ReconcileEvery,
	}
}

// rangeFreshFactor is how much more seldom than the control range other keys are proven to be up to date: no trust hangs on
// them, and each proof is a request. What it finds out is that a watch has fallen silent.
const rangeFreshFactor = 4

// neverRelist is when keys beside the control range are listed in the background. Who follows them notices a lost event when
// it next reads the key.
const neverRelist = time.Duration(math.MaxInt64 / 2)

func (s *Store) rangeKeys(r Range) keyRange {
	end := s.key(r.Below)
	end[len(end)-1]++ // paths are ASCII up to where they are cut, so nothing is carried over
	return keyRange{
		name: r.Below, below: r.Below, first: s.key(r.Below), end: end, keysOnly: r.KeysOnly, few: r.Few, at: r.At,
		freshInterval: rangeFreshFactor * s.cfg.FreshEvery, relistInterval: neverRelist,
	}
}

// FollowRange lists a range and then delivers every later change, as Follow does with the control range. It ends with
// cluster.ErrRestored when the store was restored or replaced. On a store that uses Follow, it then fails until Follow
// is called again, so that the node notices the restore first. A listing shows neither deleted keys nor the order of
// changes.
func (s *Store) FollowRange(ctx context.Context, r Range, out chan<- cluster.Batch) error {
	era, err := s.restore.currentEra()
	if err != nil {
		return s.wrapError("follow "+r.Below, err)
	}
	return s.followKeys(ctx, era, s.rangeKeys(r), out)
}

// ErrForgotten says that etcd's history doesn't go back to the revision asked for.
var ErrForgotten = errors.New("etcd has compacted its history since then")

// List reads a range as of one revision and passes pages of records on, in the order of paths; at least one, even when
// it is empty. An error of each ends it.
func (s *Store) List(ctx context.Context, r Range, each func(cluster.Batch) error) error {
	err := s.listKeys(ctx, s.rangeKeys(r), each)
	if r.At != 0 && errors.Is(err, rpctypes.ErrCompacted) {
		return fmt.Errorf("list what was there at revision %d: %w", r.At, ErrForgotten)
	}
	return err
}

// Count tells how many keys a range has, and the store's revision. It costs far less than a listing.
func (s *Store) Count(ctx context.Context, r Range) (n, rev int64, err error) {
	keys := s.rangeKeys(r)
	answer, err := s.readRange(ctx, "read", &pb.RangeRequest{Key: keys.first, RangeEnd: keys.end, CountOnly: true})
	if err != nil {
		return 0, 0, s.wrapError("count keys", s.diagnoseRange(ctx, err, keys))
	}
	return answer.Count, answer.Header.Revision, nil
}

// lister reads keys as of one revision and passes them on in batches: at least one, even when there are none.
// Whatever interrupts it, it goes on after the last key that it has passed on, with another member if need be.
type lister struct {
	s           *Store
	keys        keyRange
	each        func(cluster.Batch) error
	rev         int64  // that is listed
	nextKey     []byte // the first key not passed on yet
	done        bool
	callbackErr error // what each returned: the end
}

// listKeys reads keys. etcd before 3.7 can't stream them, and gives pages.
func (s *Store) listKeys(ctx context.Context, keys keyRange, each func(cluster.Batch) error) error {
	l := &lister{s: s, keys: keys, each: each, nextKey: keys.first}
	err := l.resolveRevision(ctx)
	if err == nil && !l.done && l.callbackErr == nil {
		err = l.streamRemaining(ctx)
	}
	if codeOf(err) == codes.Unimplemented {
		err = l.readPages(ctx)
	}
	if l.callbackErr != nil {
		return l.callbackErr
	}
	return s.wrapError("list keys", s.diagnoseRange(ctx, err, keys))
}

// fewKeys is how many keys are few.
const fewKeys = 100

// resolveRevision finds out what the present revision is. Where there are few keys, it has them from the same answer.
func (l *lister) resolveRevision(ctx context.Context) error {
	if l.keys.at != 0 {
		l.rev = l.keys.at
		return nil
	}
	if !l.keys.few {
		// The key is in the range, because the user may have no permission for any other.
		answer, err := l.s.readRange(ctx, "read", &pb.RangeRequest{Key: l.nextKey, CountOnly: true})
		l.rev = answer.GetHeader().GetRevision()
		return err
	}
	few := rangeOp(&pb.RangeRequest{Key: l.nextKey, RangeEnd: l.keys.end, Limit: fewKeys, KeysOnly: l.keys.keysOnly})
	response, err := l.s.readBatched(ctx, []*pb.RequestOp{few})
	if err != nil {
		return err
	}
	page := response.Responses[0].GetResponseRange()
	l.rev = response.Header.Revision
	l.deliver(page.Kvs, !page.More)
	return nil
}

// streamRemaining has one member after the other stream what is left, until it is done or no member gets any further.
func (l *lister) streamRemaining(ctx context.Context) error {
	m := l.s.preferred.Load()
	for failed := 1; ; failed++ {
		before := l.nextKey
		err := m.call(ctx, func(ctx context.Context) error { return l.streamFrom(ctx, m) })
		if l.done || l.callbackErr != nil {
			return nil
		}
		if string(before) != string(l.nextKey) {
			failed = 1
		}
		if ctx.Err() != nil || !isRetryable(err) || failed > len(l.s.currentMembers()) {
			return err
		}
		m = l.s.nextMember(m)
		_ = times.Pause(ctx, memberRetryDelay(failed, len(l.s.currentMembers()))) // the next attempt looks at ctx
	}
}

// errListStalled ends a stream that says nothing for as long as a request may take.
var errListStalled = errors.New("the member was silent for too long")

// streamFrom passes on what a member streams. etcd chooses the size of each part, about 1.5 MiB, and holds the next one
// back until this one is taken, so that neither side ever has the whole range in memory.
func (l *lister) streamFrom(ctx context.Context, m *member) error {
	before, err := l.s.restore.checkpoint()
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	late := time.AfterFunc(l.s.cfg.RequestTimeout, func() { cancel(errListStalled) })
	defer late.Stop()
	remote, err := pb.NewKVClient(m.requests).RangeStream(ctx, &pb.RangeRequest{
		Key: l.nextKey, RangeEnd: l.keys.end, Revision: l.rev, KeysOnly: l.keys.keysOnly,
	})
	if err != nil {
		return err
	}
	for {
		began := time.Now()
		late.Reset(l.s.cfg.RequestTimeout)
		part, err := remote.Recv()
		late.Stop()
		if codeOf(err) != codes.Unimplemented {
			l.s.cfg.Observe("list", time.Since(began), err)
		}
		switch {
		case errors.Is(context.Cause(ctx), errListStalled):
			return errListStalled
		case errors.Is(err, io.EOF):
			return io.ErrUnexpectedEOF // the last part is known by its header
		case err != nil:
			return err
		}
		header := part.RangeResponse.Header
		if header != nil {
			if err := l.s.restore.checkResponse(before, header); err != nil {
				return err
			}
			l.s.preferred.Store(m)
		}
		if l.deliver(part.RangeResponse.Kvs, header != nil); l.done || l.callbackErr != nil {
			return nil
		}
	}
}

// readPages reads what is left in pages. They are large, because etcd walks the rest of the range for each of them to count
// it.
func (l *lister) readPages(ctx context.Context) error {
	for !l.done && l.callbackErr == nil {
		page, err := l.s.readRange(ctx, "list", &pb.RangeRequest{
			Key: l.nextKey, RangeEnd: l.keys.end, Limit: int64(l.s.cfg.PageSize), Revision: l.rev, KeysOnly: l.keys.keysOnly,
		})
		if err != nil {
			return err
		}
		l.deliver(page.Kvs, !page.More)
	}
	return nil
}

// deliver passes a part of the range on.
func (l *lister) deliver(kvs []*mvccpb.KeyValue, complete bool) {
	batch := cluster.Batch{Rev: l.rev, Listing: true, Complete: complete, Records: make([]cluster.Record, len(kvs))}
	for i, kv := range kvs {
		batch.Records[i] = l.s.decodeRecord(kv)
	}
	if len(kvs) > 0 {
		l.nextKey = append(kvs[len(kvs)-1].Key, 0) // the next possible key
	}
	l.done = complete
	l.callbackErr = l.each(batch)
}
