package placeholder

import (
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

// Check returns an error for each secret that is an empty literal. field is the path of s.
func (s Secrets) Check(field string) error {
	var wrong []error
	for _, name := range slices.Sorted(maps.Keys(s)) {
		if value, written := s[name].Written(); written && value == "" {
			wrong = append(wrong, specs.Tolerated(field+"."+name, `is empty; set it to {"from_env": "NAME"} or {"from_file": "/path"}`))
		}
	}
	return errors.Join(wrong...)
}

// RedactURL is like httpx.RedactURL, and also replaces the values of secrets in the path with their placeholders.
func (r *Request[E]) RedactURL(raw string) string {
	shown := httpx.RedactURL(raw)
	for name, secret := range r.Secrets {
		if value, err := secret.Read(); err == nil && value != "" {
			shown = strings.NewReplacer(value, "${secret:"+name+"}", url.PathEscape(value), "${secret:"+name+"}").Replace(shown)
		}
	}
	return shown
}
