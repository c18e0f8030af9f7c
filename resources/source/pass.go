package source

import (
	"cmp"
	"crypto/sha256"
	"errors"
	"fmt"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/resources/internal/httpx"
	"github.com/drm-cluster/drm/resources/internal/paging"
	"github.com/drm-cluster/drm/resources/internal/pipeline"
	"github.com/drm-cluster/drm/resources/internal/polling"
)

const (
	// maxAttempts is how often a page may fail before the list is begun again, since its token may have expired.
	maxAttempts = 3
	// maxListGrowth limits the memory for the entries of all pages, in multiples of max_body.
	maxListGrowth = 10
	// pagesPerPoll is the number of pages after which a poll applies the entries so far, and leaves the rest to the next.
	pagesPerPoll = 10_000
)

// pass is one reading of the list, from its first page to its last. If a page fails, the next poll continues there: a
// thousand requests in a row rarely all succeed, and may exceed the server's quota.
type pass struct {
	pager    *paging.Pager
	failures int // of the current page

	desired    desiredSet
	sum        digest             // of the bodies, and of whether they were all
	validators polling.Validators // of a list without pagination
	unread     error              // why there may be further pages
}

// readList returns a pass that is finished, or has read pagesPerPoll more pages. If mayRepeat is set, it returns nil for
// a list without pagination that is the same as last time.
func (rc *reconciler) readList(began time.Time, mayRepeat bool) (list *pass, err error) {
	list, rc.interrupted, rc.outcome.RetryAfter = rc.interrupted, nil, 0
	if list == nil {
		list = &pass{desired: desiredSet{specs: map[cluster.Key]desiredSpec{}}}
		list.pager, err = rc.spec.requests.Begin("", began, rc.tokens.Secrets)
	}
	pagesBefore, entriesBefore, more := list.desired.Pages, len(list.desired.specs), true
	for list.unread = nil; more && err == nil && list.desired.Pages-pagesBefore < cmp.Or(rc.spec.Pagination.MaxPages, pagesPerPoll); {
		more, err = rc.readPage(list, mayRepeat && rc.spec.Pagination.Type == paging.None)
	}
	switch {
	case !more, err != nil:
	case len(list.desired.specs) > entriesBefore:
		list.unread, rc.interrupted = fmt.Errorf("there are more than %d pages; the next poll continues", list.desired.Pages), list
	default: // or no poll would return to the first page
		list.unread = fmt.Errorf("the %d pages up to page %d have no new entry; check pagination", pagesPerPoll, list.desired.Pages)
	}
	if failure, ok := errors.AsType[*pipeline.Failure](err); ok && list.desired.Pages > 0 {
		if failure.State != control.StateThrottled {
			list.failures++
		}
		failure.Progressed = pagesBefore > 0 && list.desired.Pages > pagesBefore
		failure.Err = fmt.Errorf("page %d: %w", list.pager.Number, failure.Err)
		if list.failures < maxAttempts {
			rc.interrupted = list
		}
	}
	if err != nil || list.desired.Pages == 0 {
		return nil, err
	}
	return list, nil
}

// readPage adds the current page to list, and reports whether another is to be read. mayRepeat is as for readList.
func (rc *reconciler) readPage(list *pass, mayRepeat bool) (more bool, err error) {
	defer rc.memory.Release()
	var v polling.Validators
	if mayRepeat {
		v = rc.validators
	}
	resp, err := rc.loop.Fetch(rc.ctx, list.pager.MakeRequest(v))
	if err != nil {
		return false, err
	}
	rc.outcome.RetryAfter = max(rc.outcome.RetryAfter, resp.RetryAfter)
	bodySum := sha256.Sum256(resp.Body)
	sum := digestOf(fmt.Append(nil, list.sum, bodySum, paging.HasNextLink(resp)))
	if resp.Unchanged || mayRepeat && sum == rc.sum {
		return false, nil
	}
	if more, err = list.addPage(rc.spec, resp, bodySum); err != nil {
		list.pager.Token.Suspect(rc.ctx) // the body may say that the session has ended
		return false, rc.newFailure("poll "+httpx.RedactURL(rc.spec.URL.Outline), err)
	}
	list.sum, list.validators, list.failures = sum, resp.Validators, 0
	return more, nil
}

// addPage adds the entries in a response, whose body has the hash sum, and reports whether another page is to be read.
// After an error, the pass is unchanged.
func (l *pass) addPage(s *spec, resp *polling.Response, sum [sha256.Size]byte) (more bool, err error) {
	p, err := s.parsePage(resp, l.pager.Number)
	if err != nil {
		return false, err
	}
	current := paging.Page{Response: resp, Sum: sum, Data: p.env.Data, Items: len(p.env.Items)}
	if current.Items == 0 {
		err = l.pager.CheckEmptyPage(current, !p.isNull, s.Items.String())
	}
	if err != nil && l.failures == maxAttempts-1 { // every pass may end like this, so the entries read so far are applied
		l.unread = fmt.Errorf("page %d: %w", p.env.Page, err)
		return false, nil
	}
	if err == nil {
		current.Next, err = s.evaluateNext(p)
	}
	if err == nil {
		more, err = l.pager.Advance(current)
	}
	if err != nil {
		return false, err
	}
	switch isComplete := l.desired.addPage(s, p.env.Items); {
	case !isComplete:
		l.unread = fmt.Errorf("the entries of %d pages take more than %d MiB; raise max_body to read the rest", p.env.Page, s.maxListSize()>>20)
	case l.pager.StopReason != nil:
		l.unread = fmt.Errorf("%w; check pagination", l.pager.StopReason)
	case !more:
		l.unread = s.Pagination.CheckLastPage(current, p.env.Page)
	case p.env.Page == s.Pagination.MaxPages:
		l.unread = fmt.Errorf("there are more than %d pages; raise pagination.max_pages", p.env.Page)
	}
	return more && l.unread == nil, nil
}
