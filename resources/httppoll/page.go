package httppoll

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"unicode/utf8"

	"github.com/drm-cluster/drm/resources"
	"github.com/drm-cluster/drm/resources/pull"
)

// answer is what expressions about a page may name.
type answer struct {
	Data    any               `expr:"data"` // as JSON has it; text when it is none
	Items   []any             `expr:"items"`
	Status  int               `expr:"status"`
	Headers map[string]string `expr:"headers"` // by names in lower case
	Page    int               `expr:"page"`    // from 1
	Cursor  string            `expr:"cursor"`  // as the page before it left it
}

// nameless is what the expression "id" may name, which gives an item its id.
type nameless struct {
	Data    any               `expr:"data"`
	Status  int               `expr:"status"`
	Headers map[string]string `expr:"headers"`
	Page    int               `expr:"page"`
	Event   string            `expr:"event"` // the name of a server-sent event
}

// thing is what expressions may name about an item or a body that goes to the sink.
type thing struct {
	nameless
	ID string `expr:"id"`
}

// page is what one answer holds.
type page struct {
	answer
	body  []byte
	Event string            // the name of a server-sent event
	blank bool              // there is nothing in the body, or null: so some say that nothing is new
	sum   [sha256.Size]byte // of the body as it came

	eventID   string // the server's id of a server-sent event, which expressions see as id
	source    *pull.Answer
	original  *resources.Original // nil: there is no JSON
	fallback  any                 // another reading of Data; see listXML
	ids       []string            // of Items; nil unless emit is "items"
	idProblem error
	repeated  bool // the last poll ended with this page
}

// newPage returns the page of a response, not yet parsed.
func (s *spec) newPage(a *pull.Answer) *page {
	contentType := a.Header.Get("Content-Type")
	if s.Format == formatXML {
		contentType = "" // a converted document would contradict its declaration
	}
	p := &page{source: a, body: decodeText(a.Body, contentType), sum: sha256.Sum256(a.Body)}
	p.Status, p.Headers = a.Status, a.Headers()
	inside := bytes.TrimSpace(p.body)
	p.blank = len(inside) == 0 || string(inside) == "null"
	return p
}

// read parses a response. It fails if the body is malformed, or if the expression "error" finds an error in it.
func (s *spec) read(a *pull.Answer, number int, cursor string) (*page, error) {
	p := s.newPage(a)
	p.Page, p.Cursor = number, cursor
	if !s.looksInside() && s.Format == formatJSON {
		return p, nil
	}
	var err error
	if p.Data, err = s.parseBody(p); err != nil {
		p.Data = resources.ParseData(p.body)
	}
	switch listed := s.Emit == emitItems || !s.Items.Empty(); {
	case p.blank, !listed && s.Format == formatJSON: // the default format takes any body
		err = nil
	case s.Format != formatXML && !utf8.Valid(p.body):
		err = errors.New("read JSON: the body is not UTF-8")
	case listed && err == nil:
		if p.Items, err = s.listItems(p); err != nil {
			err = fmt.Errorf("read items: %w", err)
		}
	}
	if err = cmp.Or(s.refused(p), err); err == nil && s.Emit == emitItems {
		err = s.identifyItems(p)
	}
	return p, err
}

// evaluate evaluates an expression about the page.
func (p *page) evaluate(x resources.Expression[answer, any]) (any, error) {
	value, err := x.Eval(p.answer)
	if err != nil && p.fallback != nil {
		other := p.answer
		other.Data = p.fallback
		return x.Eval(other)
	}
	return value, err
}

// listItems returns the items of a page.
func (s *spec) listItems(p *page) ([]any, error) {
	if s.Format == formatXML {
		return s.listXML(p)
	}
	a := p.answer
	pick := func() (any, error) {
		if s.Items.Empty() {
			return a.Data, nil
		}
		return s.Items.Eval(a)
	}
	found, err := pick()
	if err == nil && found == nil {
		// An empty list may come as null, as Go writes one. What isn't there at all is null as well, and stays so.
		a.Data = listsForNulls(a.Data)
		found, err = pick()
	}
	if err != nil {
		return nil, err
	}
	list, ok := resources.List(found)
	if !ok {
		return nil, fmt.Errorf("they are %s; they must be a list (see items)", sort(found))
	}
	return list, nil
}

// listsForNulls returns a JSON value with an empty list in the place of each null.
func listsForNulls(v any) any {
	switch v := v.(type) {
	case nil:
		return []any{}
	case []any:
		list := make([]any, len(v))
		for i := range v {
			list[i] = listsForNulls(v[i])
		}
		return list
	case map[string]any:
		members := make(map[string]any, len(v))
		for name := range v {
			members[name] = listsForNulls(v[name])
		}
		return members
	}
	return v
}

// looksInside tells whether the spec needs the body parsed.
func (s *spec) looksInside() bool {
	return s.Emit == emitItems || !s.Items.Empty() || !s.Filter.Empty() || !s.Transform.Empty() || !s.Cursor.Extract.Empty() ||
		!s.Pagination.Next.Empty() || !s.Error.Empty() || len(s.HashIgnore) > 0
}

// sort says what a value of JSON is.
func sort(v any) string {
	switch v.(type) {
	case nil:
		return "null"
	case map[string]any:
		return "an object"
	case string:
		return "text"
	case bool:
		return "true or false"
	}
	return "a number"
}

// nameless returns what expressions about something of the page may name.
func (p *page) nameless(data any) nameless {
	return nameless{Data: data, Status: p.Status, Headers: p.Headers, Page: p.Page, Event: p.Event}
}

// refused returns the error that the spec's expression "error" finds in an answer, nil if it finds none.
func (s *spec) refused(p *page) error {
	if s.Error.Empty() {
		return nil
	}
	said, err := p.evaluate(s.Error)
	if err != nil || said == nil || s.isFalse(said) || said == "" {
		return nil // most answers have no place where an error would be
	}
	if text, ok := text(said); ok {
		return fmt.Errorf("the answer says that it is an error: %s", resources.Words([]byte(text)))
	}
	return fmt.Errorf("the answer says that it is an error%s", resources.Said(p.body))
}

// isFalse reports whether v is false, which XML can only write as text.
func (s *spec) isFalse(v any) bool { return v == false || s.Format == formatXML && v == "false" }

// brief is the hash by which an id is remembered.
func brief(id string) uint64 {
	sum := sha256.Sum256([]byte(id))
	return binary.BigEndian.Uint64(sum[:])
}

// text returns a value that stands for an id, a token or a cursor; false is none of these, as null is.
func text(v any) (string, bool) {
	switch v := v.(type) {
	case nil:
		return "", true
	case string:
		return v, true
	case int:
		return strconv.Itoa(v), true
	case json.Number:
		return v.String(), true
	case map[string]any: // an element of XML with attributes
		said, ok := v["#text"].(string)
		return said, ok || v["@nil"] == "true"
	case float64:
		return strconv.FormatFloat(v, 'f', -1, 64), true
	}
	return "", false
}
