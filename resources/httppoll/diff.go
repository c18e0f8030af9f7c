package httppoll

import (
	"cmp"
	"errors"
	"fmt"
	"hash/maphash"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/drm-cluster/drm/internal/base/scan"
	"github.com/drm-cluster/drm/resources/internal/expr"
	"github.com/drm-cluster/drm/resources/internal/lazy"
	"github.com/drm-cluster/drm/resources/internal/paging"
	"github.com/drm-cluster/drm/resources/internal/pipeline"
	"github.com/drm-cluster/drm/resources/internal/sink"
)

// With emit "diff", a poll compares its list with the entities that the sink has been told of (diff_entities.go).
// Each change is stored before it is sent, and marked as settled once the sink has it:
//
//	compare ─▶ store: a is "open", unsettled, id 7 ─▶ sink ─▶ store: a is "open"
//
// After a crash, the sink may or may not have an unsettled change, so the next run sends a message in either case:
//
//	a is listed as "open"   ─▶ the same change, with the id 7
//	a is "locked" again     ─▶ a new change, although that is the last state that the sink has confirmed
//	a is not listed         ─▶ a removal
//
// Nothing is lost when a run ends, because the next list has the state. So the backlog and the leftovers stay empty.

var (
	errTooManyEntities = fmt.Errorf("there are more than %d entities, the most that drm compares, so the new ones were not delivered; "+
		"select fewer with filter, and the others in another resource", maxEntities)
	errNoList = errors.New("a response is empty, or items has found no list in it; if null means an empty list, end items with ?? []")
)

// diffPass is what the pages of a pass add up to with emit "diff".
type diffPass struct {
	paging.Listing
	firstPage uint64 // entityTable.pagesRead at its first page
	known     int    // the entities before it
	lacksList bool   // a page had no list, which is not an empty one
}

// listedEntity is an item of a page.
type listedEntity struct {
	hash, textHash uint64 // see entity
	isExcluded     bool   // by filter
}

// stagedChange is a change that waits to be stored, and its message.
type stagedChange struct {
	queuedChange
	message sink.Item
}

// encodeRemoval returns the data of a removal. It says what it is, because the format raw has no type.
func encodeRemoval(key string) []byte {
	return append(scan.AppendText([]byte(`{"id":`), key), `,"removed":true}`...)
}

// identifyEntities sets p.ids and p.entities. It looks at each item once, because a large page parses them on demand. An
// item without a usable key gets the id "".
func (d *delivery) identifyEntities(p *page) error {
	p.ids, p.entities = make([]string, len(p.Items)), make([]listedEntity, len(p.Items))
	for i, item := range p.Items {
		env := p.makeItemEnv(item)
		if v, isLazy := item.(lazy.Value); isLazy && v.IsJSON() && d.spec.keyMembers != nil {
			env.Data = expr.ParseData(v.Text(), d.spec.keyMembers...)
		}
		key, idErr := pipeline.EvaluateID(d.spec.ID, env)
		key = strings.ToValidUTF8(key, "\uFFFD") // as it is stored
		// If filter fails, the entity stays, and ShapeItem reports that once it has changed.
		wanted, err := d.spec.Wants(env.WithID(key))
		switch {
		case !wanted && err == nil:
			p.ids[i], p.entities[i].isExcluded = key, true
			continue
		case key == "" || len(key) > maxKeyLen:
			d.markPartial(fmt.Errorf("item %d of page %d was not delivered, and nothing is removed: %w", i+1, p.Page,
				cmp.Or(idErr, fmt.Errorf("the result of id is missing, or has more than %d bytes", maxKeyLen))))
			continue
		}
		p.ids[i] = key
		if p.entities[i], err = d.hashEntity(p, key, item); err != nil {
			return err
		}
	}
	return nil
}

var textSeed = maphash.MakeSeed()

// hashEntity returns the hashes of an item of p. Most items are written exactly as in the last list. The hash of their
// text shows that, and saves that of their content, which takes 3 µs for 200 bytes.
func (d *delivery) hashEntity(p *page, key string, item any) (listed listedEntity, err error) {
	if v, isLazy := item.(lazy.Value); isLazy && v.IsJSON() {
		listed.textHash = maphash.Bytes(textSeed, v.Text())
	} else if isLazy && p.table != nil {
		listed.textHash = maphash.Bytes(textSeed, v.Text()) ^ p.table.namesHash
	}
	if e := d.store.entities.byKey[key]; e != nil && e.textHash == listed.textHash && e.textHash != 0 {
		listed.hash = e.Hash
		return listed, nil
	}
	hash, err := d.spec.hashValue(item)
	if err == nil {
		listed.hash, err = strconv.ParseUint(hash[:16], 16, 64)
	}
	return listed, err
}

// compareEntities stages a change for each entity of p that is new or differs, and flushes after every batch.
func (d *delivery) compareEntities(p *page) error {
	t := &d.store.entities
	if t.pagesRead++; d.diff.Pages == 0 {
		d.diff.firstPage, d.diff.known = t.pagesRead, len(t.byKey)
	}
	d.diff.Pages++
	isEnd := p.Page > 1 && (!p.blank || p.Status == http.StatusNoContent) // checkEmptyPage has judged a later page
	d.diff.lacksList = d.diff.lacksList || (p.blank || p.lacksList) && !isEnd
	for i, key := range p.ids {
		d.diff.AddID(key)
		switch {
		case p.entities[i].isExcluded:
		case key == "":
			d.diff.HasMissingID = true
		default:
			d.compareEntity(p, p.Items[i], key, p.entities[i])
		}
		if err := d.flushIfFull(); err != nil {
			return err
		}
	}
	return nil
}

// compareEntity records that an entity is listed, and stages its change if the sink may lack its state.
func (d *delivery) compareEntity(p *page, item any, key string, listed listedEntity) {
	t, hash := &d.store.entities, listed.hash
	e := t.byKey[key]
	if e != nil && e.listedAt >= d.diff.firstPage && (e.listedAt == t.pagesRead || e.page != p.Page) { // a page may be read again
		d.diff.HasOverlap = d.diff.HasOverlap || e.page != p.Page
		if e.Hash != hash {
			d.markPartial(fmt.Errorf("the id %.80q is listed twice with different contents, of which the first counts; if that persists, set id to something unique", key))
		}
		return
	}
	switch {
	case e == nil && len(t.byKey) >= maxEntities:
		d.markPartial(errTooManyEntities)
	case e == nil && d.isExisting(p):
		e = t.add(key)
		e.Hash = hash
		t.markDirty(e)
	case e != nil && e.Hash == hash && (e.Unsettled == nil || e.Unsettled.isQueued && !e.Unsettled.is(sink.TypeRemoved)):
		d.feed.Observe("duplicate", key, item)
	default:
		e = d.stageState(p, e, item, key, hash)
	}
	if e == nil {
		return
	}
	e.listedAt, e.page = t.pagesRead, p.Page
	if e.Hash == hash {
		e.textHash = listed.textHash
	}
}

// stageState stages the message with the state of the entity e, which is nil if it is new, and returns the entity. If an
// expression fails, the entity stays as it was, and the next poll tries again.
func (d *delivery) stageState(p *page, e *entity, item any, key string, hash uint64) *entity {
	var message sink.Item
	wanted, err := d.spec.ShapeItem(d.feed, &message, item, p.original, p.makeItemEnv(item).WithID(key))
	if err != nil {
		d.markPartial(fmt.Errorf("%.80q waits for a spec that can deliver it: %w", key, err))
	}
	if !wanted {
		return e
	}
	switch t := &d.store.entities; {
	case e == nil:
		e = t.add(key)
		t.beginChange(e, sink.TypeAdded)
	case e.Unsettled.is(sink.TypeRemoved), e.Hash != hash && e.Unsettled.is(sink.TypeAdded) && !e.Unsettled.isQueued: // the sink may lack it
		t.beginChange(e, sink.TypeAdded)
	case e.Hash != hash:
		t.beginChange(e, sink.TypeChanged)
	}
	e.Hash = hash
	d.stageChange(e, message)
	return e
}

// stageChange adds the unsettled change of e to the next delivery. message has its data.
func (d *delivery) stageChange(e *entity, message sink.Item) {
	c := e.Unsettled
	message.ID, message.Type, message.Subject, c.isQueued = e.Key+"-"+c.ID, c.Type, e.Key, true
	message.IsChange = true
	d.staged = append(d.staged, stagedChange{queuedChange{entity: e, change: c}, message})
	d.unflushed, d.unflushedBytes = d.unflushed+1, d.unflushedBytes+len(message.Data)
}

// queueStaged stores the staged changes, and then queues their messages.
func (d *delivery) queueStaged() error {
	if d.spec.Emit != emitDiff {
		return nil
	}
	t, staged := &d.store.entities, d.staged
	d.staged = nil
	if len(t.dirty) > 0 && d.store.writtenAt.IsZero() {
		d.store.unsaved = true // the record says whose entities these are
	}
	if err := d.store.writeSettled(d.store.held, nil); err != nil {
		return err
	}
	for _, s := range staged {
		d.feed.CountMessage()
		_ = d.feed.Push(&s.message) // it fails only after the run has ended, which Flush reports
		d.feed.RecordMessage(time.Now(), s.message.ID, s.message.Data)
		s.position = d.feed.Position()
		t.queued = append(t.queued, s.queuedChange)
	}
	return nil
}

// removeUnlisted ends a pass with the page p, and stages the removals that the list proves. isCutShort means that there
// are further pages, for the reason in d.partial.
func (r *round) removeUnlisted(p *page, isCutShort bool) error {
	d, removals := r.out, &r.poller.removals
	missing := d.listMissing()
	unread := r.spec.Pagination.CheckLastPage(paging.Page{Response: p.source, Data: p.Data, Items: len(p.Items)}, p.Page)
	switch {
	case isCutShort:
		unread = d.partial
	case d.diff.lacksList && len(missing) > 0:
		unread = errNoList
	}
	if unread != nil {
		removals.Reset()
		d.partial = paging.ExplainUnread(unread)
		return nil
	}
	decision := removals.Decide(d.diff.Listing, missing, d.diff.known, r.record.KnownAtRefusal)
	r.record.KnownAtRefusal = decision.KnownAtRefusal
	if decision.Err != nil && !d.diff.HasMissingID { // d.partial names that item
		d.partial = decision.Err
	}
	for _, e := range decision.Gone {
		if !e.Unsettled.is(sink.TypeRemoved) {
			d.store.entities.beginChange(e, sink.TypeRemoved)
		}
		d.stageChange(e, sink.Item{Data: encodeRemoval(e.Key)})
		if err := d.flushIfFull(); err != nil {
			return err
		}
	}
	return nil
}

// listMissing returns the entities that this pass has not listed, except those whose removal is on its way.
func (d *delivery) listMissing() (missing []*entity) {
	for _, s := range d.store.entities.shards {
		for _, e := range s.entities {
			if e.listedAt < d.diff.firstPage && !(e.Unsettled.is(sink.TypeRemoved) && e.Unsettled.isQueued) {
				missing = append(missing, e)
			}
		}
	}
	return missing
}
