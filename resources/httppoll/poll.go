package httppoll

import (
	"cmp"
	"errors"
	"fmt"
	"time"

	"github.com/drm-cluster/drm/internal/feed/pipeline"
	"github.com/drm-cluster/drm/resources"
	"github.com/drm-cluster/drm/resources/pull"
)

// batchSize is the number of items that are delivered and then recorded together. It bounds the duplicates after a
// crash in the middle of a long list.
const batchSize = 1000

// round holds the state of one poll.
type round struct {
	*poller
	startedAt      time.Time
	since          time.Time       // when the last successful poll started, or zero
	record         record          // to be stored if the poll succeeds
	known          map[uint64]bool // see dedupeWindow.knownItems
	refresh        []uint64        // keys to add to the window without delivering them
	unflushed      int             // items queued since the last delivery
	listed         int             // listed items that are or will be in the window
	anchored       bool            // a known item was listed, or none is expected
	unchanged      bool            // the response was a 304
	seen           listing         // of this poll
	requestedDelay time.Duration   // see pull.Answer.Asked
	partial        error           // why the poll was only partly successful
}

func (p *poller) newRound(began time.Time) *round {
	r := &round{poller: p, startedAt: began, since: p.record.At, record: p.record}
	r.record.Last = pull.Last{At: began.UTC().Truncate(time.Second)}
	return r
}

// run performs the poll. The error is a *pull.Trouble if a retry may help.
func (r *round) run() error {
	err := r.readPages()
	if errors.Is(err, errCursorInvalid) && (r.record.Cursor != r.spec.Cursor.Initial || r.record.EventID != "") {
		if err := r.resetCursor(err); err != nil {
			return err
		}
		if failure, ok := errors.AsType[*pull.Trouble](err); ok && failure.Asked == 0 {
			err = r.readPages()
		}
	}
	if err != nil {
		return err
	}
	r.markPartial(r.record.idProblem)
	r.compareListing()
	if err := r.saveFirstOverlap(); err != nil {
		return err
	}
	if r.listed > (r.spec.Dedupe.Max+1)/2 {
		r.markPartial(fmt.Errorf("the server listed %d items; dedupe.max must be twice that, or some are delivered again", r.listed))
	}
	if r.requestedDelay >= pull.Long {
		r.record.Until = r.record.At.Add(r.requestedDelay)
	}
	if err := r.deliverAndRecord(r.record); err != nil || r.known == nil {
		return err
	}
	return r.forgetOldItems()
}

// forgetOldItems deletes the segments of the window that are too old or too many.
func (r *round) forgetOldItems() error {
	now := time.Now()
	for old := r.window.evict(now); len(old) > 0; old = r.window.evict(now) {
		if err := r.store.Write(r.claim.Held, old...); err != nil {
			return err
		}
	}
	return nil
}

// wrapTrouble returns the *pull.Trouble for a response that can't be used.
func (s *spec) wrapTrouble(a *pull.Answer, err error) error {
	return &pull.Trouble{
		State: resources.StateBackingOff, Asked: a.Asked, Err: fmt.Errorf("poll %s: %w", s.Secrets.RedactURL(a.URL.String()), err),
	}
}

// queueMessage applies filter and transform to data, queues the result for the sink, and reports whether it did. raw is
// the body if the message is a whole body or event, and nil if it is an item.
func (r *round) queueMessage(p *page, data any, raw []byte, id string) bool {
	i := pipeline.Item{ID: id, Type: "drm.http_poll.item", Since: r.findCaughtUp()}
	env := messageEnv{p.itemEnv(data), id}
	if raw != nil {
		i.Type, i.Data, env.ID = "drm.http_poll.body", raw, cmp.Or(p.eventID, id)
	}
	wanted, err := pipeline.Shape(&r.spec.Shape, env, p.original, &i)
	if !wanted && err == nil {
		return false // not counted, because the item may be listed forever
	}
	r.feed.CountMessage()
	if err == nil && i.Data == nil {
		i.Data, err = p.original.Encode(data)
	}
	if err != nil {
		r.dropMessage(i, raw == nil, err)
		return false
	}
	r.feed.RecordMessage(time.Now(), id, i.Data)
	_ = r.feed.Push(&i) // it fails only after the run has ended, which Flush reports
	return true
}

// generateID returns the id of the next message, for one that has none of its own.
func (p *poller) generateID() string { return fmt.Sprintf("%d-%d", p.claim.Epoch, p.feed.Position()+1) }

// findCaughtUp returns the time before which the server had nothing that is new to this poll or connection, or the zero
// time if that is unknown.
func (r *round) findCaughtUp() time.Time {
	switch {
	case r.stream.Framing != "":
		return r.stream.CaughtUpAt
	case r.record.PagesRead > 0:
		return time.Time{}
	}
	return r.since
}

// dropMessage accounts for a message that an expression has failed on. An item of a poll is evaluated again for as long
// as it is listed, so it counts only once, and the state says that it is waiting.
func (r *round) dropMessage(i pipeline.Item, isItem bool, cause error) {
	if isItem && r.stream.Framing == "" {
		r.markPartial(fmt.Errorf("%q was dropped: %w", i.ID, cause))
		key := hashKey(i.ID)
		if r.failed[key] {
			return
		}
		if r.failed == nil || len(r.failed) >= r.spec.Dedupe.Max {
			r.failed = map[uint64]bool{}
		}
		r.failed[key] = true
	}
	r.feed.Drop(resources.DropExpression, cause, i.Since)
}

// markPartial records why the poll is incomplete. Only the first reason is kept.
func (r *round) markPartial(reason error) {
	if r.partial == nil {
		r.partial = reason
	}
}

// flush delivers the queued messages and records them, in the middle of a poll. The stored cursor does not advance, so
// after a crash everything since the cursor is requested again.
func (r *round) flush() error {
	rec := r.poller.record
	rec.responseState, rec.Changes, rec.Validators = r.record.responseState, r.record.Changes, pull.Validators{}
	rec.progress = r.record.progress
	return r.deliverAndRecord(rec)
}

// deliverAndRecord delivers the queued messages, which applies backpressure to polling, and then stores rec and the
// delivered items. If the run ends before the sink has accepted everything, only the accepted items are stored, provided
// the claim still holds. The next holder repeats the request and delivers the rest.
func (r *round) deliverAndRecord(rec record) error {
	refresh := r.refresh
	r.refresh, r.unflushed = nil, 0
	if err := r.feed.Flush(); err != nil {
		return errors.Join(err, r.writeSettled(r.claim.Held, refresh))
	}
	return r.saveRecord(rec, refresh)
}

// queueContent queues the messages for a page, according to emit.
func (r *round) queueContent(p *page) error {
	switch {
	case p.blank && !r.spec.Cursor.Extract.Empty(): // nothing since the cursor
	case r.spec.Emit == emitItems:
		return r.queueItems(p)
	case r.spec.Emit == emitChanged:
		return r.queueChange(p)
	case !p.repeated && !r.isExisting(p):
		r.queueMessage(p, p.Data, p.body, r.generateID())
	}
	return nil
}

// isExisting reports whether unknown content at this point of a page is to be skipped. When the first pass is resumed,
// such content is new if the page was read before, or if it precedes all known items.
func (r *round) isExisting(p *page) bool {
	return r.record.Skipping && r.anchored && p.Page > r.record.PagesRead
}

// queueChange queues the body of p if its content differs from the recorded one.
func (r *round) queueChange(p *page) error {
	raw, content, err := r.spec.hashBody(p)
	if err != nil {
		return err
	}
	r.lastBody = hashedBody{p.sum, p.source.Header.Get("Content-Type"), content}
	if len(r.spec.HashIgnore) > 0 && r.spec.Format == formatJSON && p.original == nil && !p.blank {
		r.markPartial(errors.New("hash_ignore has no effect, because the body is not JSON; set format"))
		r.lastBody = hashedBody{} // the next poll must say so again
	}
	same := cmp.Or(r.record.Reading, r.record.Content) == content || r.hasLegacyContent(p)
	r.record.Reading = content
	if same {
		return nil
	}
	r.record.Print, r.record.Content = raw, content
	if !r.isExisting(p) {
		r.record.Changes++
		r.queueMessage(p, p.Data, p.body, fmt.Sprintf("%d-%s", r.record.Changes, raw))
	}
	return nil
}

// queueItems queues the items of p that are not in the dedupe window, and flushes after every batchSize items.
func (r *round) queueItems(p *page) error {
	r.loadKnown()
	if len(p.ids) > 0 {
		r.record.idProblem = p.idProblem
		r.markPartial(p.idProblem)
	}
	ids, legacy := r.separateIDs(p), r.listLegacyItems(p)
	for i, item := range p.Items {
		for _, old := range legacy {
			r.adoptLegacyItem(old[i], item, ids[i])
		}
		key := hashKey(r.chooseKey(p, item, ids[i]))
		needsRefresh, isKnown := r.known[key]
		r.seen.add(key, isKnown, r.record.Listing)
		r.anchored = r.anchored || isKnown
		if run := r.kind.Sample; run != nil && isKnown {
			run.AddData("duplicate", ids[i], item)
		}
		switch {
		case isKnown && !needsRefresh:
		case needsRefresh, r.isExisting(p):
			r.refresh = append(r.refresh, key)
		case r.queueMessage(p, item, nil, ids[i]):
			r.unsettled = append(r.unsettled, queuedItem{key, r.feed.Position()})
			r.unflushed++
		default:
			continue // not remembered: the filter may accept the item later
		}
		r.known[key] = false
		r.listed++
		if r.unflushed+len(r.refresh) >= batchSize {
			if err := r.flush(); err != nil {
				return err
			}
		}
	}
	return nil
}

// chooseKey returns the key under which an item is remembered: normally its id. An existing item that the filter
// rejects is remembered by its hash, so that it is delivered when the item changes, but not when the filter does.
func (r *round) chooseKey(p *page, item any, id string) string {
	if !r.spec.SkipExisting || r.isKnown(id) {
		return id
	}
	hash, err := r.spec.hashValue(item)
	if err != nil {
		return id
	}
	key := skippedKey(id, hash)
	if r.isKnown(key) {
		return key
	}
	if r.isExisting(p) {
		if wanted, _ := r.spec.Wants(messageEnv{p.itemEnv(item), id}); !wanted {
			return key
		}
	}
	return id
}

// loadKnown builds r.known from the dedupe window and the unsettled items, on first use.
func (r *round) loadKnown() {
	if r.known == nil {
		r.known = r.window.knownItems(r.startedAt)
		for _, i := range r.unsettled {
			r.known[i.key] = false
		}
	}
}

// isKnown reports whether key is in the dedupe window or was seen earlier in this poll.
func (r *round) isKnown(key string) bool {
	r.loadKnown()
	_, known := r.known[hashKey(key)]
	return known
}
