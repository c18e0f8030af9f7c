package httppoll

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"time"
	"unicode/utf8"

	"github.com/drm-cluster/drm/internal/feed/paging"
	"github.com/drm-cluster/drm/internal/feed/pipeline"
	"github.com/drm-cluster/drm/resources"
	"github.com/drm-cluster/drm/resources/pull"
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

// itemEnv is the environment of id, filter and transform, for an item or a whole body.
type itemEnv struct {
	Data    any               `expr:"data"`
	Status  int               `expr:"status"`
	Headers map[string]string `expr:"headers"`
	Page    int               `expr:"page"`
	Event   string            `expr:"event"`
	ID      string            `expr:"id"` // the server's id of a whole event, or else that of the message
}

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
	body  []byte
	blank bool              // the body is empty or null, which some servers use for "nothing new"
	sum   [sha256.Size]byte // hash of the raw body

	source   *pull.Answer
	original *resources.Original // nil if the body is not JSON
	fallback any                 // an alternative interpretation of Data; see listXML
	ids      []string            // of Items; nil unless emit is "items"
	repeated bool                // the last poll ended with this page
}

// newPage returns the page of a response, not yet parsed.
func (s *spec) newPage(a *pull.Answer) *page {
	contentType := a.Header.Get("Content-Type")
	if s.Format == formatXML {
		contentType = "" // a converted document would contradict its declaration
	}
	p := &page{source: a, body: decodeText(a.Body, dropWrongCharset(a.Body, contentType))}
	p.Status, p.Headers = a.Status, a.Headers()
	inside := bytes.TrimSpace(p.body)
	p.blank = len(inside) == 0 || string(inside) == "null"
	return p
}

// parsePage parses the response for the current page of w, whose body has the hash sum. It fails if the body is
// malformed, or if the expression "error" finds an error in it.
func (s *spec) parsePage(a *pull.Answer, sum [sha256.Size]byte, w *paging.Pager) (*page, error) {
	p := s.newPage(a)
	p.sum, p.Page, p.Cursor = sum, w.Number, w.Cursor
	p.Time, p.PollTime = w.StartedAt(), w.StartedAt()
	if !s.needsParsedBody() && s.Format == formatJSON {
		return p, nil
	}
	var err error
	p.Data, err = s.parseBody(p)
	if err != nil {
		p.Data = resources.ParseData(p.body)
	}
	switch listed := s.Emit == emitItems || !s.Items.Empty(); {
	case p.blank, !listed && s.Format == formatJSON: // the default format accepts any body
		err = nil
	case s.Format != formatXML && s.Format != formatCSV && !utf8.Valid(p.body):
		err = errors.New("read JSON: the body is not UTF-8")
	case listed && err == nil:
		p.Items, err = s.listItems(p)
		if err != nil {
			err = fmt.Errorf("read items: %w", err)
		}
	}
	return p, cmp.Or(s.evaluateError(p), err)
}

// evaluate evaluates x on the page. If that fails, it tries again with p.fallback as data.
func (p *page) evaluate(x resources.Expression[pageEnv, any]) (any, error) {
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
	return s.Emit == emitItems || !s.Items.Empty() || !s.ID.Empty() || !s.Filter.Empty() || !s.Transform.Empty() || !s.Cursor.Extract.Empty() ||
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
		return fmt.Errorf("the response reports an error: %s", resources.Words([]byte(text)))
	}
	return fmt.Errorf("the response reports an error%s", resources.Said(p.body))
}

// isFalse reports whether v is false, which XML and CSV can only write as text.
func (s *spec) isFalse(v any) bool {
	return v == false || (s.Format == formatXML || s.Format == formatCSV) && v == "false"
}

// The values of the "format" field.
const (
	formatJSON  = "json"
	formatLines = "jsonl" // one JSON value per line, parsed as a list
	formatXML   = "xml"   // including RSS and Atom
	formatCSV   = "csv"   // parsed as a list of rows
)

// parseBody returns the body of a page as a value for expressions. It replaces the body of a table with its JSON.
func (s *spec) parseBody(p *page) (data any, err error) {
	raw, contentType := p.body, p.source.Header.Get("Content-Type")
	switch s.Format {
	case formatXML:
		if raw, err = decodeXML(p.source.Body, dropWrongCharset(p.source.Body, contentType)); err != nil {
			return nil, err
		}
		return readXML(raw, xmlRules{group: groupByNamespace, ignored: s.listIgnoredElements()})
	case formatCSV:
		if raw, err = convertCSV(p.source.Body, contentType, maxCSVGrowth*int(s.MaxBody)); err != nil {
			return nil, fmt.Errorf("read CSV: %w", err)
		}
		p.body = raw
	case formatLines:
		if raw, err = joinLines(raw); err != nil {
			return nil, err
		}
	}
	if data, err = resources.ParseExact(raw); err == nil {
		p.original = &resources.Original{Raw: raw, Value: data}
	}
	return data, err
}

// joinLines converts JSON Lines into a JSON array.
func joinLines(body []byte) ([]byte, error) {
	var lines [][]byte
	for dec := json.NewDecoder(bytes.NewReader(body)); ; {
		var line json.RawMessage
		err := dec.Decode(&line)
		if errors.Is(err, io.EOF) {
			return fmt.Appendf(nil, "[%s]", bytes.Join(lines, []byte(","))), nil
		}
		if err != nil {
			return nil, fmt.Errorf("read JSON Lines: value %d: %w", len(lines)+1, err)
		}
		lines = append(lines, line)
	}
}
