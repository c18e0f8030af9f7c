package specfile

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/mask"
	"github.com/drm-cluster/drm/internal/base/text"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/kinds"
)

// Difference returns a line for each value that was removed, added or changed between oldSpec and newSpec, with secrets
// masked.
func Difference(kind string, oldSpec, newSpec []byte) (lines []string) {
	before, oldOrder := flatten(kind, oldSpec)
	after, newOrder := flatten(kind, newSpec)
	var shownBefore, shownAfter map[string]string
	if !maps.Equal(before, after) { // drm apply compares every spec, and most are unchanged
		shownBefore, shownAfter = flattenMasked(kind, oldSpec), flattenMasked(kind, newSpec)
	}
	all := maps.Clone(before)
	maps.Copy(all, after)
	for _, path := range slices.Sorted(maps.Keys(all)) {
		old, had := before[path]
		now, has := after[path]
		if had && has && old == now {
			continue
		}
		old, now = shownBefore[path], shownAfter[path]
		if had && has && old == now {
			lines = append(lines, fmt.Sprintf("~ %s: %s (the change is masked)", path, now))
			continue
		}
		if had {
			lines = append(lines, fmt.Sprintf("- %s: %s", path, old))
		}
		if has {
			lines = append(lines, fmt.Sprintf("+ %s: %s", path, now))
		}
	}
	for _, path := range slices.Sorted(maps.Keys(oldOrder)) {
		old, now := oldOrder[path], newOrder[path]
		if !slices.Equal(old, now) && slices.Equal(slices.Sorted(slices.Values(old)), slices.Sorted(slices.Values(now))) {
			lines = append(lines, fmt.Sprintf("~ %s: the member order is now %s", path, mask.Text(strings.Join(now, ", "))))
		}
	}
	return lines
}

// flattenMasked returns the values of flatten with secrets masked, for terminals and the logs of CI.
func flattenMasked(kind string, spec []byte) map[string]string {
	masked, _, _ := mask.Spec(spec) // nil if the spec is not JSON, which flatten reports
	values, _ := flatten(kind, masked)
	return values
}

// flatten returns the scalar values of a spec as JSON, and the member names of the objects in messages, both by path.
func flatten(kind string, spec []byte) (values map[string]string, order map[string][]string) {
	values, order = map[string]string{}, map[string][]string{}
	var add func(path string, doc document, verbatim bool)
	add = func(path string, doc document, verbatim bool) {
		verbatim = verbatim || control.IsVerbatim(kind, path)
		var parts []documentPart
		if len(path) < control.MaxPathBytes {
			parts = doc.Parts()
		}
		for i, part := range parts {
			inner := fmt.Sprintf("%s[%d]", path, i)
			if doc.IsObject() {
				inner = strings.TrimPrefix(path+"."+part.Name, ".")
			}
			if verbatim {
				order[path] = append(order[path], part.Name)
			}
			add(inner, part.document, verbatim)
		}
		if parts == nil && path != "" {
			if !verbatim {
				doc.JSON = control.Canonical(doc.JSON)
			}
			values[path] = string(doc.JSON)
		}
	}
	var compact bytes.Buffer
	if json.Compact(&compact, spec) != nil {
		values["spec"] = "(invalid JSON)"
	}
	add("", document{JSON: compact.Bytes()}, false)
	return values, order
}

// Export returns a YAML document that drm apply finds unchanged, and reports whether it seems to contain a secret.
func Export(key cluster.Key, spec []byte) (exported []byte, hasSecret bool, err error) {
	if spec, err = text.UTF8(spec); err != nil || !json.Valid(spec) {
		return nil, false, fmt.Errorf("export %s: its spec is not JSON; fix it with drm edit, or remove it", key)
	}
	_, secrets, _ := mask.Spec(spec)
	wrapped := fmt.Appendf(nil, `{"kind":%q,"id":%q,"spec":%s}`, key.Kind, key.ID, spec)
	exported, err = convertToYAML(wrapped, false)
	if back, _ := readDocuments(exported, true); len(back) == 1 {
		check := func(spec json.RawMessage) error { return kinds.Check(key.Kind, spec) }
		if _, read, _ := unwrapDocument(back[0]); !control.IsSameSpec(key.Kind, spec, read.JSON, check) || mask.Find(read.JSON) != "" {
			exported, err = convertToYAML(wrapped, true)
		}
	}
	return exported, len(secrets) > 0, err
}
