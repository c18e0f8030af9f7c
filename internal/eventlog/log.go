package eventlog

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sort"
	"strings"
	"sync"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/internal/base/cloudevent"
	"github.com/drm-cluster/drm/internal/base/times"
	"github.com/drm-cluster/drm/lease"
)

const (
	// defaultMemory is the default size of a Log's value cache, in bytes.
	defaultMemory = 64 << 20
	// retryDelay is the delay before a failed read from etcd is repeated.
	retryDelay = time.Second
	// catchUpTimeout is how long Get waits for the watch to reach a revision that another node has seen.
	catchUpTimeout = 5 * time.Second
)

// Errors that readers of the log can test for.
var (
	// ErrGone means that the event was deleted or overwritten.
	ErrGone = errors.New("the event is not in the log any more")
	// ErrGap means that events were lost before they were read. Later events can still be read.
	ErrGap = errors.New("events were lost before they were read")
	// ErrAnother means that the log was deleted and created again. Earlier positions are no longer valid, and the
	// unread events of the old log are lost.
	ErrAnother = errors.New("the log was deleted and created again")
	// ErrClosed means that the Log's Run has returned, or that the Subscription was closed.
	ErrClosed = errors.New("the log of events is closed")
)

// Options configures a Log. All fields are optional.
type Options struct {
	Memory int64        // the size of the value cache in bytes; default: 64 MiB
	Log    *slog.Logger // default: none
}

// Log is a node's index of the cluster's topics. It is safe for concurrent use.
type Log struct {
	Slack SlackSource // for the built-in kinds

	store     *lease.Store
	log       *slog.Logger
	maxBytes  int64
	startOnce sync.Once
	started   chan struct{} // closed by the first Subscribe
	stopped   chan struct{} // closed when Run has returned
	probe     chan struct{} // the lease.Range.Probe of the watch; capacity 1

	mu          sync.Mutex
	topics      map[string]*topic
	globs       map[*Subscription]struct{} // Subscriptions with globs, which may match topics created later
	rev         int64                      // the index is complete up to here; 0 before the first listing
	revChanged  chan struct{}              // closed and replaced when rev advances
	cached      []*entry                   // entries whose values were cached, oldest first
	numCached   int                        // how many values are cached now
	cachedBytes int64                      // their total size
	totals      totals
	window      fetchWindow
	wakeups     wakeups

	listed     []cluster.Record // the pages of an incomplete listing
	listingRev int64
}

// Open returns a Log. It reads nothing until Run is running and Subscribe, Exceeds, ReadTopic or Inventory has been
// called.
func Open(store *lease.Store, o Options) *Log {
	if o.Log == nil {
		o.Log = slog.New(slog.DiscardHandler)
	}
	if o.Memory == 0 {
		o.Memory = defaultMemory
	}
	return &Log{
		store: store, log: o.Log, maxBytes: o.Memory,
		started: make(chan struct{}), stopped: make(chan struct{}), probe: make(chan struct{}, 1), revChanged: make(chan struct{}),
		topics: map[string]*topic{}, globs: map[*Subscription]struct{}{}, window: newFetchWindow(),
		wakeups: wakeups{due: map[*Subscription]struct{}{}},
	}
}

// Run follows the topics from the first Subscribe until ctx ends, and then returns nil. It must be called only once.
func (l *Log) Run(ctx context.Context) error {
	defer close(l.stopped)
	select {
	case <-l.started:
	case <-ctx.Done():
		return nil
	}
	batches := make(chan cluster.Batch)
	var following sync.WaitGroup
	defer following.Wait()
	following.Go(func() {
		defer close(batches)
		for ctx.Err() == nil {
			err := l.store.FollowRange(ctx, lease.Range{Below: Root, KeysOnly: true, Probe: l.probe}, batches)
			if ctx.Err() == nil {
				l.log.Warn("restarting the watch on topics", "err", err)
				_ = times.Sleep(ctx, retryDelay)
			}
		}
	})
	for b := range batches {
		l.applyBatch(b)
	}
	return nil
}

// applyBatch applies a page of a listing or a batch of changes to the index.
func (l *Log) applyBatch(b cluster.Batch) {
	l.mu.Lock()
	defer l.mu.Unlock()
	switch {
	case b.Listing:
		if b.Rev != l.listingRev {
			l.listed, l.listingRev = nil, b.Rev
		}
		l.listed = append(l.listed, b.Records...)
		if !b.Complete {
			return
		}
		l.applyListing(l.listed, b.Rev)
		l.listed, l.listingRev = nil, 0
	default:
		for _, r := range b.Records {
			if r.Deleted {
				l.applyDelete(r.Path, r.Rev)
			} else {
				l.applyPut(r)
			}
		}
	}
	l.wakeSubscriptions()
	l.rev = b.Rev
	close(l.revChanged)
	l.revChanged = make(chan struct{})
}

// Origin returns the position at which the resource k was created. Events published since are after it, and earlier
// events are before it.
func (l *Log) Origin(ctx context.Context, k cluster.Key) (events.Position, error) {
	found, err := l.store.Read(ctx, cluster.ResourcePath(k))
	switch {
	case err != nil:
		return events.Position{}, fmt.Errorf("find the start position of %s: %w", k, err)
	case found[0].Deleted:
		return events.Position{Rev: found[0].Rev}, nil
	}
	return events.Position{Rev: found[0].Created}, nil
}

// Get returns the event with the given ref, or ErrGone if it is no longer in the log. It waits up to 5 s for the index
// to reach the event's revision. Get doesn't make the Log start reading, so call Subscribe first.
func (l *Log) Get(ctx context.Context, ref string) (events.Event, error) {
	name, _, at, err := ParseRef(ref)
	if err != nil {
		return events.Event{}, err
	}
	if err := l.awaitRevisionUntil(ctx, at.Rev, time.After(catchUpTimeout)); err != nil {
		return events.Event{}, fmt.Errorf("read event %s: %w", ref, err)
	}
	l.mu.Lock()
	var e *entry
	if t := l.topics[name]; t != nil {
		e = t.find(at)
	}
	l.mu.Unlock()
	if e == nil {
		return events.Event{}, fmt.Errorf("read event %s: %w", ref, ErrGone)
	}
	found, _, err := l.readEntries(ctx, []*entry{e}, 0)
	switch {
	case err != nil:
		return events.Event{}, fmt.Errorf("read event %s: %w", ref, err)
	case len(found) == 0:
		return events.Event{}, fmt.Errorf("read event %s: %w", ref, ErrGone)
	}
	return found[0], nil
}

// catchUp waits until the index has every change that was committed before the call.
func (l *Log) catchUp(ctx context.Context) error {
	rev, err := l.store.Revision(ctx)
	if err != nil {
		return err
	}
	if l.indexedRevision() < rev {
		select {
		case l.probe <- struct{}{}: // the watch of a quiet log otherwise reports the revision only now and then
		default:
		}
	}
	return l.awaitRevision(ctx, rev)
}

// indexedRevision returns the revision up to which the index is complete, or 0 before the first listing.
func (l *Log) indexedRevision() int64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.rev
}

// awaitRevision waits until the index is complete up to rev, which another node may have seen first.
func (l *Log) awaitRevision(ctx context.Context, rev int64) error {
	return l.awaitRevisionUntil(ctx, rev, nil)
}

// awaitRevisionUntil is awaitRevision with a timeout.
func (l *Log) awaitRevisionUntil(ctx context.Context, rev int64, timeout <-chan time.Time) error {
	for {
		l.mu.Lock()
		reached, changed := l.rev >= rev, l.revChanged
		l.mu.Unlock()
		if reached {
			return nil
		}
		select {
		case <-changed:
		case <-l.stopped:
			return ErrClosed
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-timeout:
			return fmt.Errorf("this node has not read the log up to revision %d yet", rev)
		}
	}
}

// toEvent decodes value as the event of e.
func (e *entry) toEvent(value []byte) events.Event {
	name, _, _ := splitPath(e.path)
	v := events.Event{Topic: name, ID: e.at.Name[len(name)+1:], At: e.at}
	decodeEvent(&v, value)
	return v
}

// IsGone reports whether the event of a ref is known to have left the log. It reads only memory.
func (l *Log) IsGone(ref string) bool {
	name, _, at, err := ParseRef(ref)
	l.mu.Lock()
	defer l.mu.Unlock()
	if err != nil || l.rev < at.Rev {
		return false
	}
	t := l.topics[name]
	return t == nil || t.find(at) == nil
}

// Root is the prefix of the keys of all topics.
const Root = "topics/"

// entry is the index entry of one event.
type entry struct {
	at    events.Position
	path  string // of the event's key
	topic *topic
	cachedValue
	isCached   bool // cachedValue is set
	isAdmitted bool // see Stored.IsAdmitted; this field and bytes are zero until the value has been seen
	bytes      int32
	deletedRev int64 // when the key was, or was seen to be, deleted or overwritten; 0 while it exists
}

// topic is the index of one topic, with its entries in log order.
type topic struct {
	name       string
	entries    []*entry
	byPath     map[string]*entry // the entries that are not deleted
	numDeleted int               // how many of entries are deleted
	readers    map[*Subscription]*topicReader
	guess      int64 // the size to expect of an event that was only listed; 0 before the first read
}

// indexAfter returns the index of the first entry after a position.
func (t *topic) indexAfter(p events.Position) int {
	return sort.Search(len(t.entries), func(i int) bool { return t.entries[i].at.Compare(p) > 0 })
}

// firstAfter returns the first entry after a position, which may be deleted, or nil.
func (t *topic) firstAfter(p events.Position) *entry {
	if i := t.indexAfter(p); i < len(t.entries) {
		return t.entries[i]
	}
	return nil
}

// find returns the entry at a position, or nil if there is none or it is deleted.
func (t *topic) find(p events.Position) *entry {
	i := sort.Search(len(t.entries), func(i int) bool { return t.entries[i].at.Compare(p) >= 0 })
	if i < len(t.entries) && t.entries[i].at == p && t.entries[i].deletedRev == 0 {
		return t.entries[i]
	}
	return nil
}

// insert adds e in log order, which is at the end or among the entries of the same revision.
func (t *topic) insert(e *entry) {
	t.entries = append(t.entries, e)
	for i := len(t.entries) - 1; i > 0 && t.entries[i].at.Compare(t.entries[i-1].at) < 0; i-- {
		t.entries[i], t.entries[i-1] = t.entries[i-1], t.entries[i]
	}
	t.byPath[e.path] = e
}

// minDeletedEntries is the number of deleted entries from which a topic is compacted.
const minDeletedEntries = 8

// compact removes the deleted entries once they are at least a quarter of all. It also frees the room of a past burst.
func (t *topic) compact() {
	if t.numDeleted < minDeletedEntries || 4*t.numDeleted < len(t.entries) {
		return
	}
	t.recordGaps()
	before, n := t.entries, len(t.byPath)
	t.entries, t.byPath, t.numDeleted = make([]*entry, 0, n), make(map[string]*entry, n), 0
	for _, e := range before {
		if e.deletedRev == 0 {
			t.insert(e)
		}
	}
}

// recordGaps records a gap in each Subscription that has not reached the deleted entries.
func (t *topic) recordGaps() {
	for sub := range t.readers {
		for _, e := range t.entries[t.indexAfter(sub.after):] {
			sub.recordGap(e)
		}
	}
}

// ensureTopic returns the topic with the given name, and creates it if necessary.
func (l *Log) ensureTopic(name string) *topic {
	t := l.topics[name]
	if t == nil {
		t = &topic{name: name, byPath: map[string]*entry{}, readers: map[*Subscription]*topicReader{}}
		l.topics[name] = t
		for sub := range l.globs {
			sub.joinIfMatches(t)
		}
	}
	return t
}

// splitPath returns the topic and the event name in a key. ok is false if the key is not in a valid topic.
func splitPath(path string) (topic, name string, ok bool) {
	topic, name, ok = strings.Cut(strings.TrimPrefix(path, Root), "/")
	return topic, name, ok && name != "" && cloudevent.ValidTopic(topic)
}

// listedOf returns the identity of the event in a record. ok is false if the key is not in a valid topic.
func listedOf(r cluster.Record) (l Listed, ok bool) {
	topic, name, ok := splitPath(r.Path)
	if !ok {
		return Listed{}, false
	}
	id := idOfKey(name, r.Created, r.Rev)
	at := events.Position{Rev: r.Rev, Name: strings.TrimPrefix(r.Path, Root)} // the index then has the text only once
	if id != name {
		at.Name = topic + "/" + id
	}
	return Listed{Topic: topic, ID: id, At: at, Path: r.Path}, true
}

// FromRecord decodes the event in a record below Root.
func FromRecord(r cluster.Record) events.Event {
	l, _ := listedOf(r)
	e := events.Event{Topic: l.Topic, ID: l.ID, At: l.At}
	decodeEvent(&e, r.Value)
	return e
}

// applyPut adds the event in r to the index, replacing an earlier one under the same key, and wakes the topic's
// Subscriptions.
func (l *Log) applyPut(r cluster.Record) {
	listed, ok := listedOf(r)
	if !ok {
		l.log.Warn("ignoring a key that is not in a valid topic; use topics/<topic>/<id>, with only letters, digits, dots, - and _ in the topic", "key", r.Path)
		return
	}
	t := l.ensureTopic(listed.Topic)
	if before := t.byPath[r.Path]; before != nil {
		if before.at.Rev == r.Rev {
			return
		}
		l.markDeleted(t, before, r.Rev)
		t.compact()
	}
	e := &entry{at: listed.At, path: r.Path, topic: t}
	t.insert(e)
	l.totals.add(e, 1)
	if r.Value != nil {
		l.cacheValue(e, r.Value)
	}
	for sub, r := range t.readers {
		sub.topics.include(r, e)
		l.wakeups.due[sub] = struct{}{}
	}
}

// applyDelete marks the event at path as deleted at revision rev.
func (l *Log) applyDelete(path string, rev int64) {
	name, _, _ := splitPath(path)
	if t := l.topics[name]; t != nil && t.byPath[path] != nil {
		l.markDeleted(t, t.byPath[path], rev)
		t.compact()
		l.dropTopicIfUnused(t)
	}
}

// dropTopicIfUnused removes a topic without events, unless a Subscription without globs has it. The other Subscriptions
// join the topic again with its next event.
func (l *Log) dropTopicIfUnused(t *topic) {
	if len(t.byPath) > 0 {
		return
	}
	for sub := range t.readers {
		if _, hasGlobs := l.globs[sub]; !hasGlobs {
			return
		}
	}
	t.recordGaps()
	for sub := range t.readers {
		sub.leaveTopic(t)
	}
	delete(l.topics, t.name)
}

func (l *Log) markDeleted(t *topic, e *entry, rev int64) {
	l.totals.add(e, -1)
	delete(t.byPath, e.path)
	e.deletedRev = rev
	t.numDeleted++
	l.evictValue(e)
	l.compactCache()
}

// applyListing makes the index match a complete listing at revision rev.
func (l *Log) applyListing(listed []cluster.Record, rev int64) {
	comparePath := func(r cluster.Record, path string) int { return strings.Compare(r.Path, path) }
	slices.SortFunc(listed, func(a, b cluster.Record) int { return comparePath(a, b.Path) }) // a repeated listing repeats pages
	for _, t := range l.topics {
		for path, e := range t.byPath {
			if _, exists := slices.BinarySearchFunc(listed, path, comparePath); !exists {
				l.markDeleted(t, e, rev)
			}
		}
		t.compact()
		l.dropTopicIfUnused(t)
	}
	slices.SortFunc(listed, func(a, b cluster.Record) int { return cmp.Compare(a.Rev, b.Rev) })
	for _, r := range listed {
		l.applyPut(r)
	}
}
