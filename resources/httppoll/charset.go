package httppoll

import (
	"bytes"
	"fmt"
	"mime"
	"regexp"
	"strings"
	"unicode/utf8"

	"golang.org/x/net/html/charset"
)

const byteOrderMark = "\ufeff"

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
	encoding, _ := charset.Lookup(label)
	if encoding == nil {
		return nil, fmt.Errorf("decode the body: the encoding %.50q is unknown", label)
	}
	body, err := encoding.NewDecoder().Bytes(body)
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

// decodeCSV converts a table to UTF-8. One that has no UTF-8 and names no other charset is read as Windows-1252, which
// Excel writes. A mixture is returned unchanged, with an error.
func decodeCSV(body []byte, contentType string) ([]byte, error) {
	if label := detectUTF16(body); label != "" {
		return convertCharset(body, label)
	}
	doc := decodeText(body, dropWrongCharset(body, contentType))
	switch {
	case utf8.Valid(doc):
		return doc, nil
	case !bytes.ContainsFunc(doc, provesUTF8):
		return convertCharset(doc, "windows-1252")
	}
	line := 1 + bytes.Count(doc[:bytes.IndexRune(doc, utf8.RuneError)], []byte("\n"))
	return doc, fmt.Errorf("line %d is not UTF-8, though other text is; the server must name the charset in Content-Type", line)
}

var xmlEncoding = regexp.MustCompile(`^\s*<\?xml\s[^>]*?encoding\s*=\s*["']([^"']+)`)

// decodeXML converts a document to UTF-8. Contrary to RFC 7303, its declaration has precedence over the content type,
// whose charset is often just the web server's default. Invalid UTF-8 is left for the parser to report.
func decodeXML(body []byte, contentType string) ([]byte, error) {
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
		return convertCharset(body, other)
	case !saysUTF8 && !hasUTF8 && !valid:
		return convertCharset(body, "windows-1252")
	}
	return body, nil
}
