// Package mask redacts possible secrets in logs, API responses and command output.
//
// A secret can't be recognised reliably, so the package shows only text that looks harmless: the parts of a URL that
// consist of short words, and text without long runs of letters and digits. The unmasked spec is in etcd.
package mask

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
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

// Problem completes an error message that begins with the field that Find returned.
const Problem = "contains " + Placeholder + ", the mask that drm shows in place of a possible secret; write the real value " +
	`(drm get -o yaml exports it). If you do mean these letters, write \u0078xxxx in JSON`

// masked matches Placeholder where masking leaves it: in place of a whole token, or of a part of a URL.
var masked = compileLazily(`(^|[^\w+/=-])` + Placeholder + `($|[^\w+/=-])|[/=]` + Placeholder + `($|[/@&?#"])`)

// Find returns the first field of a JSON spec whose value contains a mask, such as "url" or "subscribe[0].key", or ""
// if there is none.
func Find(spec []byte) (field string) {
	var value any
	decoder := json.NewDecoder(bytes.NewReader(bytes.TrimPrefix(spec, []byte("\ufeff"))))
	decoder.UseNumber()
	if !bytes.Contains(spec, []byte(Placeholder)) || decoder.Decode(&value) != nil {
		return ""
	}
	field, _ = findMask(value)
	return strings.TrimPrefix(field, ".")
}

// findMask returns the path of the first string in a decoded JSON value that contains a mask.
func findMask(value any) (path string, found bool) {
	switch value := value.(type) {
	case string:
		return "", masked().MatchString(value)
	case []any:
		for i, element := range value {
			if path, found := findMask(element); found {
				return fmt.Sprintf("[%d]%s", i, path), true
			}
		}
	case map[string]any:
		for _, name := range slices.Sorted(maps.Keys(value)) {
			if path, found := findMask(value[name]); found {
				return "." + name + path, true
			}
		}
	}
	return "", false
}

const wordPattern = `(\d{0,4}([a-z]{1,14}|[A-Z]{1,10})|[a-z]{0,14}([A-Z][a-z]{2,13}){1,3}|[a-z]{1,14}\d{1,3}|\d{1,5})`

var (
	// words matches symbols and settings, such as BTC-USD, btcusdt@depth20@100ms and 10.
	words           = compileLazily(`^!?` + wordPattern + `([._@,:/-]` + wordPattern + `)*$`)
	secretParameter = compileLazily(`(?i)key|tok|secret|pass|pw|auth|sig|code|cred|sess|ticket|jwt|access|appid|^(.|sid|pin|otp)$`)
)

// SpecURL masks the credentials, the fragment, the query values and the possible keys in the path of a URL. With
// showWords, path segments and query values that consist of short words stay, unless a parameter's name suggests a
// secret.
func SpecURL(raw string, showWords bool) string {
	u, err := url.Parse(raw)
	if err != nil {
		return Placeholder
	}
	if u.User != nil {
		u.User = url.User(Placeholder)
	}
	segments := strings.Split(u.Path, "/")
	for i, segment := range segments {
		if !showWords || !words().MatchString(segment) {
			segments[i] = Path(segment)
		}
	}
	u.Path = strings.Join(segments, "/") // String ignores a RawPath that no longer matches
	pairs := strings.Split(u.RawQuery, "&")
	for i, pair := range pairs {
		name, value, _ := strings.Cut(pair, "=")
		plain, _ := url.QueryUnescape(value) // "" after an error, which is not a word
		if value == "" {
			pairs[i] = Text(pair)
		} else if !showWords || secretParameter().MatchString(name) || !words().MatchString(plain) {
			pairs[i] = name + "=" + Placeholder
		}
	}
	u.RawQuery = strings.Join(pairs, "&")
	if u.Fragment != "" {
		u.Fragment, u.RawFragment = Placeholder, ""
	}
	return u.String()
}
