package httppoll

import (
	"bytes"

	"golang.org/x/net/html/charset"
)

// hashVersion is the version of the rules by which ids and hashes are made. A record without it was written by a
// release that ignored XML namespaces, guessed encodings as for HTML, and hashed all bodies as JSON or as bytes. The
// next complete poll recognises such ids and hashes too, and replaces them.
const hashVersion = 2

// legacySpec returns the spec with the earlier rules for hashes.
func (s *spec) legacySpec() *spec {
	legacy := *s
	legacy.Format = formatJSON
	return &legacy
}

// legacyIDs returns the earlier ids of the items of an XML page, or nil if the page didn't have the same items then.
func (s *spec) legacyIDs(p *page) (ids []string) {
	body := p.source.Body
	doc, err := decodeXML(body, "")
	if !bytes.Contains(body[:min(len(body), 100)], []byte("encoding=")) {
		_, label, _ := charset.DetermineEncoding(body, p.source.Header.Get("Content-Type"))
		doc, err = convertCharset(body, label)
	}
	old := &page{pageEnv: p.pageEnv}
	if err == nil {
		old.Data, err = readXML(doc, groupByLocalName)
	}
	if err == nil {
		old.Items, err = s.listXML(old)
	}
	if err != nil || len(old.Items) != len(p.Items) || s.legacySpec().identifyItems(old) != nil {
		return nil
	}
	return old.ids
}

// groupByLocalName is the earlier form of groupByNamespace, which ignored namespaces.
func groupByLocalName(nodes []xmlNode, _ string) map[string]any {
	members := map[string]any{}
	for _, n := range nodes {
		if n.marker != "" {
			members[n.marker+n.name] = n.value
		} else {
			addMember(members, n.name, n.value)
		}
	}
	return members
}
