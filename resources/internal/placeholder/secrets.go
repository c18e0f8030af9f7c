package placeholder

import (
	"errors"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strings"

	"github.com/drm-cluster/drm/internal/specs"
	"github.com/drm-cluster/drm/resources/internal/expr"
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

// CheckURL returns raw with dummy text in place of its ${secret:name} placeholders, ready for URL validation. It
// returns an error if a secret is undefined or comes before the path, where it would choose the host.
func (s Secrets) CheckURL(field, raw string) (string, error) {
	plain, err := fillURL(raw, func(before, name string) (string, error) {
		if _, path, _ := strings.Cut(before, "://"); !strings.ContainsAny(path, "/?") {
			return "", specs.Wrong(field, "has a ${secret:…} before its path; a secret cannot be part of the scheme, host or port")
		}
		if _, known := s[name]; !known {
			return "", missingSecret(field, "${secret:"+name+"}")
		}
		return "secret", nil
	})
	if err == nil && specs.HasPlaceholder(plain) {
		return "", specs.Wrong(field, "has an unsupported ${…} placeholder; write ${secret:name} for an entry of secrets, or %24%7B for a literal ${")
	}
	return plain, err
}

// FillURL substitutes escaped secrets into a URL that has passed CheckURL. It resolves the secrets on every call.
// Errors never include a value.
func (s Secrets) FillURL(raw string) (string, error) {
	return fillURL(raw, func(before, name string) (string, error) {
		value, err := s[name].Read()
		if err != nil {
			return "", fmt.Errorf("fill in ${secret:%s}: %w", name, err)
		}
		if strings.Contains(before, "?") {
			return url.QueryEscape(value), nil
		}
		return url.PathEscape(value), nil
	})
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

// fillURL replaces each ${secret:name} in raw with value(before, name), where before is the output so far.
func fillURL(raw string, value func(before, name string) (string, error)) (string, error) {
	var b strings.Builder
	for rest := raw; b.Len()+len(rest) <= expr.MaxHeadBytes; {
		before, from, found := strings.Cut(rest, "${secret:")
		name, after, closed := strings.Cut(from, "}")
		if !found || !closed {
			if b.Len() == 0 {
				return raw, nil
			}
			b.WriteString(rest)
			return b.String(), nil
		}
		b.WriteString(before)
		text, err := value(b.String(), name)
		if err != nil {
			return "", err
		}
		b.WriteString(text)
		rest = after
	}
	return "", expr.ErrHeadTooLarge
}
