package specfile

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"unicode/utf8"

	"github.com/drm-cluster/drm/internal/base/scan"
	"github.com/drm-cluster/drm/internal/base/text"
)

// document is one JSON value from a file.
type document struct {
	JSON json.RawMessage

	offset    int        // of JSON in source
	source    []byte     // the JSON file, or the JSON converted from a YAML document
	positions []position // YAML only: the file position of each value in source, in order
}

// position maps an offset in converted JSON to a line and column in the YAML file.
type position struct{ offset, line, column int }

// Locate converts a line and column in d.JSON to those in the file. All count from 1, and columns count characters.
func (d document) Locate(line, column int) (fileLine, fileColumn int) {
	rest := []byte(d.JSON)
	for range line - 1 {
		_, rest, _ = bytes.Cut(rest, []byte("\n"))
	}
	for range column - 1 {
		_, size := utf8.DecodeRune(rest)
		rest = rest[size:]
	}
	offset := d.offset + len(d.JSON) - len(rest)
	for _, p := range slices.Backward(d.positions) {
		if p.offset <= offset {
			return p.line, p.column
		}
	}
	before := d.source[:offset]
	return bytes.Count(before, []byte("\n")) + 1, utf8.RuneCount(before[bytes.LastIndexByte(before, '\n')+1:]) + 1
}

// IsObject reports whether d begins as a JSON object does.
func (d document) IsObject() bool { return bytes.HasPrefix(bytes.TrimSpace(d.JSON), []byte("{")) }

// documentPart is a member of an object, or an element of a list, which has no name.
type documentPart struct {
	Name string
	document
}

// Parts returns the members or elements of d in order, including duplicates. Scalars and invalid JSON have none.
func (d document) Parts() (parts []documentPart) {
	if !scan.Valid(d.JSON) {
		return nil
	}
	for part := range scan.Parts(d.JSON, scan.AfterSpace(d.JSON, 0)) {
		value := document{d.JSON[part.From:part.To:part.To], d.offset + part.From, d.source, d.positions}
		parts = append(parts, documentPart{string(part.Name), value})
	}
	return parts
}

// flowMapping matches input that begins with a brace, but is YAML, because its first key has no quotes.
var flowMapping = regexp.MustCompile(`^\s*\{\s*\w+:\s`)

// readDocuments returns the documents of a file. Unless isYAML is set, a file that begins with {, [, a // comment or a
// Markdown fence is JSON. JSON is returned as it is written, except for its line ends, also if it is invalid, so that
// the caller can describe the error.
func readDocuments(file []byte, isYAML bool) ([]document, error) {
	clean, err := text.UTF8(file)
	if err != nil {
		return nil, fmt.Errorf("it %w", err)
	}
	if begin := bytes.TrimSpace(clean); len(begin) == 0 || !isYAML && bytes.ContainsAny(begin[:1], "{[/`") {
		return splitJSON(text.WithLF(clean)), nil
	}
	return convertFromYAML(string(clean))
}

// splitJSON splits a sequence of JSON values. After a syntax error, the rest of the file is the last document.
func splitJSON(file []byte) (all []document) {
	for dec, end := json.NewDecoder(bytes.NewReader(file)), 0; ; {
		var one json.RawMessage
		switch err := dec.Decode(&one); {
		case err == nil:
			end = int(dec.InputOffset())
			all = append(all, document{JSON: one, offset: end - len(one), source: file})
		case len(all) == 1 && !(document{JSON: file[end:]}).IsObject():
			return []document{{JSON: file, source: file}}
		case errors.Is(err, io.EOF):
			return all
		default:
			return append(all, document{JSON: file[end:], offset: end, source: file})
		}
	}
}

// compact returns valid JSON without white space.
func compact(value []byte) []byte {
	if scan.IsCompact(value) {
		return value
	}
	out := bytes.NewBuffer(make([]byte, 0, len(value)))
	_ = json.Compact(out, value) // it is valid
	return out.Bytes()
}
