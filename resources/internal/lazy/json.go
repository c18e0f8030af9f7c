package lazy

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"

	"github.com/drm-cluster/drm/internal/base/scan"
)

// ParseJSON is like scan.ParseExact, but returns a Value for an object or a list. maxBody is as for NewDocument.
func ParseJSON(text []byte, maxBody int) (any, error) {
	if !scan.Valid(text) {
		return nil, fmt.Errorf("read JSON: %w", json.Unmarshal(text, new(struct{})))
	}
	f := &Format{Document: NewDocument(text, maxBody), Parse: parseLevel, Encode: Value.Text, isJSON: true}
	if err := f.Document.checkJSONLimits(); err != nil {
		return nil, fmt.Errorf("read JSON: %w", err)
	}
	from := scan.AfterSpace(text, 0)
	return f.readJSONValue(from, scan.AfterValue(text, from)), nil
}

// checkJSONLimits checks the length of each object and list, and their depth, because each level reads those below it.
func (d *Document) checkJSONLimits() error {
	var lengths []int // of the open objects and lists
	for i := 0; i < len(d.text); i++ {
		switch d.text[i] {
		case '"':
			i = scan.AfterText(d.text, i+1) - 1
		case '{', '[':
			if lengths = append(lengths, 1); len(lengths) > scan.MaxDepth {
				return fmt.Errorf("it is nested more than %d levels deep", scan.MaxDepth)
			}
		case ',':
			lengths[len(lengths)-1]++
		case '}', ']':
			if err := d.CheckLength(lengths[len(lengths)-1]); err != nil {
				return err
			}
			lengths = lengths[:len(lengths)-1]
		}
	}
	return nil
}

// readJSONValue returns the data in a range of the document's text.
func (f *Format) readJSONValue(from, to int) any {
	text := f.Document.text[from:to]
	if text[0] == '{' || text[0] == '[' {
		return f.Defer(from, to)
	}
	data, _ := scan.ParseExact(text) // the document is valid
	return data
}

// parseLevel is Format.Parse for JSON. The objects and lists inside v stay Values, so that they keep their source text.
func parseLevel(v Value) any {
	text := v.format.Document.text
	if text[v.from] == '[' {
		list := []any{}
		for element := range scan.Parts(text, int(v.from)) {
			list = append(list, v.format.readJSONValue(element.From, element.To))
		}
		return list
	}
	members := map[string]any{}
	for member := range scan.Parts(text, int(v.from)) {
		members[string(member.Name)] = v.format.readJSONValue(member.From, member.To)
	}
	return members
}

// JoinLines converts JSON Lines into the text of a JSON list.
func JoinLines(lines []byte) ([]byte, error) {
	list := append(make([]byte, 0, len(lines)+2), '[')
	var line json.RawMessage // the buffer is reused
	for n, dec := 1, json.NewDecoder(bytes.NewReader(lines)); ; n++ {
		switch err := dec.Decode(&line); {
		case errors.Is(err, io.EOF):
			return append(bytes.TrimSuffix(list, []byte(",")), ']'), nil
		case err != nil:
			return nil, fmt.Errorf("read JSON Lines: value %d: %w", n, err)
		}
		list = append(append(list, line...), ',')
	}
}
