package httppoll

import (
	"bytes"
	"encoding/xml"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// The limits of entities. Without them, ten entities that each name the next ten times would expand to gigabytes.
const (
	maxEntityBytes = 1 << 20 // of all expansions together; a larger document may add its own size
	maxEntityDepth = 16
)

var (
	xmlVersion = regexp.MustCompile(`^\s*<\?xml\s[^>]*?version\s*=\s*["'](1\.[1-9])["']`)
	// entityDeclaration matches the declaration of an internal entity, or else a quoted text, in order to skip it.
	entityDeclaration = regexp.MustCompile(`<!ENTITY\s+([^\s%#]+)\s+("[^"]*"|'[^']*')|"[^"]*"|'[^']*'`)
	// entityEscaper makes an entity's text valid in an attribute. It also resolves &#38;, as a declaration does.
	entityEscaper = strings.NewReplacer(`"`, "&quot;", "'", "&apos;", "&#38;", "&", "&#x26;", "&")
)

// isForbidden reports whether r is a control character or another that XML 1.0 forbids.
func isForbidden(r rune) bool {
	return r < ' ' && r != '\t' && r != '\n' && r != '\r' || r == 0xfffe || r == 0xffff
}

// repairXML rewrites a document in UTF-8 for encoding/xml. It drops forbidden characters, declares version 1.0, and
// expands the document's own entities unless keepEntities is set. doc is not modified.
func repairXML(doc []byte, keepEntities bool) ([]byte, error) {
	doc = dropForbidden(doc)
	if at := xmlVersion.FindSubmatchIndex(doc); at != nil {
		doc = slices.Concat(doc[:at[2]], []byte("1.0"), doc[at[3]:])
	}
	x, start := expander{budget: max(maxEntityBytes, len(doc))}, 0
	if !keepEntities && bytes.Contains(doc, []byte("<!ENTITY")) {
		x.entities, start = readEntities(doc)
	}
	if len(x.entities) == 0 && !bytes.Contains(doc, []byte("&#")) {
		return doc, nil
	}
	x.out = append(make([]byte, 0, len(doc)), doc[:start]...)
	err := x.expandText(doc[start:], 0)
	return x.out, err
}

// dropForbidden returns doc without forbidden characters. Unlike bytes.Map, it leaves invalid UTF-8 as it is.
func dropForbidden(doc []byte) []byte {
	isControl := func(c byte) bool { return isForbidden(rune(c)) } // decoding each character would take several times longer
	if !slices.ContainsFunc(doc, isControl) && !bytes.Contains(doc, []byte("\ufffe")) && !bytes.Contains(doc, []byte("\uffff")) {
		return doc
	}
	kept := make([]byte, 0, len(doc))
	for part := range bytes.FieldsFuncSeq(doc, isForbidden) {
		kept = append(kept, part...)
	}
	return kept
}

// readEntities returns the internal entities that a document's DOCTYPE declares, and the offset after the DOCTYPE.
func readEntities(doc []byte) (entities map[string][]byte, end int) {
	for decoder := newXMLDecoder(doc); ; {
		token, _ := decoder.RawToken() // readXML reports the error
		switch token := token.(type) {
		case nil, xml.StartElement:
			return nil, 0
		case xml.Directive:
			entities = map[string][]byte{}
			for _, match := range slices.Backward(entityDeclaration.FindAllStringSubmatch(string(token), -1)) { // the first counts
				name, value := match[1], match[2]
				if slices.Contains([]string{"", "amp", "lt", "gt", "quot", "apos"}, name) {
					continue
				}
				if value = value[1 : len(value)-1]; !strings.Contains(value, "<") {
					value = entityEscaper.Replace(value)
				}
				entities[name] = []byte(value)
			}
			return entities, int(decoder.InputOffset())
		}
	}
}

// expander replaces references to entities, and drops those to forbidden characters.
type expander struct {
	entities map[string][]byte
	budget   int // bytes that entities may still add
	out      []byte
}

// expandText appends text to x.out. depth is the number of entities that text is inside.
func (x *expander) expandText(text []byte, depth int) error {
	for len(text) > 0 {
		length, name := scanReference(text)
		value, isDeclared := x.entities[string(name)]
		switch x.budget -= len(value); {
		case x.budget < 0:
			return fmt.Errorf("entities such as &%.50s; expand to more than %d MiB", name, maxEntityBytes>>20)
		case isDeclared && depth == maxEntityDepth:
			return fmt.Errorf("the entity &%.50s; contains itself, or is nested more than %d deep", name, maxEntityDepth)
		case isDeclared:
			if err := x.expandText(value, depth+1); err != nil {
				return err
			}
		case !namesForbidden(name):
			x.out = append(x.out, text[:length]...)
		}
		text = text[length:]
	}
	return nil
}

// literalSections are the starts and ends of the parts of a document in which & has no meaning.
var literalSections = [][2][]byte{{[]byte("<![CDATA["), []byte("]]>")}, {[]byte("<!--"), []byte("-->")}, {[]byte("<?"), []byte("?>")}}

// scanReference returns the length and name of the reference that text starts with. If there is none, it returns the
// number of bytes to skip, and nil.
func scanReference(text []byte) (length int, name []byte) {
	for _, section := range literalSections {
		if inside, found := bytes.CutPrefix(text, section[0]); found {
			_, rest, _ := bytes.Cut(inside, section[1])
			return len(text) - len(rest), nil
		}
	}
	for length = 1; length < len(text) && text[length] != '<' && text[length] != '&'; length++ {
		if text[length] == ';' && text[0] == '&' {
			return length + 1, text[1:length]
		}
	}
	return length, nil
}

// namesForbidden reports whether the name of a reference, such as #8 or #x1B, is that of a forbidden character.
func namesForbidden(name []byte) bool {
	digits, isNumber := bytes.CutPrefix(name, []byte("#"))
	if !isNumber {
		return false
	}
	base := 10
	if hex, isHex := bytes.CutPrefix(digits, []byte("x")); isHex {
		digits, base = hex, 16
	}
	code, err := strconv.ParseUint(string(digits), base, 16)
	return err == nil && isForbidden(rune(code))
}
