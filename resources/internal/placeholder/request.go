package placeholder

import (
	"errors"
	"net/http"
)

// Request holds the spec fields that describe a request, other than its body. A spec embeds it, and calls Check before
// any other method.
type Request[E any] struct {
	WrittenURL string     `json:"url" holes:"filled"`
	Secrets    Secrets    `json:"secrets"`
	Headers    Headers[E] `json:"headers"`

	URL URL[E] // set by Check
}

// Check compiles the URL, and validates all fields. Errors name each field with prefix before it. hasToken says whether
// the request's auth provides ${token}. own lists the headers that drm sets, and a spec therefore must not. checkURL
// validates the URL, with an asterisk in place of each placeholder.
func (r *Request[E]) Check(prefix string, hasToken bool, checkURL func(field, plain string) error, own ...string) error {
	return errors.Join(
		r.URL.Compile(prefix+"url", r.WrittenURL, r.Secrets, hasToken, checkURL),
		r.Secrets.Check(prefix+"secrets"),
		r.Headers.Check(prefix+"headers", r.Secrets, hasToken, own...),
	)
}

// Outline returns URL.Outline.
func (r *Request[E]) Outline() string { return r.URL.Outline }

// ReadHeaders is Headers.Read.
func (r *Request[E]) ReadHeaders(room int) (http.Header, error) { return r.Headers.Read(room) }

// Address returns a URL that has no expressions, with its secrets filled in.
func (r *Request[E]) Address() (string, error) { return Filler[E]{Secrets: r.Secrets}.FillURL(r.URL) }

// IsFixed reports whether Address and ReadHeaders return the whole request, so that it needs no Filler.
func (r *Request[E]) IsFixed() bool {
	for _, h := range r.Headers {
		if h.Template != nil {
			return false
		}
	}
	return !r.URL.Template.HasExpression()
}

// FillRequest returns the URL of r, and sets the headers that are templates.
func (f Filler[E]) FillRequest(r *Request[E], into http.Header, method string, body []byte) (to string, err error) {
	if to, err = f.FillURL(r.URL); err != nil {
		return "", err
	}
	return to, f.FillHeaders(r.Headers, into, method, to, body)
}
