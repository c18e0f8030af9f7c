package mask

import (
	"cmp"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"unicode"
)

// span is the part text[start:end] that is masked.
type span struct{ start, end int }

// replaceSpans replaces each group of overlapping or adjacent spans of text with Placeholder.
func replaceSpans(text string, spans []span) string {
	if len(spans) == 0 {
		return text
	}
	slices.SortFunc(spans, func(a, b span) int { return cmp.Compare(a.start, b.start) })
	var out strings.Builder
	end := 0
	for i, s := range spans {
		if i == 0 || s.start > end {
			out.WriteString(text[end:s.start] + Placeholder)
		}
		end = max(end, s.end)
	}
	return out.String() + text[end:]
}

// finder finds the secrets in one string of a spec, in time that is linear in its length.
type finder struct {
	text  string
	bare  string // text with its placeholders blanked, so that ${secret:key} is not taken for a name and a value
	spans []span

	onlyNamed bool // see Named
}

// findSecrets returns the parts of a string to mask. of is the secrecy of the string's name, and isParameter means that
// the string is the value of a query parameter.
func findSecrets(text string, of secrecy, isParameter, onlyNamed bool) []span {
	f := finder{text: text, bare: blankPlaceholders(text), onlyNamed: onlyNamed}
	if f.judgeValue(0, len(text), of, isParameter); len(f.spans) > 0 {
		return f.spans
	}
	f.findPairs()
	f.findElements()
	for _, at := range labelledValue().FindAllStringSubmatchIndex(f.bare, -1) {
		name := skipUnmatched(at[2:])
		value := skipUnmatched(name[2:])
		f.judgeValue(value[0], value[1], classifyName(f.bare[name[0]:name[1]]), false)
	}
	for _, at := range passwordPlaces().FindAllStringSubmatchIndex(f.bare, -1) {
		value := skipUnmatched(at[2:])
		f.judgeValue(value[0], value[1], secret, false)
	}
	if rest := f.findInURLs(); !onlyNamed {
		f.findKeys(rest)
	}
	return f.spans
}

// skipUnmatched returns the positions of groups from the first one on that took part in a match.
func skipUnmatched(groups []int) []int {
	for groups[0] < 0 {
		groups = groups[2:]
	}
	return groups
}

// labelledValue has a group for a name and one for its value, where the name is itself a value: in an XML element with
// the attribute name, in a multipart form, and in XML-RPC.
var labelledValue = compileLazily(`(?i)\b(?:name|key)=["']([^"'<>]+)["'](?:\s+value=["']([^"']*)|\s*>([^<]+)|\r?\n\r?\n([^\r\n]+))|` +
	`<name>([^<]+)</name>\s*<value>(?:<string>)?([^<]+)`)

// passwordPlaces has a group for each password that its position identifies: in a MySQL or Oracle connection string, in
// the login of IRC, Redis or FIX, and on a command line.
var passwordPlaces = compileLazily(`^[\w.-]+:([^/].*)@(?:\w+\(|/)|^jdbc:oracle:\w+:\w+/(.+)@|` +
	`(?m:^)(?:PASS|AUTH) ([^\r\n]+)|[\x01|]554=([^\x01|]+)|--(?:password|token) (\S+)`)

// blank stands for the bytes that a search is to skip.
const blank = "*"

// blankPlaceholders blanks each ${…}, and {signature} as it is used in signing.value.
func blankPlaceholders(text string) string {
	bare, start, depth := []byte(text), 0, 0
	for i := range len(text) {
		switch {
		case depth == 0 && strings.HasPrefix(text[i:], "{signature}"):
			start, depth = i, 1
		case depth == 0 && text[i] == '{' && i > 0 && text[i-1] == '$':
			start, depth = i-1, 1
		case depth > 0 && text[i] == '{':
			depth++
		case depth > 0 && text[i] == '}':
			if depth--; depth == 0 {
				copy(bare[start:], strings.Repeat(blank, i+1-start))
			}
		}
	}
	return string(bare)
}

// expression matches a value that is computed from a message or response, such as the login's "token": "data.token".
var expression = compileLazily(`^(data|cookies|true|false|null|nil)$|(^|[\s(!])(data|headers|event)\??[.\[]\S|\((data|cookies)[,)]`)

// judgeValue records text[start:end] if it is a secret, given the secrecy of its name. A parameter is judged more
// strictly than other values, because many services take their key as one.
func (f *finder) judgeValue(start, end int, of secrecy, isParameter bool) {
	value := f.bare[start:end]
	if strings.TrimSpace(value) == "" || of == harmless && !isParameter || f.onlyNamed && of < likely || expression().MatchString(value) {
		return
	}
	isLiteral := value == f.text[start:end]
	if decoded, err := url.QueryUnescape(value); err == nil && isParameter && decoded != value {
		if value = decoded; of == harmless && hasSecretName(value) {
			of = suspect
		}
	}
	if isLiteral && (of >= likely || of == suspect && isParameter) || !isPlain(value) {
		f.spans = append(f.spans, span{start, end})
	}
}

const (
	plainWord = `v\d(alpha|beta)|k8s|[a-z]{1,15}|[A-Z]{1,12}|[a-z]{1,3}[A-Z]{2,10}|[a-z]{0,14}([A-Z][a-z]{2,13}){0,4}([A-Z][a-z])?`
	plainRun  = `(\d{1,20}|\d{0,4}(` + plainWord + `)\d{0,4})`
)

var (
	plainText = compileLazily(`^` + plainRun + `([^A-Za-z0-9]` + plainRun + `)*$`)
	uuidStart = compileLazily(`(?i)[0-9a-f]{8}(-[0-9a-f]{4}){3}-`) // its short groups may all pass for words
)

// isPlain reports whether text consists of words, numbers and punctuation, as BTC-USD, btcusdt@depth20@100ms and
// 2026-01-31T12:00:00Z do.
func isPlain(text string) bool {
	return plainText().MatchString(text) && !uuidStart().MatchString(text)
}

var (
	// pairStart matches a name (group 1), the quote that may close it (2), "=" or ":" (3), and the following space.
	pairStart = compileLazily(`([A-Za-z_][\w.%\[\]-]*)(\\*["']?)[ \t]*([=:])[ \t]*`)
	// The ends of unquoted values. A password in a connection string may contain spaces, and ends before the next name.
	parameterEnd = compileLazily(`[&;\s"'<#]`)
	formValueEnd = compileLazily(`[&\r\n]`)
	settingEnd   = compileLazily(`([&;]\s*(\w+ )?|\s+)[\w.%\[\]-]+=|[\r\n]`)
	memberEnd    = compileLazily(`[,})\r\n]`)
	lineEnd      = compileLazily(`[\r\n]`)
	openingQuote = compileLazily(`^\\{0,7}["']`)
)

// hasSecretName reports whether text has a pair with the name of a secret, as JSON in an encoded parameter may.
func hasSecretName(text string) bool {
	return slices.ContainsFunc(pairStart().FindAllStringSubmatch(text, -1), func(pair []string) bool {
		return classifyName(pair[1]) >= likely && pair[2]+pair[3] != ":"
	})
}

// findPairs judges the values in name=value and name:value, as in queries, forms, connection strings, XML attributes,
// STOMP frames, and JSON that is a part of a message.
func (f *finder) findPairs() {
	judged, checked := 0, 0 // the ends of the last values with a secret and with a harmless name
	isFrame := strings.Contains(f.bare, "\n")
	for _, at := range pairStart().FindAllStringSubmatchIndex(f.bare, -1) {
		name, before, start := f.bare[at[2]:at[3]], f.bare[:at[0]], at[1]
		of, rest := classifyName(name), f.bare[start:]
		isEquals, isQuotedName, isSpaced := f.bare[at[6]] == '=', at[5] > at[4], start > at[7]
		if at[0] < judged || rest == "" || rest[0] == '=' || rest[0] == '&' || strings.Contains(name, ".") && expression().MatchString(name) {
			continue
		}
		switch quote := openingQuote().FindString(rest); {
		case of == harmless:
			if isEquals && start >= checked {
				checked = f.findEnd(start, parameterEnd())
				f.judgeValue(start, checked, of, true)
			}
			continue
		case quote != "":
			start += len(quote)
			judged = f.findQuote(start, quote)
		case isEquals && (strings.HasSuffix(before, "&") || strings.HasSuffix(before, "?")):
			judged = f.findEnd(start, formValueEnd())
		case isEquals && rest[0] == '{': // ODBC
			start++
			judged = f.findQuote(start, "}")
		case isEquals:
			judged = f.findEnd(start, settingEnd())
		case (before == "" || strings.HasSuffix(before, "\n")) && (isFrame || isSpaced):
			judged = f.findEnd(start, lineEnd())
		case !isQuotedName && !isSpaced: // a name such as the Redis key auth:events
			continue
		case strings.ContainsAny(rest[:1], "{[$") || strings.HasSuffix(before, "$"): // an object, a list, or a variable of GraphQL
			continue
		default: // a number, or a variable of an expression
			judged, of = f.findEnd(start, memberEnd()), min(of, likely)
		}
		f.judgeValue(start, judged, of, isEquals)
	}
}

// findEnd returns the position of the first match of end from start on, or the length of the text.
func (f *finder) findEnd(start int, end *regexp.Regexp) int {
	if at := end.FindStringIndex(f.bare[start:]); at != nil {
		return start + at[0]
	}
	return len(f.bare)
}

// findQuote returns the position of the first unescaped quote from start on, or the length of the text.
func (f *finder) findQuote(start int, quote string) int {
	for i := start; i < len(f.bare); i++ {
		if strings.HasPrefix(f.bare[i:], quote) {
			return i
		} else if f.bare[i] == '\\' {
			i++
		}
	}
	return len(f.bare)
}

var (
	// startTag matches the start tag of an XML element with the name in group 1, and the following space.
	startTag = compileLazily(`<([A-Za-z_][\w:.-]*)(\s[^<>]*[^<>/])?\s*>\s*`)
	endTag   = compileLazily(`\s*</`)
)

// findElements judges the text of XML elements. The children of an element are judged by their own names.
func (f *finder) findElements() {
	judged := 0
	for _, at := range startTag().FindAllStringSubmatchIndex(f.bare, -1) {
		of, content := classifyName(f.bare[at[2]:at[3]]), f.bare[at[1]:]
		if at[0] >= judged && of != harmless && (!strings.HasPrefix(content, "<") || strings.HasPrefix(content, "<![CDATA[")) {
			judged = f.findEnd(at[1], endTag())
			f.judgeValue(at[1], judged, of, false)
		}
	}
}

// urlParts matches a URL up to its query, with the user (group 1), the password (2 or 3) and the path (4). Group 3 is a
// password with an unescaped "/", "?" or "#", which a port can't be taken for.
var urlParts = compileLazily(`://(?:([^\s/?#@:\[]*)(?::([^\s/?#]*)|:(\d*[^\s\d/?#;][^\s@]{0,200}))?@)?[^\s/?#;"'<>]*([^\s?#;"'<>\\]*)`)

// findInURLs judges the credentials and path segments of URLs. It returns the text without them and without the hosts.
func (f *finder) findInURLs() (rest []byte) {
	rest = []byte(f.text)
	for _, at := range urlParts().FindAllStringSubmatchIndex(f.bare, -1) {
		if at[2] >= 0 {
			f.judgeValue(at[2], at[3], harmless, true)
		}
		if start := max(at[4], at[6]); start >= 0 {
			f.judgeValue(start, max(at[5], at[7]), secret, false)
		}
		start := at[8]
		for segment := range strings.SplitSeq(f.bare[start:at[9]], "/") {
			f.judgeValue(start, start+len(segment), harmless, true)
			start += len(segment) + 1
		}
		for i := at[0]; i < at[1]; i++ {
			if f.bare[i] == f.text[i] { // an expression may have a key in quotes
				rest[i] = blank[0]
			}
		}
	}
	return rest
}

var (
	keyRun         = compileLazily(`[\w+/-]{8,}`)
	keyWithPadding = compileLazily(`^[\w+/=-]+`)
	// alternating matches letters and digits that alternate more often than in words such as sha256sum and 27DEC24.
	alternating = compileLazily(`[A-Za-z]\d+[A-Za-z]+\d|\d[A-Za-z]+\d+[A-Za-z]`)
)

// findKeys records the words of text that look like keys, whatever their names.
func (f *finder) findKeys(text []byte) {
	end := 0
	for _, at := range keyRun().FindAllIndex(text, -1) {
		word := f.text[at[0]:at[1]]
		if at[0] >= end && strings.ContainsFunc(word, unicode.IsDigit) && !isPlain(word) && (Text(word) != word || alternating().MatchString(word)) {
			end = at[0] + len(keyWithPadding().FindString(f.text[at[0]:]))
			f.spans = append(f.spans, span{at[0], end})
		}
	}
}
