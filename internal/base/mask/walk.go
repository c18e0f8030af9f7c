package mask

import (
	"bytes"
	"encoding/json"
	"slices"
	"strconv"
	"strings"

	"github.com/drm-cluster/drm/internal/base/scan"
)

// place is the position of a value in a JSON document. The zero place is the whole document.
type place struct {
	parent  *place
	name    string // of the member; empty for an element of a list
	index   int    // in the list
	offset  int    // of the value in the document
	secrecy secrecy
	label   secrecy // of the next value inside this one, as in {"name": "password", "value": …} and ["--password", …]
}

// enterMember returns the place of a member of the object at p.
func (p *place) enterMember(name string) *place {
	member := &place{parent: p, name: name, index: -1}
	switch isAuth := p.name == "auth" && p.parent.secrecy != secret; {
	case isAuth && slices.Contains(authSettings, name):
	case p.secrecy >= likely:
		member.secrecy = max(p.secrecy, classifyName(name))
	case strings.EqualFold(name, "value"):
		member.secrecy = p.label
	default:
		member.secrecy = classifyName(name)
	}
	return member
}

// enterElement returns the place of an element of the list at p.
func (p *place) enterElement(index int) *place {
	element := &place{parent: p, index: index, secrecy: max(p.secrecy, p.label)}
	p.label = harmless
	return element
}

// noteLabel records the string at p if it is the name of a following value.
func (p *place) noteLabel(text string) {
	isFlag := p.index >= 0 && strings.HasPrefix(text, "-") && !strings.Contains(text, "=")
	if p.parent != nil && (isFlag || strings.EqualFold(p.name, "name") || strings.EqualFold(p.name, "key")) {
		p.parent.label = classifyName(text)
	}
}

// maxPathBytes limits the length of a path, because the paths of all values would grow with the square of a document.
const maxPathBytes = 200

// formatPath returns the path of p, such as "subscribe[0].key". It shortens a long one from the left.
func (p *place) formatPath() string {
	path := ""
	for ; p.parent != nil && len(path) <= maxPathBytes; p = p.parent {
		if p.index >= 0 {
			path = "[" + strconv.Itoa(p.index) + "]" + path
		} else {
			path = "." + p.name + path
		}
	}
	if len(path) > maxPathBytes {
		return "…" + strings.ToValidUTF8(path[len(path)-maxPathBytes:], "")
	}
	return strings.TrimPrefix(path, ".")
}

// rewriteJSON calls rewrite for every value of the valid JSON in doc, innermost first. It returns doc with each value
// for which rewrite returns a replacement replaced, and all other bytes unchanged. rewrite must not replace a value
// that contains a replaced one.
func rewriteJSON(doc []byte, root *place, rewrite func(at *place, value []byte) (replacement []byte)) []byte {
	var out []byte
	copied := 0 // out stands for doc[:copied]
	var walk func(at *place, start int) (end int)
	walk = func(at *place, start int) (end int) {
		switch at.offset = start; doc[start] {
		case '"':
			end = scan.AfterText(doc, start+1)
		case '{', '[':
			end = scan.AfterSpace(doc, start+1)
			for index := 0; doc[end] != '}' && doc[end] != ']'; index++ {
				if doc[start] == '{' {
					end = walk(at.enterMember(decodeString(doc[end:scan.AfterText(doc, end+1)])), scan.AfterName(doc, end))
				} else {
					end = walk(at.enterElement(index), end)
				}
				if end = scan.AfterSpace(doc, end); doc[end] == ',' {
					end = scan.AfterSpace(doc, end+1)
				}
			}
			end++
		default:
			if end = start + bytes.IndexAny(doc[start:], ",}] \t\r\n"); end < start {
				end = len(doc)
			}
		}
		if replacement := rewrite(at, doc[start:end]); replacement != nil {
			out, copied = append(append(out, doc[copied:start]...), replacement...), end
		}
		return end
	}
	if walk(root, scan.AfterSpace(doc, 0)); out == nil {
		return doc
	}
	return append(out, doc[copied:]...)
}

// decodeString returns the value of a valid JSON string.
func decodeString(literal []byte) string {
	text, plain := scan.Text(literal)
	if !plain {
		_ = json.Unmarshal(literal, &text) // it is valid
	}
	return text
}
