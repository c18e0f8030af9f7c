package httppoll

import "strings"

// maxAttributes limits the attributes of one element. One may take 2 bytes in the document, and 300 while it is read.
const maxAttributes = 10_000

// hasTooManyAttributes reports whether text begins with a start tag that exceeds maxAttributes. A decoder can't tell
// before it has all of them in memory. A lenient one takes names without values, so both are counted.
func hasTooManyAttributes(text []byte) bool {
	if len(text) < 2*maxAttributes || text[0] != '<' || strings.IndexByte("!?/", text[1]) >= 0 {
		return false
	}
	var quote byte
	names, values, isBetween := 0, 0, false
	for _, c := range text {
		switch {
		case quote != 0:
			if c == quote {
				quote = 0
			}
		case c == '>', c == '/':
			return false
		case c == '"', c == '\'':
			quote, isBetween = c, true
		case c == '=':
			values++
		case c <= ' ':
			isBetween = true
		case isBetween:
			names, isBetween = names+1, false
		}
		if max(names, values) > maxAttributes {
			return true
		}
	}
	return false
}
