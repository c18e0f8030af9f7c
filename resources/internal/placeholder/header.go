package placeholder

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/drm-cluster/drm/internal/specs"
	"github.com/drm-cluster/drm/resources/internal/expr"
	"github.com/drm-cluster/drm/resources/internal/httpx"
)

// Headers is a spec's field "headers" where its values may have placeholders. It shadows the field of
// httpclient.Endpoint.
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

// ListFixed returns the headers for httpclient.Endpoint, which checks their names. Templates are empty until
// FillHeaders.
func (h Headers[E]) ListFixed() httpx.Headers {
	if len(h) == 0 {
		return nil
	}
	fixed := make(httpx.Headers, len(h))
	for name, value := range h {
		if fixed[name] = value.Written; value.Template != nil {
			fixed[name] = specs.Secret{}
		}
	}
	return fixed
}

// Check returns a spec error for each secret that a template uses and the spec does not define. field is the path of h.
func (h Headers[E]) Check(field string, defined Secrets) error {
	var errs []error
	for name, value := range h {
		errs = append(errs, value.Template.Check(field+"."+name, defined))
	}
	return errors.Join(errs...)
}

// CheckToken returns a spec error for each template that uses token, unless the request has one. field is the path of
// h.
func (h Headers[E]) CheckToken(field string, hasToken bool) error {
	var errs []error
	for name, value := range h {
		errs = append(errs, CheckTextToken(field+"."+name, value.Template, hasToken))
	}
	return errors.Join(errs...)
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
	for name, value := range h {
		if text, _ := value.Written.Written(); strings.EqualFold(name, "Content-Type") {
			return text
		}
	}
	return ""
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
