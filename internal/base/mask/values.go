package mask

import (
	"bytes"
	"cmp"
	"encoding/base64"
	"encoding/hex"
	"html"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"
)

// The lengths, in bytes, that decide how a secret is found.
const (
	minSecret = 4  // a shorter value is not searched for: it would garble every text, and is easy to guess anyway
	minInWord = 8  // a shorter secret is found only as a whole word
	minPart   = 12 // any part of this length is found too, because servers shorten what they quote
)

// maxEncodings is how many nested encodings Values undoes. An OAuth client's secret is URL-encoded, then in base64, and
// then perhaps in a server's JSON.
const maxEncodings = 3

// maxText is how much of a text Values keeps. Its decodings take many times its size, and logs show only 4 KiB.
const maxText = 8 << 10

// ellipsis marks where a text was cut off.
const ellipsis = "…"

// Values replaces each occurrence of the secrets in text with Placeholder. It also finds a secret in another letter
// case, cut off, and in any combination of URL encoding, base64, backslash escapes and HTML entities. Encoders disagree
// on what to escape, so Values decodes the text instead of encoding the secrets. If there are secrets,
// it shortens a long text.
func Values(text string, secrets []string) string {
	m := newMatcher(secrets)
	if len(m.starts) == 0 {
		return text
	}
	if len(text) > maxText {
		text = strings.ToValidUTF8(text[:maxText], "") + ellipsis
	}
	whole := view{text: []byte(text), origins: make([]origin, len(text))}
	for i := range whole.origins {
		whole.origins[i] = origin{int32(i), int32(i + 1)}
	}
	m.searchView(whole, maxEncodings)
	return replaceSpans(text, m.spans)
}

var nonASCII = compileLazily(`[^\x00-\x7f]+`)

// listForms returns a secret and what a server may make of it: the credentials in an Authorization header, the values
// of cookies, the decoded text, the text with single spaces, and what remains of it in another charset.
func listForms(secret string) []string {
	words := strings.Fields(secret)
	decoded, _ := url.QueryUnescape(secret) // "" after an error
	forms := []string{secret, decoded, strings.Join(words, " ")}
	if strings.ContainsFunc(secret, func(r rune) bool { return r >= utf8.RuneSelf }) {
		forms = append(forms, nonASCII().ReplaceAllString(secret, "\uFFFD"))
	}
	if len(words) == 2 {
		forms = append(forms, words[1])
	}
	if encoded, isBasic := strings.CutPrefix(secret, "Basic "); isBasic {
		pair, _ := base64.StdEncoding.DecodeString(encoded) // nothing after an error
		_, password, _ := strings.Cut(string(pair), ":")
		forms = append(forms, password)
	}
	for _, word := range words {
		if _, value, _ := strings.Cut(strings.TrimSuffix(word, ";"), "="); len(value) >= minInWord {
			forms = append(forms, value)
		}
	}
	return slices.Compact(forms)
}

// foldText returns text with ASCII letters in lower case, and with the space that "+" stands for in a form.
func foldText(text []byte) []byte {
	folded := bytes.ReplaceAll(text, []byte("+"), []byte(" "))
	for i, c := range folded {
		if 'A' <= c && c <= 'Z' {
			folded[i] = c - 'A' + 'a'
		}
	}
	return folded
}

// view is a decoding of the original text.
type view struct {
	text    []byte
	origins []origin // for each byte of text
}

// origin is the part of the original text that a byte was decoded from.
type origin struct{ start, end int32 }

// matcher finds folded secrets in the views of one text.
type matcher struct {
	parts  map[string]bool // the secrets that are shorter than minPart, and all parts of that length of the others
	starts map[string]bool // the first minSecret bytes of each secret
	spans  []span
}

// newMatcher returns a matcher for all forms of the secrets. Most forms of a long token are the same or contain each
// other, and their parts are added only once.
func newMatcher(secrets []string) *matcher {
	var forms []string
	for _, secret := range secrets {
		for _, form := range listForms(secret) {
			if len(form) >= minSecret {
				forms = append(forms, string(foldText([]byte(form))))
			}
		}
	}
	m := &matcher{starts: map[string]bool{}}
	slices.SortFunc(forms, func(a, b string) int { return cmp.Or(len(b)-len(a), strings.Compare(a, b)) })
	for i, form := range forms {
		if i == 0 {
			m.parts = make(map[string]bool, len(form))
		}
		m.starts[form[:minSecret]] = true
		if i > 0 && len(form) >= minPart && strings.Contains(forms[i-1], form) {
			continue
		}
		for i, n := 0, min(len(form), minPart); i+n <= len(form); i++ {
			m.parts[form[i:i+n]] = true
		}
	}
	return m
}

// searchView records the secrets in v, and in its decodings up to the given depth.
func (m *matcher) searchView(v view, depth int) {
	text := foldText(v.text)
	for i := 0; i+minSecret <= len(text); i++ {
		if n := m.measureMatch(text, i); n > 0 {
			m.spans = append(m.spans, span{start: int(v.origins[i].start), end: int(v.origins[i+n-1].end)})
		}
	}
	if depth == 0 {
		return
	}
	for _, decode := range []decoder{decodePercent, decodeBackslash, decodeEntity, decodeBase64} {
		if decoded, changed := v.decodeWith(decode); changed {
			m.searchView(decoded, depth-1)
		}
	}
}

// measureMatch returns the length of the secret, or the part of one, that begins at text[i]; or 0 if there is none.
func (m *matcher) measureMatch(text []byte, i int) int {
	rest := text[i:]
	if len(rest) >= minPart && m.parts[string(rest[:minPart])] {
		return minPart
	}
	if !m.starts[string(rest[:minSecret])] {
		return 0
	}
	for n := min(len(rest), minPart-1); n >= minSecret; n-- {
		isWord := (i == 0 || !isAlphanumeric(text[i-1])) && (n == len(rest) || !isAlphanumeric(rest[n]))
		if m.parts[string(rest[:n])] && (n >= minInWord || isWord) {
			return n
		}
	}
	rest, _, _ = bytes.Cut(rest[:min(len(rest), minPart+2*len(ellipsis))], []byte{0}) // the cut may be inside an escape
	return max(0, bytes.Index(rest, []byte(ellipsis)))
}

func isAlphanumeric(c byte) bool { return 'a' <= c|' ' && c|' ' <= 'z' || '0' <= c && c <= '9' }

// decoder decodes the first n bytes of text. n is 0 if no encoded data begins there.
type decoder func(text []byte) (decoded []byte, n int)

// decodeWith returns v with everything decoded that decode recognises, and whether there was any.
func (v view) decodeWith(decode decoder) (out view, changed bool) {
	copied := 0
	keep := func(end int) {
		out.text, out.origins = append(out.text, v.text[copied:end]...), append(out.origins, v.origins[copied:end]...)
	}
	for i := 0; i < len(v.text); {
		decoded, n := decode(v.text[i:])
		if n == 0 {
			i++
			continue
		}
		keep(i)
		out.text = append(out.text, decoded...)
		for range decoded {
			out.origins = append(out.origins, origin{v.origins[i].start, v.origins[i+n-1].end})
		}
		i += n
		copied = i
	}
	if copied > 0 {
		keep(len(v.text))
	}
	return out, copied > 0
}

func decodePercent(text []byte) ([]byte, int) {
	if text[0] == '%' && len(text) >= 3 {
		if decoded, err := hex.AppendDecode(nil, text[1:3]); err == nil {
			return decoded, 3
		}
	}
	return nil, 0
}

// decodeBackslash decodes an escape of JSON or Go.
func decodeBackslash(text []byte) ([]byte, int) {
	if text[0] != '\\' || len(text) < 2 {
		return nil, 0
	}
	escape := string(text[:min(len(text), len(`\U0010ffff`))])
	switch r, isRune, rest, err := strconv.UnquoteChar(escape, 0); {
	case err != nil: // such as \" and \/
		return text[1:2], 2
	case isRune:
		return utf8.AppendRune(nil, r), len(escape) - len(rest)
	default:
		return []byte{byte(r)}, len(escape) - len(rest)
	}
}

func decodeEntity(text []byte) ([]byte, int) {
	if text[0] != '&' {
		return nil, 0
	}
	entity := string(text[:bytes.IndexByte(text[:min(len(text), len("&#x10ffff;"))], ';')+1])
	if decoded := html.UnescapeString(entity); decoded != entity {
		return []byte(decoded), len(entity)
	}
	return nil, 0
}

var standardAlphabet = strings.NewReplacer("-", "+", "_", "/")

// decodeBase64 decodes a run of base64 in either alphabet. The data may begin anywhere in the run, so the result has
// the decodings from all four offsets, each after a NUL and marked as cut off.
func decodeBase64(text []byte) (decoded []byte, n int) {
	for n < len(text) && (isAlphanumeric(text[n]) || strings.IndexByte("+/-_", text[n]) >= 0) {
		n++
	}
	if n < base64.RawStdEncoding.EncodedLen(minSecret) {
		return nil, 0
	}
	run := []byte(standardAlphabet.Replace(string(text[:n])))
	for offset := range 4 {
		decoded, _ = base64.RawStdEncoding.AppendDecode(append(decoded, 0), run[offset:]) // only a single last character is invalid
		decoded = append(decoded, ellipsis...)
	}
	for n < len(text) && text[n] == '=' {
		n++
	}
	return decoded, n
}
