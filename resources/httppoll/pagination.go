package httppoll

import (
	"cmp"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/drm-cluster/drm/internal/feed/pipeline"
	"github.com/drm-cluster/drm/internal/feed/placeholder"
	"github.com/drm-cluster/drm/internal/feed/secrets"
	"github.com/drm-cluster/drm/internal/feed/stream"
	"github.com/drm-cluster/drm/resources"
	"github.com/drm-cluster/drm/resources/post"
	"github.com/drm-cluster/drm/resources/pull"
)

// progress describes an unfinished pass: one walk from the first page to the last, which may take several polls. The
// cursor moves only at the end of a pass.
//
// Links and page tokens expire and may contain credentials, so the bookmark is not stored. Without one, a poll begins
// at the first page, and pages up to PagesRead don't count toward max_pages.
type progress struct {
	PagesRead int  `json:"pages_read,omitempty"`
	Skipping  bool `json:"skipping,omitempty"` // this is the first pass, and skip_existing is set
	bookmark  *bookmark
}

// bookmark is the last page that was read. The next poll reads it again, because items may have moved up meanwhile.
type bookmark struct {
	way         pager
	fingerprint string
}

// fingerprint identifies a page by its first item, or by its body unless emit is "items".
func (p *page) fingerprint() string {
	if p.ids == nil {
		return string(p.sum[:])
	}
	return shortHash(p.ids[:min(len(p.ids), 1)]...)
}

// readPages begins or continues a pass. The messages of the last page are left for the caller to deliver.
func (r *round) readPages() error {
	w, err := r.spec.newPager(r.record.Cursor, r.out.startedAt, r.out.feed.Tokens.Secrets)
	if err != nil {
		return err
	}
	r.record.setRequest(r.spec, w.first)
	mark, read := r.record.bookmark, r.record.PagesRead
	if mark != nil {
		*w = mark.way
		read = max(read, w.number)
	}
	w.limit = r.spec.Pagination.MaxPages
	if !r.spec.Cursor.Extract.Empty() {
		w.limit += read
	}
	r.out.anchored = r.record.PagesRead == 0 || r.spec.Emit != emitItems
	for ; ; mark = nil {
		p, err := r.fetchPage(w)
		if mark != nil {
			err = r.checkBookmark(mark, p, err)
		}
		if err != nil || p == nil {
			return err
		}
		if more, err := r.processPage(p, w); err != nil || !more {
			return err
		}
	}
}

// fetchPage requests the current page of w. The page is nil if the response was a 304, a stream or a repeat.
func (r *round) fetchPage(w *pager) (*page, error) {
	a, err := r.request(w)
	if err := r.spec.checkCursor(a, "", err); err != nil {
		return nil, err
	}
	r.requestedDelay = max(r.requestedDelay, a.Asked)
	if r.unchanged = a.Unchanged; a.Unchanged || a.Streamed {
		return nil, nil
	}
	if r.spec.Pagination.Type == pagesNone { // with pagination, an unchanged first page proves nothing about the others
		r.record.Validators = a.Validators
	}
	sum := sha256.Sum256(a.Body)
	if r.isRepeat(a, sum) {
		return nil, nil
	}
	p, err := r.spec.parsePage(a, sum, w)
	if err == nil && r.spec.Emit == emitItems {
		err = r.out.identifyItems(p)
	}
	if err != nil {
		return nil, r.spec.wrapTrouble(a, err)
	}
	return p, nil
}

// request requests the current page of w. If the response is a stream, it delivers the events until the stream ends.
func (r *round) request(w *pager) (*pull.Answer, error) {
	p := r.poller
	p.stream.Finite = p.stream.Finite && r.record.Subject == p.store.record.Subject || r.spec.checkStreamFields() != nil
	c := &connection{spec: r.spec, stream: p.stream, out: r.out, pager: w}
	a, err := p.loop.Ask(p.ctx, pull.Question{
		URL: w.current.url.String(), Body: w.current.body, Prepare: w.prepareRequest,
		Validators: r.record.Validators, Events: c.deliverEvents, LastID: stream.UsableID(r.record.EventID),
	})
	if closeErr := c.close(); closeErr != nil {
		return nil, closeErr
	}
	if err != nil || a.Streamed {
		return a, err
	}
	r.record.Stream, p.stream.Gap = streamRecord{}, nil
	p.feed.SetReplays(true) // the next run finds out; see leftovers.go
	return a, p.store.dropDisowned()
}

// checkBookmark checks the result of fetching a bookmarked page. It drops the bookmark if its token may have expired,
// or if the list has shifted so far that the page has no known item.
func (r *round) checkBookmark(mark *bookmark, p *page, err error) error {
	if p != nil {
		p.repeated = p.fingerprint() == mark.fingerprint
		if p.repeated || r.spec.Emit != emitItems || slices.ContainsFunc(p.ids, r.out.isKnown) {
			return nil
		}
		err = &pull.Trouble{State: pull.StatePartial, Asked: r.requestedDelay, Err: fmt.Errorf("the items of page %d have changed", p.Page)}
	}
	if failure, ok := errors.AsType[*pull.Trouble](err); ok && failure.State != pull.StateThrottled {
		r.out.store.record.bookmark = nil
		// Not wrapped: an invalid page token is no reason to reset the cursor.
		failure.Err = errors.New(failure.Error() + "; the next poll begins at the first page")
	}
	return err
}

// processPage queues the content of a page and advances w. It reports whether the poll continues. The content is
// delivered and recorded before another page is requested or an error is returned.
func (r *round) processPage(p *page, w *pager) (more bool, err error) {
	if err := r.queueContent(p); err != nil {
		return false, err
	}
	mark := &bookmark{way: *w, fingerprint: p.fingerprint()}
	mark.way.prevSum = [len(p.sum)]byte{}
	more, err = w.advance(p)
	hasCursor, atLimit := !r.spec.Cursor.Extract.Empty(), more && p.Page >= w.limit
	if r.record.Skipping || r.record.PagesRead > 0 || atLimit || w.stopReason != nil {
		if p.ids == nil || len(p.ids) > 0 {
			r.record.PagesRead = max(r.record.PagesRead, p.Page)
		}
		r.record.bookmark = mark
	}
	switch {
	case err != nil:
		return false, cmp.Or(r.out.flush(), r.spec.wrapTrouble(p.source, err))
	case more && !atLimit:
		if more, err := r.leavePage(p, w); more || err != nil {
			return more, err
		}
	case atLimit && hasCursor:
		r.out.markPartial(fmt.Errorf("there are more than %d pages (pagination.max_pages); the next poll continues", r.spec.Pagination.MaxPages))
		return false, nil
	case atLimit:
		r.out.markPartial(fmt.Errorf("there are more than %d pages (pagination.max_pages); the rest was not read: raise that, or add a cursor", w.limit))
	case w.stopReason != nil && hasCursor:
		r.out.markPartial(fmt.Errorf("%w, so the cursor stays; check pagination", w.stopReason))
		r.record.progress = progress{PagesRead: p.Page}
		return false, nil
	}
	r.out.markPartial(w.stopReason)
	r.record.Cursor, r.record.progress = w.cursor, progress{}
	if !p.blank || p.Page > 1 {
		r.record.Hashes = hashVersion
	}
	return false, nil
}

// leavePage delivers and records the content of p, and reports whether the next page of w may be requested. If not, the
// pass ends here, and a later poll makes that request; see backlog.go.
func (r *round) leavePage(p *page, w *pager) (mayAsk bool, err error) {
	store := r.out.store
	if err := r.out.flush(); err != nil {
		return false, err
	}
	switch b := &store.backlog; {
	case b.countHeld(r.out.feed) == 0:
		b.passCursor(b.cursor)
	case !r.record.Skipping && w.isAtCursor():
		b.cursor = p.Cursor
		return false, nil
	default:
		b.passPage()
	}
	return true, store.writeSettled(store.held, nil) // the next run must know what this request passes
}

// maxVisited bounds the pages that a pass remembers in order to detect a cycle.
const maxVisited = 100_000

// pager tracks the position of a pass through the pages.
type pager struct {
	spec   *spec
	hidden *secrets.Set
	first  pageRequest

	current    pageRequest
	number     int               // of the current page
	cursor     string            // the cursor after the pages before the current one
	limit      int               // the last page of this poll
	visited    map[uint64]int    // page numbers by hashRequest
	prevSum    [sha256.Size]byte // hash of the previous page's body
	stopReason error             // why the last page cannot be reached
}

// newPager returns a pager at the first page. The error is a *pull.Trouble.
func (s *spec) newPager(cursor string, began time.Time, hidden *secrets.Set) (w *pager, err error) {
	w = &pager{spec: s, hidden: hidden, number: 1, cursor: cursor}
	w.first, err = w.buildRequest(requestEnv{Common: placeholder.Common{Time: began}, PollTime: began, Cursor: cursor, Page: 1})
	if err != nil {
		return nil, &pull.Trouble{State: resources.StateBackingOff, Err: fmt.Errorf("poll: %w", err)}
	}
	w.current, w.visited = w.first, map[uint64]int{w.hashRequest(&w.first): 1}
	return w, nil
}

// advance moves past the current page p, and reports whether there is another page to request.
func (pg *pager) advance(p *page) (more bool, err error) {
	pg.cursor, err = pg.spec.extractCursor(p)
	if err != nil {
		return false, err
	}
	to, err := pg.nextRequest(p.source, p)
	if err != nil || to == nil {
		return false, err
	}
	seenAt := pg.visited[pg.hashRequest(to)]
	// Page numbers never form a cycle, so a server that ignores them is detected by a repeated body.
	isRepeat := pg.spec.Pagination.Type == pagesPage && p.Page > 1 && p.sum == pg.prevSum
	switch {
	case !post.SameOrigin(to.url, pg.first.url):
		pg.stopReason = fmt.Errorf("page %d leads to another origin, %s://%s, where no credentials are sent; the pages there were not read", p.Page, to.url.Scheme, to.url.Host)
	case seenAt == p.Page && len(p.Items) == 0 && p.sum != pg.prevSum: // some lists end with an empty page that repeats its token
	case seenAt > 0 && seenAt <= p.Page, isRepeat:
		pg.stopReason = fmt.Errorf("page %d leads back to a page that was already read; later pages were not read", p.Page)
	default:
		if len(pg.visited) >= maxVisited {
			clear(pg.visited)
		}
		pg.current, pg.number, pg.prevSum = *to, p.Page+1, p.sum
		pg.visited[pg.hashRequest(to)] = pg.number
		return true, nil
	}
	return false, nil
}

// isAtCursor reports whether the request for the current page is the one with which a new pass would begin.
func (pg *pager) isAtCursor() bool {
	values := pg.first.values
	values.Cursor = pg.cursor
	first, err := pg.buildRequest(values)
	return err == nil && pg.hashRequest(&first) == pg.hashRequest(&pg.current)
}

// hashRequest returns a hash of whatever selects the page of q, for detecting cycles. A signature may differ each time.
func (pg *pager) hashRequest(q *pageRequest) uint64 {
	if s := pg.spec; q.values.Next != nil && (s.isSigned || s.Headers.Uses("next") || s.Headers.Uses("page")) {
		token, _ := pipeline.FormatScalar(q.values.Next)
		return hashKey(token)
	}
	return hashKey(q.url.String() + "\n" + string(q.body))
}

// nextRequest returns the request for the page after p, or nil if p is the last page.
func (pg *pager) nextRequest(a *pull.Answer, p *page) (*pageRequest, error) {
	pages := &pg.spec.Pagination
	var value any
	if !pages.Next.Empty() {
		var err error
		if value, err = p.evaluate(pages.Next); err != nil && !p.blank {
			return nil, fmt.Errorf("evaluate pagination.next: %w", err)
		}
	}
	if pg.spec.isFalse(value) {
		value = false
	}
	nextText, ok := pipeline.FormatScalar(value)
	hasMore, isBool := value.(bool)
	if !ok && !isBool || hasMore && pages.Type != pagesPage {
		return nil, pipeline.RejectResult("pagination.next", value)
	}
	switch {
	case pages.Type == pagesLink:
		if pages.Next.Empty() {
			nextText = nextLink(a.Header.Values("Link"))
		}
		return pg.requestForLink(a, nextText)
	case pages.Type == pagesCursor && nextText != "":
		return pg.requestForToken(value, p)
	case pages.Type != pagesPage, !pages.Next.Empty() && !hasMore && nextText == "", pages.Next.Empty() && len(p.Items) == 0:
		return nil, nil
	}
	return pg.requestForToken(strconv.Itoa(pg.first.findNumber(pages.Param)+p.Page), p)
}

// requestForLink returns the request for a link relative to the response a, or nil if link is empty.
func (pg *pager) requestForLink(a *pull.Answer, link string) (*pageRequest, error) {
	if link == "" {
		return nil, nil
	}
	to, err := a.URL.Parse(link)
	if err != nil {
		return nil, errors.New("read the link to the next page: its URL is malformed")
	}
	to.Fragment, to.RawFragment = "", ""
	if to.Scheme == "http" && to.Host == pg.first.url.Host {
		to.Scheme = pg.first.url.Scheme // a server behind a TLS-terminating proxy does not know that clients use https
	}
	return &pageRequest{url: to, body: pg.first.body, values: pg.first.values, isLink: true}, nil
}

// requestForToken returns the request for the page after prev, which a token or a page number identifies.
func (pg *pager) requestForToken(token any, prev *page) (*pageRequest, error) {
	values := pg.first.values // all pages of a pass use the same cursor
	values.Next, values.Page = token, prev.Page+1
	q, err := pg.buildRequest(values)
	if err != nil {
		return nil, err
	}
	return &q, nil
}

// nextLink returns the URL of the first link whose relation is next (RFC 8288), "" if there is none.
func nextLink(headers []string) string {
	for _, header := range headers {
		for rest := header; ; {
			_, from, ok := strings.Cut(rest, "<")
			target, after, closed := strings.Cut(from, ">")
			if !ok || !closed {
				break
			}
			var params string
			if params, rest = cutUnquoted(after, ','); hasNextRel(params) {
				return target
			}
		}
	}
	return ""
}

// cutUnquoted cuts at the first separator that is not between quotes.
func cutUnquoted(s string, separator byte) (before, after string) {
	quoted := false
	for i := 0; i < len(s); i++ {
		switch {
		case quoted && s[i] == '\\':
			i++
		case s[i] == '"':
			quoted = !quoted
		case s[i] == separator && !quoted:
			return s[:i], s[i+1:]
		}
	}
	return s, ""
}

// hasNextRel reports whether the parameters of a link include the relation "next".
func hasNextRel(params string) bool {
	for param, rest := cutUnquoted(params, ';'); param+rest != ""; param, rest = cutUnquoted(rest, ';') {
		name, value, _ := strings.Cut(param, "=")
		if !strings.EqualFold(strings.TrimSpace(name), "rel") {
			continue
		}
		for rel := range strings.FieldsSeq(strings.Trim(strings.TrimSpace(value), `"`)) {
			if strings.EqualFold(rel, "next") {
				return true
			}
		}
	}
	return false
}
