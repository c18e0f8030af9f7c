package httppoll

import (
	"cmp"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/resources/internal/paging"
	"github.com/drm-cluster/drm/resources/internal/pipeline"
	"github.com/drm-cluster/drm/resources/internal/polling"
	"github.com/drm-cluster/drm/resources/internal/stream"
)

// pagesPerPoll is the number of new pages after which a poll leaves the rest to the next, unless the spec has max_pages.
const pagesPerPoll = 100

// progress describes an unfinished pass: one walk from the first page to the last, which may take several polls. The
// cursor moves only at the end of a pass.
//
// Links and page tokens expire and may contain credentials, so the bookmark is not stored. Without one, a poll begins
// at the first page, and pages up to PagesRead don't count toward its limit.
type progress struct {
	PagesRead int  `json:"pages_read,omitempty"`
	Skipping  bool `json:"skipping,omitempty"` // this is the first pass, and skip_existing is set
	bookmark  *bookmark
}

// bookmark is the page at which the next poll continues. If that page was read already, it shows whether items have moved
// up meanwhile.
type bookmark struct {
	pager       paging.Pager
	fingerprint string // empty if the page was not read
	failedAt    int    // the number of the page whose request has failed, or 0
	tally       tally  // before the page
}

// fingerprint identifies a page by its first item, or by its body if the spec lists none.
func (p *page) fingerprint() string {
	if p.ids == nil {
		return string(p.sum[:])
	}
	return shortHash(p.ids[:min(len(p.ids), 1)]...)
}

// readPages begins or continues a pass. The messages of the last page are left for the caller to deliver.
func (r *round) readPages() error {
	w, err := r.spec.requests.Begin(r.record.Cursor, r.out.startedAt, r.out.feed.Tokens.Secrets)
	if err != nil {
		return err
	}
	r.record.setRequest(r.spec, w.URL().String())
	if r.out.store.entities.hasUnsettled() { // only a list lets that change be sent
		r.record.Validators = polling.Validators{}
	}
	from, read := cmp.Or(r.poller.interrupted, r.record.bookmark), r.record.PagesRead
	r.out.anchored = read == 0 || r.spec.Emit != emitItems
	deferred := r.poller.deferred
	r.out.continues = deferred != nil
	if r.poller.interrupted, r.poller.deferred = nil, nil; from != nil {
		*w, read = from.pager, max(read, from.pager.Number)
	}
	if from != nil {
		r.resumePass(from, w)
	}
	r.lastPage = cmp.Or(r.spec.Pagination.MaxPages, pagesPerPoll)
	if r.spec.readsAllPages() {
		r.lastPage += read
	}
	var last *bookmark
	for first := w.Number; ; {
		p, err := r.fetchPage(w)
		if p != nil && last == nil && from != nil && from.fingerprint != "" {
			err = r.checkShift(from, p)
		}
		if failure, ok := errors.AsType[*pipeline.Failure](err); ok {
			count := w.Number - first
			r.interruptPass(failure, from, deferred, r.chooseBookmark(from, last, w, count))
			r.poller.onePageAtATime = r.poller.onePageAtATime || count == 1 && failure.State == control.StateThrottled
		}
		if err != nil || p == nil {
			return err
		}
		r.poller.onePageAtATime = r.poller.onePageAtATime && last == nil
		r.compareItems(p)
		last = &bookmark{pager: w.SavePosition(), fingerprint: p.fingerprint(), tally: r.out.tally}
		if more, err := r.processPage(p, w, last); err != nil || !more {
			return err
		}
	}
}

// compareItems records whether p differs from the first page of this poll.
func (r *round) compareItems(p *page) {
	if r.hasAdvanced || r.spec.Pagination.Type == paging.None {
		return
	}
	items := p.fingerprint()
	if p.ids != nil {
		items = shortHash(p.ids...)
	}
	r.firstItems = cmp.Or(r.firstItems, items)
	r.hasAdvanced = items != r.firstItems
}

// readsAllPages reports whether a poll that has reached its limit of pages leaves the rest to the next one.
func (s *spec) readsAllPages() bool { return s.Pagination.MaxPages == 0 || !s.Cursor.Extract.Empty() }

// resumePass takes over what the pages before a bookmark have added up to. With a cursor, a pass may have any length, so
// each poll that succeeds makes room in the dedupe window for itself.
func (r *round) resumePass(from *bookmark, w *paging.Pager) {
	if anchored := r.out.anchored; from.failedAt > 0 || r.spec.Cursor.Extract.Empty() {
		r.out.tally, r.out.continues, r.record.At = from.tally, true, w.StartedAt().UTC().Truncate(time.Second)
		if from.failedAt == 0 {
			r.out.anchored = anchored
		}
	}
	r.out.keys = slices.Clip(from.tally.keys) // another bookmark may have the elements beyond
	r.out.lastItems = from.tally.lastItems
}

// fetchPage requests the current page of w. The page is nil if the response was a 304, a stream or a repeat.
func (r *round) fetchPage(w *paging.Pager) (*page, error) {
	resp, err := r.request(w)
	if err := r.spec.checkCursor(resp, "", err); err != nil {
		return nil, err
	}
	r.requestedDelay = max(r.requestedDelay, resp.RetryAfter)
	if r.unchanged = resp.Unchanged; resp.Unchanged || resp.Streamed {
		return nil, nil
	}
	if r.spec.Pagination.Type == paging.None { // with pagination, an unchanged first page proves nothing about the others
		r.record.Validators = resp.Validators
	}
	sum := sha256.Sum256(resp.Body)
	if r.isRepeat(resp, sum) {
		return nil, nil
	}
	p, err := r.spec.parsePage(resp, sum, w)
	for _, guess := range p.guesses {
		r.poller.feed.Sample().Add(guess)
	}
	if err != nil {
		w.Token.Suspect(r.poller.ctx) // the body may say that the session has ended
	} else if r.spec.Emit == emitItems {
		err = r.out.identifyItems(p)
	} else if r.spec.Emit == emitDiff {
		err = r.out.identifyEntities(p)
	}
	if err != nil {
		return nil, r.spec.newFailure(resp, err)
	}
	return p, nil
}

// request requests the current page of w. If the response is a stream, it delivers the events until the stream ends.
func (r *round) request(w *paging.Pager) (*polling.Response, error) {
	p := r.poller
	p.stream.Finite = p.stream.Finite && r.record.Subject == p.store.record.Subject || r.spec.checkStreamFields() != nil
	c := &connection{spec: r.spec, stream: p.stream, out: r.out, pager: w}
	req := w.MakeRequest(r.record.Validators)
	req.LastID = stream.UsableID(r.record.EventID)
	req.Events = func(events []stream.Event) error {
		p.warnOfUnnamedEvent(events)
		return c.deliverEvents(events)
	}
	p.memory.Release() // of the previous page
	resp, err := p.loop.Fetch(p.ctx, req)
	if c.reportsError || errors.As(err, new(stream.ContentTypeError)) {
		w.Token.Suspect(p.ctx)
	}
	if closeErr := c.close(); closeErr != nil {
		return nil, closeErr
	}
	if err != nil || resp.Streamed {
		return resp, err
	}
	r.record.Stream, p.stream.Gap = streamRecord{}, nil
	p.feed.SetHasPosition(true)
	p.feed.SetReplays(true) // the next run finds out; see leftovers.go
	return resp, p.store.reportDiscarded()
}

// checkShift returns an error if the list has shifted so far that the page of a bookmark has no known item.
func (r *round) checkShift(from *bookmark, p *page) error {
	p.repeated = p.fingerprint() == from.fingerprint
	if p.repeated || r.spec.Emit != emitItems || slices.ContainsFunc(p.ids, r.out.isKnown) {
		return nil
	}
	return &pipeline.Failure{State: control.StatePartial, MinDelay: r.requestedDelay, Err: fmt.Errorf("the items of page %d have changed", p.Page)}
}

// chooseBookmark returns where to continue after the current page of w has failed. This poll has begun at from, and has
// read count pages, up to last. That page is read again if a shift of the list would lose items for good: while they are
// skipped, and with a cursor. If the API again allows only one page, its token is followed, or the poll would never advance.
func (r *round) chooseBookmark(from, last *bookmark, w *paging.Pager, count int) bookmark {
	mark := bookmark{pager: *w, failedAt: w.Number, tally: r.out.tally}
	switch {
	case count == 0 && from != nil:
		mark.fingerprint, mark.failedAt = from.fingerprint, max(w.Number, from.failedAt)
	case count > 0 && r.record.Skipping,
		count > 0 && !r.spec.Cursor.Extract.Empty() && (!r.poller.onePageAtATime || r.spec.Pagination.Type != paging.ByToken):
		mark.pager, mark.fingerprint, mark.tally = last.pager, last.fingerprint, last.tally
	}
	return mark
}

// interruptPass makes the next poll continue at mark. If this poll has continued in vain, the next one begins at the first
// page instead, because links and tokens expire, and a page may always fail. After a rate limit, mark is only deferred:
// it is used again if that poll doesn't get as far.
func (r *round) interruptPass(failure *pipeline.Failure, from, deferred *bookmark, mark bookmark) {
	isInvalid := errors.Is(failure, errCursorInvalid)
	failure.Progressed = from != nil && mark.failedAt > max(from.failedAt, from.pager.Number)
	switch {
	case from != nil && !failure.Progressed && (failure.State != control.StateThrottled || isInvalid):
		r.out.store.record.bookmark = nil
		// Not wrapped: an invalid page token is no reason to reset the cursor.
		failure.Err = errors.New(failure.Error() + "; the next poll begins at the first page")
	case isInvalid:
	case deferred != nil && mark.failedAt < deferred.failedAt:
		r.poller.interrupted = deferred
	case from != nil && !failure.Progressed:
		r.poller.deferred = &mark
	case mark.pager.Number > 1:
		r.poller.interrupted = &mark
	}
}

// processPage queues the content of a page and advances w. It reports whether the poll continues. The content is
// delivered and recorded before another page is requested or an error is returned. mark is the bookmark of p.
func (r *round) processPage(p *page, w *paging.Pager, mark *bookmark) (more bool, err error) {
	if err := r.queueContent(p); err != nil {
		return false, err
	}
	more, err = r.spec.advancePager(w, p)
	hasCursor, atLimit := !r.spec.Cursor.Extract.Empty(), more && p.Page >= r.lastPage
	if r.record.Skipping || r.record.PagesRead > 0 || atLimit || w.StopReason != nil {
		if p.ids == nil || len(p.ids) > 0 {
			r.record.PagesRead = max(r.record.PagesRead, p.Page)
		}
		r.record.bookmark = mark
	}
	switch {
	case err != nil:
		return false, cmp.Or(r.out.flush(), r.spec.newFailure(p.source, err))
	case more && errors.Is(r.out.partial, errTooManyItems): // later pages would deliver nothing
	case more && !atLimit:
		if more, err := r.leavePage(p, w); more || err != nil {
			return more, err
		}
	case atLimit && (hasCursor || r.spec.readsAllPages() && r.hasAdvanced):
		r.out.markPartial(fmt.Errorf("there are more than %d pages; the next poll continues", p.Page))
		return false, nil
	case atLimit && r.spec.readsAllPages(): // or no poll would return to the first page
		r.out.markPartial(fmt.Errorf("the last %d pages had the same items, or none, so the rest was not read; check pagination", pagesPerPoll))
	case atLimit:
		r.out.markPartial(fmt.Errorf("there are more than %d pages (pagination.max_pages); the rest was not read: remove that, or add a cursor", r.lastPage))
	case w.StopReason != nil && hasCursor:
		r.out.markPartial(fmt.Errorf("%w, so the cursor stays; check pagination", w.StopReason))
		r.record.progress = progress{PagesRead: p.Page}
		return false, nil
	}
	r.out.markPartial(w.StopReason)
	r.record.Cursor, r.record.progress, r.isComplete = w.Cursor, progress{}, true
	if !p.blank || p.Page > 1 {
		r.record.Hashes = countingVersion
	}
	if r.spec.Emit == emitDiff {
		return false, r.removeUnlisted(p, more || w.StopReason != nil)
	}
	return false, nil
}

// leavePage delivers and records the content of p, and reports whether the next page of w may be requested. If not, the
// pass ends here, and a later poll makes that request; see backlog.go.
func (r *round) leavePage(p *page, w *paging.Pager) (mayAsk bool, err error) {
	store := r.out.store
	*p = page{Page: p.Page, Cursor: p.Cursor, blank: p.blank} // parsed, it is too large to be kept while the sink is awaited
	r.out.feed.Hold(0)
	if err := r.out.flush(); err != nil {
		return false, err
	}
	switch b := &store.backlog; {
	case b.countHeld(r.out.feed) == 0:
		b.passCursor(b.cursor)
	case !r.record.Skipping && w.IsAtCursor():
		b.cursor = p.Cursor
		return false, nil
	default:
		b.passPage()
	}
	return true, store.writeSettled(store.held, nil) // the next run must know what this request passes
}

// advancePager moves w past the page p, and reports whether there is another page to request.
func (s *spec) advancePager(w *paging.Pager, p *page) (more bool, err error) {
	w.Cursor, err = s.extractCursor(p)
	if err != nil {
		return false, err
	}
	var next any
	if !s.Pagination.Next.Empty() {
		if next, err = p.evaluate(s.Pagination.Next); err != nil && !p.blank {
			return false, fmt.Errorf("evaluate pagination.next: %w", err)
		}
	}
	if s.isFalse(next) {
		next = false
	}
	return w.Advance(paging.Page{Response: p.source, Sum: p.sum, Data: p.Data, Items: len(p.Items), Next: next})
}
