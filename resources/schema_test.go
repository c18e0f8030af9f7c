package resources

import (
	"maps"
	"slices"
	"testing"

	"github.com/drm-cluster/drm/internal/specs"
)

// Each field of each kind has a description, and each description belongs to a field.
func TestEveryFieldHasAMeaning(t *testing.T) {
	unused := map[string]string{} // entry → its file
	for _, kind := range Names() {
		for i, file := range loadDescriptions(kind) {
			for name := range file {
				unused[name] = []string{kind, "common"}[i]
			}
		}
	}
	for _, kind := range Names() {
		schema, err := Schema(kind)
		if err != nil {
			t.Fatal(err)
		}
		files := loadDescriptions(kind)
		specs.EachField(schema, func(path string, _ map[string]any) {
			if findDescription(path, files) == "" {
				t.Errorf("field %s of a %s has no description", path, kind)
			}
			for _, end := range pathSuffixes(path) {
				if files[0][path] != "" || files[1][end] != "" {
					delete(unused, end)
					break
				}
			}
		})
	}
	for _, name := range slices.Sorted(maps.Keys(unused)) {
		t.Errorf("fields/%s.txt speaks of %s, which no kind has", unused[name], name)
	}
}
