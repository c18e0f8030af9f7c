package resources

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/drm-cluster/drm/internal/mask"
	"github.com/drm-cluster/drm/internal/text"
)

// SpecError says what is wrong with a spec, and where.
type SpecError struct {
	Line    int    `json:"line,omitempty"`   // from 1; 0: not known
	Column  int    `json:"column,omitempty"` // from 1, in characters
	Field   string `json:"field,omitempty"`  // such as ping.interval or subscribe[2]; empty for the spec as a whole
	Problem string `json:"problem"`          // what is wrong and what to write instead
	// PassedBefore says that earlier versions let it pass: a spec that has run with it runs on, with a warning.
	PassedBefore bool `json:"passed_before,omitempty"`

	offset int // in bytes, from the start of what Decode was given
}

// Error names the place, if it is known, the field and the problem.
func (e *SpecError) Error() string {
	if e.Line == 0 {
		return "read spec: " + e.Says()
	}
	return fmt.Sprintf("read spec: line %d, column %d: %s", e.Line, e.Column, e.Says())
}

// Says names the field and the problem, without anything in them that would do things to a terminal. A problem often
// repeats what was written, which may be a secret in the wrong place.
func (e *SpecError) Says() string {
	return text.Visible(mask.Text(cmp.Or(e.Field, "the spec") + " " + e.Problem))
}

// Overlooked tells whether earlier versions let it pass (see cluster.IsOverlooked).
func (e *SpecError) Overlooked() bool { return e.PassedBefore }

// Mistakes are all errors in reading a spec, or, if it could be read, all errors that the checks found, in the order of
// its text.
type Mistakes struct{ All []*SpecError }

// Error returns one line, for logs, tables and the status of a resource: how many mistakes there are, then the first
// one. Such lines get cut at their end.
func (m *Mistakes) Error() string {
	if len(m.All) == 1 {
		return m.All[0].Error()
	}
	return fmt.Sprintf("%d mistakes, all shown by drm validate; %v", len(m.All), m.All[0])
}

// Overlooked tells whether earlier versions let all of them pass (see cluster.IsOverlooked).
func (m *Mistakes) Overlooked() bool { return !slices.ContainsFunc(m.All, isFatal) }

func isFatal(m *SpecError) bool { return !m.PassedBefore }

// mergeErrors adds overlooked mistakes from reading to those that the checks found, each field once.
func mergeErrors(found, overlooked []*SpecError) []*SpecError {
	return append(found, slices.DeleteFunc(overlooked, func(m *SpecError) bool {
		return slices.ContainsFunc(found, func(f *SpecError) bool { return f.Field == m.Field && f.offset == m.offset })
	})...)
}

// Unwrap lets errors.As find the first.
func (m *Mistakes) Unwrap() []error {
	all := make([]error, len(m.All))
	for i, one := range m.All {
		all[i] = one
	}
	return all
}

// flattenErrors returns the mistakes in an error; any other error counts as one about the whole spec.
func flattenErrors(err error) (all []*SpecError) {
	var one *SpecError
	several, joined := err.(interface{ Unwrap() []error }) // not errors.As: all are wanted, not the first
	switch {
	case err == nil:
	case joined:
		for _, err := range several.Unwrap() {
			all = append(all, flattenErrors(err)...)
		}
	case errors.As(err, &one):
		all = append(all, one)
	default:
		all = append(all, &SpecError{Problem: "is wrong: " + err.Error()})
	}
	return all
}

// Wrong returns a *SpecError for a check that Decode can't make by itself, such as of two fields that don't fit
// together. Decode adds the place: of the field, or of what it would be part of.
func Wrong(field, problem string) error { return errorAt(0, field, problem) }

// Overlooked does as Wrong, for a mistake that earlier versions accepted: a resource that ran with it runs on.
func Overlooked(field, problem string) error { return toleratedAt(0, field, problem) }

func toleratedAt(at int, field, problem string) error {
	return &SpecError{offset: at, Field: field, Problem: problem, PassedBefore: true}
}

// WrongIf is Wrong if something is, and else nil.
func WrongIf(cond bool, field, problem string) error {
	if !cond {
		return nil
	}
	return Wrong(field, problem)
}

// Within puts the name of a field before those in the mistakes, which are about a part of it.
func Within(field string, err error) error { return rebaseErrors(err, 0, field) }

// setLineAndColumn tells line and column of what lies at a place of the spec.
func (e *SpecError) setLineAndColumn(spec []byte) {
	before := spec[:min(e.offset, len(spec))]
	e.Line = 1 + bytes.Count(before, []byte("\n"))
	e.Column = 1 + utf8.RuneCount(before[bytes.LastIndexByte(before, '\n')+1:])
}

// setOffset looks up where the field stands, or what it would be part of.
func (e *SpecError) setOffset(spec []byte) {
	whole := bytes.TrimLeft(spec, " \t\r\n")
	start := len(spec) - len(whole)
	e.offset = cmp.Or(findOffset(whole, start, "", e.Field), start)
}

// isWithinField tells whether a field is another, or within it.
func isWithinField(field, of string) bool {
	rest, ok := strings.CutPrefix(field, of)
	return ok && (rest == "" || of == "" || rest[0] == '.' || rest[0] == '[')
}

// findOffset returns where a field stands in the spec or, if it is missing, the innermost part that should have it; 0 for
// the whole.
func findOffset(raw []byte, at int, path, field string) (found int) {
	visit := func(path string, raw []byte, at int) {
		if isWithinField(field, path) {
			found = cmp.Or(findOffset(raw, at, path, field), at)
		}
	}
	switch raw[0] {
	case '{':
		_ = forEachMember(raw, at, path, func(key string, _ int, raw []byte, at int) error {
			visit(joinPath(path, key), raw, at)
			return nil
		})
	case '[':
		_ = forEachElement(raw, at, path, func(path string, raw []byte, at int) error {
			visit(path, raw, at)
			return nil
		})
	}
	return found
}
