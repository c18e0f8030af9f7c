package webhook

import (
	"reflect"
	"strings"
	"testing"

	"github.com/drm-cluster/drm/resources/natslog"
	"github.com/drm-cluster/drm/test/spectest"
)

// The page on this kind shows every field with its default, and every header by its name.
func TestDocsShowTheDefaults(t *testing.T) {
	page := spectest.Read(t, Kind)
	spectest.ShowsDefaults(t, page, parseSpec,
		`{"url": "https://hooks.example.com/in", "topics": ["orders", "billing.*"], "tls": {"min_version": "1.2"}, "weight": 1}`)
	if s, err := parseSpec([]byte(page.Examples[1])); err != nil || s.Source.jetstream == nil {
		t.Errorf("the example of a stream: %v", err)
	}
	page.Names(t, reflect.TypeFor[natslog.Spec]())
	for _, name := range []string{headerAttempt, headerTrace, headerDirective, headerOrigin} {
		if !strings.Contains(strings.ToLower(page.Text), "`"+strings.ToLower(name)) {
			t.Errorf("the page has no %s", name)
		}
	}
}
