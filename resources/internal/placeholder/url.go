package placeholder

import (
	"errors"
	"fmt"
	"strings"

	"github.com/drm-cluster/drm/internal/specs"
)

// ParseURL returns the outline and the template of a spec's URL. The outline has an asterisk for each expression, and
// stands for the URL in checks, limits and logs. A URL without expressions is its own outline, and has no template.
func ParseURL[E any](field, raw string, defined Secrets) (outline string, t Template[E], err error) {
	if t, err = parseURL[E](raw); err != nil {
		return raw, nil, specs.Wrong(field, describeUnfilled(err))
	}
	outline, fixed := t.Outline()
	if outline == fixed {
		return raw, nil, nil
	}
	return outline, t, errors.Join(Check(field, t, defined),
		specs.WrongIf(!HasFixedHost(t), field, "has a ${…} before its path: an expression can't choose the host"))
}

// parseURL returns the template of a URL. A literal ${ is percent-encoded, so that in an outline, which is parsed
// again, each ${ begins a secret.
func parseURL[E any](raw string) (t Template[E], err error) {
	err = t.UnmarshalText([]byte(raw))
	for i := range t {
		t[i].text = strings.ReplaceAll(t[i].text, "${", "%24%7B")
	}
	return t, err
}

// HasFixedHost reports whether the path or query of a URL begins before its first expression.
func HasFixedHost[E any](t Template[E]) bool {
	outline, fixed := t.Outline()
	_, rest, _ := strings.Cut(fixed, "://")
	return outline == fixed || strings.ContainsAny(rest, "/?")
}

// FillURL returns the URL for the results of ParseURL.
func (f Filler[E]) FillURL(outline string, t Template[E]) (string, error) {
	if t == nil {
		return f.Secrets.FillURL(outline)
	}
	filled, err := f.fill(t, Template[E].FillURL)
	if err != nil {
		return "", fmt.Errorf("url: %w", err)
	}
	return keepEscapes(filled), nil
}

// keepEscapes encodes the characters that are invalid in a path, such as é or }, if the path has escapes. Package url
// would otherwise decode the whole path and encode it anew, which turns ..%2F into ../. A probe's {id} stays.
func keepEscapes(raw string) string {
	end := strings.IndexAny(raw+"?", "?#")
	if !strings.Contains(raw[:end], "%") {
		return raw
	}
	pieces := strings.Split(raw[:end], "{id}")
	for i := range pieces {
		pieces[i] = PercentEncode(pieces[i], " \"<>\\^`{|}")
	}
	return strings.Join(pieces, "{id}") + raw[end:]
}
