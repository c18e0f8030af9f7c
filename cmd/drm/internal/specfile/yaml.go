package specfile

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/drm-cluster/drm/internal/base/scan"
	"github.com/drm-cluster/drm/internal/base/text"
)

// Limits on the converted JSON. With aliases, a few lines of YAML can expand to gigabytes, or refer to themselves.
const (
	maxDocumentBytes = 4 << 20 // more than etcd accepts for one value
	maxTotalBytes    = 128 << 20
	maxDepth         = 1000
)

// jsonTag marks a YAML string that holds JSON, which is used verbatim.
const jsonTag = "!json"

var (
	lineBreaks = strings.NewReplacer("\r\n", "\n", "\r", "\n", "\u0085", "\n", "\u2028", "\n", "\u2029", "\n")
	loneTag    = regexp.MustCompile(`^(&\S+\s+)?!(\s|$|<!>)`)
	knownTags  = []string{"!!map", "!!seq", "!!str", "!!int", "!!float", "!!bool", "!!null", "!!timestamp", jsonTag}
)

// convertFromYAML converts each non-empty YAML document in file to JSON. Punctuation is masked only in a file that
// can't be read otherwise.
func convertFromYAML(file string) ([]document, error) {
	all, err := convertDocuments(file, file)
	if err != nil {
		if masked := maskPunctuation(file); masked != file {
			return convertDocuments(file, masked)
		}
	}
	return all, err
}

// convertDocuments parses input, which is file or its result of maskPunctuation.
func convertDocuments(file, input string) (all []document, err error) {
	lines := map[int][]rune{}
	for i, line := range strings.Split(lineBreaks.Replace(file), "\n") {
		if strings.ContainsAny(line, "!,}") {
			lines[i+1] = []rune(line)
		}
	}
	for dec, total := yaml.NewDecoder(strings.NewReader(input)), 0; ; {
		var node yaml.Node
		switch err := dec.Decode(&node); {
		case errors.Is(err, io.EOF):
			return all, nil
		case err != nil:
			return nil, explainSyntaxError(input, err)
		case len(input) > len(file):
			unmaskValues(&node)
		}
		w := jsonWriter{lines: lines, limit: min(maxDocumentBytes, maxTotalBytes-total)}
		if err := w.writeNode(node.Content[0]); err != nil {
			return nil, err
		}
		if total += w.Len(); w.String() != "null" || node.Content[0].Value != "" { // skip an empty document
			all = append(all, document{JSON: w.Bytes(), source: w.Bytes(), positions: w.positions})
		}
	}
}

// jsonWriter converts one YAML document to JSON.
type jsonWriter struct {
	bytes.Buffer
	depth, limit int
	aliasDepth   int
	positions    []position
	lines        map[int][]rune // the lines that contain a !, a comma or a }, by number
}

// beginNode records the position of n, and rejects punctuation that was probably meant as text. The parser silently
// drops a lone !, which would invert the expression "! data.test", so the source line is checked.
func (w *jsonWriter) beginNode(n *yaml.Node) error {
	if w.aliasDepth > 0 {
		return nil // n was checked at its anchor
	}
	w.positions = append(w.positions, position{w.Len(), n.Line, n.Column})
	line := w.lines[n.Line]
	line = line[min(n.Column-1, len(line)):]
	switch {
	case n.Style&yaml.TaggedStyle != 0 && !slices.Contains(knownTags, n.Tag):
		return misreadError(n, n.Tag+" as a tag")
	case loneTag.MatchString(string(line[:min(len(line), len(n.Anchor)+80)])):
		return misreadError(n, "! as a tag")
	case n.Anchor != "" && n.Tag == "!!null" && n.Value == "":
		return misreadError(n, "& as an anchor")
	}
	return w.checkSplitValues(n)
}

// writeNode writes n as JSON and expands aliases, within the limits on size and depth.
func (w *jsonWriter) writeNode(n *yaml.Node) error {
	w.depth++
	defer func() { w.depth-- }()
	if w.Len() > w.limit || w.depth > maxDepth {
		return fmt.Errorf("yaml: line %d: the document is too long, with its aliases expanded", n.Line)
	}
	if err := w.beginNode(n); err != nil {
		return err
	}
	switch n.Kind {
	case yaml.AliasNode:
		w.aliasDepth++
		defer func() { w.aliasDepth-- }()
		return w.writeNode(n.Alias)
	case yaml.SequenceNode:
		return w.writeList(n)
	case yaml.MappingNode:
		return w.writeObject(n)
	}
	return w.writeScalar(n)
}

func (w *jsonWriter) writeList(n *yaml.Node) error {
	w.WriteByte('[')
	for i, element := range n.Content {
		if i > 0 {
			w.WriteByte(',')
		}
		if err := w.writeNode(element); err != nil {
			return err
		}
	}
	w.WriteByte(']')
	return nil
}

// writeObject writes a mapping. It rejects duplicate keys, merge keys and keys that are not scalars.
func (w *jsonWriter) writeObject(n *yaml.Node) error {
	w.WriteByte('{')
	seen := map[string]int{}
	for i := 0; i < len(n.Content); i += 2 {
		name := n.Content[i]
		switch {
		case name.Kind != yaml.ScalarNode:
			return fmt.Errorf("yaml: line %d: a mapping key must be a scalar; if this is text, put the whole value in quotes", name.Line)
		case name.ShortTag() == "!!merge":
			return fmt.Errorf("yaml: line %d: merge keys (<<) are not supported; write the members out", name.Line)
		case seen[name.Value] != 0:
			return fmt.Errorf("yaml: line %d: %q is given twice, first in line %d; remove one, or put --- between two documents",
				name.Line, name.Value, seen[name.Value])
		case i > 0:
			w.WriteByte(',')
		}
		seen[name.Value] = name.Line
		if err := errors.Join(w.beginNode(name), w.writeText(name.Value)); err != nil {
			return err
		}
		w.WriteByte(':')
		if err := w.writeNode(n.Content[i+1]); err != nil {
			return err
		}
	}
	w.WriteByte('}')
	return nil
}

// writeScalar writes a scalar according to its tag. Numbers are copied verbatim, and must be valid JSON.
func (w *jsonWriter) writeScalar(n *yaml.Node) error {
	switch tag := n.ShortTag(); tag {
	case "!!null":
		w.WriteString("null")
	case "!!bool":
		var value bool
		err := n.Decode(&value)
		fmt.Fprint(w, value)
		return err
	case jsonTag:
		if err := json.Compact(&w.Buffer, []byte(n.Value)); err != nil {
			return fmt.Errorf("yaml: line %d: %s: %w", n.Line, tag, err)
		}
	case "!!int", "!!float":
		if !json.Valid([]byte(n.Value)) {
			return fmt.Errorf("yaml: line %d: write the number %s as JSON does, or in quotes if it is text", n.Line, n.Value)
		}
		w.WriteString(n.Value)
	case "!!str", "!!timestamp":
		return w.writeText(n.Value)
	default:
		return fmt.Errorf("yaml: line %d: unknown tag %s", n.Line, tag)
	}
	return nil
}

func (w *jsonWriter) writeText(s string) error {
	err := scan.NewEncoder(w).Encode(s)
	w.Truncate(w.Len() - 1) // remove the encoder's newline
	return err
}

// convertToYAML converts valid JSON to YAML from which readDocuments returns the same bytes, apart from white space and
// escapes in member names. Unless exact is set, strings may be escaped differently too. The result is safe for
// terminals.
func convertToYAML(value []byte, exact bool) ([]byte, error) {
	var out bytes.Buffer
	enc := yaml.NewEncoder(&out)
	enc.SetIndent(2)
	err := errors.Join(enc.Encode(toNode(document{JSON: bytes.TrimSpace(value)}, 0, exact)), enc.Close())
	return []byte(text.EscapeControls(out.String(), '\n')), err
}

// FormatYAML converts valid JSON to YAML that is safe for terminals.
func FormatYAML(value []byte) ([]byte, error) { return convertToYAML(value, false) }

// maxIndentedDepth is the depth from which objects and lists stay JSON. Indentation grows with the square of the depth.
const maxIndentedDepth = 16

// toNode converts d, which is at the given depth, to a YAML node. A value that would not survive the round trip is
// written as a string with jsonTag.
func toNode(d document, depth int, exact bool) *yaml.Node {
	n := &yaml.Node{Kind: yaml.ScalarNode, Value: string(d.JSON)}
	if depth == maxIndentedDepth && bytes.ContainsAny(d.JSON[:1], "{[") {
		var compact bytes.Buffer
		_ = json.Compact(&compact, d.JSON) // the JSON is valid
		n = stringNode(compact.String())
		n.Tag = jsonTag
		return n
	}
	switch d.JSON[0] {
	case '{':
		n.Kind = yaml.MappingNode
	case '[':
		n.Kind = yaml.SequenceNode
	case '"':
		var s string
		var w jsonWriter
		if json.Unmarshal(d.JSON, &s) == nil && w.writeText(s) == nil && (w.String() == n.Value || !exact) {
			return stringNode(s)
		}
		n = stringNode(n.Value)
		n.Tag = jsonTag
	default:
		if n.ShortTag() == "!!str" { // a number beyond float64
			n.Tag = jsonTag
		}
	}
	for _, part := range d.Parts() {
		if n.Kind == yaml.MappingNode {
			n.Content = append(n.Content, stringNode(part.Name))
		}
		n.Content = append(n.Content, toNode(part.document, depth+1, exact))
	}
	return n
}

// ambiguous matches strings that the encoder leaves unquoted although YAML 1.1 gives them another meaning.
var ambiguous = regexp.MustCompile(`(?i)^(<<|=|y|n|yes|no|on|off|[\d:]+)$`)

func stringNode(s string) *yaml.Node {
	n := &yaml.Node{Kind: yaml.ScalarNode, Tag: "!!str", Value: s}
	if text.EscapeControls(s) != s || ambiguous.MatchString(s) {
		n.Style = yaml.DoubleQuotedStyle // the only style with escapes
	}
	return n
}
