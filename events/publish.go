package events

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base32"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/times"
	"github.com/drm-cluster/drm/lease"
)

// Errors of publishing that a caller branches on, beside cluster.ErrRefused.
var (
	// ErrInvalid: no event can be like this.
	ErrInvalid = errors.New("the event is invalid")
	// ErrTooLarge: it is larger than MaxBytes.
	ErrTooLarge = errors.New("the event is too large")
	// ErrFull: the topic takes no events for now, because its webhooks are too far behind or etcd is nearly full.
	ErrFull = errors.New("the topic is full")
	// ErrConflict: another event has its ID.
	ErrConflict = errors.New("another event of this topic has this id")
)

// Receipt is what became of one event that was to be published.
type Receipt struct {
	ID        string // made by us if the publisher gave none, or one that is taken
	At        Position
	Duplicate bool  // it was published before, with the same content: nothing was written
	Err       error // why it was not published
	Found     Event // with ErrConflict: the event that has the ID; the caller may know whether it is the same
}

// Publisher writes events. All methods may be called concurrently.
type Publisher struct {
	store   *lease.Store
	leases  *leasePool
	formats *formatCache
}

// NewPublisher returns a publisher. It needs neither Run nor Close.
func NewPublisher(store *lease.Store) *Publisher {
	return &Publisher{store: store, leases: newLeasePool(store), formats: &formatCache{store: store}}
}

// CheckTopic says what is wrong with the name of a topic.
func CheckTopic(name string) error {
	if !validTopic(name) {
		return fmt.Errorf("%w: its topic is %q; it must have 1 to %d letters, digits and . _ -", ErrInvalid, name, maxTopicLen)
	}
	return nil
}

const (
	maxRequestBytes              = 1 << 20 // bytes of a request, unless a single event is larger
	minRetryDelay, maxRetryDelay = 50 * time.Millisecond, time.Second
)

// Publish writes events, and returns a receipt for each, in their order, when etcd has committed them. Those that are
// published together keep their order within a topic. An event whose ID is taken by the same one is a Duplicate, so
// whoever does not know whether it was published says it again with the same ID. While etcd does not answer it goes on
// trying until ctx ends.
//
// An id that was given by SetID may be taken by an event of another topic or source. Then the receipt has another ID,
// the same each time.
func (p *Publisher) Publish(ctx context.Context, es []Event) []Receipt {
	receipts := make([]Receipt, len(es))
	drafts := make([]*draft, 0, len(es))
	useNewFormat := p.formats.allSupport(ctx)
	for i, e := range es {
		d, err := newDraft(e, &receipts[i], useNewFormat)
		if err != nil {
			receipts[i].Err = err
			continue
		}
		drafts = append(drafts, d)
	}
	if len(drafts) > 1 {
		drafts = p.precheck(ctx, drafts)
	}
	var group []*draft
	size, writes, last := 0, 0, map[string]string{}
	flush := func() {
		p.commitDrafts(ctx, group)
		group, size, writes = nil, 0, 0
		clear(last)
	}
	for _, d := range drafts {
		// Those of one request share a revision, so that there their IDs decide what comes first.
		if writes+d.numOps() > cluster.MaxCommit || size+len(d.value) > maxRequestBytes || d.path <= last[d.topic] || last[d.claimPath] != "" {
			flush()
		}
		group, size, writes, last[d.topic] = append(group, d), size+len(d.value), writes+d.numOps(), d.path
		if d.claimPath != "" {
			last[d.claimPath] = d.path
		}
	}
	flush()
	return receipts
}

// lastIDTime is the time in the last ID that was made here.
var lastIDTime atomic.Int64

// generatedIDPrefix is how IDs begin that are made here.
const generatedIDPrefix = "evt_"

// newID returns an ID that comes after all that were made here before, so that events published together stay in order.
func newID() string {
	for {
		before := lastIDTime.Load()
		now := max(time.Now().UnixNano(), before+1)
		if lastIDTime.CompareAndSwap(before, now) {
			return fmt.Sprintf(generatedIDPrefix+"%013s%s", strconv.FormatInt(now, 36), strings.ToLower(rand.Text()[:12]))
		}
	}
}

// commitDrafts writes drafts, no two of them of one key, until it is known of each what became of it, or ctx ends.
func (p *Publisher) commitDrafts(ctx context.Context, group []*draft) {
	for wait := minRetryDelay; len(group) > 0; wait = min(2*wait, maxRetryDelay) {
		leaseID, err := p.leases.acquire(ctx, len(group))
		var answer cluster.Answer
		if err == nil {
			answer, err = p.store.Commit(ctx, draftOps(group, leaseID))
		}
		switch {
		case err == nil:
			var retry []*draft
			for i, d := range group {
				if !d.handleResult(answer.Results[i], answer.Rev) {
					retry = append(retry, d)
				}
			}
			if group = retry; len(group) > 0 {
				continue // under another name
			}
			return
		case errors.Is(err, cluster.ErrLeaseNotFound):
			p.leases.invalidate(leaseID)
		case isLeaseDenied(err) && p.leases.avoid(leaseID, group[0].topic):
			continue
		case errors.Is(err, cluster.ErrRefused) && len(group) > 1:
			// etcd refuses a request as a whole. One bad event must not spoil the others.
			for _, d := range group {
				p.commitDrafts(ctx, []*draft{d})
			}
			return
		case errors.Is(err, fs.ErrPermission) && group[0].numOps() > 1:
			group[0].skipClaim = true // the permission for the topic is enough to publish
			continue
		case errors.Is(err, cluster.ErrRefused) && !group[0].maybeWritten, ctx.Err() != nil:
			for _, d := range group {
				d.receipt.Err = fmt.Errorf("publish event %s: %w", d.receipt.ID, err)
			}
			return
		default:
			for _, d := range group {
				d.maybeWritten = true
			}
		}
		_ = times.Pause(ctx, wait)
	}
}

// draft is an event on its way into etcd.
//
// An id that a publisher chose is unique only within its topic and source: two shops may both have an order 1, and so
// may an invoice. But a receiver sees the ID alone, and ignores one that it has seen. So the first event gets the id as
// its ID, which is recorded under claim and deleted with the event. Any other gets the id with a mark of its topic and
// source behind it.
type draft struct {
	receipt          *Receipt
	topic            string
	path             string
	value            []byte
	hasGeneratedTime bool // we chose its time, so the publisher's next attempt will have another
	maybeWritten     bool // it was sent, and nobody knows what became of it

	suffixedPath string // its path if another event has the id; "" if none can
	claimPath    string // the key that records that the id is taken; "" if none is needed
	claimRev     int64  // of that record, if there is one for this topic

	skipClaim bool // the user may not write claim
}

// takenRoot is the path below which it is on record who has an id: the name of a topic.
const takenRoot = "taken/"

// ClaimOn returns the key that may record that an event has its id, and that is to be deleted with the event; "" if no
// publisher chose the id.
func ClaimOn(path string) string {
	id := path[strings.LastIndexByte(path, '/')+1:]
	if strings.HasPrefix(id, generatedIDPrefix) {
		return ""
	}
	return takenRoot + id
}

func newDraft(e Event, r *Receipt, useNewFormat bool) (*draft, error) {
	hasOwnID := useNewFormat && e.OwnID != ""
	if e.ID == "" {
		e.ID = newID()
	}
	if err := CheckTopic(e.Topic); err != nil {
		return nil, err
	}
	if !validID(e.ID) {
		return nil, fmt.Errorf("%w: its id is %q; it must be 1 to %d letters, digits, - and _", ErrInvalid, e.ID, maxIDLen)
	}
	r.ID = e.ID
	d := &draft{receipt: r, topic: e.Topic, path: Root + e.Topic + "/" + e.ID, hasGeneratedTime: e.Time.IsZero()}
	now := time.Now()
	if d.hasGeneratedTime {
		e.Time = now
	}
	e.Published = now
	if !useNewFormat {
		e.Published, e.OwnID, e.Bare = time.Time{}, "", nil
	}
	if hasOwnID {
		d.suffixedPath, d.claimPath = Root+e.Topic+"/"+suffixedID(e), takenRoot+e.ID
	}
	var err error
	d.value, err = encodeEvent(e)
	return d, err
}

// suffixedID is the ID of an event whose id is taken by one of another topic or source.
func suffixedID(e Event) string {
	sum := sha256.Sum256([]byte(e.Topic + "\x00" + cmp.Or(e.Source, defaultSource(e.Topic))))
	suffix := strings.ToLower(base32.StdEncoding.EncodeToString(sum[:])[:12])
	if id := e.ID + "-" + suffix; len(id) <= maxIDLen {
		return id
	}
	return derivedID(e.ID+"-"+suffix, 0)
}

// numOps is how many ops it takes.
func (d *draft) numOps() int {
	if d.claimPath != "" && d.claimRev == 0 && !d.skipClaim {
		return 2
	}
	return 1
}

// draftOps are the writes of drafts: first one for each, in their order, and then the claims on ids.
func draftOps(group []*draft, leaseID cluster.LeaseID) []cluster.Op {
	all := make([]cluster.Op, len(group), 2*len(group))
	for i, d := range group {
		all[i] = cluster.Op{If: d.guards(), Path: d.path, Value: d.value, Lease: leaseID}
		if d.numOps() > 1 {
			all = append(all, cluster.Op{If: d.guards(), Path: d.claimPath, Value: []byte(d.topic), Lease: leaseID})
		}
	}
	return all
}

// guards hold while the event is not there, under neither name, and its id is not taken.
func (d *draft) guards() []cluster.Guard {
	all := []cluster.Guard{{Path: d.path}}
	if d.claimPath != "" {
		all = append(all, cluster.Guard{Path: d.suffixedPath}, cluster.Guard{Path: d.claimPath, Rev: d.claimRev})
	}
	return all
}

// handleResult takes in the outcome of a write, and tells whether the draft is done with. Else it is written once more, under
// another name.
func (d *draft) handleResult(result cluster.Result, rev int64) bool {
	if !result.Done {
		return d.checkExisting(result.Read)
	}
	d.receipt.At = Position{Rev: rev, Name: strings.TrimPrefix(d.path, Root)}
	return true
}

// checkExisting takes in the keys that the guards are about, and tells whether the event is published, or never will be.
func (d *draft) checkExisting(found []cluster.Record) bool {
	own := Event{Topic: d.topic}
	own.decode(d.value)
	for _, r := range found[:min(len(found), 2)] {
		if r.Deleted {
			continue
		}
		existing := readEvent(r)
		if d.claimPath != "" && existing.Source != own.Source {
			d.useSuffixedID()
			return false
		}
		d.recordExisting(&existing, &own)
		return true
	}
	switch {
	case d.claimPath == "" || len(found) < 3: // it was there a moment ago
	case found[2].Deleted:
		d.claimRev = 0
	case string(found[2].Value) == d.topic:
		d.claimRev = found[2].Rev // of an event that was deleted by hand
	default:
		d.useSuffixedID()
	}
	return false
}

// useSuffixedID gives the event the name that no other can have.
func (d *draft) useSuffixedID() {
	d.path, d.suffixedPath, d.claimPath, d.claimRev = d.suffixedPath, "", "", 0
	d.receipt.ID = strings.TrimPrefix(d.path, Root+d.topic+"/")
}

// precheck finds out which of many events exist already, and which ids are taken, and returns those to write. Events
// published together must stay in order, so their names must be known before the first write.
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
		return drafts // the writes will tell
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

// recordExisting fills in the receipt of an event whose ID is there.
func (d *draft) recordExisting(existing, own *Event) {
	d.receipt.ID, d.receipt.At = existing.ID, existing.At
	switch {
	case !sameEvent(existing, own, d.hasGeneratedTime):
		d.receipt.Err = fmt.Errorf("publish event %s: %w; give it another, or none", d.receipt.ID, ErrConflict)
		d.receipt.Found = *existing
	case !d.maybeWritten:
		d.receipt.Duplicate = true
	}
}

// Form names the form of stored events that have the time of their publishing, their publisher's own id, and IDs of
// which no two are alike. Nodes that read it say so in cluster.Config.Reads.
const Form = "event/2"

// formatCache knows whether every node that is there reads Form: only then is it written. It asks the nodes' own keys, so
// that whoever publishes needs nothing but the store.
type formatCache struct {
	store *lease.Store

	mu        sync.Mutex
	checkedAt time.Time
	supported bool
}

// formatCacheTTL is how long an answer holds. An old node that joins meanwhile can read what is stored, except for the ids
// that publishers gave.
const formatCacheTTL = time.Second

// AllRead tells whether every node that is there reads Form.
func AllRead(ctx context.Context, store *lease.Store) bool {
	return (&formatCache{store: store}).allSupport(ctx)
}

// allSupport tells whether all do. What can't be found out is no.
func (f *formatCache) allSupport(ctx context.Context) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	if time.Since(f.checkedAt) < formatCacheTTL {
		return f.supported
	}
	nodes, old := 0, false
	err := f.store.List(ctx, lease.Range{Below: cluster.NodePath("")}, func(b cluster.Batch) error {
		for _, r := range b.Records {
			var n cluster.Node
			nodes++
			old = old || json.Unmarshal(r.Value, &n) != nil || !slices.Contains(n.Reads, Form)
		}
		return nil
	})
	f.checkedAt, f.supported = time.Now(), err == nil && nodes > 0 && !old
	return f.supported
}
