package specfile

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/mask"
	"github.com/drm-cluster/drm/internal/base/text"
	"github.com/drm-cluster/drm/kinds"
	"github.com/drm-cluster/drm/resources"
)

// messageField matches the fields of built-in kinds whose JSON is sent as it is written, apart from white space.
var messageField = regexp.MustCompile(`(^|\.)(subscribe|send|message|body|query\..+|resume\.url)$`)

// Equivalent reports whether two specs make a resource send the same bytes. White space never counts. Member order and
// the notation of numbers and strings count inside messages, and everywhere for a custom kind, whose handler gets the
// text.
func Equivalent(kind string, stored, wanted []byte) bool {
	return bytes.Equal(stored, wanted) || bytes.Equal(Canonical(stored), Canonical(wanted)) &&
		Difference(kind, stored, wanted) == nil && (!isBuiltIn(kind) || kinds.Check(kind, stored) == nil)
}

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
			lines = append(lines, fmt.Sprintf("~ %s: the member order is now %s", cmp.Or(path, "spec"), mask.Text(strings.Join(now, ", "))))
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

// maxPathBytes is the length of a path below which flatten treats everything as one value. Otherwise the paths would
// grow with the square of a spec.
const maxPathBytes = 200

// flatten returns the scalar values of a spec as JSON, and the member names of the objects in messages, both by path.
func flatten(kind string, spec []byte) (values map[string]string, order map[string][]string) {
	values, order = map[string]string{}, map[string][]string{}
	var add func(path string, doc document, verbatim bool)
	add = func(path string, doc document, verbatim bool) {
		verbatim = verbatim || messageField.MatchString(path)
		var parts []documentPart
		if len(path) < maxPathBytes {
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
				doc.JSON = Canonical(doc.JSON)
			}
			values[path] = string(doc.JSON)
		}
	}
	var compact bytes.Buffer
	if json.Compact(&compact, spec) != nil {
		values["spec"] = "(invalid JSON)"
	}
	add("", document{JSON: compact.Bytes()}, !isBuiltIn(kind))
	return values, order
}

// Canonical returns a spec in canonical JSON, so that equal values have equal bytes. It returns invalid JSON unchanged.
func Canonical(spec []byte) []byte {
	if v, err := resources.ParseExact(spec); err == nil {
		if written, err := resources.Canonical(v); err == nil {
			return written
		}
	}
	return spec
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
		if _, read, _ := unwrapDocument(back[0]); !Equivalent(key.Kind, spec, read.JSON) || mask.Find(read.JSON) != "" {
			exported, err = convertToYAML(wrapped, true)
		}
	}
	return exported, len(secrets) > 0, err
}
