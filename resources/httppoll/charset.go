package httppoll

import (
	"bytes"
	"fmt"
	"mime"
	"regexp"
	"strings"
	"unicode/utf8"

	"golang.org/x/net/html/charset"
	"golang.org/x/text/encoding"
	"golang.org/x/text/encoding/ianaindex"

	"github.com/drm-cluster/drm/internal/base/text"
	"github.com/drm-cluster/drm/internal/specs"
)

const byteOrderMark = "\ufeff"

// charsetField is the field "charset": the label of the encoding of all responses, or "" if that is to be detected.
type charsetField string

func (c charsetField) check() error {
	return specs.WrongIf(c != "" && findEncoding(string(c)) == nil, "charset",
		fmt.Sprintf(`is %.50q, which is unknown; write a name such as "windows-1250", "shift_jis" or "utf-8"`, c))
}

// findEncoding returns the encoding that browsers know by a label, or else the IANA does, such as cp850; or nil.
func findEncoding(label string) encoding.Encoding {
	if found, name := charset.Lookup(label); found != nil && name != "replacement" {
		return found
	}
	found, _ := ianaindex.IANA.Encoding(label) // nil after an error
	return found
}

// convertBody returns body in UTF-8. c is not empty. Only a byte order mark overrides it.
func (c charsetField) convertBody(body []byte, g *guesses) ([]byte, error) {
	label := string(c)
	if bytes.HasPrefix(body, []byte(byteOrderMark)) {
		label = "utf-8"
	} else if text.IsUTF16(body) {
		label = detectUTF16(body)
	}
	return g.convertNamed(body, label)
}

// convertNamed is convertCharset with a warning of bytes that the charset doesn't have.
func (g *guesses) convertNamed(body []byte, label string) ([]byte, error) {
	doc, err := convertCharset(body, label)
	if line := findInvalidLine(doc); line > 0 {
		*g = append(*g, guess{"charset", fmt.Sprintf("line %d is not valid in %s, so it has \ufffd in place of some bytes", line, label), true})
	}
	return doc, err
}

// convertUnnamed converts a body that is not UTF-8 and names no charset from Windows-1252, which Excel writes in
// western Europe and America. Any bytes are valid in it.
func (g *guesses) convertUnnamed(body []byte) ([]byte, error) {
	*g = append(*g, guess{"charset", `the body is not UTF-8, so windows-1252 is a guess; set charset to that, or to another such as "windows-1250"`, true})
	return convertCharset(body, "windows-1252")
}

// findInvalidLine returns the number of the first line with invalid UTF-8 or a replacement character, or 0.
func findInvalidLine(doc []byte) int {
	if at := bytes.IndexRune(doc, utf8.RuneError); at >= 0 {
		return 1 + bytes.Count(doc[:at], []byte("\n"))
	}
	return 0
}

// decodeJSON converts JSON, or any text that is not parsed, to UTF-8 if its charset is known.
func (c charsetField) decodeJSON(body []byte, contentType string, g *guesses) []byte {
	if c != "" {
		if doc, err := c.convertBody(body, g); err == nil {
			return doc
		}
	}
	believed := dropWrongCharset(body, contentType)
	if believed != contentType {
		g.add("charset", "utf-8, although Content-Type names %s", findCharset(contentType))
	}
	return decodeText(body, believed)
}

// dropWrongCharset returns contentType, or "" if it names another charset for a body in UTF-8. Such a charset is the web
// server's default. UTF-16 and ISO-2022-JP can be valid UTF-8 too, but then have the bytes NUL or ESC.
func dropWrongCharset(body []byte, contentType string) string {
	if namesOtherCharset(contentType) && utf8.Valid(body) && !bytes.ContainsAny(body, "\x00\x1b") {
		return ""
	}
	return contentType
}

// namesOtherCharset reports whether a content type names a known charset other than UTF-8.
func namesOtherCharset(contentType string) bool {
	_, name := charset.Lookup(findCharset(contentType))
	return name != "" && name != "utf-8"
}

// decodeText converts a body from the charset of its content type, if that is known, and removes a byte order mark.
func decodeText(body []byte, contentType string) []byte {
	body, marked := bytes.CutPrefix(body, []byte(byteOrderMark))
	if !marked && namesOtherCharset(contentType) {
		if converted, err := convertCharset(body, findCharset(contentType)); err == nil {
			return converted
		}
	}
	return body
}

// findCharset returns the charset parameter of a content type, or "".
func findCharset(contentType string) string {
	_, params, _ := mime.ParseMediaType(contentType) // a malformed one names no charset
	return params["charset"]
}

// convertCharset returns body in UTF-8, without a byte order mark.
func convertCharset(body []byte, label string) ([]byte, error) {
	from := findEncoding(label)
	if from == nil {
		return nil, fmt.Errorf("decode the body: the encoding %.50q is unknown; set charset", label)
	}
	body, err := from.NewDecoder().Bytes(body)
	return bytes.TrimPrefix(body, []byte(byteOrderMark)), err
}

// detectUTF16 returns the label of UTF-16 that starts with a byte order mark or a Latin letter, or "" for another body.
func detectUTF16(body []byte) string {
	switch start := string(body[:min(len(body), 2)]); {
	case start == "\xfe\xff", strings.HasPrefix(start, "\x00"):
		return "utf-16be"
	case start == "\xff\xfe", strings.HasSuffix(start, "\x00"):
		return "utf-16le"
	}
	return ""
}

// isMultibyte reports whether r was decoded from several bytes of valid UTF-8.
func isMultibyte(r rune) bool { return r >= utf8.RuneSelf && r != utf8.RuneError }

// provesUTF8 is isMultibyte without the rare characters that Windows-1252 forms by accident, as with É® or ß“.
func provesUTF8(r rune) bool {
	return isMultibyte(r) && (r < 0x180 || r >= 0x370 && r < 0x700 || r >= 0x800)
}

// decodeCSV converts a table to UTF-8. If the charset is unknown and parts look like UTF-8, as happens in Shift_JIS and
// in a mixture, it returns the table unchanged, with an error.
func (c charsetField) decodeCSV(body []byte, contentType string, g *guesses) ([]byte, error) {
	doc, isMarked := bytes.CutPrefix(body, []byte(byteOrderMark))
	switch utf16 := detectUTF16(body); {
	case c != "":
		return c.convertBody(body, g)
	case utf16 != "":
		g.add("charset", "%s", utf16)
		return convertCharset(body, utf16)
	case !isMarked && namesOtherCharset(dropWrongCharset(body, contentType)):
		g.add("charset", "%s, as Content-Type says", findCharset(contentType))
		return g.convertNamed(body, findCharset(contentType))
	case utf8.Valid(doc):
		g.add("charset", "utf-8")
		return doc, nil
	case !bytes.ContainsFunc(doc, provesUTF8):
		return g.convertUnnamed(doc)
	}
	return doc, fmt.Errorf(`line %d is not UTF-8; set charset to the file's encoding, such as "shift_jis", or to "utf-8" to replace invalid bytes`, findInvalidLine(doc))
}

var xmlEncoding = regexp.MustCompile(`^\s*<\?xml\s[^>]*?encoding\s*=\s*["']([^"']+)`)

// decodeXML converts a document to UTF-8. Contrary to RFC 7303, its declaration has precedence over the content type,
// whose charset is often just the web server's default. Invalid UTF-8 is left for the parser to report.
func (c charsetField) decodeXML(body []byte, contentType string, g *guesses) ([]byte, error) {
	if c != "" {
		return c.convertBody(body, g)
	}
	if doc, marked := bytes.CutPrefix(body, []byte(byteOrderMark)); marked {
		return doc, nil
	}
	if label := detectUTF16(body); label != "" {
		return convertCharset(body, label)
	}
	_, label := charset.Lookup(findCharset(contentType))
	labels := []string{label}
	if match := xmlEncoding.FindSubmatch(body); match != nil {
		labels = append(labels, string(match[1]))
	}
	saysUTF8, other := false, ""
	for _, label := range labels {
		if _, name := charset.Lookup(label); strings.HasPrefix(name, "utf-") { // .NET declares UTF-16 and sends UTF-8
			saysUTF8 = true
		} else if label != "" {
			other = label
		}
	}
	hasUTF8 := bytes.ContainsFunc(body, isMultibyte)
	switch valid := utf8.Valid(body); {
	case saysUTF8 && hasUTF8 && valid:
	case other != "":
		g.add("charset", "%.50s, as the response says", other)
		return convertCharset(body, other)
	case !saysUTF8 && !hasUTF8 && !valid:
		return g.convertUnnamed(body)
	}
	return body, nil
}
