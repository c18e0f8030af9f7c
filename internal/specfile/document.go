package specfile

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/documents"
	"github.com/drm-cluster/drm/kinds"
	"github.com/drm-cluster/drm/nearest"
	"github.com/drm-cluster/drm/resources"
)

const documentForm = `{"kind": …, "id": …, "spec": {…}}`

// checkDocument determines which resource doc describes, records that in v, and returns the mistakes. only means that
// the file has no other document.
func (r *Reader) checkDocument(v *Result, doc documents.Document, only, standalone bool) []*resources.SpecError {
	refuse := func(format string, args ...any) []*resources.SpecError {
		return mistakeAt(doc, "", fmt.Sprintf(format, args...))
	}
	key, spec, err := unwrap(doc)
	v.named = key != cluster.Key{}
	switch {
	case err != nil:
		return refuse("%v", err)
	case v.named:
	case !json.Valid(doc.JSON):
		v.Kind = r.guessKind(v.File)
		return checkSpec(kinds.Names()[0], doc) // every kind describes a syntax error alike
	case !only || v.File == "-" && !standalone:
		return refuse("doesn't say which resource it is; write %s", documentForm)
	case standalone:
		key.Kind = r.guessKind(v.File)
	default:
		key = keyOfFile(v.File)
	}
	v.Kind, v.ID, v.spec = key.Kind, key.ID, spec.JSON
	if r.Offline && !v.named && !r.isKind(key.Kind) {
		advice := map[bool]string{true: "give --kind", false: "put it directly into the directory of its kind"}[standalone]
		return mistakes(fmt.Errorf("its kind is not known: %s, one of %s; or use --custom-kinds; or write %s",
			advice, strings.Join(kinds.Names(), ", "), documentForm))
	}
	if v.named || !standalone {
		if err := cmp.Or(cluster.CheckID(key.Kind), cluster.CheckID(key.ID)); err != nil {
			return refuse("has an invalid name: no resource can be called %s: %v", key, err)
		}
		if first := r.seen[key]; first != "" {
			return mistakes(fmt.Errorf("%s is in %s already", key, first))
		}
		r.seen[key] = v.File
	}
	if !isBuiltIn(key.Kind) {
		v.Note = "but only the nodes that run the custom kind " + key.Kind + " can check its fields"
		if near := nearest.Name(key.Kind, kinds.Names()); near != "" {
			v.Note += "; did you mean " + near + "?"
		}
	}
	return checkSpec(key.Kind, spec)
}

func (r *Reader) isKind(name string) bool {
	return isBuiltIn(name) || slices.Contains(r.CustomKinds, name)
}

// guessKind returns the kind of a standalone spec, or "". The directory comes before the file's name, as in drm apply.
func (r *Reader) guessKind(path string) string {
	if dir := keyOfFile(path).Kind; r.isKind(dir) && path != "-" {
		return cmp.Or(r.Kind, dir)
	}
	return cmp.Or(r.Kind, KindOf(path))
}

// unwrap returns the key and spec of a document that has exactly the members kind, id and spec. A near miss is an
// error. Any other document is a bare spec, and is returned with the zero key.
func unwrap(doc documents.Document) (key cluster.Key, spec documents.Document, err error) {
	var names []string
	members, hasObject := map[string]documents.Document{}, false
	for _, part := range doc.Parts() {
		names, members[strings.ToLower(part.Name)] = append(names, part.Name), part.Document
		hasObject = hasObject || part.IsObject()
	}
	has := func(name string) bool { return members[name].JSON != nil }
	switch spec = members["spec"]; {
	case slices.Equal(slices.Sorted(slices.Values(names)), []string{"id", "kind", "spec"}):
		err = errors.Join(json.Unmarshal(members["kind"].JSON, &key.Kind), json.Unmarshal(members["id"].JSON, &key.ID))
		if err != nil || key.ID == "" || !spec.IsObject() {
			return cluster.Key{}, doc, errors.New("must be an object, and kind and id must be text; put a numeric id in quotes")
		}
		return key, spec, nil
	case has("url") && !spec.IsObject(): // a source has the fields kind, id and spec too
	case spec.IsObject() && (has("kind") || has("id")) && !has("url"), has("kind") && has("id") && hasObject && (len(names) == 3 || has("spec")):
		return key, doc, fmt.Errorf("is in a document with the members %s; write exactly %s", strings.Join(names, ", "), documentForm)
	}
	return key, doc, nil
}

// isSchema reports whether doc is a JSON Schema, such as drm schema prints, and not a spec that refers to one.
func isSchema(doc documents.Document) bool {
	parts := doc.Parts()
	return slices.ContainsFunc(parts, func(p documents.Part) bool {
		return p.Name == "$schema" && bytes.Contains(p.JSON, []byte("json-schema.org"))
	}) && !slices.ContainsFunc(parts, func(p documents.Part) bool { return p.Name == "url" || p.Name == "spec" })
}
