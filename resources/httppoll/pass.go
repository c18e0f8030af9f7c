package httppoll

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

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
	way         way
	fingerprint string
}

// fingerprint identifies a page by its first item, or by its body unless emit is "items".
func (p *page) fingerprint() string {
	if p.ids == nil {
		return string(p.sum[:])
	}
	return digest(p.ids[:min(len(p.ids), 1)]...)
}

// readPages begins or continues a pass. The messages of the last page are left for the caller to deliver.
func (r *round) readPages() error {
	address, err := r.loop.Address()
	if err != nil {
		return err
	}
	w, err := r.spec.newWay(address, r.record.Cursor, r.began)
	if err != nil {
		return err
	}
	r.record.about(r.spec, w.first)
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
		if more, err := r.takePage(p, w); err != nil || !more {
			return err
		}
	}
}

// fetchPage requests the current page of w. The page is nil if the response was a 304 or a stream.
func (r *round) fetchPage(w *way) (*page, error) {
	a, err := r.request(w.current)
	if err := r.spec.checkCursor(a, err); err != nil {
		return nil, err
	}
	r.asked = max(r.asked, a.Asked)
	if a.Unchanged || a.Streamed {
		return nil, nil
	}
	if r.spec.Pagination.Type == pagesNone { // else the first page says nothing of those behind it
		r.record.Validators = a.Validators
	}
	p, err := r.spec.read(a, w.number, w.cursor)
	if err != nil {
		return nil, r.spec.wrapTrouble(a, err)
	}
	return p, nil
}

// checkBookmark takes the results of fetching a bookmarked page. It drops the bookmark if its token may have expired,
// or if the list has shifted so far that the page has no known item.
func (r *round) checkBookmark(mark *bookmark, p *page, err error) error {
	if p != nil {
		p.repeated = p.fingerprint() == mark.fingerprint
		if p.repeated || r.spec.Emit != emitItems || slices.ContainsFunc(p.ids, r.isKnown) {
			return nil
		}
		err = &pull.Trouble{State: pull.StatePartial, Asked: r.asked, Err: fmt.Errorf("the items of page %d have changed", p.Page)}
	}
	if why, ok := errors.AsType[*pull.Trouble](err); ok && why.State != pull.StateThrottled {
		r.heldPoll.record.bookmark = nil
		// Not wrapped: an invalid page token is no reason to reset the cursor.
		why.Err = errors.New(why.Error() + "; the next poll begins at the first page")
	}
	return err
}

// takePage takes the content of a page and advances w. It reports whether the poll goes on. The content is delivered
// and recorded before another page is requested or an error is returned.
func (r *round) takePage(p *page, w *way) (more bool, err error) {
	if err := r.take(p); err != nil {
		return false, err
	}
	mark := &bookmark{way: *w, fingerprint: p.fingerprint()}
	mark.way.before = [len(p.sum)]byte{}
	more, err = w.advance(p)
	hasCursor, atLimit := !r.spec.Cursor.Extract.Empty(), more && p.Page >= w.limit
	if r.record.Skipping || r.record.PagesRead > 0 || atLimit || w.cut != nil {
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
		r.spoil(fmt.Errorf("there are more than %d pages (pagination.max_pages); the next poll continues", r.spec.Pagination.MaxPages))
		return false, nil
	case atLimit:
		r.spoil(fmt.Errorf("there are more than %d pages (pagination.max_pages); the rest was not read: raise that, or add a cursor", w.limit))
	case w.cut != nil && hasCursor:
		r.spoil(fmt.Errorf("%w, so the cursor stays; check pagination", w.cut))
		r.record.progress = progress{PagesRead: p.Page}
		return false, nil
	}
	r.spoil(w.cut)
	r.record.Cursor, r.record.progress = w.cursor, progress{}
	if !p.blank || p.Page > 1 {
		r.record.Hashes = hashVersion
	}
	return false, nil
}
