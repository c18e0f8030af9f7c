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
	if strings.Count(raw, "${") == strings.Count(raw, "${secret:") {
		return raw, nil, nil
	}
	if err := t.UnmarshalText([]byte(raw)); err != nil {
		return raw, nil, specs.Wrong(field, describeUnfilled(err))
	}
	outline, fixed := t.Outline()
	if outline == fixed {
		return raw, nil, nil
	}
	return outline, t, errors.Join(Check(field, t, defined),
		specs.WrongIf(!HasFixedHost(t), field, "has a ${…} before its path: an expression can't choose the host"))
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
	// Escaping removes the braces from a value, so it can't become a ${secret:name}.
	filled, err := f.fill(t, ignoreSecrets(Template[E].FillURL))
	if err != nil {
		return "", fmt.Errorf("url: %w", err)
	}
	return f.Secrets.FillURL(filled)
}
