package httppoll

import (
	"encoding/xml"
	"maps"

	"github.com/drm-cluster/drm/internal/base/scan"
	"github.com/drm-cluster/drm/resources/internal/lazy"
)

// xmlChildren collects the nodes of an element. Once the element is large, such as the channel of a long feed, each
// child that is an object is replaced by a lazy.Value, which reads that child again when it is used.
type xmlChildren struct {
	nodes []xmlNode
	from  int64 // where the element's content begins
	depth int   // of the children

	format  *lazy.Format // nil while the element is small
	visited int          // the nodes that have been considered for that
}

// addChild adds the element that began at the offset from, and has just been read.
func (r *xmlReader) addChild(c *xmlChildren, child xmlNode, from int64) error {
	to := r.decoder.InputOffset()
	if r.unread == nil {
		child.from, child.to = uint32(from), uint32(to)
	}
	if n := len(c.nodes); n > 0 && *c.nodes[n-1].xmlName == *child.xmlName {
		child.xmlName = c.nodes[n-1].xmlName
	}
	c.nodes = append(c.nodes, child)
	if r.document == nil || to-c.from < lazy.LargeSize {
		return nil
	}
	if c.format == nil {
		c.format = r.newFormat(c.depth)
	}
	for ; c.visited < len(c.nodes); c.visited++ {
		n := &c.nodes[c.visited]
		if _, isObject := n.value.(map[string]any); isObject && n.to > 0 && n.to-n.from < lazy.LargeSize {
			n.value = c.format.Defer(int(n.from), int(n.to))
		}
	}
	return r.document.CheckLength(len(c.nodes))
}

// newFormat returns the lazy.Format of elements at the given depth, in the scope of the present namespaces.
func (r *xmlReader) newFormat(depth int) *lazy.Format {
	rules, namespaces := r.xmlRules, maps.Clone(r.namespaces)
	parse := func(v lazy.Value) any {
		part := xmlReader{xmlRules: rules, decoder: newXMLDecoder(v.Text()), namespaces: map[string]string{}, inherited: namespaces}
		token, _ := part.nextToken()
		start, _ := token.(xml.StartElement)
		element, _ := part.readElement(start, depth)
		return element.value
	}
	return &lazy.Format{Document: r.document, Parse: parse, Encode: func(v lazy.Value) []byte {
		encoded, _ := scan.EncodeJSON(lazy.Open(v)) // it has only text
		return encoded
	}}
}
