package paging

import "strings"

// findNextLink returns the URL of the first link whose relation is next (RFC 8288), "" if there is none.
func findNextLink(headers []string) string {
	for _, header := range headers {
		for rest := header; ; {
			_, from, ok := strings.Cut(rest, "<")
			target, after, closed := strings.Cut(from, ">")
			if !ok || !closed {
				break
			}
			var params string
			if params, rest = cutUnquoted(after, ','); hasNextRel(params) {
				return target
			}
		}
	}
	return ""
}

// cutUnquoted cuts at the first separator that is not between quotes.
func cutUnquoted(s string, separator byte) (before, after string) {
	quoted := false
	for i := 0; i < len(s); i++ {
		switch {
		case quoted && s[i] == '\\':
			i++
		case s[i] == '"':
			quoted = !quoted
		case s[i] == separator && !quoted:
			return s[:i], s[i+1:]
		}
	}
	return s, ""
}

// hasNextRel reports whether the parameters of a link include the relation "next".
func hasNextRel(params string) bool {
	for param, rest := cutUnquoted(params, ';'); param+rest != ""; param, rest = cutUnquoted(rest, ';') {
		name, value, _ := strings.Cut(param, "=")
		if !strings.EqualFold(strings.TrimSpace(name), "rel") {
			continue
		}
		for rel := range strings.FieldsSeq(strings.Trim(strings.TrimSpace(value), `"`)) {
			if strings.EqualFold(rel, "next") {
				return true
			}
		}
	}
	return false
}
