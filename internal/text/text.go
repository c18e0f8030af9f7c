// Package text reads text as people save it. What users write comes in by it: specs, events, lines to publish, env
// files, secrets, certificates.
//
//	UTF-8, with a byte order mark or without           ─┐
//	UTF-16 with one, as PowerShell and Notepad write it ─┴─▶ UTF-8 without
//
// Nothing is guessed. What says by its mark how it is to be read is read so; what doesn't, and is not UTF-8, is refused
// with what it seems to be.
package text

import (
	"bytes"
	"fmt"
	"strings"
	"unicode"
	"unicode/utf16"
	"unicode/utf8"

	"golang.org/x/text/encoding"
	utf "golang.org/x/text/encoding/unicode"
)

// The marks with which files begin.
var (
	bomUTF8     = []byte("\xef\xbb\xbf")
	bomUTF16LE  = []byte("\xff\xfe")
	bomUTF16BE  = []byte("\xfe\xff")
	bomUTF32LE  = []byte("\xff\xfe\x00\x00")
	bomUTF32BE  = []byte("\x00\x00\xfe\xff")
	replacement = []byte("\ufffd")
)

// Error says why something is not taken for text. It completes a sentence about what was read: "the spec is …".
type Error struct {
	At      int // in bytes, where that begins which can't be read
	Problem string
}

func (e *Error) Error() string { return e.Problem }

// UTF8 returns text as UTF-8 without a byte order mark: b itself, or a part of it, if it is that. An error is an
// *Error.
func UTF8(b []byte) ([]byte, error) {
	if from := encodingFromBOM(b); from != nil {
		return decodeUTF16(b, from)
	}
	b = bytes.TrimPrefix(b, bomUTF8)
	switch zero := bytes.IndexByte(b, 0); {
	case bytes.HasPrefix(b, bomUTF32LE), bytes.HasPrefix(b, bomUTF32BE):
		return nil, &Error{0, "is in UTF-32; save it as UTF-8"}
	case zero >= 0 && zero < 4 && bytes.Count(b, []byte{0}) >= len(b)/3:
		return nil, &Error{0, "seems to be in UTF-16 without a byte order mark; save it as UTF-8"}
	case !utf8.Valid(b):
		at := invalidAt(b)
		return nil, &Error{at, fmt.Sprintf("is not valid UTF-8: byte %d is 0x%02x, as in files of a Windows code page; save it as UTF-8", at+1, b[at])}
	}
	return b, nil
}

// OrBytes is UTF8 for what may be something else than text, which it returns as it is.
func OrBytes(b []byte) []byte {
	if clean, err := UTF8(b); err == nil {
		return clean
	}
	return b
}

// IsUTF16 tells whether text says of itself that it is in UTF-16.
func IsUTF16(b []byte) bool { return encodingFromBOM(b) != nil }

// encodingFromBOM returns the encoding that the beginning of a text names, nil for UTF-8 and whatever names none.
func encodingFromBOM(b []byte) encoding.Encoding {
	switch {
	case bytes.HasPrefix(b, bomUTF32LE):
		return nil
	case bytes.HasPrefix(b, bomUTF16LE):
		return utf.UTF16(utf.LittleEndian, utf.ExpectBOM)
	case bytes.HasPrefix(b, bomUTF16BE):
		return utf.UTF16(utf.BigEndian, utf.ExpectBOM)
	}
	return nil
}

// decodeUTF16 reads what begins with a mark of UTF-16, as other files may by chance: what comes of those is no text.
func decodeUTF16(b []byte, from encoding.Encoding) ([]byte, error) {
	clean, err := from.NewDecoder().Bytes(b)
	if err != nil || len(b)%2 != 0 || bytes.Contains(clean, replacement) || bytes.ContainsFunc(clean, isNonText) {
		return nil, &Error{0, "begins as a file in UTF-16 does, and is not valid UTF-16; save it as UTF-8"}
	}
	return clean, nil
}

// isNonText tells of a character that no text has: a control character, or one that Unicode has not assigned.
func isNonText(r rune) bool {
	return !unicode.IsGraphic(r) && !unicode.IsSpace(r) && !unicode.Is(unicode.Cf, r)
}

// invalidAt is the offset of the first byte that is not part of a valid UTF-8 sequence.
func invalidAt(b []byte) int {
	for i := 0; i < len(b); {
		r, n := utf8.DecodeRune(b[i:])
		if r == utf8.RuneError && n <= 1 {
			return i
		}
		i += n
	}
	return len(b)
}

// SplitList returns the items of a comma-separated list, without surrounding white space and without empty items.
func SplitList(s string) (items []string) {
	for item := range strings.SplitSeq(s, ",") {
		if item = strings.TrimSpace(item); item != "" {
			items = append(items, item)
		}
	}
	return items
}

// Visible returns a text with an escape, as JSON has them, in the place of each character that would do something to a
// terminal or can't be seen: line breaks, colours, changes of direction. Those in keep stay. In JSON, where such
// characters are only in strings, it changes nothing but how they are written. Invalid UTF-8 becomes U+FFFD.
func Visible(s string, keep ...rune) string {
	hidden := func(r rune) bool {
		for _, k := range keep {
			if r == k {
				return false
			}
		}
		return !unicode.IsPrint(r)
	}
	if utf8.ValidString(s) && !strings.ContainsFunc(s, hidden) {
		return s
	}
	var b strings.Builder
	for _, r := range s {
		if !hidden(r) {
			b.WriteRune(r)
			continue
		}
		for _, half := range utf16.AppendRune(nil, r) {
			fmt.Fprintf(&b, `\u%04x`, half)
		}
	}
	return b.String()
}
