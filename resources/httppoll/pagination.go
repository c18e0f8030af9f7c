package httppoll

import (
	"cmp"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/drm-cluster/drm/internal/feed/pipeline"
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
	address, err := r.loop.Address()
	if err != nil {
		return err
	}
	w, err := r.spec.newPager(address, r.record.Cursor, r.startedAt)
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
	r.anchored = r.record.PagesRead == 0 || r.spec.Emit != emitItems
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
	a, err := r.request(w.current)
	if err := r.spec.checkCursor(a, err); err != nil {
		return nil, err
	}
	r.requestedDelay = max(r.requestedDelay, a.Asked)
	if r.unchanged = a.Unchanged; a.Unchanged || a.Streamed {
		return nil, nil
	}
	if r.spec.Pagination.Type == pagesNone { // with pagination, an unchanged first page proves nothing about the others
		r.record.Validators = a.Validators
	}
	if r.isRepeat(a) {
		return nil, nil
	}
	p, err := r.spec.parsePage(a, w.number, w.cursor)
	if err != nil {
		return nil, r.spec.wrapTrouble(a, err)
	}
	return p, nil
}

// checkBookmark checks the result of fetching a bookmarked page. It drops the bookmark if its token may have expired,
// or if the list has shifted so far that the page has no known item.
func (r *round) checkBookmark(mark *bookmark, p *page, err error) error {
	if p != nil {
		p.repeated = p.fingerprint() == mark.fingerprint
		if p.repeated || r.spec.Emit != emitItems || slices.ContainsFunc(p.ids, r.isKnown) {
			return nil
		}
		err = &pull.Trouble{State: pull.StatePartial, Asked: r.requestedDelay, Err: fmt.Errorf("the items of page %d have changed", p.Page)}
	}
	if failure, ok := errors.AsType[*pull.Trouble](err); ok && failure.State != pull.StateThrottled {
		r.poller.record.bookmark = nil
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
		return false, cmp.Or(r.flush(), r.spec.wrapTrouble(p.source, err))
	case more && !atLimit:
		return true, r.flush()
	case atLimit && hasCursor:
		r.markPartial(fmt.Errorf("there are more than %d pages (pagination.max_pages); the next poll continues", r.spec.Pagination.MaxPages))
		return false, nil
	case atLimit:
		r.markPartial(fmt.Errorf("there are more than %d pages (pagination.max_pages); the rest was not read: raise that, or add a cursor", w.limit))
	case w.stopReason != nil && hasCursor:
		r.markPartial(fmt.Errorf("%w, so the cursor stays; check pagination", w.stopReason))
		r.record.progress = progress{PagesRead: p.Page}
		return false, nil
	}
	r.markPartial(w.stopReason)
	r.record.Cursor, r.record.progress = w.cursor, progress{}
	if !p.blank || p.Page > 1 {
		r.record.Hashes = hashVersion
	}
	return false, nil
}

// pageRequest is the URL and body of the request for one page.
type pageRequest struct {
	url  *url.URL
	body []byte
}

// buildRequest renders the spec's query and body templates into a request for u. A parameter that renders empty is
// omitted.
func (s *spec) buildRequest(u *url.URL, values requestEnv) (pageRequest, error) {
	q := pageRequest{url: u}
	for _, name := range slices.Sorted(maps.Keys(s.Query)) {
		value, err := s.Query[name].Fill(values, s.Secrets)
		if err != nil {
			return pageRequest{}, fmt.Errorf("query.%s: %w", name, err)
		}
		if value != "" {
			q.url = withQueryParam(q.url, name, value)
		}
	}
	var err error
	q.body, err = s.fillBody(values)
	return q, err
}

// fillBody returns the request body with its placeholders filled in.
func (s *spec) fillBody(values requestEnv) ([]byte, error) {
	if s.Body.template == nil {
		return []byte(s.Body.text), nil
	}
	text, err := s.Body.template.Fill(values, s.Secrets)
	if err != nil {
		return nil, fmt.Errorf("body: %w", err)
	}
	return []byte(text), nil
}

// withParam returns q with one parameter set. If the body is a JSON object, the parameter is set as a member; a.b means
// member b of a. If the body did not have that member, the parameter is also set in the URL, because no standard
// defines where servers expect it.
func (s *spec) withParam(q pageRequest, name string, value any) pageRequest {
	body, had := setMember(q.body, strings.Split(name, "."), value)
	q.body = body
	if !had {
		valueText, _ := pipeline.FormatScalar(value)
		q.url = withQueryParam(q.url, name, valueText)
	}
	return q
}

// setMember sets the member at path in a JSON object, and reports whether the member existed. It returns any other body
// unchanged.
func setMember(body []byte, path []string, value any) (changed []byte, had bool) {
	var members map[string]json.RawMessage
	if json.Unmarshal(body, &members) != nil || members == nil {
		return body, false
	}
	inner, exists := members[path[0]]
	var err error
	if len(path) > 1 {
		if !exists {
			return body, false
		}
		members[path[0]], had = setMember(inner, path[1:], value)
		if !had {
			return body, false
		}
	} else {
		members[path[0]], err = resources.EncodeJSON(value)
		if err != nil {
			return body, false
		}
	}
	if changed, err = resources.EncodeJSON(members); err != nil {
		return body, false
	}
	return changed, had || exists
}

// withQueryParam returns a copy of u with one query parameter set. The other parameters keep their exact text, because
// servers differ in how they parse a query.
func withQueryParam(u *url.URL, name, value string) *url.URL {
	others := slices.DeleteFunc(strings.Split(u.RawQuery, "&"), func(part string) bool {
		key, _, _ := strings.Cut(part, "=")
		key, err := url.QueryUnescape(key)
		return part == "" || err == nil && key == name
	})
	to := *u
	to.RawQuery = strings.Join(append(others, url.QueryEscape(name)+"="+url.QueryEscape(value)), "&")
	return &to
}

// maxVisited bounds the pages that a pass remembers in order to detect a cycle.
const maxVisited = 100_000

// pager tracks the position of a pass through the pages.
type pager struct {
	spec    *spec
	address *url.URL   // the spec's URL, with its secrets filled in
	values  requestEnv // the template values for the first page
	first   pageRequest

	current    pageRequest
	number     int               // of the current page
	cursor     string            // the cursor after the pages before the current one
	limit      int               // the last page of this poll
	visited    map[uint64]int    // page numbers by pageRequest.hash
	prevSum    [sha256.Size]byte // hash of the previous page's body
	stopReason error             // why the last page cannot be reached
}

// newPager returns a pager at the first page. The error is a *pull.Trouble.
func (s *spec) newPager(address, cursor string, began time.Time) (w *pager, err error) {
	w = &pager{spec: s, values: requestEnv{Cursor: cursor, Page: 1, Time: began}, number: 1, cursor: cursor}
	w.address, err = url.Parse(address)
	if err != nil {
		err = errors.New("parse url: malformed URL") // Check rejects such a URL
	} else {
		w.first, err = w.buildRequest(w.values)
	}
	if err != nil {
		return nil, &pull.Trouble{State: resources.StateBackingOff, Err: err}
	}
	w.current, w.visited = w.first, map[uint64]int{w.first.hash(): 1}
	return w, nil
}

// buildRequest returns the request for values, including the cursor parameter.
func (pg *pager) buildRequest(values requestEnv) (pageRequest, error) {
	q, err := pg.spec.buildRequest(pg.address, values)
	if err == nil && pg.spec.Cursor.Param != "" && values.Cursor != "" {
		q = pg.spec.withParam(q, pg.spec.Cursor.Param, values.Cursor)
	}
	return q, err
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
	seenAt := pg.visited[to.hash()]
	// Page numbers never form a cycle, so a server that ignores them is detected by a repeated body.
	isRepeat := pg.spec.Pagination.Type == pagesPage && p.Page > 1 && p.sum == pg.prevSum
	switch {
	case !post.SameOrigin(to.url, pg.address):
		pg.stopReason = fmt.Errorf("page %d leads to another origin, %s://%s, where no credentials are sent; the pages there were not read", p.Page, to.url.Scheme, to.url.Host)
	case seenAt == p.Page && len(p.Items) == 0 && p.sum != pg.prevSum: // some lists end with an empty page that repeats its token
	case seenAt > 0 && seenAt <= p.Page, isRepeat:
		pg.stopReason = fmt.Errorf("page %d leads back to a page that was already read; later pages were not read", p.Page)
	default:
		if len(pg.visited) >= maxVisited {
			clear(pg.visited)
		}
		pg.current, pg.number, pg.prevSum = *to, p.Page+1, p.sum
		pg.visited[to.hash()] = pg.number
		return true, nil
	}
	return false, nil
}

// hash returns a hash of the URL and body, for detecting cycles.
func (r pageRequest) hash() uint64 { return hashKey(r.url.String() + "\n" + string(r.body)) }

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
		return nil, errors.New("evaluate pagination.next: the result is neither text nor a number")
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

// findNumber returns the page number that a parameter has in the URL or the body; 1 if it has none.
func (r pageRequest) findNumber(param string) int {
	member := resources.ParseData(r.body)
	for name := range strings.SplitSeq(param, ".") {
		members, _ := member.(map[string]any)
		member = members[name]
	}
	inBody, _ := pipeline.FormatScalar(member)
	if number, err := strconv.Atoi(cmp.Or(r.url.Query().Get(param), inBody)); err == nil {
		return number
	}
	return 1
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
	return &pageRequest{to, pg.first.body}, nil
}

// requestForToken returns the request for the page after prev, which a token or a page number identifies.
func (pg *pager) requestForToken(token any, prev *page) (*pageRequest, error) {
	values := pg.values // all pages of a pass use the same cursor
	values.Next, values.Page = token, prev.Page+1
	q, err := pg.buildRequest(values)
	if err != nil {
		return nil, err
	}
	if pg.spec.Pagination.Param != "" {
		q = pg.spec.withParam(q, pg.spec.Pagination.Param, token)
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
