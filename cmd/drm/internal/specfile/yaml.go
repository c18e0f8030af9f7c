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
		if err := w.beginNode(name); err != nil {
			return err
		}
		w.writeText(name.Value)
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
		w.writeText(n.Value)
	default:
		return fmt.Errorf("yaml: line %d: unknown tag %s", n.Line, tag)
	}
	return nil
}

func (w *jsonWriter) writeText(s string) { w.Write(scan.AppendText(w.AvailableBuffer(), s)) }

// isUsuallyEscaped reports whether a JSON string has exactly the escapes that writeText gives it.
func isUsuallyEscaped(literal []byte) bool {
	return bytes.Equal(literal, scan.AppendText(make([]byte, 0, 128), string(scan.Unquote(literal))))
}

// convertToYAML converts valid JSON to YAML from which readDocuments returns the same bytes, apart from white space and
// escapes in member names. Unless exact is set, strings may be escaped differently too. The result is safe for
// terminals.
func convertToYAML(value []byte, exact bool) ([]byte, error) {
	var out bytes.Buffer
	enc := yaml.NewEncoder(&out)
	enc.SetIndent(2)
	err := errors.Join(enc.Encode(toNode(bytes.TrimSpace(value), 0, exact)), enc.Close())
	return []byte(text.EscapeControls(out.String(), '\n')), err
}

// FormatYAML converts valid JSON to YAML that is safe for terminals.
func FormatYAML(value []byte) ([]byte, error) { return convertToYAML(value, false) }

// maxIndentedDepth is the depth from which objects and lists stay JSON. Indentation grows with the square of the depth.
const maxIndentedDepth = 16

// toNode converts the JSON value at the given depth to a YAML node. A value that would not survive the round trip is
// written as a string with jsonTag.
func toNode(value []byte, depth int, exact bool) *yaml.Node {
	var n *yaml.Node
	switch first := value[0]; {
	case first == '"' && (!exact || isUsuallyEscaped(value)):
		return stringNode(string(scan.Unquote(value)))
	case first == '"' || depth == maxIndentedDepth && (first == '{' || first == '['):
		n = stringNode(string(compact(value)))
		n.Tag = jsonTag
		return n
	case first == '{':
		n = &yaml.Node{Kind: yaml.MappingNode}
	case first == '[':
		n = &yaml.Node{Kind: yaml.SequenceNode}
	default:
		n = &yaml.Node{Kind: yaml.ScalarNode, Value: string(value)}
		if n.ShortTag() == "!!str" { // a number beyond float64
			n.Tag = jsonTag
		}
	}
	for part := range scan.Parts(value, 0) {
		if n.Kind == yaml.MappingNode {
			n.Content = append(n.Content, stringNode(string(part.Name)))
		}
		n.Content = append(n.Content, toNode(value[part.From:part.To], depth+1, exact))
	}
	return n
}

// isAmbiguous reports whether the encoder leaves s unquoted although YAML 1.1 gives it another meaning.
func isAmbiguous(s string) bool {
	return s != "" && strings.Trim(s, "0123456789:") == "" ||
		slices.ContainsFunc([]string{"<<", "=", "y", "n", "yes", "no", "on", "off"}, func(word string) bool { return strings.EqualFold(s, word) })
}

func stringNode(s string) *yaml.Node {
	n := &yaml.Node{Kind: yaml.ScalarNode, Tag: "!!str", Value: s}
	if text.EscapeControls(s) != s || isAmbiguous(s) {
		n.Style = yaml.DoubleQuotedStyle // the only style with escapes
	}
	return n
}
