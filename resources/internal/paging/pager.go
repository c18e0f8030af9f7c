package paging

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"hash/maphash"
	"net/url"
	"strconv"
	"time"

	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/specs/secrets"
	"github.com/drm-cluster/drm/resources/internal/httpclient"
	"github.com/drm-cluster/drm/resources/internal/pipeline"
	"github.com/drm-cluster/drm/resources/internal/polling"
	"github.com/drm-cluster/drm/resources/internal/tokens"
)

// maxVisited bounds the pages that a pass remembers in order to detect a cycle.
const maxVisited = 100_000

var requestSeed = maphash.MakeSeed()

// Pager tracks the position of a pass through the pages.
type Pager struct {
	Number     int           // of the current page, from 1
	Cursor     string        // the kind's cursor after the pages before the current one; requests keep that of the first page
	StopReason error         // why the last page cannot be reached
	Token      tokens.Access // of the last request

	plan           *Plan
	hidden         *secrets.Set
	first, current request
	visited        map[uint64]int    // page numbers by hashRequest
	prevSum        [sha256.Size]byte // hash of the previous page's body
	prevEnvelope   envelope
	itemsRead      int // on the previous pages
}

// Page is the response to a Pager's current request.
type Page struct {
	Response *polling.Response
	Sum      [sha256.Size]byte // of the body
	Data     any               // the parsed body, or nil
	Items    int               // how many it lists
	Next     any               // the result of pagination.next
}

// Begin returns a Pager at the first page, or a *pipeline.Failure. The Pager adds every value that a placeholder
// computes from a secret to hidden, so that errors don't show it.
func (p *Plan) Begin(cursor string, began time.Time, hidden *secrets.Set) (pg *Pager, err error) {
	pg = &Pager{plan: p, hidden: hidden, Number: 1, Cursor: cursor}
	pg.first, err = pg.buildRequest(polling.Env{Time: began, PollTime: began, Cursor: cursor, Page: 1})
	if err != nil {
		return nil, &pipeline.Failure{State: control.StateBackingOff, Err: fmt.Errorf("poll: %w", err)}
	}
	if pg.current = pg.first; p.pageType != None {
		pg.visited = map[uint64]int{pg.hashRequest(&pg.first): 1}
	}
	return pg, nil
}

// URL returns the URL of the current page.
func (pg *Pager) URL() *url.URL { return pg.current.url }

// StartedAt returns the time that the first page's request has.
func (pg *Pager) StartedAt() time.Time { return pg.first.values.Time }

// MakeRequest returns the request for the current page.
func (pg *Pager) MakeRequest(v polling.Validators) polling.Request {
	return polling.Request{URL: pg.current.url.String(), Body: pg.current.body, Validators: v, Fill: pg.fillRequest}
}

// SavePosition returns a Pager with which a later poll can read the current page again.
func (pg *Pager) SavePosition() Pager {
	saved := *pg
	saved.prevSum = [sha256.Size]byte{}
	return saved
}

// Advance moves past the current page p, and reports whether there is another page to request.
func (pg *Pager) Advance(p Page) (more bool, err error) {
	to, err := pg.nextRequest(p)
	if err != nil || to == nil {
		return false, err
	}
	seenAt := pg.visited[pg.hashRequest(to)]
	// Page numbers never form a cycle, so a server that ignores them is detected by a repeated body.
	isRepeat := pg.plan.pageType == ByPage && pg.IsRepeat(p.Sum)
	switch {
	case !httpclient.SameOrigin(to.url, pg.first.url):
		pg.StopReason = fmt.Errorf("page %d leads to another origin, %s://%s, where no credentials are sent; the pages there were not read", pg.Number, to.url.Scheme, to.url.Host)
	case seenAt == pg.Number && p.Items == 0 && p.Sum != pg.prevSum: // some lists end with an empty page that repeats its token
	case seenAt > 0 && seenAt <= pg.Number, isRepeat:
		pg.StopReason = fmt.Errorf("page %d leads back to a page that was already read; later pages were not read", pg.Number)
	default:
		if len(pg.visited) >= maxVisited {
			clear(pg.visited)
		}
		pg.prevEnvelope, pg.itemsRead = readEnvelope(p, pg.Number), pg.itemsRead+p.Items
		pg.current, pg.Number, pg.prevSum = *to, pg.Number+1, p.Sum
		pg.visited[pg.hashRequest(to)] = pg.Number
		return true, nil
	}
	return false, nil
}

// IsRepeat reports whether the current page, whose body has the hash sum, is the one before it again. Only a Link header
// can lead on from there.
func (pg *Pager) IsRepeat(sum [sha256.Size]byte) bool {
	return pg.Number > 1 && sum == pg.prevSum && (pg.plan.pageType != ByLink || pg.plan.hasNext)
}

// IsAtCursor reports whether the request for the current page is the one with which a new pass would begin.
func (pg *Pager) IsAtCursor() bool {
	values := pg.first.values
	values.Cursor = pg.Cursor
	first, err := pg.buildRequest(values)
	return err == nil && pg.hashRequest(&first) == pg.hashRequest(&pg.current)
}

// hashRequest returns a hash of whatever selects the page of q, for detecting cycles. A signature may differ each time.
func (pg *Pager) hashRequest(q *request) uint64 {
	if p := pg.plan; q.values.Next != nil && (p.isSigned || p.usesToken || p.Request.Headers.Uses("next") || p.Request.Headers.Uses("page")) {
		token, _ := pipeline.FormatScalar(q.values.Next)
		return maphash.String(requestSeed, token)
	}
	return maphash.String(requestSeed, q.url.String()+"\n"+string(q.body))
}

// nextRequest returns the request for the page after p, or nil if p is the last page.
func (pg *Pager) nextRequest(p Page) (*request, error) {
	plan, resp, value := pg.plan, p.Response, p.Next
	nextText, ok := pipeline.FormatScalar(value)
	hasMore, isBool := value.(bool)
	if !ok && !isBool || hasMore && plan.pageType != ByPage {
		return nil, pipeline.RejectResult("pagination.next", value)
	}
	switch {
	case plan.pageType == ByLink:
		if !plan.hasNext {
			nextText = findNextLink(resp.Header.Values("Link"))
		}
		return pg.requestForLink(resp, nextText)
	case plan.pageType == ByToken && nextText != "":
		return pg.requestForToken(value)
	case plan.pageType != ByPage, plan.hasNext && !hasMore && nextText == "", !plan.hasNext && p.Items == 0:
		return nil, nil
	}
	return pg.requestForToken(strconv.Itoa(pg.first.findNumber(plan.param) + pg.Number))
}

// requestForLink returns the request for a link relative to the response resp, or nil if link is empty.
func (pg *Pager) requestForLink(resp *polling.Response, link string) (*request, error) {
	if link == "" {
		return nil, nil
	}
	to, err := resp.URL.Parse(link)
	if err != nil {
		return nil, errors.New("read the link to the next page: its URL is malformed")
	}
	to.Fragment, to.RawFragment = "", ""
	if to.Scheme == "http" && to.Host == pg.first.url.Host {
		to.Scheme = pg.first.url.Scheme // a server behind a TLS-terminating proxy does not know that clients use https
	}
	return &request{url: to, body: pg.first.body, values: pg.first.values, isLink: true}, nil
}

// requestForToken returns the request for the next page, which a token or a page number identifies.
func (pg *Pager) requestForToken(token any) (*request, error) {
	values := pg.first.values // all pages of a pass use the same cursor
	values.Next, values.Page = token, pg.Number+1
	q, err := pg.buildRequest(values)
	if err != nil {
		return nil, err
	}
	return &q, nil
}
