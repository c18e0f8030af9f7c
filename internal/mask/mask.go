// Package mask hides what may be secret in what people are shown: log, answers, the command line.
//
// Nobody can tell a secret by looking at it. So a url is shown only as far as it is made of words, and a text without
// what no word looks like. Who needs it all reads the spec in etcd.
package mask

import (
	"net/url"
	"regexp"
	"strings"
	"sync"
	"unicode"
)

// Sign stands where something was taken out; it is what net/url shows for a password.
const Sign = "xxxxx"

// harmless are parts of a path such as v1, stream, getUpdates, btcusdt@trade and page-2, and none such as T024BE7LD or
// bot110201543:AAHdqTcvCH1vGWJxfSeofSAs0K5PALDsaw.
var harmless = compileLazily(`^(v?\d{1,3}|` +
	`[a-z]{1,14}([A-Z][a-z]{1,13}){0,3}([._@-][a-z]{1,14}){0,3}([._-]\d{1,3})?)$`)

// Path returns the path of a url without what may be a key: many services take it there.
func Path(path string) string {
	parts := strings.Split(path, "/")
	for i, part := range parts {
		if part != "" && !harmless().MatchString(part) {
			parts[i] = Sign
		}
	}
	return strings.Join(parts, "/")
}

// URL returns a url without credentials, query and fragment, and its path as Path has it.
func URL(raw string) string {
	u, err := url.Parse(raw)
	if err != nil {
		return "[malformed URL]"
	}
	return (&url.URL{Scheme: u.Scheme, Host: u.Host, Path: Path(u.Path)}).String()
}

var (
	// token is what may be one: letters and digits without a space for longer than words are.
	token = compileLazily(`[A-Za-z0-9_+/=-]{16,}`)
	// names are such as oauth2_client_credentials, FEED_API_KEY_2 and /usr/lib/python3/.
	names = compileLazily(`^/?` + nameWord + `([_+/=-]` + nameWord + `)*/?$`)
)

const nameWord = `(([A-Z]?[a-z]+|[A-Z]+)\d{0,2}|\d{1,2})`

// Text returns a text without what looks like a token.
func Text(text string) string {
	return token().ReplaceAllStringFunc(text, func(word string) string {
		mixed := strings.ContainsFunc(word, unicode.IsDigit) && strings.ContainsFunc(word, unicode.IsLetter)
		if mixed && !names().MatchString(word) {
			return Sign
		}
		return word
	})
}

// File returns the name of a file without what looks like a token: secrets are pasted where their file is to be named.
func File(path string) string {
	parts := strings.Split(path, "/")
	for i, part := range parts {
		parts[i] = Text(part)
	}
	return strings.Join(parts, "/")
}

// compileLazily compiles a pattern on first use, which keeps the cost out of every program's start-up.
func compileLazily(pattern string) func() *regexp.Regexp {
	return sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(pattern) })
}
