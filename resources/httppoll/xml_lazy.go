package httppoll

import (
	"github.com/drm-cluster/drm/internal/base/scan"
	"github.com/drm-cluster/drm/resources/internal/lazy"
)

// xmlChildren collects the nodes of an element. Once the element is large, such as the channel of a long feed, each
// small child that is an object is replaced by a lazy.Value of its JSON, which is several times cheaper to read than XML.
type xmlChildren struct {
	nodes   []xmlNode
	from    int64 // where the element's content begins
	visited int   // the nodes that have been considered for that
}

// newChildFormat returns the lazy.Format of the children in a document of the given size. Its text begins empty.
func newChildFormat(size, maxBody int) *lazy.Format {
	parse := func(v lazy.Value) any {
		child, _ := scan.ParseExact(v.Text()) // it is valid
		return child
	}
	return &lazy.Format{Document: lazy.NewDocument(make([]byte, 0, size), maxBody), Parse: parse, Encode: lazy.Value.Text}
}

// addChild adds the element that began at the offset from, and has just been read.
func (r *xmlReader) addChild(c *xmlChildren, child xmlNode, from int64) error {
	to := r.decoder.InputOffset()
	child.isSmall = to-from < lazy.LargeSize
	if n := len(c.nodes); n > 0 && *c.nodes[n-1].xmlName == *child.xmlName {
		child.xmlName = c.nodes[n-1].xmlName
	}
	c.nodes = append(c.nodes, child)
	if r.format == nil || to-c.from < lazy.LargeSize {
		return nil
	}
	for ; c.visited < len(c.nodes); c.visited++ {
		n := &c.nodes[c.visited]
		if _, isObject := n.value.(map[string]any); isObject && n.isSmall {
			r.encoded, _ = scan.Append(r.encoded[:0], n.value) // it has only text
			if v, ok := r.format.Add(r.encoded); ok {
				n.value = v
			}
		}
	}
	return r.format.Document.CheckLength(len(c.nodes))
}
