// Package mask keeps secrets out of logs, API responses and command output.
//
// Values removes secrets that are known. All else is a heuristic, because a secret can't be recognised reliably: Spec
// goes by names and by the look of values, and URL and Text by the look alone. The unmasked spec is in etcd.
package mask

import (
	"net/url"
	"regexp"
	"slices"
	"strings"
	"sync"
	"unicode"
)

// Placeholder replaces redacted text. net/url uses the same for a password.
const Placeholder = "xxxxx"

// harmlessSegment matches path segments such as v1, stream, getUpdates, btcusdt@trade and page-2, but not T024BE7LD or
// bot110201543:AAHdqTcvCH1vGWJxfSeofSAs0K5PALDsaw.
var harmlessSegment = compileLazily(`^(v?\d{1,3}|` +
	`[a-z]{1,14}([A-Z][a-z]{1,13}){0,3}([._@-][a-z]{1,14}){0,3}([._-]\d{1,3})?)$`)

// Path masks the segments of a URL path that may be keys. Many services take the key in the path.
func Path(path string) string {
	parts := strings.Split(path, "/")
	for i, part := range parts {
		if part != "" && !harmlessSegment().MatchString(part) {
			parts[i] = Placeholder
		}
	}
	return strings.Join(parts, "/")
}

// URL returns a URL without credentials, query and fragment, and with its path masked by Path.
func URL(raw string) string {
	u, err := url.Parse(raw)
	if err != nil {
		return "[malformed URL]"
	}
	return (&url.URL{Scheme: u.Scheme, Host: u.Host, Path: Path(u.Path)}).String()
}

var (
	// tokenPattern matches a possible token: a run of letters and digits that is longer than a word.
	tokenPattern = compileLazily(`[A-Za-z0-9_+/=-]{16,}`)
	// namePattern matches harmless names such as oauth2_client_credentials, FEED_API_KEY_2 and /usr/lib/python3/.
	namePattern = compileLazily(`^/?` + nameWord + `([_+/=-]` + nameWord + `)*/?$`)
)

const nameWord = `(([A-Z]?[a-z]+|[A-Z]+)\d{0,2}|\d{1,2})`

// Text masks the words of a text that look like tokens.
func Text(text string) string {
	return tokenPattern().ReplaceAllStringFunc(text, func(word string) string {
		mixed := strings.ContainsFunc(word, unicode.IsDigit) && strings.ContainsFunc(word, unicode.IsLetter)
		if mixed && !namePattern().MatchString(word) {
			return Placeholder
		}
		return word
	})
}

// File masks the elements of a file path that look like tokens, because users paste a secret in place of its file name.
// It keeps the directory of an absolute path.
func File(path string) string {
	parts := strings.Split(path, "/")
	for i, part := range parts {
		if parts[0] != "" || i == len(parts)-1 {
			parts[i] = Text(part)
		}
	}
	return strings.Join(parts, "/")
}

// compileLazily compiles a pattern on first use, which keeps the cost out of every program's start-up.
func compileLazily(pattern string) func() *regexp.Regexp {
	return sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(pattern) })
}

// search is a pattern with signs, one of which each match contains. Most texts have none, and looking for them costs a
// small part of a search with the pattern.
type search struct {
	pattern func() *regexp.Regexp
	signs   []string
}

func newSearch(pattern string, signs ...string) search { return search{compileLazily(pattern), signs} }

func (s search) hasSign(text string) bool {
	return slices.ContainsFunc(s.signs, func(sign string) bool { return strings.Contains(text, sign) })
}

// isIn reports whether text has a match.
func (s search) isIn(text string) bool { return s.hasSign(text) && s.pattern().MatchString(text) }

// findAll returns the positions of all matches in text, and of their groups.
func (s search) findAll(text string) [][]int {
	if !s.hasSign(text) {
		return nil
	}
	return s.pattern().FindAllStringSubmatchIndex(text, -1)
}
