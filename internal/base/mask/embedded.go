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
	for _, at := range labelledValue.findAll(f.bare) {
		name := skipUnmatched(at[2:])
		value := skipUnmatched(name[2:])
		f.judgeValue(value[0], value[1], classifyName(f.bare[name[0]:name[1]]), false)
	}
	for _, at := range passwordPlaces.findAll(f.bare) {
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
var labelledValue = newSearch(`(?i)\b(?:name|key)=["']([^"'<>]+)["'](?:\s+value=["']([^"']*)|\s*>([^<]+)|\r?\n\r?\n([^\r\n]+))|`+
	`<name>([^<]+)</name>\s*<value>(?:<string>)?([^<]+)`, `="`, "='", "<")

// passwordPlaces has a group for each password that its position identifies: in a MySQL or Oracle connection string, in
// the login of IRC, Redis or FIX, and on a command line.
var passwordPlaces = newSearch(`^[\w.-]+:([^/].*)@(?:\w+\(|/)|^jdbc:oracle:\w+:\w+/(.+)@|`+
	`(?m:^)(?:PASS|AUTH) ([^\r\n]+)|[\x01|]554=([^\x01|]+)|--(?:password|token) (\S+)`, "@", "PASS ", "AUTH ", "554=", "--")

// blank stands for the bytes that a search is to skip.
const blank = "*"

// blankPlaceholders blanks each ${…}, and {signature} as it is used in signing.value.
func blankPlaceholders(text string) string {
	if !strings.Contains(text, "{") {
		return text
	}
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
var expression = newSearch(`^(data|cookies|true|false|null|nil)$|(^|[\s(!])(data|headers|event)\??[.\[]\S|\((data|cookies)[,)]`,
	"data", "cookies", "headers", "event", "true", "false", "null", "nil")

// judgeValue records text[start:end] if it is a secret, given the secrecy of its name. A parameter is judged more
// strictly than other values, because many services take their key as one.
func (f *finder) judgeValue(start, end int, of secrecy, isParameter bool) {
	value := f.bare[start:end]
	if strings.TrimSpace(value) == "" || of == harmless && !isParameter || f.onlyNamed && of < likely {
		return
	}
	isLiteral := value == f.text[start:end]
	if decoded, err := url.QueryUnescape(value); err == nil && isParameter && decoded != value {
		if value = decoded; of == harmless && hasSecretName(value) {
			of = suspect
		}
	}
	isSecret := isLiteral && (of >= likely || of == suspect && isParameter) || !isPlain(value)
	if isSecret && !expression.isIn(f.bare[start:end]) {
		f.spans = append(f.spans, span{start, end})
	}
}

const plainWord = `v\d(alpha|beta)|k8s|[a-z]{1,15}|[A-Z]{1,12}|[a-z]{1,3}[A-Z]{2,10}|[a-z]{0,14}([A-Z][a-z]{2,13}){0,4}([A-Z][a-z])?`

var (
	plainRun  = compileLazily(`^(\d{1,20}|\d{0,4}(` + plainWord + `)\d{0,4})$`)
	uuidStart = compileLazily(`(?i)[0-9a-f]{8}(-[0-9a-f]{4}){3}-`) // its short groups may all pass for words
)

// isPlain reports whether text consists of words, numbers and punctuation, as BTC-USD, btcusdt@depth20@100ms and
// 2026-01-31T12:00:00Z do.
func isPlain(text string) bool {
	for run := range strings.FieldsFuncSeq(text, func(r rune) bool { return r > unicode.MaxASCII || !isAlphanumeric(byte(r)) }) {
		if !plainRun().MatchString(run) {
			return false
		}
	}
	return strings.Count(text, "-") < 4 || !uuidStart().MatchString(text)
}

var (
	// The ends of unquoted values. A password in a connection string may contain spaces, and ends before the next name.
	parameterEnd = compileLazily(`[&;\s"'<#]`)
	formValueEnd = compileLazily(`[&\r\n]`)
	settingEnd   = compileLazily(`([&;]\s*(\w+ )?|\s+)[\w.%\[\]-]+=|[\r\n]`)
	memberEnd    = compileLazily(`[,})\r\n]`)
	lineEnd      = compileLazily(`[\r\n]`)
	openingQuote = compileLazily(`^\\{0,7}["']`)
)

// pair is the start of name=value or name:value.
type pair struct {
	name                             string
	start, valueStart                int
	isEquals, isQuotedName, isSpaced bool // isSpaced: before the value
}

// listPairs returns the pairs in text, such as key=, "user.name": and a[0] =. It reads each backwards from its "=" or
// ":", because a regular expression, such as the one in FuzzShortcuts, would be tried at every letter.
func listPairs(text string) (pairs []pair) {
	for done := 0; ; {
		n := strings.IndexAny(text[done:], "=:")
		if n < 0 {
			return pairs
		}
		sign := done + n
		quoted := strings.TrimRight(text[done:sign], " \t")
		head := quoted
		if strings.HasSuffix(head, `"`) || strings.HasSuffix(head, "'") {
			head = head[:len(head)-1]
		}
		head = strings.TrimRight(head, `\`)
		start := len(head)
		for i := start - 1; i >= 0 && (isAlphanumeric(head[i]) || strings.IndexByte("_.%[]-", head[i]) >= 0); i-- {
			if head[i] == '_' || unicode.IsLetter(rune(head[i])) {
				start = i
			}
		}
		valueStart := len(text) - len(strings.TrimLeft(text[sign+1:], " \t"))
		if start < len(head) {
			pairs = append(pairs, pair{head[start:], done + start, valueStart, text[sign] == '=', head != quoted, valueStart > sign+1})
		}
		done = valueStart
	}
}

// hasSecretName reports whether text has a pair with the name of a secret, as JSON in an encoded parameter may.
func hasSecretName(text string) bool {
	return slices.ContainsFunc(listPairs(text), func(p pair) bool { return classifyName(p.name) >= likely && (p.isEquals || p.isQuotedName) })
}

// findPairs judges the values in name=value and name:value, as in queries, forms, connection strings, XML attributes,
// STOMP frames, and JSON that is a part of a message.
func (f *finder) findPairs() {
	judged, checked := 0, 0 // the ends of the last values with a secret and with a harmless name
	isFrame := strings.Contains(f.bare, "\n")
	for _, p := range listPairs(f.bare) {
		name, before, start := p.name, f.bare[:p.start], p.valueStart
		of, rest := classifyName(name), f.bare[start:]
		if p.start < judged || rest == "" || rest[0] == '=' || rest[0] == '&' || strings.Contains(name, ".") && expression.isIn(name) {
			continue
		}
		if of == harmless {
			if p.isEquals && start >= checked {
				checked = f.findEnd(start, parameterEnd())
				f.judgeValue(start, checked, of, true)
			}
			continue
		}
		switch quote := openingQuote().FindString(rest); {
		case quote != "":
			start += len(quote)
			judged = f.findQuote(start, quote)
		case p.isEquals && (strings.HasSuffix(before, "&") || strings.HasSuffix(before, "?")):
			judged = f.findEnd(start, formValueEnd())
		case p.isEquals && rest[0] == '{': // ODBC
			start++
			judged = f.findQuote(start, "}")
		case p.isEquals:
			judged = f.findEnd(start, settingEnd())
		case (before == "" || strings.HasSuffix(before, "\n")) && (isFrame || p.isSpaced):
			judged = f.findEnd(start, lineEnd())
		case !p.isQuotedName && !p.isSpaced: // a name such as the Redis key auth:events
			continue
		case strings.ContainsAny(rest[:1], "{[$") || strings.HasSuffix(before, "$"): // an object, a list, or a variable of GraphQL
			continue
		default: // a number, or a variable of an expression
			judged, of = f.findEnd(start, memberEnd()), min(of, likely)
		}
		f.judgeValue(start, judged, of, p.isEquals)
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
	startTag = newSearch(`<([A-Za-z_][\w:.-]*)(\s[^<>]*[^<>/])?\s*>\s*`, "<")
	endTag   = compileLazily(`\s*</`)
)

// findElements judges the text of XML elements. The children of an element are judged by their own names.
func (f *finder) findElements() {
	judged := 0
	for _, at := range startTag.findAll(f.bare) {
		of, content := classifyName(f.bare[at[2]:at[3]]), f.bare[at[1]:]
		if at[0] >= judged && of != harmless && (!strings.HasPrefix(content, "<") || strings.HasPrefix(content, "<![CDATA[")) {
			judged = f.findEnd(at[1], endTag())
			f.judgeValue(at[1], judged, of, false)
		}
	}
}

// urlParts matches a URL up to its query, with the user (group 1), the password (2 or 3) and the path (4). Group 3 is a
// password with an unescaped "/", "?" or "#", which a port can't be taken for.
var urlParts = newSearch(`://(?:([^\s/?#@:\[]*)(?::([^\s/?#]*)|:(\d*[^\s\d/?#;][^\s@]{0,200}))?@)?[^\s/?#;"'<>]*([^\s?#;"'<>\\]*)`, "://")

// findInURLs judges the credentials and path segments of URLs. It returns the text without them and without the hosts.
func (f *finder) findInURLs() (rest []byte) {
	rest = []byte(f.text)
	for _, at := range urlParts.findAll(f.bare) {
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
	keyWithPadding = compileLazily(`^[\w+/=-]+`)
	// alternating matches letters and digits that alternate more often than in words such as sha256sum and 27DEC24.
	alternating = compileLazily(`[A-Za-z]\d+[A-Za-z]+\d|\d[A-Za-z]+\d+[A-Za-z]`)
)

// findKeys records the words of text that look like keys, whatever their names.
func (f *finder) findKeys(text []byte) {
	isKeyByte := func(c byte) bool { return isAlphanumeric(c) || c == '_' || c == '+' || c == '/' || c == '-' }
	for start, end, masked := 0, 0, 0; start < len(text); start = end + 1 {
		for end = start; end < len(text) && isKeyByte(text[end]); {
			end++
		}
		word := f.text[start:end]
		if len(word) >= 8 && start >= masked && strings.ContainsFunc(word, unicode.IsDigit) && !isPlain(word) &&
			(Text(word) != word || alternating().MatchString(word)) {
			masked = start + len(keyWithPadding().FindString(f.text[start:]))
			f.spans = append(f.spans, span{start, masked})
		}
	}
}
