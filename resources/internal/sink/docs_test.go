package sink

import (
	"encoding/json"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/drm-cluster/drm/internal/testing/spectest"
	"github.com/drm-cluster/drm/metrics"
)

// The manual's page on sinks shows each type with all its fields and their defaults.
func TestDocsShowTheDefaults(t *testing.T) {
	// Required fields, which have no defaults.
	needed := map[string][]string{
		metrics.SinkFile: {"path"}, metrics.SinkHTTP: {"url"}, metrics.SinkEvent: {"topic"}, metrics.SinkNATS: {"url", "subject"},
		metrics.SinkRedis: {"url", "password", "stream"},
	}
	var shown []string
	for _, example := range spectest.ReadSinks(t).Examples {
		var all map[string]any
		if err := json.Unmarshal([]byte(example), &all); err != nil {
			t.Fatal(err)
		}
		name, _ := all["type"].(string)
		shown = append(shown, name)
		least := map[string]any{"type": name}
		for _, field := range needed[name] {
			least[field] = all[field]
		}
		text, err := json.Marshal(least)
		if err != nil {
			t.Fatal(err)
		}
		got, want := readSpec(t, example), readSpec(t, string(text))
		if g, w := normalizedJSON(got.resolved()), normalizedJSON(want.resolved()); g != w {
			t.Errorf("the page has for %s\n%s\nand the defaults are\n%s", name, g, w)
		}
		for _, field := range jsonFieldNames(reflect.TypeOf(got.resolved()).Elem()) {
			if _, ok := all[field]; !ok {
				t.Errorf("the page has no %s of %s", field, name)
			}
		}
	}
	if want := metrics.SinkNames(); !slices.Equal(slices.Sorted(slices.Values(shown)), want) {
		t.Errorf("the page shows %v, and there are %v", shown, want)
	}
}

// normalizedJSON encodes a spec for comparison. It treats empty and missing lists alike, and ignores the default TLS
// version.
func normalizedJSON(k targetSpec) string {
	text, _ := json.Marshal(k)
	return strings.NewReplacer("[]", "null", "{}", "null", `"min_version":""`, `"min_version":"1.2"`).Replace(string(text))
}

// jsonFieldNames returns the JSON names of a struct's fields, without those of nested structs.
func jsonFieldNames(t reflect.Type) (names []string) {
	for _, f := range reflect.VisibleFields(t) {
		if name, _, _ := strings.Cut(f.Tag.Get("json"), ","); name != "" && len(f.Index) <= 4 {
			names = append(names, name)
		}
	}
	return names
}
