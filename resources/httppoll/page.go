package httppoll

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/drm-cluster/drm/resources/internal/expr"
	"github.com/drm-cluster/drm/resources/internal/httpx"
	"github.com/drm-cluster/drm/resources/internal/lazy"
	"github.com/drm-cluster/drm/resources/internal/paging"
	"github.com/drm-cluster/drm/resources/internal/pipeline"
	"github.com/drm-cluster/drm/resources/internal/polling"
)

// pageEnv is the environment of expressions about a page.
type pageEnv struct {
	Data    any               `expr:"data"` // the parsed body; text if it cannot be parsed
	Items   []any             `expr:"items"`
	Status  int               `expr:"status"`
	Headers map[string]string `expr:"headers"` // names in lower case
	Page    int               `expr:"page"`    // 1-based
	Cursor  string            `expr:"cursor"`  // the cursor after the previous page
	Event   string            `expr:"event"`   // the name of a server-sent event

	// Both are the time of the first page's request, so that a time window ends no later than any page's.
	Time     time.Time `expr:"time"`
	PollTime time.Time `expr:"poll_time"`
}

// AllowLazyValues implements expr.LazyEnv.
func (pageEnv) AllowLazyValues() {}

// itemEnv is the environment of id, filter and transform, for an item or a whole body.
type itemEnv struct {
	Data    any               `expr:"data"`
	Status  int               `expr:"status"`
	Headers map[string]string `expr:"headers"`
	Page    int               `expr:"page"`
	Event   string            `expr:"event"`
	ID      string            `expr:"id"` // the server's id of a whole event, or else that of the message
}

// AllowLazyValues implements expr.LazyEnv.
func (itemEnv) AllowLazyValues() {}

// WithData implements pipeline.Env.
func (e itemEnv) WithData(item any) itemEnv {
	e.Data, e.ID = item, ""
	return e
}

// WithID returns a copy for the message with the given id.
func (e itemEnv) WithID(id string) itemEnv {
	e.ID = cmp.Or(e.ID, id)
	return e
}

// page is one parsed response, or one event of a stream.
type page struct {
	pageEnv
	body  []byte            // in UTF-8, unless it is a file; see passesBytes
	blank bool              // the body is empty or null, which some servers use for "nothing new"
	sum   [sha256.Size]byte // hash of the raw body

	source   *polling.Response
	original *expr.Original // nil if the body is not JSON
	table    *table         // nil if the body is not CSV
	guesses  guesses
	fallback any      // an alternative interpretation of Data; see listXML
	ids      []string // of Items; nil unless spec.listsItems
	repeated bool     // the last poll ended with this page

	isNameless []bool // the element of ids is a hash
	overlaps   bool   // items that an earlier page has too are the same ones, and no copies

	entities []listedEntity // of Items; nil unless emit is "diff"

	lacksList bool // "items" has found null, a scalar or {}
}

// newPage returns the page of a response, not yet parsed. It returns a page also with the error of decodeBody.
func (s *spec) newPage(resp *polling.Response) (p *page, err error) {
	p = &page{source: resp}
	contentType := resp.Header.Get("Content-Type")
	p.body, err = s.decodeBody(resp.Body, contentType)
	if err != nil && s.passesBytes(contentType) {
		p.body, err = resp.Body, nil
	}
	p.Status, p.Headers = resp.Status, resp.Headers()
	inside := bytes.TrimSpace(p.body)
	p.blank = len(inside) == 0 || string(inside) == "null"
	if p.blank {
		err = nil // a 204 may name any charset
	}
	return p, err
}

// passesBytes reports whether a body that is not valid text goes to the sink unchanged, as a PDF must. That is so if the
// spec doesn't read it as text, and its content type is neither JSON nor text with a charset.
func (s *spec) passesBytes(contentType string) bool {
	contentType = strings.ToLower(contentType)
	isText := strings.Contains(contentType, "json") || strings.HasPrefix(contentType, "text/") && strings.Contains(contentType, "charset=")
	return !isText && s.Format == formatJSON && s.Charset == "" && !s.listsItems() && s.Items.Empty() && !s.Filter.Uses("data") && !s.Transform.Uses("data")
}

// parsePage parses the response for the current page of w, whose body has the hash sum. It fails if the body is
// malformed, or reports an error.
func (s *spec) parsePage(resp *polling.Response, sum [sha256.Size]byte, w *paging.Pager) (*page, error) {
	p, invalid := s.newPage(resp)
	p.sum, p.Page, p.Cursor = sum, w.Number, w.Cursor
	p.Time, p.PollTime = w.StartedAt(), w.StartedAt()
	p.overlaps = s.Pagination.Type == paging.ByToken && s.Pagination.Next.Uses("items") || w.IsRepeat(sum) // such a token may be inclusive
	if !s.needsParsedBody() && s.Format == formatJSON {
		return p, invalid
	}
	var err error
	p.Data, err = s.parseBody(p)
	if _, isTooLong := errors.AsType[lazy.LengthError](err); isTooLong {
		return p, err
	} else if err != nil {
		p.Data = s.parseAnyBody(p.body)
	}
	switch listed := s.listsItems() || !s.Items.Empty(); {
	case invalid != nil && s.Format == formatCSV: // a workbook is invalid too, and no charset helps
		err = cmp.Or(rejectOtherFormats(p.body, s.Charset != ""), invalid)
	case invalid != nil:
		err = invalid
	case p.blank, !listed && s.Format == formatJSON: // the default format accepts any body
		err = nil
	case listed && err == nil:
		p.Items, err = s.listItems(p)
		if err != nil {
			err = fmt.Errorf("read items: %w", err)
		} else {
			err = s.checkEmptyPage(p, w)
		}
	}
	return p, cmp.Or(s.evaluateError(p), err)
}

// evaluate evaluates x on the page. If that fails, it tries again with p.fallback as data.
func (p *page) evaluate(x expr.Expression[pageEnv, any]) (any, error) {
	value, err := x.Eval(p.pageEnv)
	if err != nil && p.fallback != nil {
		other := p.pageEnv
		other.Data = p.fallback
		return x.Eval(other)
	}
	return value, err
}

// needsParsedBody reports whether any field of the spec needs the body parsed.
func (s *spec) needsParsedBody() bool {
	return s.listsItems() || !s.Items.Empty() || !s.ID.Empty() || !s.Filter.Empty() || !s.Transform.Empty() || !s.Cursor.Extract.Empty() ||
		!s.Pagination.Next.Empty() || !s.Error.Empty() || len(s.HashIgnore) > 0
}

// makeItemEnv returns the expression environment for data, which is an item or the body of the page.
func (p *page) makeItemEnv(data any) itemEnv {
	return itemEnv{Data: data, Status: p.Status, Headers: p.Headers, Page: p.Page, Event: p.Event}
}

// evaluateError returns the error that the spec's expression "error" finds in a page, or nil.
func (s *spec) evaluateError(p *page) error {
	if s.Error.Empty() {
		return nil
	}
	result, err := p.evaluate(s.Error)
	if err != nil || result == nil || s.isFalse(result) || result == "" {
		return nil // most responses lack the member that would hold an error
	}
	if text, ok := pipeline.FormatScalar(result); ok {
		return fmt.Errorf("the response reports an error: %s", httpx.ExtractServerMessage([]byte(text)))
	}
	return fmt.Errorf("the response reports an error%s", quoteBody(p.body))
}

// isFalse reports whether v is false, which XML and CSV can only write as text.
func (s *spec) isFalse(v any) bool {
	return v == false || (s.Format == formatXML || s.Format == formatCSV) && v == "false"
}
