package control

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/times"
	"github.com/drm-cluster/drm/lease"
)

// Entry is the report of a resource together with its spec. It is never modified.
type Entry struct {
	Resource
	Spec    cluster.Record
	Removed bool // the resource no longer exists; only the key and the last spec are set
}

// Mirror is an in-memory copy of the reports of resources, which Client.Follow keeps up to date by watching the store.
type Mirror struct {
	Snapshot *cluster.Snapshot
	// Changed has the entries that differ from the previous call of the callback, ordered by key.
	Changed []*Entry
	// Stale means that the store has been silent for StaleAfter. Held resources then have the phase Unknown.
	Stale bool

	client  *Client
	kind    string
	tables  map[string]*table // by root
	entries map[cluster.Key]*Entry
	dirty   map[cluster.Key]bool

	nodesChanged bool // since the last scan
	hasPending   bool // an entry's reason may change without a change of its records
	scannedAt    time.Time
}

// table has the records of one range.
type table struct {
	records map[string]cluster.Record // by path; nil until the first listing is complete
	rev     int64
	listing map[string]cluster.Record // the pages of the listing under way
	listRev int64
}

var errStale = errors.New("etcd doesn't answer, so the current state is unknown")

// Follow mirrors the resources of a kind, or of all kinds if kind is empty. It calls callback once they are listed,
// then after each change and several times a second, until callback returns false or ctx ends. It continues through
// outages, compactions and restores of the store. The Mirror is valid only during the call.
func (c *Client) Follow(ctx context.Context, kind string, callback func(*Mirror) (more bool)) error {
	m := c.newMirror(kind)
	for {
		if err := m.followStore(ctx, callback); !errors.Is(err, cluster.ErrRestored) {
			return err
		}
		if err := times.Sleep(ctx, feedTick); err != nil {
			return err
		}
	}
}

func (c *Client) newMirror(kind string) *Mirror {
	return &Mirror{client: c, kind: kind, entries: map[cluster.Key]*Entry{}, dirty: map[cluster.Key]bool{}}
}

// followStore lists and watches the store as Client.Follow describes, but returns cluster.ErrRestored at a restore.
func (m *Mirror) followStore(ctx context.Context, callback func(*Mirror) (more bool)) error {
	m.tables = map[string]*table{}
	for _, root := range feedRoots {
		m.tables[root] = &table{}
	}
	m.markAll()
	return m.client.cfg.Store.WatchRecords(ctx, func(step Step) bool { return !m.update(ctx, step) || callback(m) })
}

// Resources returns all reports, ordered by key.
func (m *Mirror) Resources() []Resource {
	reports := make([]Resource, 0, len(m.entries))
	for _, key := range slices.SortedFunc(maps.Keys(m.entries), cluster.Key.Compare) {
		reports = append(reports, m.entries[key].Resource)
	}
	return reports
}

// update applies a step, and reports whether all ranges are listed.
func (m *Mirror) update(ctx context.Context, step Step) (listed bool) {
	for _, b := range step.batches {
		m.applyBatch(m.tables[b.root], b.Batch)
	}
	if slices.ContainsFunc(feedRoots, func(root string) bool { return m.tables[root].records == nil }) {
		return false
	}
	if m.Stale != step.stale {
		m.markAll()
	}
	m.Snapshot, m.Stale, m.Changed = step.snapshot, step.stale, nil
	m.markUnheld()
	for _, key := range slices.SortedFunc(maps.Keys(m.dirty), cluster.Key.Compare) {
		m.refreshEntry(ctx, key)
	}
	m.dirty = map[cluster.Key]bool{}
	return true
}

// applyBatch applies a batch to a table, and marks the affected resources as dirty.
func (m *Mirror) applyBatch(t *table, b cluster.Batch) {
	if b.Listing && (t.listing == nil || t.listRev != b.Rev) {
		t.listing, t.listRev = map[string]cluster.Record{}, b.Rev
	}
	for _, r := range b.Records {
		switch root, key := splitPath(r.Path); {
		case root == cluster.NodePath("") || root == cluster.CordonPath(""):
			m.nodesChanged = true
		case m.kind != "" && key.Kind != m.kind:
		case b.Listing:
			t.listing[r.Path] = r
		case r.Rev <= t.rev:
		case r.Deleted:
			delete(t.records, r.Path)
			m.dirty[key] = true
		default:
			t.records[r.Path], m.dirty[key] = r, true
		}
	}
	if b.Listing && !b.Complete {
		return
	}
	if b.Complete && b.Rev >= t.rev { // else the watch has overtaken a listing in the background
		m.markDifferent(t.records, t.listing)
		m.markDifferent(t.listing, t.records)
		t.records, m.nodesChanged = t.listing, true
	}
	if b.Complete {
		t.listing = nil
	}
	t.rev = max(t.rev, b.Rev)
}

// markDifferent marks the resources that have a record in a which is not in b.
func (m *Mirror) markDifferent(a, b map[string]cluster.Record) {
	for path, r := range a {
		if _, key := splitPath(path); b[path].Rev != r.Rev {
			m.dirty[key] = true
		}
	}
}

func (m *Mirror) markAll() {
	for key := range m.entries {
		m.dirty[key] = true
	}
}

// markUnheld marks the resources that are pending, or have become so because their node is gone. That takes a scan of
// all entries, so scans are 10 ms apart for each thousand of them.
func (m *Mirror) markUnheld() {
	age := time.Since(m.scannedAt)
	if due := m.nodesChanged || m.hasPending && age >= time.Second; !due || age < time.Duration(len(m.entries)/1000)*10*time.Millisecond {
		return
	}
	m.nodesChanged, m.hasPending, m.scannedAt = false, false, time.Now()
	for key, e := range m.entries {
		if info, _ := m.Snapshot.Resource(key); e.Phase == Pending || e.Holder != "" && info.Pending != nil {
			m.dirty[key] = true
		}
	}
}

// refreshEntry makes a new entry for a resource, and adds it to Changed if it differs from the old one.
func (m *Mirror) refreshEntry(ctx context.Context, key cluster.Key) {
	spec, exists := m.tables[controlRange].records[cluster.ResourcePath(key)]
	info, known := m.Snapshot.Resource(key)
	old := m.entries[key]
	if old != nil && (!known || old.Spec.Created != spec.Created) {
		m.Changed = append(m.Changed, &Entry{Resource{ResourceInfo: cluster.ResourceInfo{Key: key}}, old.Spec, true})
		delete(m.entries, key)
		old = nil
	}
	if !exists || !known {
		return
	}
	e := &Entry{Resource: m.client.Report(info, m.decodeRecords(key)), Spec: spec}
	switch {
	case e.Phase == Unknown:
		e.State, e.Error = string(Unknown), errStale.Error()
	case e.Phase == Pending:
		m.hasPending = true
	case m.client.needsExplanation(&e.Resource):
		m.client.explainSpec(ctx, e.Pending, spec)
	}
	if old == nil || old.Differs(&e.Resource) {
		m.entries[key], m.Changed = e, append(m.Changed, e)
	}
}

// decodeRecords returns the records of a resource, or nil while the mirror is stale.
func (m *Mirror) decodeRecords(key cluster.Key) *Records {
	if m.Stale {
		return nil
	}
	records := newRecords()
	records.add(m.tables[controlRange].records[cluster.ClaimPath(key)])
	records.add(m.tables[cluster.StatusRoot].records[cluster.StatusPath(key)])
	records.add(m.tables[ReportRoot].records[ReportRoot+key.String()])
	return records
}

const (
	// StaleAfter is how long the store may be silent before a Mirror is stale. It reports progress every second.
	StaleAfter = 4 * time.Second
	feedTick   = 250 * time.Millisecond

	// controlRange stands for the range of cluster.Store.Follow where a root is expected.
	controlRange = ""
)

// feedRoots are the ranges that reports are made of.
var feedRoots = []string{controlRange, cluster.StatusRoot, ReportRoot}

// Step is one call of the callback of Store.WatchRecords.
type Step struct {
	snapshot *cluster.Snapshot
	batches  []rootBatch // since the previous step; those of the control range are in snapshot
	stale    bool
}

type rootBatch struct {
	root string
	cluster.Batch
	wasStale bool // the feed was stale until this batch
}

// feed is a Backend whose Follow also follows the other feedRoots, and queues the batches of all of them. A Snapshot
// keeps no values, so cluster.Watch alone doesn't suffice for a report.
type feed struct {
	Backend

	mu    sync.Mutex
	queue []rootBatch
	stale bool
}

func (s backendStore) WatchRecords(ctx context.Context, callback func(Step) bool) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel() // callback may panic
	f := &feed{Backend: s.Backend}
	return cluster.Watch(ctx, f, s.clock, func(snapshot *cluster.Snapshot) bool { return callback(f.nextStep(snapshot)) })
}

// Follow implements cluster.Store. For a batch of another range and for each tick, it sends an empty batch, so that
// cluster.Watch calls its callback.
func (f *feed) Follow(ctx context.Context, out chan<- cluster.Batch) error {
	var followers sync.WaitGroup
	defer followers.Wait()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	control, statuses, reports := make(chan cluster.Batch), make(chan cluster.Batch), make(chan cluster.Batch)
	followers.Go(func() { cancel(f.Backend.Follow(ctx, control)) })
	// The other ranges start after the first batch, because after a restore they fail until Follow has begun.
	followOthers := sync.OnceFunc(func() {
		followers.Go(func() { cancel(f.FollowRange(ctx, lease.Range{Below: cluster.StatusRoot, Few: true}, statuses)) })
		followers.Go(func() {
			if err := f.FollowRange(ctx, lease.Range{Below: ReportRoot, Few: true}, reports); !errors.Is(err, cluster.ErrRefused) {
				cancel(err)
				return
			}
			f.enqueue(ReportRoot, cluster.Batch{Listing: true, Complete: true}) // see loadRoots
		})
	})
	ticker := time.NewTicker(feedTick)
	defer ticker.Stop()
	// Silence is counted in ticks, so that time spent waiting for a slow callback doesn't count.
	for silence := time.Duration(0); ctx.Err() == nil; {
		var next cluster.Batch
		select {
		case next = <-control:
			silence = 0
			f.enqueue(controlRange, next)
			followOthers()
		case b := <-statuses:
			f.enqueue(cluster.StatusRoot, b)
		case b := <-reports:
			f.enqueue(ReportRoot, b)
		case <-ticker.C:
			silence += feedTick
		case <-ctx.Done():
		}
		f.mu.Lock()
		f.stale = silence >= StaleAfter || f.stale && next.Fresh == 0
		f.mu.Unlock()
		select {
		case out <- next:
		case <-ctx.Done():
		}
	}
	return context.Cause(ctx)
}

// enqueue queues a batch of the range root for the next step.
func (f *feed) enqueue(root string, b cluster.Batch) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.queue = append(f.queue, rootBatch{root, b, f.stale})
}

// nextStep takes the queued batches up to the first one that snapshot doesn't include yet.
func (f *feed) nextStep(snapshot *cluster.Snapshot) Step {
	f.mu.Lock()
	defer f.mu.Unlock()
	n := slices.IndexFunc(f.queue, func(b rootBatch) bool {
		return b.root == controlRange && b.Rev > snapshot.Rev() && b.Listing == b.Complete
	})
	step := Step{snapshot, f.queue, f.stale}
	if n < 0 {
		f.queue = nil
	} else {
		step.batches, step.stale, f.queue = f.queue[:n], f.queue[n].wasStale, f.queue[n:]
	}
	return step
}

// cache has the entries of a Mirror of all resources, for concurrent calls of Get.
type cache struct {
	used     chan struct{} // holds a token once Get was called
	required atomic.Int64  // Get waits until the cache has reached this revision

	mu      sync.RWMutex
	entries map[cluster.Key]*Entry // nil: RunCache isn't following the store
	rev     int64                  // 0: not listed yet
	stale   bool
	updated chan struct{} // closed and replaced by each update
}

func newCache() *cache { return &cache{used: make(chan struct{}, 1), updated: make(chan struct{})} }

// RunCache lets Get answer from memory until ctx ends, and returns nil. It makes no request before the first Get.
func (c *Client) RunCache(ctx context.Context) error {
	k := c.cache
	for {
		k.update(func() { k.entries, k.rev, k.stale = map[cluster.Key]*Entry{}, 0, false })
		select {
		case <-k.used:
			k.required.Store(0) // the listing includes all earlier writes
			if err := c.newMirror("").followStore(ctx, k.copyChanges); errors.Is(err, cluster.ErrRestored) {
				continue // the entries and their revision are obsolete, so Get must wait for a new listing
			}
		case <-ctx.Done():
		}
		k.update(func() { k.entries = nil }) // Get now reads the store, and returns any error itself
		if times.Sleep(ctx, StaleAfter) != nil {
			return nil
		}
	}
}

// update calls change under the lock, and wakes all waiting calls of Get.
func (c *cache) update(change func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	change()
	close(c.updated)
	c.updated = make(chan struct{})
}

// copyChanges is the Mirror's callback: it copies the changed entries into the cache.
func (c *cache) copyChanges(m *Mirror) bool {
	c.update(func() {
		c.rev, c.stale = m.tables[controlRange].rev, m.Stale
		for _, e := range m.Changed {
			if e.Removed {
				delete(c.entries, e.Key)
			} else {
				c.entries[e.Key] = e
			}
		}
	})
	return true
}

// RequireRevision makes later calls of Get reflect the write of a spec or claim at revision rev.
func (c *Client) RequireRevision(rev int64) { c.cache.require(rev) }

// require raises the revision that Get waits for to rev.
func (c *cache) require(rev int64) {
	for old := c.required.Load(); old < rev && !c.required.CompareAndSwap(old, rev); {
		old = c.required.Load()
	}
}

// cachedStore is a Store whose writes of specs are visible to the next Get.
type cachedStore struct {
	Store
	cache *cache
}

func (s cachedStore) Commit(ctx context.Context, ops []cluster.Op) (cluster.Answer, error) {
	answer, err := s.Store.Commit(ctx, ops)
	for i, result := range answer.Results {
		if result.Done && strings.HasPrefix(ops[i].Path, specRoot) {
			s.cache.require(answer.Rev)
		}
	}
	return answer, err
}

// Get returns the entry of a resource, or cluster.ErrNoResource. It reads the store unless RunCache is running.
func (c *Client) Get(ctx context.Context, key cluster.Key) (*Entry, error) {
	k := c.cache
	required := max(k.required.Load(), 1)
	for {
		k.mu.RLock()
		e, running, rev, stale, updated := k.entries[key], k.entries != nil, k.rev, k.stale, k.updated
		k.mu.RUnlock()
		switch {
		case !running:
			return c.readEntry(ctx, key)
		case stale && (e == nil || rev < required):
			return nil, fmt.Errorf("%s: %w", key, errStale)
		case rev >= required && e == nil:
			return nil, notFound(key)
		case rev >= required:
			return e, nil
		}
		select {
		case k.used <- struct{}{}:
		case <-updated:
			required = max(min(required, k.required.Load()), 1) // a restore resets it
		case <-time.After(StaleAfter): // the first listing is slow, or etcd is down
			if _, err := c.Spec(ctx, key); err != nil {
				return nil, err
			}
		case <-ctx.Done():
			return nil, fmt.Errorf("%s: %w", key, context.Cause(ctx))
		}
	}
}

// readEntry reads the entry of a resource from the store.
func (c *Client) readEntry(ctx context.Context, key cluster.Key) (*Entry, error) {
	if _, err := c.Spec(ctx, key); err != nil { // far cheaper than a snapshot
		return nil, err
	}
	snapshot, err := c.Snapshot(ctx)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", key, err)
	}
	info, known := snapshot.Resource(key)
	if !known {
		return nil, notFound(key)
	}
	reports, err := c.Reports(ctx, info)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", key, err)
	}
	spec, err := c.Spec(ctx, key)
	return &Entry{Resource: reports[0], Spec: spec}, err
}
