package httppoll

import (
	"slices"
	"strings"
)

// maxProseDepth is the deepest element whose text includes that of its children. Each level repeats the text below it.
const maxProseDepth = 16

const xhtmlNamespace = "http://www.w3.org/1999/xhtml"

var (
	// blockMarkup separates words, and inlineMarkup doesn't.
	blockMarkup  = makeSet("blockquote br dd div dl dt figcaption figure h1 h2 h3 h4 h5 h6 hr li ol p pre table td th tr ul")
	inlineMarkup = makeSet("a abbr b big bold cite code del em emphasis font i img ins italic kbd mark q s small span strong sub sup tt u")
	// proseElements hold text for people, in RSS, Atom and HTML.
	proseElements = makeSet("body content copyright description encoded info p rights subtitle summary tagline text title")
)

func makeSet(words string) map[string]bool {
	set := map[string]bool{}
	for word := range strings.FieldsSeq(words) {
		set[word], set[strings.ToUpper(word)] = true, true
	}
	return set
}

// xmlContent is the content of an element.
type xmlContent struct {
	nodes       []xmlNode
	text        string // without that of the children
	interrupted bool   // a child has text on both sides
}

// isProse reports whether the children of the element name are markup in its text, as in <t>Do <em>not</em></t>, and
// not data beside its text, as in <price>12<unit>EUR</unit></price>.
func (c xmlContent) isProse(name string) bool {
	children, markup := 0, 0
	for _, n := range c.nodes {
		if n.marker != "" {
			continue
		}
		children++
		if n.namespace == xhtmlNamespace || inlineMarkup[n.name] || blockMarkup[n.name] {
			markup++
		}
	}
	if strings.TrimSpace(c.text) != "" {
		return markup > 0 || c.interrupted || proseElements[name]
	}
	areWords := children > 1 && c.text == strings.Repeat(" ", children-1) // <b>Do</b> <i>not</i>
	return markup == children && (proseElements[name] || areWords)
}

// separateBlock adds a line break to r.text at a tag of the element name, if the tag would otherwise join two words.
func (r *xmlReader) separateBlock(name string) {
	if len(r.text) > 0 && r.text[len(r.text)-1] > ' ' && blockMarkup[name] {
		r.text = append(r.text, '\n')
	}
}

// listIgnoredElements returns the names of the elements whose text hash_ignore covers. That text must stay out of
// their parents' text, or its changes would count.
func (s *spec) listIgnoredElements() (names []string) {
	for _, path := range s.HashIgnore {
		for _, name := range slices.Backward(path) {
			if name != "*" && name != "#text" {
				names = append(names, name[strings.LastIndexAny(name, ":}")+1:])
				break
			}
		}
	}
	return names
}
