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

// decodeText converts a body from the charset of its content type, if that is known, and removes a byte order mark.
func decodeText(body []byte, contentType string) []byte {
	body, marked := bytes.CutPrefix(body, []byte(byteOrderMark))
	if _, name := charset.Lookup(findCharset(contentType)); !marked && name != "" && name != "utf-8" {
		if converted, err := convertCharset(body, name); err == nil {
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

var xmlEncoding = regexp.MustCompile(`^\s*<\?xml\s[^>]*?encoding\s*=\s*["']([^"']+)`)

// decodeXML converts a document to UTF-8. Contrary to RFC 7303, its declaration has precedence over the content type,
// whose charset is often just the web server's default. Invalid UTF-8 is left for the parser to report.
func decodeXML(body []byte, contentType string) ([]byte, error) {
	switch start := string(body[:min(len(body), 2)]); {
	case bytes.HasPrefix(body, []byte(byteOrderMark)):
		return body[len(byteOrderMark):], nil
	case start == "\xfe\xff", strings.HasPrefix(start, "\x00"):
		return convertCharset(body, "utf-16be")
	case start == "\xff\xfe", strings.HasSuffix(start, "\x00"):
		return convertCharset(body, "utf-16le")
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
	hasUTF8 := bytes.ContainsFunc(body, func(r rune) bool { return r >= utf8.RuneSelf && r != utf8.RuneError })
	switch valid := utf8.Valid(body); {
	case saysUTF8 && hasUTF8 && valid:
	case other != "":
		return convertCharset(body, other)
	case !saysUTF8 && !hasUTF8 && !valid:
		return convertCharset(body, "windows-1252")
	}
	return body, nil
}
