package placeholder

import (
	"errors"
	"net/http"
	"slices"
)

// Target holds the URL and the headers of requests whose body has no placeholders: those of webhooks and HTTP sinks.
type Target[E any] struct {
	Outline string      // see ParseURL
	URL     Template[E] // nil without expressions
	Headers Headers[E]
}

// ParseTarget returns the Target for the URL in the given field of a spec, and the spec errors of that URL. Headers
// have their own Check, because several targets may share them.
func ParseTarget[E any](field, raw string, h Headers[E], defined Secrets, hasToken bool) (Target[E], error) {
	outline, t, err := ParseURL[E](field, raw, defined)
	return Target[E]{outline, t, h}, errors.Join(err, CheckToken(field, t, hasToken))
}

// JoinTemplates returns the parts of the templates in the URL and the headers, or nil if there are no templates.
func (t *Target[E]) JoinTemplates() Template[E] {
	all := slices.Clip(t.URL)
	for _, h := range t.Headers {
		all = append(all, h.Template...)
	}
	return all
}

// FillTarget returns the URL of a request to t, and sets the headers that are templates.
func (f Filler[E]) FillTarget(t *Target[E], into http.Header, method string, body []byte) (to string, err error) {
	if to, err = f.FillURL(t.Outline, t.URL); err != nil {
		return "", err
	}
	return to, f.FillHeaders(t.Headers, into, method, to, body)
}
