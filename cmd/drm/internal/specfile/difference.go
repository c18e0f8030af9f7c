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
	"github.com/drm-cluster/drm/internal/base/scan"
	"github.com/drm-cluster/drm/internal/base/text"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/kinds"
)

// Difference returns a line for each value that was removed, added or changed between oldSpec and newSpec, with secrets
// masked.
func Difference(kind string, oldSpec, newSpec []byte) (lines []string) {
	before, after := flatten(kind, oldSpec), flatten(kind, newSpec)
	var changed []string
	for path, old := range before.leaves {
		if now, has := after.leaves[path]; !has || !old.isSame(now) {
			changed = append(changed, path)
		}
	}
	for path := range after.leaves {
		if _, had := before.leaves[path]; !had {
			changed = append(changed, path)
		}
	}
	slices.Sort(changed)
	for _, path := range changed {
		old, now := before.formatValue(path), after.formatValue(path)
		if old == now {
			lines = append(lines, "~ "+path+": "+now+" (the change is masked)")
			continue
		}
		if old != "" {
			lines = append(lines, "- "+path+": "+old)
		}
		if now != "" {
			lines = append(lines, "+ "+path+": "+now)
		}
	}
	for _, path := range slices.Sorted(maps.Keys(before.order)) {
		old, now := before.order[path], after.order[path]
		if !slices.Equal(old, now) && slices.Equal(slices.Sorted(slices.Values(old)), slices.Sorted(slices.Values(now))) {
			lines = append(lines, fmt.Sprintf("~ %s: the member order is now %s", path, mask.Text(strings.Join(now, ", "))))
		}
	}
	return lines
}

// flatSpec is a spec by paths, such as "subscribe[0].op".
type flatSpec struct {
	spec      []byte // without white space
	leaves    map[string]leaf
	order     map[string][]string       // the member names of the objects in messages
	maskValue func(from, to int) []byte // set on first use
}

// leaf is a value that is compared as a whole: a scalar, an empty object or list, or anything at a very long path.
type leaf struct {
	text       []byte
	offset     int  // in flatSpec.spec
	isVerbatim bool // see control.IsVerbatim
}

// normalize returns the form of a value in which only the differences that count at l remain.
func (l leaf) normalize(value []byte) []byte {
	if l.isVerbatim {
		return value
	}
	return control.Canonical(value)
}

func (l leaf) isSame(other leaf) bool {
	return bytes.Equal(l.text, other.text) || bytes.Equal(l.normalize(l.text), other.normalize(other.text))
}

func flatten(kind string, spec []byte) *flatSpec {
	f := &flatSpec{leaves: map[string]leaf{}, order: map[string][]string{}}
	spec, err := mask.Normalize(spec)
	if err != nil {
		f.leaves["spec"] = leaf{text: []byte("(invalid JSON)")}
		return f
	}
	f.spec = compact(spec)
	f.addValue(kind, "", leaf{text: f.spec})
	return f
}

// addValue adds the value at a path, or else its parts.
func (f *flatSpec) addValue(kind, path string, value leaf) {
	value.isVerbatim = value.isVerbatim || control.IsVerbatim(kind, path)
	isLeaf := true
	if len(path) < control.MaxPathBytes {
		for inner, part := range control.SplitParts(path, value.text) {
			if isLeaf = false; value.isVerbatim {
				f.order[path] = append(f.order[path], string(part.Name))
			}
			f.addValue(kind, inner, leaf{value.text[part.From:part.To], value.offset + part.From, value.isVerbatim})
		}
	}
	if isLeaf && path != "" {
		f.leaves[path] = value
	}
}

// formatValue returns the value at a path with secrets masked, for terminals and the logs of CI, or "" if there is none.
func (f *flatSpec) formatValue(path string) string {
	l, exists := f.leaves[path]
	if !exists || f.spec == nil {
		return string(l.text)
	}
	if f.maskValue == nil {
		f.maskValue = mask.Parts(f.spec)
	}
	return string(l.normalize(f.maskValue(l.offset, l.offset+len(l.text))))
}

// Export returns a YAML document that drm apply finds unchanged, and reports whether it seems to contain a secret.
func Export(key cluster.Key, spec []byte) (exported []byte, hasSecret bool, err error) {
	if spec, err = text.UTF8(spec); err != nil || !scan.Valid(spec) {
		return nil, false, fmt.Errorf("export %s: its spec is not JSON; fix it with drm edit, or remove it", key)
	}
	_, secrets, _ := mask.Spec(spec)
	wrapped := fmt.Appendf(nil, `{"kind":%q,"id":%q,"spec":%s}`, key.Kind, key.ID, spec)
	exported, err = convertToYAML(wrapped, false)
	if !hasOtherEscapes(spec) { // the exact form is the same
		return exported, len(secrets) > 0, err
	}
	if back, _ := readDocuments(exported, true); len(back) == 1 {
		check := func(spec json.RawMessage) error { return kinds.Check(key.Kind, spec) }
		if _, read, _ := unwrapDocument(back[0]); !control.IsSameSpec(key.Kind, spec, read.JSON, check) || mask.Find(read.JSON) != "" {
			exported, err = convertToYAML(wrapped, true)
		}
	}
	return exported, len(secrets) > 0, err
}

// hasOtherEscapes reports whether a string in the valid JSON of spec would come back from YAML with other escapes.
func hasOtherEscapes(spec []byte) bool {
	for i := 0; i < len(spec); i++ {
		if spec[i] == '"' {
			literal := spec[i:scan.AfterText(spec, i+1)]
			if i += len(literal) - 1; !isUsuallyEscaped(literal) {
				return true
			}
		}
	}
	return false
}
