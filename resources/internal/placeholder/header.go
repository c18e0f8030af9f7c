package placeholder

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"golang.org/x/net/http/httpguts"

	"github.com/drm-cluster/drm/internal/specs"
	"github.com/drm-cluster/drm/resources/internal/expr"
)

// Headers is a spec's field "headers".
type Headers[E any] map[string]Header[E]

// Header is the value of a header: a secret, or a template.
type Header[E any] struct {
	Written  specs.Secret // for a template, its source
	Template Template[E]  // nil without placeholders
}

// UnmarshalJSON decodes a template if the value is a string with a placeholder, and otherwise a secret.
func (h *Header[E]) UnmarshalJSON(b []byte) error {
	*h = Header[E]{}
	asSecret := h.Written.UnmarshalJSON(b)
	var text string
	if json.Unmarshal(b, &text) != nil {
		return asSecret
	}
	var err error
	h.Template, err = ParseText[E]("", text)
	if h.Template != nil {
		return nil
	}
	return cmp.Or(err, asSecret)
}

// Check validates the names, the literal values and the templates. field is the path of h, and own lists the headers
// that drm sets itself.
func (h Headers[E]) Check(field string, defined Secrets, hasToken bool, own ...string) error {
	var wrong []error
	for _, name := range slices.Sorted(maps.Keys(h)) {
		value, _ := h[name].Written.Written()
		t, path := h[name].Template, field+"."+name
		switch {
		case !httpguts.ValidHeaderFieldName(name):
			wrong = append(wrong, specs.Invalid(field, fmt.Sprintf("has the name %q; use letters, digits and dashes", name)))
		case slices.ContainsFunc(own, func(s string) bool { return strings.EqualFold(s, name) }):
			wrong = append(wrong, specs.Invalid(field, fmt.Sprintf("has %s, which a spec cannot set; remove it", name)))
		case t == nil && !httpguts.ValidHeaderFieldValue(value):
			wrong = append(wrong, specs.Invalid(path, "contains a line break or another control character; remove it"))
		}
		wrong = append(wrong, t.Check(path, defined), CheckTextToken(path, t, hasToken))
	}
	return errors.Join(wrong...)
}

// Read returns the headers that are no templates, in a map with room for more. Errors never include a value.
func (h Headers[E]) Read(room int) (http.Header, error) {
	header := make(http.Header, len(h)+room)
	for name, own := range h {
		if own.Template != nil {
			continue
		}
		value, err := own.Written.Read()
		if err != nil {
			return nil, fmt.Errorf("set header %s: %w", name, err)
		}
		if !httpguts.ValidHeaderFieldValue(value) {
			return nil, fmt.Errorf("set header %s: its value contains a line break or another control character", name)
		}
		header.Set(name, value)
	}
	return header, nil
}

// find returns the header with the name, in any letter case.
func (h Headers[E]) find(name string) (_ Header[E], ok bool) {
	for own, value := range h {
		if strings.EqualFold(own, name) {
			return value, true
		}
	}
	return Header[E]{}, false
}

// Has reports whether there is a header with the name, in any letter case.
func (h Headers[E]) Has(name string) bool {
	_, ok := h.find(name)
	return ok
}

// HasFixed is Has for the headers that are no templates.
func (h Headers[E]) HasFixed(name string) bool {
	value, ok := h.find(name)
	return ok && value.Template == nil
}

// Uses reports whether a placeholder refers to the given field of E.
func (h Headers[E]) Uses(field string) bool {
	for _, value := range h {
		if value.Template.Uses(field) {
			return true
		}
	}
	return false
}

// ContentType returns the Content-Type that is written in the spec, or "".
func (h Headers[E]) ContentType() string {
	value, _ := h.find("Content-Type")
	text, _ := value.Written.Written()
	return text
}

// request holds the parts of a request that services want signed, as they are sent. A spec can't always rebuild them:
// drm adds cursors and page tokens, and follows links.
type request struct {
	Method string `expr:"method"`
	Path   string `expr:"path"`
	Query  string `expr:"query"`  // without "?"
	Target string `expr:"target"` // the path with the query, if there is one
	Body   string `expr:"body"`

	Time time.Time `expr:"time"` // Common.Time, under a name that no kind uses for another time
}

// FillHeaders sets those headers of a request that are templates in h. It removes one whose value is empty.
func (f Filler[E]) FillHeaders(h Headers[E], into http.Header, method, to string, body []byte) error {
	if h.Uses("request") {
		u, err := url.Parse(to)
		if err != nil {
			return errors.New("set headers: the URL is malformed") // err quotes the URL
		}
		findCommon(&f.Values).Request = request{Method: method, Path: cmp.Or(u.EscapedPath(), "/"), Query: u.RawQuery, Target: u.RequestURI(), Body: string(body)}
	}
	size := 0
	for name, header := range h {
		if header.Template == nil {
			continue
		}
		switch value, err := f.fillHeader(header.Template); {
		case err != nil:
			return fmt.Errorf("set header %s: %w", name, err)
		case f.StrictHeaders:
			into.Set(name, value)
		case value == "":
			into.Del(name)
		default:
			into.Set(name, PercentEncode(value, ""))
		}
		if size += len(into.Get(name)); size > expr.MaxHeadBytes {
			return fmt.Errorf("set headers: %w", expr.ErrHeadTooLarge)
		}
	}
	return nil
}

// FillEntry returns the unescaped value of one entry of a header that is a list, such as a subprotocol. The caller
// validates the value, and omits an empty one.
func (f Filler[E]) FillEntry(h Header[E]) (string, error) {
	if h.Template == nil {
		return h.Written.Read()
	}
	return f.fillHeader(h.Template)
}

// fillHeader returns the value of one header. With StrictHeaders, the results of expressions are percent-encoded.
func (f Filler[E]) fillHeader(t Template[E]) (string, error) {
	var value strings.Builder
	render := Template[E].FillValue
	if f.StrictHeaders {
		render = Template[E].FillHeader
	}
	for part := range slices.Chunk(t, 1) {
		text, err := f.fill(part, render)
		if err != nil {
			return "", err
		}
		if value.WriteString(text); value.Len() > expr.MaxHeadBytes {
			return "", expr.ErrHeadTooLarge
		}
	}
	return strings.TrimSpace(value.String()), nil // a block in YAML ends with a line break
}
