// Package specfile reads specs from files as people write them, says where they are wrong, and compares them.
package specfile

import (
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
	"github.com/drm-cluster/drm/internal/documents"
	"github.com/drm-cluster/drm/internal/text"
	"github.com/drm-cluster/drm/kinds"
	"github.com/drm-cluster/drm/resources"
)

// Result is what is said of one file.
type Result struct {
	File     string                 `json:"file"`
	Kind     string                 `json:"kind,omitempty"`
	Valid    bool                   `json:"valid"`
	Note     string                 `json:"note,omitempty"`     // what is odd about a valid one
	Mistakes []*resources.SpecError `json:"mistakes,omitempty"` // in the order of the text
}

// Validate says what is wrong with the spec in a file. Without a kind, that is taken from the file's name.
func Validate(file, kind string, stdin io.Reader) Result {
	kind = cmp.Or(kind, KindOf(file))
	spec, err := Read(file, stdin)
	switch {
	case err != nil:
		err = fmt.Errorf("read spec: %w", err)
	case kind == "":
		err = fmt.Errorf("its kind is not known: give --kind, one of %s", strings.Join(kinds.Names(), ", "))
	default:
		err = kinds.Check(kind, spec)
	}
	v := Result{File: file, Kind: kind, Valid: err == nil, Mistakes: mistakes(err)}
	if v.Valid && text.IsUTF16(spec) {
		v.Note = "it is in UTF-16; other programs read UTF-8 alone"
	}
	return v
}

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
	if v.Valid {
		return strings.TrimSuffix(file+": ok, "+v.Note, ", ") + "\n"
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

// mostRead is more than any spec or event may have: what is longer need not be read to be refused.
const mostRead = 4 << 20

// Read reads as much of a file, or of the standard input for "-".
func Read(file string, stdin io.Reader) ([]byte, error) {
	if file != "-" {
		f, err := os.Open(file)
		if err != nil {
			return nil, err
		}
		defer f.Close()
		stdin = f
	}
	return io.ReadAll(io.LimitReader(stdin, mostRead))
}

// KindOf tells the kind of a spec by the name of its file, or of the directory that the file is in; "" if it can't be
// told.
func KindOf(file string) string {
	for _, name := range []string{filepath.Base(file), filepath.Base(filepath.Dir(file))} {
		for _, cut := range []string{".", "-"} {
			name, _, _ = strings.Cut(name, cut)
		}
		if slices.Contains(kinds.Names(), name) {
			return name
		}
	}
	return ""
}

// Decode reads the spec of one resource. If it is whole, it is the text, and has its lines.
func Decode(text []byte) (spec json.RawMessage, whole bool, err error) {
	all, whole, err := documents.Read(text, false)
	switch {
	case err != nil:
		return nil, false, fmt.Errorf("read spec: %w", err)
	case len(all) == 0:
		return nil, false, errors.New("read spec: it is empty; give a JSON object, such as {\"url\": …}")
	case len(all) > 1:
		return nil, false, fmt.Errorf("read spec: there are %d; drm apply takes several", len(all))
	}
	return all[0], whole, nil
}

// Check returns what is wrong with a spec, as far as that can be told here: what kinds of other programs need is
// for their nodes to say. Lines are named if they are those that its author sees.
func Check(key cluster.Key, where string, spec json.RawMessage, lines bool) (wrong []error) {
	var err error
	if slices.Contains(kinds.Names(), key.Kind) {
		err = kinds.Check(key.Kind, spec)
	} else {
		_, err = cluster.ReadShared(spec)
	}
	for _, m := range mistakes(err) {
		said := where + ": " + m.Says()
		if lines || m.Line == 0 {
			said = strings.TrimSpace(Result{File: where, Mistakes: []*resources.SpecError{m}}.String())
		}
		wrong = append(wrong, errors.New(said))
	}
	return wrong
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
