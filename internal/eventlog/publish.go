package eventlog

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base32"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/internal/base/cloudevent"
	"github.com/drm-cluster/drm/internal/base/times"
	"github.com/drm-cluster/drm/lease"
)

// publisherStore is the part of the store that a Publisher writes events with.
type publisherStore interface {
	Commit(ctx context.Context, ops []cluster.Op) (cluster.Answer, error)
	Read(ctx context.Context, paths ...string) ([]cluster.Record, error)
}

// Publisher writes events to the store. It is safe for concurrent use.
type Publisher struct {
	store     publisherStore
	leases    *leasePool // nil in memory
	unordered *newEvents // for the batches whose IDs don't ascend; nil in memory

	trimmed, mayReadIDs recentAnswer
}

// NewPublisher returns a Publisher. It needs neither Run nor Close.
func NewPublisher(store *lease.Store) *Publisher {
	return &Publisher{store: store, leases: newLeasePool(store), unordered: makeNewEvents(store)}
}

// NewMemoryPublisher returns a Publisher for the store of drmtest. Its events never expire.
func NewMemoryPublisher(store publisherStore) *Publisher { return &Publisher{store: store} }

const (
	maxRequestBytes              = 1 << 20 // unless a single event is larger
	minRetryDelay, maxRetryDelay = 50 * time.Millisecond, time.Second
)

// PublishFunc is Publisher.Publish, or a function that wraps it.
type PublishFunc func(ctx context.Context, es []events.Event, isAdmitted bool) []events.Receipt

// Publish writes events, and returns a receipt for each, in order, once etcd has committed them. The events of one call
// keep their order within a topic. An event that already exists under its ID is a Duplicate, so a caller that doesn't
// know whether an event was published can publish it again with the same ID. While etcd does not respond, Publish
// retries until ctx ends or the store is closed.
//
// An id set with SetID may already belong to an event of another topic or source. The receipt then has a different ID,
// which is the same each time.
//
// isAdmitted means that the caller has checked that the topics are not full. Publish marks such events. When the log is
// over its budget, trim may delete an unmarked event even though every webhook of its topic still needs it.
func (p *Publisher) Publish(ctx context.Context, es []events.Event, isAdmitted bool) []events.Receipt {
	receipts := make([]events.Receipt, len(es))
	drafts := make([]*draft, 0, len(es))
	needsLease := p.needsLeases(ctx)
	for i, e := range es {
		d, err := newDraft(e, &receipts[i], e.OwnID != "" && p.canCheckIDs(ctx))
		if err != nil {
			receipts[i].Err = err
			continue
		}
		if isAdmitted {
			d.value = markAdmitted(d.value)
		}
		d.needsLease = needsLease
		drafts = append(drafts, d)
	}
	if len(drafts) > 1 {
		drafts = p.precheck(ctx, p.commitNew(ctx, drafts))
	}
	var alarm error
	for len(drafts) > 0 {
		n := new(request).add(drafts)
		alarm, drafts = p.commitDrafts(ctx, drafts[:n], alarm), drafts[n:]
	}
	return receipts
}

// commitNew writes drafts without first reading whether their ids are taken, until a request fails, and returns the
// unwritten drafts. It writes none that need a lease. A batch whose IDs don't ascend takes many small requests, so it
// shares them with concurrent batches. Any other batch gets its own requests, and waits for no other batch.
func (p *Publisher) commitNew(ctx context.Context, drafts []*draft) []*draft {
	if p.unordered == nil || drafts[0].needsLease {
		return drafts
	}
	var first request
	if first.add(drafts); first.isCutByOrder {
		return p.unordered.commit(ctx, drafts)
	}
	return makeNewEvents(p.unordered.store).commit(ctx, drafts)
}

// request collects the drafts of one transaction.
type request struct {
	drafts       []*draft
	size, guards int
	written      map[string]bool // by path
	isCutByOrder bool            // the next draft would have fitted, but its ID is out of order
}

// add adds the first drafts of a batch, as many as fit, and returns their number. An empty request takes at least one.
//
// A request holds up to 1 MiB and 120 guards (cluster.MaxCommit). With more guards, the store would have to nest
// transactions. Operations need no limit, because a draft has no more of them than guards. The events of a request
// share a revision and are read in the order of their IDs, so an ID out of order must go into the next request.
func (r *request) add(drafts []*draft) int {
	if r.written == nil {
		r.written = map[string]bool{}
	}
	last := map[string]string{} // the path of the batch's last draft, by topic
	for i, d := range drafts {
		size, guards := r.size+len(d.value), r.guards+len(d.guards())
		if len(r.drafts) > 0 && (guards > cluster.MaxCommit || size > maxRequestBytes || r.written[d.path] || r.written[d.claimPath]) {
			return i
		}
		if d.path < last[d.topic] {
			r.isCutByOrder = true
			return i
		}
		r.drafts, r.size, r.guards = append(r.drafts, d), size, guards
		last[d.topic], r.written[d.path], r.written[d.claimPath] = d.path, true, d.claimPath != ""
	}
	return len(drafts)
}

// lastIDTime is the timestamp in the last ID that this process generated.
var lastIDTime atomic.Int64

// newID returns an ID that sorts after all that this process has generated, so that events published together stay in
// order.
func newID() string {
	for {
		before := lastIDTime.Load()
		now := max(time.Now().UnixNano(), before+1)
		if lastIDTime.CompareAndSwap(before, now) {
			return fmt.Sprintf(cloudevent.GeneratedIDPrefix+"%013s%s", strconv.FormatInt(now, 36), strings.ToLower(rand.Text()[:12]))
		}
	}
}

// commitDrafts writes group, whose keys must be distinct, and retries until every draft has its receipt or ctx ends.
//
// It returns the error if etcd has refused a draft because of an alarm, as when it is full. Given such an error, it
// fails all drafts without an attempt: if the alarm ended meanwhile, they would overtake the refused ones.
func (p *Publisher) commitDrafts(ctx context.Context, group []*draft, alarm error) error {
	if alarm != nil {
		failDrafts(group, alarm)
		return alarm
	}
	for wait := minRetryDelay; len(group) > 0; wait = min(2*wait, maxRetryDelay) {
		leaseID, err := p.chooseLease(ctx, group)
		var answer cluster.Answer
		if err == nil {
			answer, err = p.store.Commit(ctx, draftOps(group, leaseID))
		}
		switch {
		case err == nil:
			var retry []*draft
			next := 0
			for _, d := range group {
				result := answer.Results[next]
				next += d.numOps() // before handleResult changes the number
				if !d.handleResult(result, answer.Rev) {
					retry = append(retry, d)
				}
			}
			group = retry
			continue // write them again, possibly under other IDs
		case errors.Is(err, cluster.ErrLeaseNotFound):
			p.leases.invalidate(leaseID)
		case isLeaseDenied(err) && p.leases.avoid(leaseID, group[0].topic):
			continue
		case errors.Is(err, cluster.ErrRefused) && len(group) > 1:
			// etcd refuses a request as a whole. One bad event must not fail the others.
			for _, d := range group {
				alarm = p.commitDrafts(ctx, []*draft{d}, alarm)
			}
			return alarm
		case errors.Is(err, fs.ErrPermission) && group[0].numOps() > 1:
			group[0].skipClaim = true // the permission for the topic is enough to publish
			continue
		case errors.Is(err, cluster.ErrRefused) && !group[0].maybeWritten, errors.Is(err, lease.ErrClosed), ctx.Err() != nil:
			if failDrafts(group, err); errors.Is(err, lease.ErrAlarm) {
				return err
			}
			return nil
		case errors.Is(err, cluster.ErrRefused) && !errors.Is(err, lease.ErrAlarm):
			// Retries would block the later events. err is not wrapped: ErrRefused means that nothing was written.
			failDrafts(group, fmt.Errorf("the outcome of an attempt is unknown, and its retry failed: %s", err.Error()))
			return nil
		default:
			for _, d := range group {
				d.maybeWritten = true
			}
		}
		_ = times.Sleep(ctx, wait)
	}
	return nil
}

func failDrafts(group []*draft, err error) {
	for _, d := range group {
		d.receipt.Err = fmt.Errorf("publish event %s: %w", d.receipt.ID, err)
	}
}

// draft is an event that is being published.
//
// An id chosen by a publisher is unique only within its topic and source: two shops may both have an order 1, and so
// may an invoice. But a receiver sees only the ID, and ignores one that it has seen before. The first event therefore
// gets the id as its ID, and reserves it with a key at claimPath, which is deleted with the event. Any other event gets
// the id with a suffix derived from its topic and source.
type draft struct {
	receipt          *events.Receipt
	topic            string
	path             string
	value            []byte
	hasGeneratedTime bool // the time was filled in here, so a retry by the publisher has another
	needsLease       bool // trim will not delete the event
	maybeWritten     bool // a write was sent, and its outcome is unknown

	suffixedPath string // the path to use if another event has the id; "" if none can
	claimPath    string // the key that reserves the id; "" if none is needed
	claimRev     int64  // the revision of that key, if this topic already has it

	skipClaim bool // the etcd user has no permission to write claimPath
}

// ClaimOn returns the key that may reserve the id of the event at path, and that must be deleted with the event. Any
// event may have one, because a publisher's id can look like a generated one.
func ClaimOn(path string) string {
	return TakenRoot + path[strings.LastIndexByte(path, '/')+1:]
}

// newDraft validates and encodes e, and generates its ID and time if it has none. The result of publishing goes to r.
// With reservesID, the event gets a suffix if another topic or source has its id.
func newDraft(e events.Event, r *events.Receipt, reservesID bool) (*draft, error) {
	if e.ID == "" {
		e.ID = newID()
	}
	if err := events.CheckTopic(e.Topic); err != nil {
		return nil, err
	}
	if !cloudevent.ValidID(e.ID) {
		return nil, fmt.Errorf("%w: its id is %q; it must be 1 to %d letters, digits, - and _", events.ErrInvalid, e.ID, cloudevent.MaxIDLen)
	}
	r.ID = e.ID
	d := &draft{receipt: r, topic: e.Topic, path: Root + e.Topic + "/" + e.ID, hasGeneratedTime: e.Time.IsZero()}
	now := time.Now()
	if d.hasGeneratedTime {
		e.Time = now
	}
	e.Published = now
	if reservesID {
		d.suffixedPath, d.claimPath = Root+e.Topic+"/"+suffixedID(e), TakenRoot+e.ID
	}
	var err error
	d.value, err = encodeEvent(e)
	return d, err
}

// suffixedID returns the ID for an event whose id belongs to an event of another topic or source.
func suffixedID(e events.Event) string {
	sum := sha256.Sum256([]byte(e.Topic + "\x00" + cmp.Or(e.Source, defaultSource(e.Topic))))
	suffix := strings.ToLower(base32.StdEncoding.EncodeToString(sum[:])[:12])
	if id := e.ID + "-" + suffix; len(id) <= cloudevent.MaxIDLen {
		return id
	}
	return cloudevent.DerivedID(e.ID+"-"+suffix, 0)
}

// numOps returns the number of operations that publishing d takes. A reservation that the topic already has is
// written again, so that it has the revision and the lease of its event, and is deleted with it.
func (d *draft) numOps() int {
	if d.claimPath != "" && !d.skipClaim {
		return 2
	}
	return 1
}

// draftOps returns the operations that publish group on a lease: the write of each event, followed by the reservation
// of its id. The store sends the guards of neighbouring operations only once if they are equal.
func draftOps(group []*draft, leaseID cluster.LeaseID) []cluster.Op {
	all := make([]cluster.Op, 0, 2*len(group))
	for _, d := range group {
		all = append(all, cluster.Op{If: d.guards(), Path: d.path, Value: d.value, Lease: leaseID})
		if d.numOps() > 1 {
			all = append(all, cluster.Op{If: d.guards(), Path: d.claimPath, Value: []byte(d.topic), Lease: leaseID})
		}
	}
	return all
}

// guards returns the conditions for writing d: the event exists under neither of its paths, and its id is not reserved
// by another.
func (d *draft) guards() []cluster.Guard {
	all := []cluster.Guard{{Path: d.path}}
	if d.claimPath != "" {
		all = append(all, cluster.Guard{Path: d.suffixedPath}, cluster.Guard{Path: d.claimPath, Rev: d.claimRev})
	}
	return all
}

// handleResult processes the result of d's write, and reports whether d is finished. If not, d must be written again,
// possibly under another ID.
func (d *draft) handleResult(result cluster.Result, rev int64) bool {
	if !result.Done {
		return d.checkExisting(result.Read)
	}
	d.receipt.At = events.Position{Rev: rev, Name: strings.TrimPrefix(d.path, Root)}
	return true
}

// checkExisting examines the current values of the keys in d's guards. It reports whether d is finished, as a duplicate
// or a conflict. Otherwise it adjusts d for the next write.
func (d *draft) checkExisting(found []cluster.Record) bool {
	for _, r := range found[:min(len(found), 2)] {
		if r.Deleted {
			continue
		}
		existing, own := FromRecord(r), events.Event{Topic: d.topic}
		decodeEvent(&own, d.value)
		if d.claimPath != "" && existing.Source != own.Source {
			d.useSuffixedID()
			return false
		}
		d.recordExisting(&existing, &own)
		return true
	}
	switch {
	case d.claimPath == "" || len(found) < 3: // the key existed a moment ago
	case found[2].Deleted:
		d.claimRev = 0
	case string(found[2].Value) == d.topic:
		d.claimRev = found[2].Rev // left by an event that was deleted by hand
	default:
		d.useSuffixedID()
	}
	return false
}

// useSuffixedID switches d to its suffixed ID, which no other topic or source can have.
func (d *draft) useSuffixedID() {
	d.path, d.suffixedPath, d.claimPath, d.claimRev = d.suffixedPath, "", "", 0
	d.receipt.ID = strings.TrimPrefix(d.path, Root+d.topic+"/")
}

// precheck reads which of the events already exist and which ids are reserved, and returns the drafts that remain to be
// written. Events published together must stay in order, so their IDs must be known before the first write.
func (p *Publisher) precheck(ctx context.Context, drafts []*draft) []*draft {
	var paths []string
	for _, d := range drafts {
		if d.claimPath != "" {
			paths = append(paths, d.path, d.suffixedPath, d.claimPath)
		}
	}
	if len(paths) == 0 {
		return drafts
	}
	found, err := p.store.Read(ctx, paths...)
	if err != nil {
		return drafts // the guards of the writes check the same
	}
	return slices.DeleteFunc(drafts, func(d *draft) bool {
		if d.claimPath == "" {
			return false
		}
		own := found[:3]
		found = found[3:]
		return d.checkExisting(own)
	})
}

// recordExisting fills in the receipt for an event whose ID already exists: a conflict if the content differs, and
// otherwise a duplicate, unless an earlier write of d may have stored it.
func (d *draft) recordExisting(existing, own *events.Event) {
	d.receipt.ID, d.receipt.At = existing.ID, existing.At
	switch {
	case !sameEvent(existing, own, d.hasGeneratedTime):
		d.receipt.Err = fmt.Errorf("publish event %s: %w; use a different id, or none", d.receipt.ID, events.ErrConflict)
		d.receipt.Found = *existing
	case !d.maybeWritten || !existing.Published.Equal(own.Published):
		d.receipt.Duplicate = true
	}
}
