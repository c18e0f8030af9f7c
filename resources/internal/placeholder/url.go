package placeholder

import (
	"cmp"
	"errors"
	"fmt"
	"strings"

	"github.com/drm-cluster/drm/internal/specs"
)

// URL is a compiled URL of a spec.
type URL[E any] struct {
	// Outline stands for the URL in limits and logs. It has an asterisk for each expression, and secrets as written.
	Outline  string
	Template Template[E] // nil if the URL has no "${"
}

// Parse sets u to the URL raw, without validating it. A literal ${ is percent-encoded.
func (u *URL[E]) Parse(raw string) error {
	*u = URL[E]{Outline: raw}
	if !strings.Contains(raw, "${") {
		return nil
	}
	var t Template[E]
	if err := t.UnmarshalText([]byte(raw)); err != nil {
		return err
	}
	for i := range t {
		t[i].text = strings.ReplaceAll(t[i].text, "${", "%24%7B")
	}
	u.Template = t
	if t.HasExpression() {
		u.Outline, _ = t.Outline()
	}
	return nil
}

// Compile is Parse for the given field of a spec, and returns its spec errors. Unless a placeholder would choose the
// host, checkURL validates the URL with an asterisk for each placeholder.
func (u *URL[E]) Compile(field, raw string, defined Secrets, hasToken bool, checkURL func(field, plain string) error) error {
	if err := u.Parse(raw); err != nil {
		return specs.Invalid(field, describeUnfilled(err))
	}
	errs := errors.Join(Check(field, u.Template, defined), CheckToken(field, u.Template, hasToken))
	if !HasFixedHost(u.Template) {
		return errors.Join(errs, specs.Invalid(field, "has a ${…} before its path: an expression can't choose the host"))
	}
	var plain strings.Builder
	for _, p := range u.Template {
		if p.secret != "" && !hasPath(plain.String()) {
			return errors.Join(errs, specs.Invalid(field, "has a ${secret:…} before its path; a secret cannot be part of the scheme, host or port"))
		}
		plain.WriteString(cmp.Or(p.text, "*"))
	}
	return errors.Join(errs, checkURL(field, cmp.Or(plain.String(), raw)))
}

// HasFixedHost reports whether the path or query of a URL begins before its first expression.
func HasFixedHost[E any](t Template[E]) bool {
	outline, fixed := t.Outline()
	return outline == fixed || hasPath(fixed)
}

// hasPath reports whether the start of a URL reaches its path or query.
func hasPath(start string) bool {
	_, rest, _ := strings.Cut(start, "://")
	return strings.ContainsAny(rest, "/?")
}

// FillURL returns u with its placeholders filled in. It reads the secrets on every call.
func (f Filler[E]) FillURL(u URL[E]) (string, error) {
	if u.Template == nil {
		return keepEscapes(u.Outline), nil
	}
	filled, err := f.fill(u.Template, Template[E].FillURL)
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
