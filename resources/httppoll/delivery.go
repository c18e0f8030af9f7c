package httppoll

import (
	"errors"
	"fmt"
	"time"

	"github.com/drm-cluster/drm/internal/base/footprint"
	"github.com/drm-cluster/drm/metrics"
	"github.com/drm-cluster/drm/resources/internal/pipeline"
	"github.com/drm-cluster/drm/resources/internal/polling"
	"github.com/drm-cluster/drm/resources/internal/sink"
)

const (
	// batchSize is the number of items that are delivered and then recorded together. It bounds the duplicates after a
	// crash in the middle of a long list.
	batchSize = pipeline.FlushCount
	// batchBytes ends a batch of large items early.
	batchBytes = 2 << 20
)

var errTooManyItems = fmt.Errorf("the list has more than %d items, the most that drm remembers, so the rest was not delivered; "+
	"add a cursor, or select fewer with filter, and the others in another resource", maxListed)

// The types of the messages.
const (
	typeItem = "drm.http_poll.item"
	typeBody = "drm.http_poll.body"
)

// delivery passes the new items of one poll or connection to the feed, and then its progress to the store:
//
//	page ─▶ ids ─▶ not known ─▶ filter, transform ─▶ feed ─▶ sink ─▶ store
type delivery struct {
	spec   *spec
	feed   *pipeline.Feed
	store  *store
	memory *footprint.Reservation

	record         record // to be stored once the sink has the queued messages
	startedAt      time.Time
	known          map[uint64]bool // see dedupeWindow.knownItems
	refresh        []uint64        // keys to add to the window without delivering them
	unflushed      int             // messages and gaps queued since the last delivery
	unflushedBytes int             // of their data
	continues      bool            // an earlier poll has read the first pages
	endsList       bool            // the queued messages are the last of a pass; see lastlist.go
	staged         []stagedChange  // see diff.go
	tally

	// hasKey has the elements of keys[:indexed].
	hasKey  map[uint64]bool
	indexed int

	// watermark is that of a stream. It is nil for a poll, which can't know since when the server has had an item.
	watermark *pipeline.Watermark
	endGap    func() // of a stream: queues its open gap
}

// tally is what the pages of a list add up to. It outlasts the poll if the next one continues the pass.
type tally struct {
	added     int  // items queued
	sharedIDs int  // listed items whose id is remembered as shared
	listed    int  // listed items that are or will be in the window
	anchored  bool // a known item was listed, or none is expected
	seen      listing
	partial   error    // why a poll was only partly successful
	keys      []uint64 // of the items that listed counts, if the spec has no id
	lastItems string   // a hash of the ids of the last page; see numberCopies
	diff      diffPass
}

// resolveIDs returns the ids under which the items of p are delivered and remembered. Items that an earlier release has
// delivered under other ids are known afterwards.
func (d *delivery) resolveIDs(p *page) []string {
	d.loadKnown()
	ids := d.separateIDs(p)
	for _, old := range d.listLegacyItems(p) {
		for i, item := range p.Items {
			d.adoptLegacyItem(old[i], item, ids[i])
		}
	}
	return d.numberCopies(p, ids)
}

// queueItems queues the items of p that are not in the dedupe window, and flushes after every batchSize items. ids is
// the result of resolveIDs.
func (d *delivery) queueItems(p *page, ids []string) error {
	for i, item := range p.Items {
		if d.listed >= maxListed && d.watermark == nil && d.spec.Cursor.Extract.Empty() {
			d.partial, d.record.Validators = errTooManyItems, polling.Validators{} // a 304 would end the report
			return nil
		}
		d.queueItem(p, item, ids[i], p.isNameless[i] || ids[i] != p.ids[i] || d.spec.expectsReturns())
		if err := d.flushIfFull(); err != nil {
			return err
		}
	}
	return nil
}

// flushIfFull flushes if a batch is complete.
func (d *delivery) flushIfFull() error {
	if d.unflushed+len(d.refresh) < batchSize && d.unflushedBytes < batchBytes {
		return nil
	}
	return d.flush()
}

// queueItem queues an item of p unless it is known, and remembers that it is listed. mayReturn means that id can
// stand for several changes; see generation.go.
func (d *delivery) queueItem(p *page, item any, id string, mayReturn bool) {
	key := hashKey(d.chooseKey(p, item, id))
	needsRefresh, isKnown := d.known[key]
	if isKnown {
		d.anchored = true
		d.feed.Observe("duplicate", id, item)
	}
	switch {
	case isKnown && !needsRefresh:
	case needsRefresh, d.isExisting(p):
		d.refresh = append(d.refresh, key)
	case d.queueMessage(p, item, sink.Item{ID: id, Type: typeItem}, key, mayReturn):
		d.store.unsettled = append(d.store.unsettled, queuedItem{key, d.feed.Position()})
		d.added++
	default:
		return // not remembered: the filter may accept the item later
	}
	d.known[key] = false
	d.listed++
	d.recordKey(key)
}

// queueMessage applies filter and transform to data, which is an item or the body of p. It queues the result as i, and
// reports whether it did. key identifies the message in the backlog. mayReturn is as for queueItem.
func (d *delivery) queueMessage(p *page, data any, i sink.Item, key uint64, mayReturn bool) bool {
	wanted, err := d.spec.ShapeItem(d.feed, &i, data, p.original, p.makeItemEnv(data).WithID(i.ID))
	isPoll := d.watermark == nil
	if !isPoll {
		i.Since = d.watermark.FindGapStart()
	}
	switch {
	case !wanted && err == nil: // an item that the filter excludes may be listed forever
	case isPoll:
		d.feed.CountMessage()
	default:
		d.endGap()
	}
	if err != nil {
		d.dropMessage(i, key, err)
	}
	if !wanted {
		return false
	}
	if mayReturn {
		i.ID = d.store.window.nameChange(i.ID)
	}
	d.store.leftovers.reportGapBefore(key, d.feed)
	d.unflushed, d.unflushedBytes = d.unflushed+1, d.unflushedBytes+len(i.Data)
	_ = d.feed.Push(&i) // it fails only after the run has ended, which Flush reports
	if isPoll {
		d.feed.RecordMessage(time.Now(), i.ID, i.Data)
		d.store.backlog.add(queuedItem{key, d.feed.Position()}, !d.spec.Cursor.Extract.Empty())
	}
	return true
}

// dropMessage accounts for a message that an expression has failed on. An item of a poll is evaluated again for as long
// as it is listed, so it counts only once, and the state says that it is waiting.
func (d *delivery) dropMessage(i sink.Item, key uint64, cause error) {
	if i.Type == typeItem && d.watermark == nil {
		d.markPartial(fmt.Errorf("%q was dropped: %w", i.ID, cause))
		if !d.store.recordFailure(i.ID) {
			return
		}
	}
	d.unflushed++
	d.feed.Drop(metrics.DropExpression, cause, i.Since)
	if d.watermark == nil { // a stop may discard the gap
		d.store.backlog.addFailed(queuedItem{key, d.feed.Position()}, !d.spec.Cursor.Extract.Empty())
	}
}

// markPartial records why the poll is incomplete. Only the first reason is kept.
func (d *delivery) markPartial(reason error) {
	if d.partial == nil {
		d.partial = reason
	}
}

// isExisting reports whether unknown content at this point of a page is to be skipped. When the first pass is resumed,
// such content is new if the page was read before, or if it precedes all known items.
func (d *delivery) isExisting(p *page) bool {
	return d.record.Skipping && d.anchored && p.Page > d.record.PagesRead
}

// chooseKey returns the key under which an item is remembered: normally its id. An existing item that the filter
// rejects is remembered by its hash, so that it is delivered when the item changes, but not when the filter does.
func (d *delivery) chooseKey(p *page, item any, id string) string {
	if !d.spec.SkipExisting || d.isKnown(id) {
		return id
	}
	hash, err := d.spec.hashValue(item)
	if err != nil {
		return id
	}
	key := skippedKey(id, hash)
	if d.isKnown(key) {
		return key
	}
	if d.isExisting(p) {
		if wanted, _ := d.spec.Wants(p.makeItemEnv(item).WithID(id)); !wanted {
			return key
		}
	}
	return id
}

// loadKnown builds d.known from the dedupe window and the unsettled items, on first use.
func (d *delivery) loadKnown() {
	if d.known == nil {
		window, stale := d.store.window, d.store.window.stale
		d.known = window.knownItems(d.startedAt, d.record.Length)
		if d.continues { // segments that have become stale since may have the items of the first pages
			window.stale = stale
		}
		for _, i := range d.store.unsettled {
			d.known[i.key] = false
		}
	}
}

// recordLength makes room in the dedupe window for the items of a complete poll.
func (d *delivery) recordLength() {
	if !d.spec.Cursor.Extract.Empty() { // items before the cursor don't return
		d.record.Length = 0
	}
	d.record.Length = d.store.window.trackLength(d.record.Length, min(d.listed, maxListed)+min(d.sharedIDs, maxListed)/2, d.added)
}

// isKnown reports whether key is in the dedupe window or was seen earlier in this poll.
func (d *delivery) isKnown(key string) bool {
	d.loadKnown()
	_, known := d.known[hashKey(key)]
	return known
}

// flush delivers the queued messages and records them, in the middle of a poll. The stored cursor does not advance, so
// after a crash everything since the cursor is requested again.
func (d *delivery) flush() error {
	rec := d.store.record
	rec.responseState, rec.Changes, rec.Validators = d.record.responseState, d.record.Changes, polling.Validators{}
	rec.progress = d.record.progress
	return d.deliverAndRecord(rec)
}

// deliverAndRecord delivers the queued messages, which applies backpressure to polling, and then stores rec and the
// delivered items. If the run ends before the sink has accepted everything, only the accepted items are stored,
// provided the claim still holds. The next holder repeats the request and delivers the rest.
func (d *delivery) deliverAndRecord(rec record) error {
	refresh := d.refresh
	d.refresh, d.unflushed, d.unflushedBytes = nil, 0, 0
	if err := d.queueStaged(); err != nil {
		return err
	}
	if err := d.memory.AwaitSink(d.feed.Flush); err != nil {
		return errors.Join(err, d.store.writeSettled(d.store.held, refresh))
	}
	if d.endsList {
		d.forgetUnlisted()
	}
	return d.store.saveRecord(rec, refresh)
}
