package documents

import (
	"bytes"
	"encoding/json"
	"errors"
	"regexp"

	"go.yaml.in/yaml/v3"

	"github.com/drm-cluster/drm/internal/text"
)

// YAML converts valid JSON to YAML from which Read returns the same bytes, apart from white space and escapes in member
// names. Unless exact is set, strings may be escaped differently too. The result is safe for terminals.
func YAML(value []byte, exact bool) ([]byte, error) {
	var out bytes.Buffer
	enc := yaml.NewEncoder(&out)
	enc.SetIndent(2)
	err := errors.Join(enc.Encode(toNode(Document{JSON: bytes.TrimSpace(value)}, exact)), enc.Close())
	return []byte(text.Visible(out.String(), '\n')), err
}

func toNode(d Document, exact bool) *yaml.Node {
	n := &yaml.Node{Kind: yaml.ScalarNode, Value: string(d.JSON)}
	switch d.JSON[0] {
	case '{':
		n.Kind = yaml.MappingNode
	case '[':
		n.Kind = yaml.SequenceNode
	case '"':
		var s string
		var w writer
		if json.Unmarshal(d.JSON, &s) == nil && w.text(s) == nil && (w.String() == n.Value || !exact) {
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
		n.Content = append(n.Content, toNode(part.Document, exact))
	}
	return n
}

// ambiguous matches strings that the encoder leaves unquoted although YAML 1.1 gives them another meaning.
var ambiguous = regexp.MustCompile(`(?i)^(<<|=|y|n|yes|no|on|off|[\d:]+)$`)

func stringNode(s string) *yaml.Node {
	n := &yaml.Node{Kind: yaml.ScalarNode, Tag: "!!str", Value: s}
	if text.Visible(s) != s || ambiguous.MatchString(s) {
		n.Style = yaml.DoubleQuotedStyle // the only style with escapes
	}
	return n
}
