package httppoll

import (
	"bytes"
	"cmp"
	"fmt"
	"mime"
	"regexp"
	"strings"
	"unicode/utf8"

	"golang.org/x/text/encoding"
	"golang.org/x/text/encoding/htmlindex"
	"golang.org/x/text/encoding/ianaindex"
	"golang.org/x/text/encoding/unicode"
)

const byteOrderMark = "\ufeff"

// adviceCharset is the remedy for a body that is not valid in its charset.
const adviceCharset = `set charset to its encoding, such as "windows-1252" (western Europe), "windows-1250" (central Europe), ` +
	`"windows-1251" (Cyrillic), "shift_jis", "utf-16le" or "utf-8"`

var xmlEncoding = regexp.MustCompile(`^\s*<\?xml\s[^>]*?encoding\s*=\s*["']([^"']+)`)

// decodeBody returns a body in UTF-8, without a byte order mark. Its charset is the spec's, else the mark's, else the
// content type's, else the XML declaration's, and otherwise UTF-8. But servers label UTF-8 with their default, so a body
// that is valid UTF-8 is read as such, unless it has no mark and the spec names another charset. After an error, the
// text is only good for messages.
func (s *spec) decodeBody(body []byte, contentType string) ([]byte, error) {
	marked, body := cutMark(body)
	// UTF-16 and ISO-2022-JP can be valid UTF-8 too, but then have the bytes NUL or ESC.
	if cmp.Or(marked, s.Charset, "utf-8") == "utf-8" && utf8.Valid(body) && bytes.IndexByte(body, 0) < 0 && bytes.IndexByte(body, '\x1b') < 0 {
		return body, nil
	}
	declared := s.declaredCharset(body)
	_, params, _ := mime.ParseMediaType(contentType) // a malformed one names no charset
	label := cmp.Or(s.Charset, marked, params["charset"], declared, "utf-8")
	if isUTF16(label) && isUTF16(marked) { // "utf-16" leaves the byte order to the mark
		label = marked
	}
	doc, err := convertCharset(body, label)
	switch {
	case isUTF16(marked) && label != marked, bytes.IndexByte(doc[:min(len(doc), 2)], 0) >= 0: // UTF-16 may be valid in label by chance
		err = fmt.Errorf("the body is not in %.50q, but seems to be UTF-16 or binary; %s", label, adviceCharset)
	case isUTF16(label) && s.Charset+marked == "" && bytes.IndexByte(body, 0) < 0: // in UTF-16, each ASCII character has a NUL
		err = fmt.Errorf("the body is not in %.50q, although the response says so; %s", label, adviceCharset)
	case err == nil && s.Charset+marked == "" && declared != "" && !strings.EqualFold(declared, label) && !isUTF16(declared):
		if other, invalid := convertCharset(body, declared); invalid == nil && !bytes.Equal(other, doc) {
			err = fmt.Errorf("the response's Content-Type names %.50q, but the XML declaration %.50q; %s", label, declared, adviceCharset)
		}
	}
	return doc, err
}

// convertCharset returns body in UTF-8, and an error if it is not valid in the charset. UTF-8 is not copied.
func convertCharset(body []byte, label string) (doc []byte, err error) {
	from, doc, isValid := findEncoding(label), body, false
	switch from {
	case nil:
		return doc, fmt.Errorf("the body's charset %.50q is unknown; %s", label, adviceCharset)
	case unicode.UTF8:
		isValid = utf8.Valid(doc)
	default:
		doc, _ = from.NewDecoder().Bytes(body) // it puts U+FFFD in place of invalid bytes, and doesn't fail
		if isValid = !bytes.Contains(doc, []byte("\ufffd")); !isValid {
			again, _ := from.NewEncoder().Bytes(doc) // only a U+FFFD that the body really has gives the same bytes
			isValid = bytes.Equal(again, body)
		}
	}
	if !isValid {
		line := 1 + bytes.Count(doc[:bytes.IndexRune(doc, utf8.RuneError)], []byte("\n"))
		err = fmt.Errorf("line %d of the body is not valid in %.50q; %s", line, label, adviceCharset)
	}
	return doc, err
}

// cutMark returns the charset that a byte order mark at the start of body names, or "", and body without the mark.
func cutMark(body []byte) (label string, rest []byte) {
	for _, m := range [...]struct{ mark, label string }{{byteOrderMark, "utf-8"}, {"\xff\xfe", "utf-16le"}, {"\xfe\xff", "utf-16be"}} {
		if rest, found := bytes.CutPrefix(body, []byte(m.mark)); found {
			return m.label, rest
		}
	}
	return "", body
}

// declaredCharset returns the charset in the XML declaration of body, or "" if there is none or the format is another.
func (s *spec) declaredCharset(body []byte) string {
	if s.Format == formatXML {
		if match := xmlEncoding.FindSubmatch(body); match != nil {
			return string(match[1])
		}
	}
	return ""
}

// findEncoding returns the encoding that browsers know by a label, or else the IANA does, such as cp850; or nil.
func findEncoding(label string) encoding.Encoding {
	found, err := htmlindex.Get(label)
	if err != nil || found == encoding.Replacement {
		found, _ = ianaindex.IANA.Encoding(label) // nil after an error
	}
	return found
}

// isUTF16 reports whether label is one of the names of UTF-16, such as "utf-16be" or "ucs-2".
func isUTF16(label string) bool {
	found, _ := htmlindex.Get(label)
	name, _ := htmlindex.Name(found)
	return strings.HasPrefix(name, "utf-16")
}
