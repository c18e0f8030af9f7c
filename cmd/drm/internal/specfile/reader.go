// Package specfile reads specs from JSON and YAML files, reports their errors with positions, and compares and exports
// specs. Conversion between the two formats preserves the order of members and all digits of numbers.
package specfile

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/mask"
	"github.com/drm-cluster/drm/internal/base/nearest"
	"github.com/drm-cluster/drm/internal/base/text"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/specs"
	"github.com/drm-cluster/drm/kinds"
	"github.com/drm-cluster/drm/resources/httppoll"
)

// Result is the outcome of reading one document, or a file that has none.
type Result struct {
	File     string         `json:"file"`
	Kind     string         `json:"kind,omitempty"`
	ID       string         `json:"id,omitempty"`
	Valid    bool           `json:"valid"`
	Skipped  bool           `json:"skipped,omitempty"`  // the file is not a spec; Note has the reason
	Note     string         `json:"note,omitempty"`     // a remark on a valid result
	Mistakes []*specs.Error `json:"mistakes,omitempty"` // in text order

	spec  []byte
	named bool // the document names its kind and id
}

// toSpecErrors returns the spec errors in err, in text order. Any other error becomes one spec error without a
// position.
func toSpecErrors(err error) []*specs.Error {
	var specErrs *specs.Errors
	switch {
	case err == nil:
		return nil
	case errors.As(err, &specErrs):
		return specErrs.All
	}
	return []*specs.Error{{Problem: err.Error()}}
}

// String returns one line for each error, in the file:line:column format that editors parse, or a single line for a
// valid or skipped file.
func (r Result) String() string {
	file := text.EscapeControls(r.File)
	if r.Skipped {
		return file + ": skipped: " + r.Note + "\n"
	}
	if r.Valid {
		if r.named {
			file += ": " + r.Kind + "/" + r.ID
		}
		return strings.TrimSuffix(file+": ok, "+text.EscapeControls(r.Note), ", ") + "\n"
	}
	out := new(strings.Builder)
	for _, m := range r.Mistakes {
		if m.Line == 0 { // the error is about the whole file
			fmt.Fprintf(out, "%s: %s\n", file, text.EscapeControls(m.Problem))
			continue
		}
		fmt.Fprintf(out, "%s:%d:%d: %s\n", file, m.Line, m.Column, m.Summary())
	}
	return out.String()
}

const maxFileBytes = 64 << 20

// Read reads a whole file, or the standard input for "-". More than 64 MiB is an error.
func Read(file string, stdin io.Reader) ([]byte, error) {
	if file != "-" {
		f, err := os.Open(file)
		if err != nil {
			return nil, err
		}
		defer f.Close()
		stdin = f
	}
	content, err := io.ReadAll(io.LimitReader(stdin, maxFileBytes+1))
	if len(content) > maxFileBytes {
		return nil, fmt.Errorf("the input is larger than %d MiB; split it", maxFileBytes>>20)
	}
	return content, err
}

// KindOf guesses a built-in kind from the name of a file or of its directory, up to the first dot or hyphen. It returns
// "" if neither matches.
func KindOf(file string) string {
	for _, name := range []string{filepath.Base(file), filepath.Base(filepath.Dir(file))} {
		for _, cut := range []string{".", "-"} {
			name, _, _ = strings.Cut(name, cut)
		}
		if control.IsBuiltIn(name) {
			return name
		}
	}
	return ""
}

// Check parses and validates the spec of one resource in JSON or YAML. It returns the spec as JSON, and one error for
// each problem, prefixed with source.
func Check(kind, source string, content []byte) (spec []byte, errs []error) {
	all, err := readDocuments(content, flowMapping.Match(content))
	switch {
	case err != nil:
		return nil, []error{fmt.Errorf("read spec: %w", err)}
	case len(all) == 0:
		return nil, []error{errors.New("read spec: it is empty; give a JSON object, such as {\"url\": …}")}
	case len(all) > 1:
		return nil, []error{fmt.Errorf("read spec: found %d documents; use drm apply for more than one", len(all))}
	}
	if key, _, _ := unwrapDocument(all[0]); key.Kind == kind {
		return nil, []error{errors.New("read spec: this is a document with kind, id and spec; give only its spec, or use drm apply")}
	}
	for _, m := range checkSpec(kind, all[0]) {
		errs = append(errs, Result{File: source, Mistakes: []*specs.Error{m}}.asError())
	}
	return all[0].JSON, errs
}

// ListWarnings returns the likely mistakes in a valid spec, each with its remedy.
func ListWarnings(key cluster.Key, spec []byte) (warnings []string) {
	if key.Kind != httppoll.Kind {
		return warnings
	}
	if err := httppoll.CheckEventNames(spec); err != nil {
		warnings = append(warnings, err.Error())
	}
	return warnings
}

func (r Result) asError() error { return errors.New(strings.TrimSpace(r.String())) }

// checkSpec returns the errors in a spec, with their positions in its file. For a custom kind it checks only the fields
// that all kinds share.
func checkSpec(kind string, spec document) []*specs.Error {
	err := control.CheckLimits(spec.JSON)
	switch field := mask.Find(spec.JSON); {
	case field != "":
		return specErrorAt(spec, field, mask.Problem)
	case err != nil:
		return specErrorAt(spec, "", err.Error())
	case control.IsBuiltIn(kind):
		err = kinds.Check(kind, spec.JSON)
	default:
		_, err = cluster.ReadShared(spec.JSON)
	}
	all := toSpecErrors(err)
	for _, m := range all {
		if m.Line == 0 && m.Field == "" {
			m.Problem = "is invalid: " + strings.TrimPrefix(m.Problem, "read spec: ")
		}
		m.Line, m.Column = spec.Locate(m.Line, m.Column)
	}
	return all
}

// specErrorAt returns a single error, positioned at the start of doc.
func specErrorAt(doc document, field, problem string) []*specs.Error {
	line, column := doc.Locate(1, 1)
	return []*specs.Error{{Line: line, Column: column, Field: field, Problem: problem}}
}

// Reader reads files and directories of specs for drm apply and drm validate.
type Reader struct {
	Stdin       io.Reader // the file "-"
	CustomKinds []string  // directory names that are kinds, besides the built-in ones
	// Offline means that no cluster is available to look up further kinds. A spec in a file that is named directly then
	// needs no id, and may get its kind from Kind or KindOf.
	Offline bool
	Kind    string

	results []Result
	seen    map[cluster.Key]string // the file that defines each resource
}

// Read returns a result for each document in paths, and for each file that is skipped or unreadable.
func (r *Reader) Read(paths []string) []Result {
	r.results, r.seen = nil, map[cluster.Key]string{}
	for _, path := range paths {
		before := len(r.results)
		info, err := os.Stat(path)
		if path == "-" || err != nil || !info.IsDir() {
			r.readFile(path, r.Offline)
			continue
		}
		r.readDir(path, []os.FileInfo{info})
		if !slices.ContainsFunc(r.results[before:], func(v Result) bool { return !v.Skipped }) {
			r.fail(path, errors.New("no specs in this directory; expected files such as websocket/trades.json"))
		}
	}
	return r.results
}

// Wanted returns the resources that the last Read found. skipped maps the keys that skipped files are named after to
// those files. The error has a line for each problem.
func (r *Reader) Wanted() (wanted []control.Wanted, skipped map[cluster.Key]string, err error) {
	var errs []error
	skipped = map[cluster.Key]string{}
	for _, v := range r.results {
		switch {
		case !v.Valid:
			errs = append(errs, v.asError())
		case !v.Skipped:
			guessed := !v.named && !slices.Contains(r.CustomKinds, v.Kind)
			wanted = append(wanted, control.Wanted{Kind: v.Kind, ID: v.ID, Spec: v.spec, File: v.File, KindFromDir: guessed})
		case filepath.Ext(v.File) != ".md" && !strings.HasSuffix(v.File, "~"):
			key := keyOfFile(v.File)
			key.ID = strings.TrimPrefix(key.ID, ".")
			skipped[key] = v.File
			key.ID = trimExt(key.ID) // as in trades.json.txt
			skipped[key] = v.File
		}
	}
	if wanted == nil && errs == nil {
		return nil, nil, errors.New("no specs in these files")
	}
	return wanted, skipped, errors.Join(errs...)
}

func (r *Reader) fail(path string, err error) {
	r.results = append(r.results, Result{File: path, Kind: r.guessKind(path), Mistakes: toSpecErrors(err)})
}

func (r *Reader) skip(path, reason string) {
	r.results = append(r.results, Result{File: path, Valid: true, Skipped: true, Note: reason})
}

// readDir reads a directory recursively and follows links. parents includes dir itself.
func (r *Reader) readDir(dir string, parents []os.FileInfo) {
	entries, err := os.ReadDir(dir)
	if err != nil {
		r.fail(dir, err)
	} else if len(entries) == 0 {
		r.skip(dir, "empty directory")
	}
	isVolume := slices.ContainsFunc(entries, func(e os.DirEntry) bool { return e.Name() == "..data" })
	version, _ := os.Readlink(filepath.Join(dir, "..data"))
	for _, entry := range entries {
		name := strings.ToLower(entry.Name())
		path := filepath.Join(dir, entry.Name())
		switch info, err := os.Stat(path); {
		case isVolume && strings.HasPrefix(name, ".."): // Kubernetes links these files into dir, where they are read
		case name[0] == '.':
			r.skip(path, "hidden")
		case err != nil:
			r.fail(path, err)
		case slices.ContainsFunc(parents, func(p os.FileInfo) bool { return os.SameFile(p, info) }):
			r.skip(path, "link to a parent directory")
		case info.IsDir():
			r.readDir(path, append(parents, info))
		case !slices.Contains([]string{".json", ".yaml", ".yml"}, filepath.Ext(name)):
			r.skip(path, "not a .json, .yaml or .yml file")
		case !info.Mode().IsRegular():
			r.fail(path, errors.New("not a regular file"))
		default:
			r.readFile(path, false)
		}
	}
	if isVolume && !isWholeVolume(dir, version, entries) {
		r.fail(dir, errors.New("the volume was being updated while it was read; try again"))
	}
}

// isWholeVolume reports whether a mounted ConfigMap is still at version, and entries has a link to each of its files.
// The kubelet switches ..data first, and links new files afterwards.
func isWholeVolume(dir, version string, entries []os.DirEntry) bool {
	files, err := os.ReadDir(filepath.Join(dir, "..data"))
	now, _ := os.Readlink(filepath.Join(dir, "..data"))
	return err == nil && now == version && !slices.ContainsFunc(files, func(file os.DirEntry) bool {
		return !slices.ContainsFunc(entries, func(e os.DirEntry) bool { return e.Name() == file.Name() })
	})
}

// readFile reads the documents of a file. With standalone, a bare spec is checked without regard to its id.
func (r *Reader) readFile(path string, standalone bool) {
	name := strings.ToLower(filepath.Base(path))
	if name == "kustomization.yaml" || name == "kustomization.yml" {
		r.skip(path, "Kustomize file")
		return
	}
	content, err := Read(path, r.Stdin)
	var docs []document
	if err == nil {
		ext := filepath.Ext(name)
		docs, err = readDocuments(content, strings.HasPrefix(ext, ".y") || ext != ".json" && flowMapping.Match(content))
	}
	switch _, badEncoding := text.UTF8(content); {
	case badEncoding != nil:
		r.fail(path, kinds.Check(kinds.Names()[0], content)) // all kinds report this in the same way, with its position
	case err != nil:
		r.fail(path, fmt.Errorf("read spec: %w", err))
	case len(docs) == 0:
		r.fail(path, errors.New("the spec is empty; to remove a resource, delete its file"))
	case len(docs) == 1 && isSchema(docs[0]):
		r.skip(path, "JSON Schema")
		return
	}
	utf16 := text.IsUTF16(content)
	for _, doc := range docs {
		v := Result{File: path}
		v.Mistakes = r.checkDocument(&v, doc, len(docs) == 1, standalone)
		v.Valid = v.Mistakes == nil
		if v.Valid && utf16 {
			v.Note = "the file is in UTF-16; other programs may read only UTF-8"
		}
		key := cluster.Key{Kind: v.Kind, ID: v.ID}
		if applied := keyOfFile(path); v.ID == "" && applied.Kind == v.Kind { // the name that drm apply would give it
			key = applied
		}
		if warnings := ListWarnings(key, v.spec); v.Valid && warnings != nil {
			v.Note = strings.TrimSuffix("but "+strings.Join(append(warnings, v.Note), "; "), "; ")
		}
		r.results = append(r.results, v)
	}
}

// keyOfFile derives a resource key from a file's directory and base name: specs/websocket/trades.json gives
// websocket/trades.
func keyOfFile(path string) cluster.Key {
	if whole, err := filepath.Abs(path); err == nil {
		path = whole
	}
	return cluster.Key{Kind: filepath.Base(filepath.Dir(path)), ID: trimExt(filepath.Base(path))}
}

func trimExt(name string) string { return strings.TrimSuffix(name, filepath.Ext(name)) }

const documentFormat = `{"kind": …, "id": …, "spec": {…}}`

// checkDocument determines which resource doc describes, records that in v, and returns the document's errors. only
// means that the file has no other document. standalone is as for readFile.
func (r *Reader) checkDocument(v *Result, doc document, only, standalone bool) []*specs.Error {
	refuse := func(format string, args ...any) []*specs.Error {
		return specErrorAt(doc, "", fmt.Sprintf(format, args...))
	}
	key, spec, err := unwrapDocument(doc)
	v.named = key != cluster.Key{}
	switch {
	case err != nil:
		return refuse("%v", err)
	case v.named:
	case !json.Valid(doc.JSON):
		v.Kind = r.guessKind(v.File)
		return checkSpec(kinds.Names()[0], doc) // all kinds report a syntax error in the same way
	case !only || v.File == "-" && !standalone:
		return refuse("doesn't name its resource; write %s", documentFormat)
	case standalone:
		key.Kind = r.guessKind(v.File)
	default:
		key = keyOfFile(v.File)
	}
	v.Kind, v.ID, v.spec = key.Kind, key.ID, spec.JSON
	if r.Offline && !v.named && !r.isKind(key.Kind) {
		advice := map[bool]string{true: "give --kind", false: "put it directly into the directory of its kind"}[standalone]
		return toSpecErrors(fmt.Errorf("unknown kind: %s, one of %s; or use --custom-kinds; or write %s",
			advice, strings.Join(kinds.Names(), ", "), documentFormat))
	}
	if v.named || !standalone {
		if err := cmp.Or(cluster.CheckID(key.Kind), cluster.CheckID(key.ID)); err != nil {
			return refuse("has an invalid name: no resource can be called %s: %v", key, err)
		}
		if first := r.seen[key]; first != "" {
			return toSpecErrors(fmt.Errorf("%s is already defined in %s", key, first))
		}
		r.seen[key] = v.File
	}
	if !control.IsBuiltIn(key.Kind) {
		v.Note = "but only the nodes that run the custom kind " + key.Kind + " can check its fields"
		if near := nearest.Name(key.Kind, kinds.Names()); near != "" {
			v.Note += "; did you mean " + near + "?"
		}
	}
	return checkSpec(key.Kind, spec)
}

func (r *Reader) isKind(name string) bool {
	return control.IsBuiltIn(name) || slices.Contains(r.CustomKinds, name)
}

// guessKind returns the kind of a standalone spec, or "". r.Kind takes precedence, then the directory as in drm apply,
// then the file name.
func (r *Reader) guessKind(path string) string {
	if dir := keyOfFile(path).Kind; r.isKind(dir) && path != "-" {
		return cmp.Or(r.Kind, dir)
	}
	return cmp.Or(r.Kind, KindOf(path))
}

// unwrapDocument returns the key and spec of a document that has exactly the members kind, id and spec. A near miss is
// an error. Any other document is a bare spec, and is returned with the zero key.
func unwrapDocument(doc document) (key cluster.Key, spec document, err error) {
	var names []string
	members, hasObject := map[string]document{}, false
	for _, part := range doc.Parts() {
		names, members[strings.ToLower(part.Name)] = append(names, part.Name), part.document
		hasObject = hasObject || part.IsObject()
	}
	has := func(name string) bool { return members[name].JSON != nil }
	switch spec = members["spec"]; {
	case slices.Equal(slices.Sorted(slices.Values(names)), []string{"id", "kind", "spec"}):
		err = errors.Join(json.Unmarshal(members["kind"].JSON, &key.Kind), json.Unmarshal(members["id"].JSON, &key.ID))
		if err != nil || key.ID == "" || !spec.IsObject() {
			return cluster.Key{}, doc, errors.New("must be an object, and kind and id must be strings; put a numeric id in quotes")
		}
		return key, spec, nil
	case has("url") && !spec.IsObject(): // a source has the fields kind, id and spec too
	case spec.IsObject() && (has("kind") || has("id")) && !has("url"), has("kind") && has("id") && hasObject && (len(names) == 3 || has("spec")):
		return key, doc, fmt.Errorf("is in a document with the members %s; write exactly %s", strings.Join(names, ", "), documentFormat)
	}
	return key, doc, nil
}

// isSchema reports whether doc is a JSON Schema, such as drm schema prints, and not a spec that refers to one.
func isSchema(doc document) bool {
	parts := doc.Parts()
	return slices.ContainsFunc(parts, func(p documentPart) bool {
		return p.Name == "$schema" && bytes.Contains(p.JSON, []byte("json-schema.org"))
	}) && !slices.ContainsFunc(parts, func(p documentPart) bool { return p.Name == "url" || p.Name == "spec" })
}
