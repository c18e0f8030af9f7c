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
	"github.com/drm-cluster/drm/internal/base/times"
)

// Range selects all keys whose paths begin with Below, which must not be empty.
type Range struct {
	Below string
	// Probe makes FollowRange deliver etcd's current revision soon after each value that it receives, even if no key of
	// the range has changed. It may be nil.
	Probe <-chan struct{}
	// KeysOnly omits values from listings. Watch events still have them.
	KeysOnly bool
	// Few is a hint that the range usually has few keys. A listing then takes one request instead of two.
	Few bool
	// At is the revision to list, which etcd must not have compacted. 0 means the current revision.
	At int64
	// After lets FollowRange omit its first listing, and begin with the changes after this revision.
	After int64
}

// keyRange is the range and the options of a listing or watch.
type keyRange struct {
	name           string // for the log
	below          string // the narrowest path prefix that covers the keys
	first, end     []byte
	keysOnly       bool          // omit values from listings
	few            bool          // one request usually returns all keys
	at             int64         // the revision to list; 0 means the current one
	after          int64         // if not 0, the watch starts after this revision, without a listing
	changesOnly    bool          // a compaction ends the watch with ErrForgotten, instead of causing a listing
	freshInterval  time.Duration // how often the watch is proven to be up to date
	relistInterval time.Duration // how often the range is relisted in the background

	probe <-chan struct{} // as in Range
}

// controlKeys returns the control range, which holds the keys that planning needs.
func (s *Store) controlKeys() keyRange {
	return keyRange{
		name: "control", first: s.key(cluster.ControlFirst), end: s.key(cluster.ControlEnd),
		freshInterval: s.cfg.FreshEvery, relistInterval: s.cfg.ReconcileEvery,
	}
}

// rangeFreshFactor multiplies Config.FreshEvery for ranges other than the control range. No lease trust depends on
// them, and each proof of freshness costs a request. The proof only serves to detect a stalled watch.
const rangeFreshFactor = 4

// neverRelist is the relist interval of ranges other than the control range. Their followers notice a lost event when
// they next read the key.
const neverRelist = time.Duration(math.MaxInt64 / 2)

// rangeKeys converts r into a range of etcd keys.
func (s *Store) rangeKeys(r Range) keyRange {
	end := s.key(r.Below)
	end[len(end)-1]++ // the prefix ends in an ASCII byte, so this can't overflow
	return keyRange{
		name: r.Below, below: r.Below, first: s.key(r.Below), end: end, keysOnly: r.KeysOnly, few: r.Few, at: r.At,
		after: r.After, freshInterval: rangeFreshFactor * s.cfg.FreshEvery, relistInterval: neverRelist,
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
	keys := s.rangeKeys(r)
	keys.probe = r.Probe
	return s.followKeys(ctx, era, keys, out)
}

// ErrForgotten means that etcd has compacted the requested revision.
var ErrForgotten = errors.New("etcd has compacted its history since then")

// List reads a range at one revision and calls each with pages of records, ordered by path. It calls each at least
// once, even for an empty range, and stops at the first error of each.
func (s *Store) List(ctx context.Context, r Range, each func(cluster.Batch) error) error {
	err := s.listKeys(ctx, s.rangeKeys(r), each)
	if r.At != 0 && errors.Is(err, rpctypes.ErrCompacted) {
		return fmt.Errorf("list keys at revision %d: %w", r.At, ErrForgotten)
	}
	return err
}

// ListChanges calls each, in order, with every put and deletion of a key below a prefix after the revision after, which
// must not be 0. It returns the revision reached, which covers every write that was committed before the call, or
// ErrForgotten. While etcd is unavailable, it retries until ctx ends.
func (s *Store) ListChanges(ctx context.Context, below string, after int64, each func(cluster.Record)) (rev int64, err error) {
	era, err := s.restore.currentEra()
	if err != nil {
		return 0, s.wrapError("list changes of "+below, err)
	}
	keys := s.rangeKeys(Range{Below: below, After: after})
	keys.changesOnly = true
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	batches := make(chan cluster.Batch)
	go func() {
		defer close(batches)
		err = s.followKeys(ctx, era, keys, batches)
	}()
	for b := range batches {
		for _, rec := range b.Records {
			each(rec)
		}
		if b.Fresh != 0 {
			rev = b.Rev
			cancel()
		}
	}
	if rev != 0 {
		return rev, nil
	}
	return 0, fmt.Errorf("list changes of %s after revision %d: %w", below, after, err)
}

// Count returns the number of keys in a range, and etcd's revision. It costs far less than a listing.
func (s *Store) Count(ctx context.Context, r Range) (n, rev int64, err error) {
	keys := s.rangeKeys(r)
	answer, err := s.readRange(ctx, "read", &pb.RangeRequest{Key: keys.first, RangeEnd: keys.end, CountOnly: true})
	if err != nil {
		return 0, 0, s.wrapError("count keys", s.diagnoseRange(ctx, err, keys))
	}
	return answer.Count, answer.Header.Revision, nil
}

// ListByRevision returns the first limit keys below a prefix that were last written at the revision from or later,
// without values. They are ordered by that revision, ascending or descending, and in no order within one. more reports
// whether there are others. etcd visits each key of the range in its index, but sends only these.
//
// The error is errors.ErrUnsupported before etcd 3.7, which would load all values of the range at once.
func (s *Store) ListByRevision(ctx context.Context, below string, from int64, isDescending bool, limit int) (found []cluster.Record, more bool, err error) {
	keys := s.rangeKeys(Range{Below: below})
	request := &pb.RangeRequest{
		Key: keys.first, RangeEnd: keys.end, KeysOnly: true, MinModRevision: from, Limit: int64(limit),
		SortTarget: pb.RangeRequest_MOD, SortOrder: pb.RangeRequest_ASCEND,
	}
	if isDescending {
		request.SortOrder = pb.RangeRequest_DESCEND
	}
	// Streams came with 3.7 too, and unlike the version they are not reserved for root.
	trial := &lister{s: s, keys: keyRange{keysOnly: true}, nextKey: keys.first, each: func(cluster.Batch) error { return nil }}
	var answer *pb.RangeResponse
	if err = trial.streamRemaining(ctx); codeOf(err) == codes.Unimplemented {
		return nil, false, errors.ErrUnsupported
	} else if err == nil {
		answer, err = s.readRange(ctx, "list", request)
	}
	if err != nil {
		return nil, false, s.wrapError("list keys", s.diagnoseRange(ctx, err, keys))
	}
	for _, kv := range answer.Kvs {
		found = append(found, s.decodeRecord(kv))
	}
	return found, answer.More, nil
}

// lister reads a key range at one revision and passes it to a callback in batches: at least one batch, even for an
// empty range. After an interruption it resumes behind the last delivered key, on another member if necessary.
type lister struct {
	s           *Store
	keys        keyRange
	each        func(cluster.Batch) error
	rev         int64  // the revision that is listed
	nextKey     []byte // the first key not delivered yet
	done        bool
	callbackErr error // the error of each, which ends the listing
}

// listKeys lists a key range. It streams the keys, or reads pages from an etcd before 3.7, which can't stream.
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

// fewKeys is the limit of the first read of a range that is marked Range.Few.
const fewKeys = 100

// resolveRevision sets the revision to list. For a range with few keys, it also delivers the keys from the same
// response.
func (l *lister) resolveRevision(ctx context.Context) error {
	if l.keys.at != 0 {
		l.rev = l.keys.at
		return nil
	}
	if !l.keys.few {
		// The key is inside the range, because the user may lack permission for any other.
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

// streamRemaining streams the remaining keys from one member after another, until the listing is complete or no member
// makes progress.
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
		_ = times.Sleep(ctx, memberRetryDelay(failed, len(l.s.currentMembers()))) // the next attempt checks ctx
	}
}

// errListStalled ends a listing stream that sends nothing for a whole request timeout.
var errListStalled = fmt.Errorf("the member was silent for too long: %w", context.DeadlineExceeded)

// streamFrom delivers the keys that m streams. etcd chooses the chunk size, about 1.5 MiB, and holds back each chunk
// until the previous one is received, so neither side has the whole range in memory.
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
			return io.ErrUnexpectedEOF // only a chunk with a header ends the stream properly
		case err != nil:
			return err
		}
		header := part.RangeResponse.Header
		if header != nil {
			if err := l.s.checkLinearizable(before, header); err != nil {
				return err
			}
			l.s.preferred.Store(m)
		}
		if l.deliver(part.RangeResponse.Kvs, header != nil); l.done || l.callbackErr != nil {
			return nil
		}
	}
}

// readPages reads the remaining keys in pages. Pages are large, because for each one etcd walks the rest of the range
// to count it.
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

// deliver passes kvs to the callback as one batch, and advances nextKey. complete marks the last batch.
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
