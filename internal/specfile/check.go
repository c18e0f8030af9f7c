// Package specfile reads specs from files as people write them, says where they are wrong, and compares them.
package specfile

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/documents"
	"github.com/drm-cluster/drm/internal/mask"
	"github.com/drm-cluster/drm/internal/text"
	"github.com/drm-cluster/drm/kinds"
	"github.com/drm-cluster/drm/resources"
)

// Result is the outcome of reading one document, or a file that has none.
type Result struct {
	File     string                 `json:"file"`
	Kind     string                 `json:"kind,omitempty"`
	ID       string                 `json:"id,omitempty"`
	Valid    bool                   `json:"valid"`
	Skipped  bool                   `json:"skipped,omitempty"`  // the file is not a spec; Note has the reason
	Note     string                 `json:"note,omitempty"`     // a remark on a valid result
	Mistakes []*resources.SpecError `json:"mistakes,omitempty"` // in the order of the text

	spec  []byte
	named bool // the document names its kind and id
}

func isBuiltIn(kind string) bool { return slices.Contains(kinds.Names(), kind) }

// mistakes returns what an error says of a spec, in the order of its text.
func mistakes(err error) []*resources.SpecError {
	var wrong *resources.Mistakes
	switch {
	case err == nil:
		return nil
	case errors.As(err, &wrong):
		return wrong.All
	}
	return []*resources.SpecError{{Problem: err.Error()}}
}

// String has a line for each mistake, in the form in which editors find the place.
func (v Result) String() string {
	file := text.Visible(v.File)
	if v.Skipped {
		return file + ": skipped: " + v.Note + "\n"
	}
	if v.Valid {
		if v.named {
			file += ": " + v.Kind + "/" + v.ID
		}
		return strings.TrimSuffix(file+": ok, "+text.Visible(v.Note), ", ") + "\n"
	}
	told := new(strings.Builder)
	for _, m := range v.Mistakes {
		if m.Line == 0 { // it is about the file
			fmt.Fprintf(told, "%s: %s\n", file, text.Visible(m.Problem))
			continue
		}
		fmt.Fprintf(told, "%s:%d:%d: %s\n", file, m.Line, m.Column, m.Says())
	}
	return told.String()
}

const (
	maxFile = 64 << 20
	maxSpec = 1532 << 10 // etcd takes 1.5 MiB in a request, including keys and guards
)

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
	content, err := io.ReadAll(io.LimitReader(stdin, maxFile+1))
	if len(content) > maxFile {
		return nil, fmt.Errorf("the input is larger than %d MiB; split it", maxFile>>20)
	}
	return content, err
}

// KindOf tells the kind of a spec by the name of its file, or of the directory that the file is in; "" if it can't be
// told.
func KindOf(file string) string {
	for _, name := range []string{filepath.Base(file), filepath.Base(filepath.Dir(file))} {
		for _, cut := range []string{".", "-"} {
			name, _, _ = strings.Cut(name, cut)
		}
		if isBuiltIn(name) {
			return name
		}
	}
	return ""
}

// Check reads the spec of one resource from JSON or YAML. It returns an error for each mistake, prefixed with where.
func Check(kind, where string, content []byte) (spec []byte, wrong []error) {
	all, err := documents.Read(content, false)
	switch {
	case err != nil:
		return nil, []error{fmt.Errorf("read spec: %w", err)}
	case len(all) == 0:
		return nil, []error{errors.New("read spec: it is empty; give a JSON object, such as {\"url\": …}")}
	case len(all) > 1:
		return nil, []error{fmt.Errorf("read spec: there are %d; drm apply takes several", len(all))}
	}
	if key, _, _ := unwrap(all[0]); key.Kind == kind {
		return nil, []error{errors.New("read spec: this is a document with kind, id and spec; give only its spec, or use drm apply")}
	}
	for _, m := range checkSpec(kind, all[0]) {
		wrong = append(wrong, Result{File: where, Mistakes: []*resources.SpecError{m}}.asError())
	}
	return all[0].JSON, wrong
}

func (v Result) asError() error { return errors.New(strings.TrimSpace(v.String())) }

// checkSpec returns the mistakes in a spec, at their positions in its file. For a custom kind it checks only the fields
// that all kinds share.
func checkSpec(kind string, spec documents.Document) []*resources.SpecError {
	var err error
	switch field := mask.Find(spec.JSON); {
	case field != "":
		return mistakeAt(spec, field, mask.Problem)
	case len(spec.JSON) > maxSpec:
		return mistakeAt(spec, "", fmt.Sprintf("is too large for etcd: %d bytes, and the limit is %d", len(spec.JSON), maxSpec))
	case isBuiltIn(kind):
		err = kinds.Check(kind, spec.JSON)
	default:
		_, err = cluster.ReadShared(spec.JSON)
	}
	all := mistakes(err)
	for _, m := range all {
		if m.Line == 0 && m.Field == "" {
			m.Problem = "is invalid: " + strings.TrimPrefix(m.Problem, "read spec: ")
		}
		m.Line, m.Column = spec.Locate(m.Line, m.Column)
	}
	return all
}

// mistakeAt returns one mistake at the beginning of doc.
func mistakeAt(doc documents.Document, field, problem string) []*resources.SpecError {
	line, column := doc.Locate(1, 1)
	return []*resources.SpecError{{Line: line, Column: column, Field: field, Problem: problem}}
}

// Canonical returns the same bytes for all ways to write a spec.
func Canonical(spec []byte) []byte {
	if v, err := resources.ParseExact(spec); err == nil {
		if written, err := resources.Canonical(v); err == nil {
			return written
		}
	}
	return spec
}
