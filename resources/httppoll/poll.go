package httppoll

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"time"

	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/resources/internal/paging"
	"github.com/drm-cluster/drm/resources/internal/pipeline"
	"github.com/drm-cluster/drm/resources/internal/polling"
	"github.com/drm-cluster/drm/resources/internal/sink"
)

// round is one poll.
type round struct {
	poller *poller
	spec   *spec
	out    *delivery
	record *record // of out

	since          time.Time     // when the last complete pass started, or zero
	lastPage       int           // the number of the last page that this poll may request
	unchanged      bool          // the response was a 304
	firstItems     string        // a hash of the items of the first page that this poll has read
	hasAdvanced    bool          // a later page had others
	isComplete     bool          // the pass has ended
	requestedDelay time.Duration // see polling.Response.RetryAfter
}

func (p *poller) newRound(began time.Time) *round {
	out := &delivery{spec: p.spec, feed: p.feed, store: p.store, memory: &p.memory, record: p.store.record, startedAt: began}
	out.record.LastPoll = polling.LastPoll{At: began.UTC().Truncate(time.Second)}
	r := &round{poller: p, spec: p.spec, out: out, record: &out.record}
	if p.store.record.PagesRead == 0 {
		r.since = p.store.record.At
	}
	return r
}

// run performs the poll. The error is a *pipeline.Failure if a retry may help.
func (r *round) run() error {
	defer r.poller.memory.Release()
	defer r.out.feed.Hold(0)
	if mayAsk, err := r.chooseCursor(); !mayAsk {
		return err
	}
	err := r.readPages()
	if errors.Is(err, errCursorInvalid) && (r.record.Cursor != r.spec.Cursor.Initial || r.record.EventID != "") {
		if err := r.resetCursor(err); err != nil {
			return err
		}
		if failure, ok := errors.AsType[*pipeline.Failure](err); ok && failure.MinDelay == 0 {
			err = r.readPages()
		}
	}
	if err != nil {
		return err
	}
	r.out.feed.Hold(0) // only the queue is left of the last page
	return r.finish()
}

// chooseCursor sets the cursor of this poll, which stays before the messages that the sink rejects; see backlog.go. It
// reports whether a request may be made.
func (r *round) chooseCursor() (mayAsk bool, err error) {
	store := r.out.store
	if cursor := store.backlog.chooseCursor(r.record.Cursor, r.out.feed); cursor != r.record.Cursor {
		r.record.Cursor, r.record.Validators, r.requestedDelay = cursor, polling.Validators{}, holdInterval
		return r.spec.Emit == emitItems, nil // a body would be delivered again
	}
	err = store.writeSettled(store.held, nil) // the next run must know what this request passes
	return err == nil, err
}

// finish delivers the messages of the last page, and stores the result of the poll.
func (r *round) finish() error {
	if !r.mayListMoreLeftovers() {
		r.out.store.leftovers.reportLost(r.out.feed)
	}
	r.out.store.leftovers.preceding = nil // the next poll may have no page
	// Without a cursor, the items of all pages must stay known until the pass ends.
	continues := r.record.bookmark != nil && r.spec.Cursor.Extract.Empty()
	if continues {
		r.record.Listing.Interrupted = r.out.store.record.Listing.Interrupted
	} else if err := r.endList(); err != nil {
		return err
	}
	if r.spec.Emit == emitDiff && r.out.partial != nil {
		r.record.Validators = polling.Validators{} // a 304 would end the report, and the attempts
	}
	if r.requestedDelay >= polling.Long {
		r.record.Until = r.out.startedAt.UTC().Truncate(time.Second).Add(r.requestedDelay)
	}
	r.out.feed.ShareWrite()
	if err := r.out.deliverAndRecord(*r.record); err != nil || r.out.known == nil || continues {
		return err
	}
	return r.out.store.forgetOldItems()
}

// endList compares the list with the last one, and prepares the record for the next.
func (r *round) endList() error {
	if r.spec.Pagination.Type != paging.None {
		r.reportMovedList() // only the last page can show it
	}
	r.out.recordLength()
	r.out.endsList = r.isComplete && r.out.known != nil && r.spec.comparesLists()
	return r.recordListing()
}

// mayListMoreLeftovers reports whether the next poll may find messages that the last run has left over: the pass
// continues, or the cursor is still among those messages.
func (r *round) mayListMoreLeftovers() bool {
	store := r.out.store
	return r.record.bookmark != nil || !r.spec.Cursor.Extract.Empty() && store.leftovers.gapAt == 0 &&
		(len(store.leftovers.preceding) > 0 || store.backlog.countHeld(r.out.feed) > 0)
}

// newFailure returns the *pipeline.Failure for a response that can't be used.
func (s *spec) newFailure(resp *polling.Response, err error) error {
	return &pipeline.Failure{
		State: control.StateBackingOff, MinDelay: resp.RetryAfter, Err: fmt.Errorf("poll %s: %w", s.RedactURL(resp.URL.String()), err),
	}
}

// queueContent queues the messages for a page, according to emit.
func (r *round) queueContent(p *page) error {
	switch {
	case p.blank && !r.spec.Cursor.Extract.Empty(): // nothing since the cursor
	case r.spec.Emit == emitItems:
		ids := r.out.resolveIDs(p)
		r.out.store.leftovers.markListed(ids...)
		r.compareListing(ids)
		return r.out.queueItems(p, ids)
	case r.spec.Emit == emitDiff:
		return r.out.compareEntities(p)
	case r.spec.Emit == emitChanged:
		return r.queueChange(p)
	case !p.repeated && !r.out.isExisting(p):
		r.queueBody(p, string(p.sum[:]), "")
	}
	return nil
}

// queueChange queues the body of p if its content differs from the recorded one.
func (r *round) queueChange(p *page) error {
	raw, content, err := r.spec.hashBody(p)
	if err != nil {
		return err
	}
	r.poller.lastBody = hashedBody{p.sum, p.source.Header.Get("Content-Type"), content}
	if len(r.spec.HashIgnore) > 0 && r.spec.Format == formatJSON && p.original == nil && !p.blank {
		r.out.markPartial(errors.New("hash_ignore has no effect, because the body is not JSON; set format"))
		r.poller.lastBody = hashedBody{} // the next poll must say so again
	}
	// The content of a body that is not parsed is its raw hash. An earlier release may have parsed the same bytes.
	same := r.record.Reading == content || r.record.Content == content || r.record.Print == content || r.out.hasLegacyContent(p)
	r.record.Reading = content
	if same {
		return nil
	}
	r.record.Print, r.record.Content = raw, content
	if !r.out.isExisting(p) {
		// The first count is beyond those of a deleted resource of this name, which grew by less for each revision.
		r.record.Changes = cmp.Or(r.record.Changes, r.record.Spec*reservedChanges) + 1
		r.queueBody(p, content, fmt.Sprintf("%d-%s", r.record.Changes, raw))
	}
	return nil
}

// queueBody queues the body of p, which has the given hash. id is empty if the message has none of its own.
func (r *round) queueBody(p *page, hash, id string) {
	r.out.store.leftovers.markListed(hash)
	r.out.store.leftovers.reportGapBefore(hashKey(hash), r.out.feed) // a generated id depends on the position
	if p.table != nil && r.spec.Transform.Empty() {
		p.body = p.table.encodeRows()
	} else if r.spec.Format == formatXML { // in the charset that its declaration names
		p.body = bytes.TrimPrefix(p.source.Body, []byte(byteOrderMark))
	}
	message := sink.Item{ID: cmp.Or(id, r.out.feed.GenerateID()), Type: typeBody, Data: p.body, IsChange: id != ""}
	r.out.queueMessage(p, p.Data, message, hashKey(hash), false)
}
