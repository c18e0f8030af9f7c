package control

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/times"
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

	alarm       string    // as of the last step
	refreshedAt time.Time // of all entries, during an alarm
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
		if err := times.Sleep(ctx, followTick); err != nil {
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
	for _, root := range followedRoots {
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
	if slices.ContainsFunc(followedRoots, func(root string) bool { return m.tables[root].records == nil }) {
		return false
	}
	if m.Stale != step.stale {
		m.markAll()
	}
	m.Snapshot, m.Stale, m.Changed = step.snapshot, step.stale, nil
	m.markUnheld()
	m.markForAlarm()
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

// markForAlarm marks all resources when an alarm begins or ends, and repeatedly in between, because the reports of this
// node's own resources then change without a write. The interval is a second, and a tenth more for each thousand.
func (m *Mirror) markForAlarm() {
	alarm, interval := m.client.Alarm(), time.Second+time.Duration(len(m.entries)/1000)*100*time.Millisecond
	if alarm != m.alarm || alarm != "" && time.Since(m.refreshedAt) >= interval {
		m.alarm, m.refreshedAt = alarm, time.Now()
		m.markAll()
	}
}

// refreshEntry makes a new entry for a resource, and adds it to Changed if it differs from the old one.
func (m *Mirror) refreshEntry(ctx context.Context, key cluster.Key) {
	spec, exists := m.tables[controlRange].records[cluster.ResourcePath(key)]
	info, known := m.Snapshot.Resource(key)
	old := m.entries[key]
	if old != nil && (!known || old.Spec.Created != spec.Created) {
		m.Changed = append(m.Changed, &Entry{Resource{Key: key}, old.Spec, true})
		delete(m.entries, key)
		old = nil
	}
	if !exists || !known {
		return
	}
	e := &Entry{Resource: m.client.Report(info, m.decodeRecords(key)), Spec: spec}
	switch {
	case e.Phase == Unknown && e.Error == "": // else an alarm is the reason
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
