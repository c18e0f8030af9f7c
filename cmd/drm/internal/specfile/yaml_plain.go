package specfile

import (
	"fmt"
	"regexp"
	"strings"

	"go.yaml.in/yaml/v3"
)

// URLs, placeholders and expressions have punctuation that ends an unquoted ("plain") YAML value. Within {…} and […],
// the parser even stops at a ?, which YAML 1.2 allows. Where such punctuation can only be text, it is hidden from the
// parser behind Unicode noncharacters, one for one, so that lines and columns stay true. Other cases are refused.
const (
	punctuation = "?{}[],:#"
	firstMask   = '\ufdd0' // stands for punctuation[0]
)

var (
	embeddedText = regexp.MustCompile(strings.Join([]string{
		`\$\{([^{}'"\\\n]|'[\w./-]*'|"[\w./-]*")*\}`, // ${cursor ?? 'a'}
		`\{\{(kind|id|data\.[\w.]+)\}\}`,             // {{id}}
		`\{(kind|id|data\??\.[\w.?\[\]]+)\}`,         // {data.s}
		`\b(\[[\w-]*\])+`,                            // data.list[0], page[size]=9
		`\?`,
	}, "|"))
	maskedKeyIndicator = regexp.MustCompile(`(?m)(^[ :-]*|[{\[,] *)\x{fdd0}\s`)
	maskInSource       = regexp.MustCompile(`(?i)[\x{fdd0}-\x{fdd7}]|\\u(0000)?fdd[0-7]`)
	quotedText         = regexp.MustCompile(`"[^"]*"|'[^']*'`)
	unclosedCall       = regexp.MustCompile(`\w\([^)]*$`)
)

// maskPunctuation hides the punctuation of file that is text. It returns file unchanged if that can't be undone.
func maskPunctuation(file string) string {
	if maskInSource.MatchString(file) {
		return file
	}
	file = embeddedText.ReplaceAllStringFunc(file, func(text string) string {
		return strings.Map(func(r rune) rune {
			if i := strings.IndexRune(punctuation, r); i >= 0 {
				return firstMask + rune(i)
			}
			return r
		}, text)
	})
	return maskedKeyIndicator.ReplaceAllStringFunc(file, unmaskPunctuation)
}

func unmaskPunctuation(text string) string {
	return strings.Map(func(r rune) rune {
		if i := int(r - firstMask); i >= 0 && i < len(punctuation) {
			return rune(punctuation[i])
		}
		return r
	}, text)
}

// unmaskValues undoes maskPunctuation in n and its descendants.
func unmaskValues(n *yaml.Node) {
	n.Value = unmaskPunctuation(n.Value)
	for _, child := range n.Content {
		unmaskValues(child)
	}
}

// checkSplitValues returns an error if YAML has taken an unquoted value in the mapping or list parent apart.
func (w *jsonWriter) checkSplitValues(parent *yaml.Node) error {
	isFlow := parent.Style&yaml.FlowStyle != 0
	for i, n := range parent.Content {
		if n.Kind != yaml.ScalarNode || n.Style != 0 {
			continue
		}
		isKey, next := parent.Kind == yaml.MappingNode && i%2 == 0, w.readAfter(n)
		switch {
		case isKey && strings.Contains(n.Value, " ? "):
			return misreadError(n, "the : of a ? b : c as the end of a key")
		case isKey && isFlow && w.lacksColon(n) && !w.isSet(parent):
			return misreadError(n, "a part of {…} as a key without a value")
		case parent.Kind == yaml.SequenceNode && strings.Contains(n.Value, "?") &&
			len(next) > 1 && next[0] == ',' && next[1] != ' ' && next[1] != ']':
			return misreadError(n, "the comma as the end of an element")
		case n.LineComment != "" && unclosedCall.MatchString(quotedText.ReplaceAllString(n.Value, "")):
			return misreadError(n, "# as the start of a comment")
		}
	}
	return nil
}

// readAfter returns the first few characters after the plain scalar n, if they are in w.lines and on n's first line.
func (w *jsonWriter) readAfter(n *yaml.Node) string {
	line := w.lines[n.Line]
	line = line[min(n.Column-1, len(line)):]
	if rest, ok := strings.CutPrefix(string(line[:min(len(line), len(n.Value)+8)]), n.Value); ok {
		return rest
	}
	return ""
}

// lacksColon reports whether the entry of a flow mapping ends after its key.
func (w *jsonWriter) lacksColon(key *yaml.Node) bool {
	return strings.IndexAny(strings.TrimSpace(w.readAfter(key)), ",}") == 0
}

// isSet reports whether a flow mapping is YAML's notation of a set: {a, b}, but neither {id} nor {a:1, b:2}.
func (w *jsonWriter) isSet(n *yaml.Node) bool {
	return len(n.Content) > 2 && w.lacksColon(n.Content[0]) && !strings.Contains(n.Content[0].Value, ":")
}

func misreadError(n *yaml.Node, reading string) error {
	return fmt.Errorf("yaml: line %d: YAML reads %s, not as text; put the whole value in quotes", n.Line, reading)
}
