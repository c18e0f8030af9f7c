package text

import (
	"fmt"
	"strings"
	"unicode"
	"unicode/utf16"
	"unicode/utf8"
)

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
