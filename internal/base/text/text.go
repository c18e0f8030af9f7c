// Package text decodes text files in the encodings that editors save. All user input goes through it: specs, events,
// lines to publish, env files, secrets and certificates.
//
//	UTF-8, with or without a byte order mark (BOM)     ─┐
//	UTF-16 with a BOM, as PowerShell and Notepad write ─┴─▶ UTF-8 without a BOM
//
// The package never guesses. Text without a BOM must be valid UTF-8; otherwise the error names the likely encoding.
package text

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"unicode"
	"unicode/utf16"
	"unicode/utf8"

	"golang.org/x/text/encoding"
	utf "golang.org/x/text/encoding/unicode"
)

// The byte order marks, and the replacement character that a decoder emits for invalid input.
var (
	bomUTF8     = []byte("\xef\xbb\xbf")
	bomUTF16LE  = []byte("\xff\xfe")
	bomUTF16BE  = []byte("\xfe\xff")
	bomUTF32LE  = []byte("\xff\xfe\x00\x00")
	bomUTF32BE  = []byte("\x00\x00\xfe\xff")
	replacement = []byte("\ufffd")
)

// Error describes why input is not valid text. Its message is the predicate of a sentence, such as "is in UTF-32", and
// the caller adds the subject.
type Error struct {
	At      int // the byte offset of the invalid input
	Problem string
}

func (e *Error) Error() string { return e.Problem }

// UTF8 returns b as UTF-8 without a byte order mark. If b is UTF-8 already, the result shares its memory. An error is
// an *Error.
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

// OrBytes is like UTF8, but returns input that is not valid text unchanged.
func OrBytes(b []byte) []byte {
	if clean, err := UTF8(b); err == nil {
		return clean
	}
	return b
}

// IsUTF16 reports whether b begins with a UTF-16 byte order mark.
func IsUTF16(b []byte) bool { return encodingFromBOM(b) != nil }

// encodingFromBOM returns the UTF-16 encoding that b's byte order mark names, or nil for any other input.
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

// decodeUTF16 converts b to UTF-8. It rejects a result that is not text, because a binary file may begin with the bytes
// of a UTF-16 BOM by chance.
func decodeUTF16(b []byte, from encoding.Encoding) ([]byte, error) {
	clean, err := from.NewDecoder().Bytes(b)
	if err != nil || len(b)%2 != 0 || bytes.Contains(clean, replacement) || bytes.ContainsFunc(clean, isNonText) {
		return nil, &Error{0, "begins with a UTF-16 byte order mark, but is not valid UTF-16; save it as UTF-8"}
	}
	return clean, nil
}

// isNonText reports whether r is a control character or is unassigned in Unicode.
func isNonText(r rune) bool {
	return !unicode.IsGraphic(r) && !unicode.IsSpace(r) && !unicode.Is(unicode.Cf, r)
}

// invalidAt returns the offset of the first byte that is not part of a valid UTF-8 sequence.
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

// EscapeControls replaces each non-printable character of s, except those in keep, with a JSON escape, so that line
// breaks, colour codes and bidirectional overrides can't affect a terminal. JSON input stays equivalent, if such
// characters are only in its strings. Invalid UTF-8 becomes U+FFFD.
func EscapeControls(s string, keep ...rune) string {
	hidden := func(r rune) bool {
		if slices.Contains(keep, r) {
			return false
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
