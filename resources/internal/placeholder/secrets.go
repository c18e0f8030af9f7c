package placeholder

import (
	"cmp"
	"errors"
	"maps"
	"net/url"
	"slices"
	"strings"

	"github.com/drm-cluster/drm/internal/specs"
	"github.com/drm-cluster/drm/resources/internal/httpx"
)

// Secrets holds the values of ${secret:name} placeholders in a spec's URLs and templates. Some services accept a key
// only in the URL.
type Secrets map[string]specs.Secret

// Check returns an error for each secret that is an empty literal.
func (s Secrets) Check() error {
	var wrong []error
	for _, name := range slices.Sorted(maps.Keys(s)) {
		if value, written := s[name].Written(); written && value == "" {
			wrong = append(wrong, specs.Overlooked("secrets."+name, `is empty; set it to {"from_env": "NAME"} or {"from_file": "/path"}`))
		}
	}
	return errors.Join(wrong...)
}

// CheckURL returns raw with an asterisk in place of its ${secret:name} placeholders, ready for URL validation. It
// returns an error if a secret is undefined or comes before the path, where it would choose the host.
func (s Secrets) CheckURL(field, raw string) (string, error) {
	t, err := parseURL[Common](raw)
	var plain strings.Builder
	for _, p := range t {
		_, path, _ := strings.Cut(plain.String(), "://")
		switch {
		case p.expression != nil:
			err = errors.ErrUnsupported
		case p.secret != "" && !strings.ContainsAny(path, "/?"):
			return "", specs.Wrong(field, "has a ${secret:…} before its path; a secret cannot be part of the scheme, host or port")
		}
		plain.WriteString(cmp.Or(p.text, "*"))
	}
	if err != nil {
		return "", specs.Wrong(field, "has an unsupported ${…} placeholder; write ${secret:name} for an entry of secrets, or $${ for a literal ${")
	}
	return plain.String(), t.Check(field, s)
}

// FillURL substitutes escaped secrets into a spec's URL that has passed CheckURL. raw must not be a URL that has been
// filled in. It resolves the secrets on every call. Errors never include a value.
func (s Secrets) FillURL(raw string) (string, error) {
	if !strings.Contains(raw, "${") {
		return keepEscapes(raw), nil
	}
	t, err := parseURL[Common](raw)
	if err != nil {
		return "", err
	}
	filled, err := t.FillURL(Common{}, s)
	return keepEscapes(filled), err
}

// RedactURL is like the function RedactURL, and also replaces the values of secrets in the path with their
// placeholders.
func (s Secrets) RedactURL(raw string) string {
	shown := httpx.RedactURL(raw)
	for name, secret := range s {
		if value, err := secret.Read(); err == nil && value != "" {
			shown = strings.NewReplacer(value, "${secret:"+name+"}", url.PathEscape(value), "${secret:"+name+"}").Replace(shown)
		}
	}
	return shown
}
