package specs

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"strings"
	"unicode/utf8"

	"github.com/drm-cluster/drm/internal/base/mask"
	"github.com/drm-cluster/drm/internal/base/text"
)

// Error describes one problem in a spec and its position.
type Error struct {
	Line    int    `json:"line,omitempty"`   // 1-based; 0 if unknown
	Column  int    `json:"column,omitempty"` // 1-based, in characters
	Field   string `json:"field,omitempty"`  // such as ping.interval or subscribe[2]; empty for the spec as a whole
	Problem string `json:"problem"`          // what is wrong and how to fix it
	// PassedBefore marks a problem that earlier versions accepted. A resource that already runs with it keeps running,
	// with a warning.
	PassedBefore bool `json:"passed_before,omitempty"`

	offset int // in bytes, from the start of Decode's input
}

// Error returns the position, if known, the field and the problem.
func (e *Error) Error() string {
	if e.Line == 0 {
		return "read spec: " + e.Summary()
	}
	return fmt.Sprintf("read spec: line %d, column %d: %s", e.Line, e.Column, e.Summary())
}

// Summary returns the field and the problem without the position. It escapes control characters and masks anything that
// looks like a secret, because a problem often quotes the input.
func (e *Error) Summary() string {
	return text.EscapeControls(mask.Text(cmp.Or(e.Field, "the spec") + " " + e.Problem))
}

// Errors is the error that Decode returns. It lists, in text order, all decoding errors or, if the spec could be
// decoded, all errors that the checks found.
type Errors struct{ All []*Error }

// Error returns one line for logs, tables and the resource's status. The number of errors comes before the first error,
// because such lines may be truncated.
func (e *Errors) Error() string {
	if len(e.All) == 1 {
		return e.All[0].Error()
	}
	return fmt.Sprintf("%d errors (drm validate shows all); %v", len(e.All), e.All[0])
}

// Unwrap returns all errors, so that errors.As finds the first *Error.
func (e *Errors) Unwrap() []error {
	all := make([]error, len(e.All))
	for i, one := range e.All {
		all[i] = one
	}
	return all
}

// flattenErrors returns every *Error in err. Any other error is converted to one about the whole spec.
func flattenErrors(err error) (all []*Error) {
	var one *Error
	several, joined := err.(interface{ Unwrap() []error }) // errors.As would find only the first
	switch {
	case err == nil:
	case joined:
		for _, err := range several.Unwrap() {
			all = append(all, flattenErrors(err)...)
		}
	case errors.As(err, &one):
		all = append(all, one)
	default:
		all = append(all, &Error{Problem: "is invalid: " + err.Error()})
	}
	return all
}

// Invalid returns an *Error for use in a check, for example of two fields that conflict. Decode adds the position of
// the field or, if the field is missing, of its parent.
func Invalid(field, problem string) error { return errorAt(0, field, problem) }

// InvalidIf returns Invalid(field, problem) if cond is true, and nil otherwise.
func InvalidIf(cond bool, field, problem string) error {
	if !cond {
		return nil
	}
	return Invalid(field, problem)
}

// Within prefixes the field paths of the spec errors in err with field, their parent.
func Within(field string, err error) error { return rebaseErrors(err, 0, field) }

// setLineAndColumn computes e.Line and e.Column from e.offset.
func (e *Error) setLineAndColumn(spec []byte) {
	before := spec[:min(e.offset, len(spec))]
	e.Line = 1 + bytes.Count(before, []byte("\n"))
	e.Column = 1 + utf8.RuneCount(before[bytes.LastIndexByte(before, '\n')+1:])
}

// setOffset sets e.offset to the position of e.Field in spec or, if the field is missing, of its nearest ancestor.
func (e *Error) setOffset(spec []byte) {
	whole := bytes.TrimLeft(spec, " \t\r\n")
	start := len(spec) - len(whole)
	e.offset = cmp.Or(findOffset(whole, start, "", e.Field), start)
}

// isWithinField reports whether the path field equals the path of or is nested in it.
func isWithinField(field, of string) bool {
	rest, ok := strings.CutPrefix(field, of)
	return ok && (rest == "" || of == "" || rest[0] == '.' || rest[0] == '[')
}

// findOffset searches raw, the value at the given offset and path, for field. It returns the offset of the field or of
// its nearest ancestor within raw, or 0 if there is none.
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

// errorAt returns an *Error for the field at path, located at byte offset at.
func errorAt(at int, path, problem string) error {
	return &Error{offset: at, Field: path, Problem: problem}
}

// rebaseErrors translates the offsets and field paths in err, which are relative to a nested value, to the whole spec.
// The value starts at byte offset at and has the given path.
func rebaseErrors(err error, at int, path string) error {
	var moved []error
	for _, m := range flattenErrors(err) {
		moved = append(moved, &Error{offset: at + m.offset, Field: joinPath(path, m.Field), Problem: m.Problem, PassedBefore: m.PassedBefore})
	}
	return errors.Join(moved...)
}
