package httppoll

import (
	"bytes"
	"cmp"
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/drm-cluster/drm/resources/internal/lazy"
	"github.com/drm-cluster/drm/resources/internal/pipeline"
)

// maxDepth is the deepest nesting of XML elements.
const maxDepth = 1000

// Feeds have unescaped HTML in their texts. An element in optionalEnd needs no end tag if it contains only such markup;
// otherwise it may have swallowed the items after it.
var (
	optionalEnd = strings.Fields("br hr img li p")
	textMarkup  = append(strings.Fields("a b code div em font i ol span strong u ul"), optionalEnd...)
)

// xmlNode is an element or an attribute.
type xmlNode struct {
	*xmlName // repeated elements share one

	value   any
	isSmall bool // an element below lazy.LargeSize
}

// xmlName is the name of a node. The marker of an attribute is "@".
type xmlName struct{ marker, prefix, name, namespace string }

// xmlRules are the options of readXML.
type xmlRules struct {
	group   func(nodes []xmlNode, namespace string) map[string]any
	ignored []string // see listIgnoredElements
	maxBody int      // see lazy.NewDocument
	legacy  bool     // as in earlier releases, entities stay unexpanded, and no text includes that of children
}

// xmlReader converts XML into values for expressions. It matches tags itself: a decoder that is lenient about entities
// also closes all open elements at a stray end tag, and so cuts the document short.
type xmlReader struct {
	xmlRules
	decoder    *xml.Decoder
	doc        []byte            // the decoder's input
	namespaces map[string]string // by prefix
	format     *lazy.Format      // nil if all elements are to stay parsed
	encoded    []byte            // a buffer for addChild
	unread     xml.Token         // an end tag that belongs to an outer element
	text       []byte            // of all elements so far, in the document's order
}

// newXMLDecoder returns a lenient decoder of a document in UTF-8.
func newXMLDecoder(doc []byte) *xml.Decoder {
	decoder := xml.NewDecoder(bytes.NewReader(doc))
	decoder.Strict, decoder.Entity = false, xml.HTMLEntity
	decoder.CharsetReader = func(_ string, in io.Reader) (io.Reader, error) { return in, nil }
	return decoder
}

// readXML parses a document in UTF-8. An element that has only text becomes that text. Any other becomes the object
// that rules.group makes of its attributes and children, with its text as "#text".
func readXML(doc []byte, rules xmlRules) (any, error) {
	doc, err := repairXML(doc, rules.legacy)
	if err != nil {
		return nil, fmt.Errorf("read XML: %w", err)
	}
	r := xmlReader{xmlRules: rules, decoder: newXMLDecoder(doc), doc: doc, namespaces: map[string]string{}}
	if len(doc) >= lazy.MinSize {
		r.format = newChildFormat(len(doc), rules.maxBody)
	}
	var root xmlNode
	for {
		token, err := r.nextToken()
		if errors.Is(err, io.EOF) && root.xmlName != nil {
			return map[string]any{root.name: root.value}, nil
		}
		switch token := token.(type) {
		case xml.StartElement:
			switch {
			case root.xmlName == nil:
				root, err = r.readElement(token, 0)
			case token.Name.Local == "script": // appended by some hosting services
				_, err = r.readElement(token, 0)
			default:
				err = r.syntaxError("<%.50s> follows the root element", token.Name.Local)
			}
		case xml.EndElement:
			err = r.syntaxError("</%.50s> has no start tag", token.Name.Local)
		}
		if errors.Is(err, io.EOF) {
			err = r.syntaxError("unexpected EOF")
		}
		if err != nil {
			return nil, fmt.Errorf("read XML: %w", err)
		}
	}
}

func (r *xmlReader) syntaxError(format string, args ...any) error {
	line, _ := r.decoder.InputPos()
	return &xml.SyntaxError{Msg: fmt.Sprintf(format, args...), Line: line}
}

// nextToken returns the token that was pushed back, or else the decoder's next.
func (r *xmlReader) nextToken() (xml.Token, error) {
	if token := r.unread; token != nil {
		r.unread = nil
		return token, nil
	}
	if hasTooManyAttributes(r.doc[r.decoder.InputOffset():]) {
		return nil, r.syntaxError("an element has more than %d attributes", maxAttributes)
	}
	return r.decoder.RawToken()
}

// readElement reads the element that start opens, in the scope of its namespace declarations.
func (r *xmlReader) readElement(start xml.StartElement, depth int) (element xmlNode, err error) {
	if depth > maxDepth {
		return element, r.syntaxError("elements are nested more than %d deep", maxDepth)
	}
	var nodes []xmlNode
	for _, a := range start.Attr {
		prefix := a.Name.Local
		if prefix == "xmlns" {
			prefix = ""
		} else if a.Name.Space != "xmlns" {
			nodes = append(nodes, xmlNode{xmlName: &xmlName{marker: "@", prefix: a.Name.Space, name: a.Name.Local, namespace: a.Name.Space}, value: a.Value})
			continue
		}
		outer := r.namespaces[prefix]
		defer func() { r.namespaces[prefix] = outer }()
		r.namespaces[prefix] = a.Value
	}
	element.xmlName = &xmlName{prefix: start.Name.Space, name: start.Name.Local, namespace: cmp.Or(r.namespaces[start.Name.Space], start.Name.Space)}
	from := len(r.text)
	r.separateBlock(element.name)
	content, err := r.readContent(start.Name, nodes, depth)
	r.separateBlock(element.name)
	text := strings.TrimSpace(content.text)
	element.value = text
	if len(content.nodes) > 0 {
		members := r.group(content.nodes, element.namespace)
		isClosed := r.unread == nil // an unclosed <br> contains all the text after it
		if !r.legacy && isClosed && depth <= maxProseDepth && content.isProse(element.name) {
			text = string(bytes.TrimSpace(r.text[from:]))
		}
		if text != "" {
			members["#text"] = text
		}
		element.value = members
	}
	if slices.Contains(r.ignored, element.name) {
		r.text = r.text[:from]
	}
	return element, err
}

// readContent reads up to the end of the element name. It appends the children to nodes.
func (r *xmlReader) readContent(name xml.Name, nodes []xmlNode, depth int) (xmlContent, error) {
	var text strings.Builder
	var hasText, childFollowsText, interrupted bool
	needsEnd := !slices.Contains(optionalEnd, strings.ToLower(name.Local))
	children := xmlChildren{nodes: nodes, from: r.decoder.InputOffset()}
	for {
		at := r.decoder.InputOffset()
		token, err := r.nextToken()
		if err != nil {
			return xmlContent{}, err
		}
		switch token := token.(type) {
		case xml.CharData:
			text.Write(token)
			r.text = append(r.text, token...)
			if len(bytes.TrimSpace(token)) > 0 {
				hasText, interrupted = true, childFollowsText
			}
		case xml.StartElement:
			child, err := r.readElement(token, depth+1)
			if err == nil {
				err = r.addChild(&children, child, at)
			}
			if err != nil {
				return xmlContent{}, err
			}
			childFollowsText = hasText
			needsEnd = needsEnd || !slices.Contains(textMarkup, strings.ToLower(child.name))
		case xml.EndElement:
			if token.Name != name {
				if needsEnd {
					return xmlContent{}, r.syntaxError("<%.50s> is closed by </%.50s>", name.Local, token.Name.Local)
				}
				r.unread = token
			}
			return xmlContent{children.nodes, text.String(), interrupted}, nil
		}
	}
}

// groupByNamespace returns the members of an element whose namespace is parent. Where several namespaces use one name,
// only the namespace with the highest rank keeps the bare name. The others get prefix:name, or {namespace}name.
func groupByNamespace(nodes []xmlNode, parent string) map[string]any {
	owners, members := findOwners(nodes, parent), map[string]any{}
	for _, n := range nodes {
		key := n.marker + n.name
		switch owner, isShared := owners[key]; {
		case !isShared, owner.namespace == n.namespace && owner.rank(parent) > 0:
		case n.prefix != "":
			key = n.marker + n.prefix + ":" + n.name
		default:
			key = fmt.Sprintf("{%.200s}%s", n.namespace, n.name)
		}
		addMember(members, key, n.value)
	}
	return members
}

// findOwners returns the node with the highest rank for each name that several namespaces use.
func findOwners(nodes []xmlNode, parent string) map[string]xmlNode {
	isForeign := func(n xmlNode) bool {
		return n.marker == "" && n.namespace != parent || n.marker != "" && n.namespace != ""
	}
	if !slices.ContainsFunc(nodes, isForeign) {
		return nil
	}
	owners, shared := map[string]xmlNode{}, map[string]bool{}
	for _, n := range nodes {
		key := n.marker + n.name
		owner, found := owners[key]
		if found && owner.namespace != n.namespace {
			shared[key] = true
		}
		if !found || n.rank(parent) > owner.rank(parent) {
			owners[key] = n
		}
	}
	maps.DeleteFunc(owners, func(key string, _ xmlNode) bool { return !shared[key] })
	return owners
}

// rank orders the claims to a bare name: having no prefix counts most, then sharing the parent's namespace.
func (n xmlNode) rank(parent string) (rank int) {
	if n.prefix == "" {
		rank = 2
	}
	if n.namespace == parent {
		rank++
	}
	return rank
}

// addMember adds a value to an object. Several values of one name become a list.
func addMember(members map[string]any, name string, value any) {
	switch before := members[name].(type) {
	case nil:
		members[name] = value
	case []any:
		members[name] = append(before, value)
	default:
		members[name] = []any{before, value}
	}
}

// dataPath matches a chain of members in an expression, such as data.feed?.entry or data.list['a:item'].
var dataPath = regexp.MustCompile(`\bdata(\??\.[\pL\w]+|(\?\.)?\[['"][^'".]+['"]\])+`)

// listXML returns the items of an XML page. A document doesn't show that no element, or a single one, is a list, but
// the path in the expression "items" does. Expressions that fail on one reading of the document get the other.
func (s *spec) listXML(p *page) ([]any, error) {
	if s.Items.Empty() {
		return toList(p.Data), nil
	}
	names := strings.FieldsFunc(dataPath.FindString(s.Items.String()), func(r rune) bool { return strings.ContainsRune(`?.[]'"`, r) })
	if len(names) > 1 {
		p.fallback = withListAt(p.Data, names[1:])
	}
	found, err := p.evaluate(s.Items)
	items := toList(found)
	if len(items) == 1 && p.fallback != nil && s.listsItems() {
		p.Data, p.fallback = p.fallback, p.Data // first, last and len don't fail on an object, but give wrong results
	}
	return items, err
}

// toList returns the elements that an XML value stands for: none for a missing or empty element.
func toList(v any) []any {
	if v == nil || v == "" {
		return []any{}
	}
	return pipeline.ToItems(v)
}

// withListAt returns a copy of v that has a list at a path, unless a parent of that list is missing.
func withListAt(v any, names []string) any {
	if len(names) == 0 {
		return toList(v)
	}
	if v == "" {
		return map[string]any{names[0]: withListAt("", names[1:])}
	}
	members, ok := lazy.Open(v).(map[string]any)
	if !ok {
		return v
	}
	members = maps.Clone(members)
	members[names[0]] = withListAt(members[names[0]], names[1:])
	return members
}
