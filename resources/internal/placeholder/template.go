package placeholder

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/drm-cluster/drm/internal/base/scan"
	"github.com/drm-cluster/drm/internal/specs"
	"github.com/drm-cluster/drm/resources/internal/expr"
)

// Template is text with placeholders: ${expression}, or ${secret:name} for an entry of "secrets". "$${" is a literal
// "${". In a spec it is a string, or an object or list whose strings may contain placeholders.
//
// Between double quotes, values are escaped as in JSON, so that they cannot break out of their string. In an object or
// list, a string that consists of a single expression is replaced by the value itself, of any type. Elsewhere, strings
// are inserted unchanged and other values as JSON; FillMessage restricts those that drm has received.
//
// Filling fails if a URL, parameter or header exceeds 2 MiB, or other text is 16 MiB larger than the values of E.
type Template[E any] []segment[E]

// segment is one part of a template: literal text, an expression or a secret.
type segment[E any] struct {
	text       string
	expression *expr.Expression[E, any]
	secret     string
	mode       fillMode
	isWhole    bool // the segment is a whole value, in which a time needs no quotes

	followsBackslash bool // between quotes, the text before ends with a backslash that would escape the value
}

// fillMode is how the value of a placeholder is encoded.
type fillMode int

const (
	fillRaw      fillMode = iota // strings unchanged, other values as JSON
	fillInString                 // escaped for the inside of a JSON string
	fillInQuotes                 // like fillInString, but nil is null
	fillJSON                     // as a JSON value
)

// UnmarshalJSON parses a template from a string, an object or a list.
func (t *Template[E]) UnmarshalJSON(b []byte) error {
	*t = nil
	var text string
	switch {
	case b[0] == '{' || b[0] == '[':
		return (&templateParser[E]{into: t}).parseJSON(b, true)
	case json.Unmarshal(b, &text) != nil:
		return errors.New("expected a string, an object or a list; put the value in quotes")
	}
	return t.UnmarshalText([]byte(text))
}

// UnmarshalText parses a template from text. If the text is a JSON object or list, values are escaped for JSON.
func (t *Template[E]) UnmarshalText(b []byte) error {
	*t = nil
	text, parser := string(b), templateParser[E]{into: t}
	if strings.Contains(text, "${") && strings.ContainsAny(text[:1], "{[") && json.Valid(b) {
		return parser.parseJSON(b, false)
	}
	err := parser.parseText(text, fillRaw)
	t.markQuoted()
	return err
}

// markQuoted makes the placeholders that stand between double quotes escape their values, as the second one does in
// 42[${page}, "${cursor}"].
func (t Template[E]) markQuoted() {
	inQuotes, afterBackslash := false, false
	for i, p := range t {
		for _, c := range []byte(p.text) {
			inQuotes = inQuotes != (c == '"' && !afterBackslash)
			afterBackslash = c == '\\' && inQuotes && !afterBackslash
		}
		if p.text == "" && inQuotes {
			t[i].mode, t[i].followsBackslash, afterBackslash = fillInQuotes, afterBackslash, false
		}
	}
}

// templateParser appends segments to a template.
type templateParser[E any] struct {
	into    *Template[E]
	literal strings.Builder // the text since the last placeholder
}

// parseJSON appends the segments of a JSON document whose strings may contain placeholders. If typed is true, a string
// value that consists of one expression is replaced by a JSON value of any type.
func (t *templateParser[E]) parseJSON(raw []byte, typed bool) error {
	var compact bytes.Buffer
	if err := json.Compact(&compact, raw); err != nil {
		return fmt.Errorf("read JSON: %w", err)
	}
	for rest := compact.Bytes(); len(rest) > 0; {
		start := bytes.IndexByte(rest, '"')
		if start < 0 {
			t.add(segment[E]{text: string(rest)})
			break
		}
		end := start + 1
		for ; rest[end] != '"'; end++ {
			if rest[end] == '\\' {
				end++
			}
		}
		key := end+1 < len(rest) && rest[end+1] == ':'
		t.add(segment[E]{text: string(rest[:start])})
		if err := t.parseJSONString(rest[start:end+1], typed && !key); err != nil {
			return err
		}
		rest = rest[end+1:]
	}
	return nil
}

// parseJSONString appends the segments of one JSON string literal, including its quotes. See parseJSON for typed.
func (t *templateParser[E]) parseJSONString(literal []byte, typed bool) error {
	var text string
	if err := json.Unmarshal(literal, &text); err != nil {
		return fmt.Errorf("read JSON: %w", err)
	}
	if !strings.Contains(text, "${") {
		t.add(segment[E]{text: string(literal)})
		return nil
	}
	var inner Template[E]
	if err := (&templateParser[E]{into: &inner}).parseText(text, fillInString); err != nil {
		return err
	}
	if typed && len(inner) == 1 && inner[0].expression != nil {
		inner[0].mode = fillJSON
		t.add(inner[0])
		return nil
	}
	t.add(segment[E]{text: `"`})
	for _, p := range inner {
		if p.expression == nil && p.secret == "" {
			p.text = escapeJSONString(p.text)
		}
		p.isWhole = len(inner) == 1
		t.add(p)
	}
	t.add(segment[E]{text: `"`})
	return nil
}

// parseText splits text into literal segments and placeholders with the given mode, and appends them.
func (t *templateParser[E]) parseText(text string, mode fillMode) error {
	for {
		start := strings.Index(text, "${")
		if start < 0 {
			t.add(segment[E]{text: text})
			return nil
		}
		if start > 0 && text[start-1] == '$' {
			t.add(segment[E]{text: text[:start-1] + "${"})
			text = text[start+2:]
			continue
		}
		t.add(segment[E]{text: text[:start]})
		length := placeholderEnd(text[start+2:])
		if length < 0 {
			return errors.New("unclosed ${; write $${ for a literal ${")
		}
		inside := text[start+2 : start+2+length]
		text = text[start+2+length+1:]
		if name, ok := strings.CutPrefix(inside, "secret:"); ok && name != "" {
			t.add(segment[E]{secret: name, mode: mode})
			continue
		}
		expression := &expr.Expression[E, any]{}
		if err := expression.UnmarshalText([]byte(inside)); err != nil {
			return fmt.Errorf("in ${%s}: %w", inside, err)
		}
		if expression.Empty() {
			return errors.New("empty placeholder ${}")
		}
		t.add(segment[E]{expression: expression, mode: mode})
	}
}

// placeholderEnd returns the index in s of the brace that closes a placeholder, or -1. It skips balanced braces and
// string literals in the expression.
func placeholderEnd(s string) int {
	depth, quote := 0, byte(0)
	for i := 0; i < len(s); i++ {
		switch c := s[i]; {
		case quote != 0 && c == '\\':
			i++
		case quote != 0:
			if c == quote {
				quote = 0
			}
		case c == '"' || c == '\'' || c == '`':
			quote = c
		case c == '{':
			depth++
		case c == '}' && depth > 0:
			depth--
		case c == '}':
			return i
		}
	}
	return -1
}

// add appends p, merging adjacent literal segments.
func (t *templateParser[E]) add(p segment[E]) {
	switch {
	case p.expression != nil || p.secret != "":
		t.literal.Reset()
	case p.text == "":
		return
	default:
		if t.literal.Len() > 0 {
			*t.into = (*t.into)[:len(*t.into)-1]
		}
		t.literal.WriteString(p.text)
		p.text = t.literal.String()
	}
	*t.into = append(*t.into, p)
}

// Check returns a spec error for each secret that the template uses and secrets does not define.
func (t Template[E]) Check(field string, secrets map[string]specs.Secret) error {
	var wrong []error
	for _, p := range t {
		if _, known := secrets[p.secret]; p.secret != "" && !known {
			wrong = append(wrong, missingSecret(field, "${secret:"+p.secret+"}"))
		}
		if p.expression == nil {
			continue
		}
		for _, name := range p.expression.Members("secret") {
			if _, known := secrets[name]; !known {
				wrong = append(wrong, missingSecret(field, "secret."+name))
			}
		}
	}
	return errors.Join(wrong...)
}

// missingSecret returns the spec error for a placeholder that names an undefined secret.
func missingSecret(field, placeholder string) error {
	list := "secrets"
	if strings.HasPrefix(field, "auth.") { // a login has its own
		list = "auth.secrets"
	}
	return specs.Invalid(field, fmt.Sprintf(`uses %s, which is not in %q; add it there, such as {"from_env": "NAME"}`, placeholder, list))
}

// Uses reports whether any placeholder refers to the given field of E.
func (t Template[E]) Uses(field string) bool {
	for _, p := range t {
		if p.expression != nil && p.expression.Uses(field) {
			return true
		}
	}
	return false
}

// HasExpression reports whether a placeholder of t is an expression, and not only a ${secret:name}.
func (t Template[E]) HasExpression() bool {
	return slices.ContainsFunc(t, func(p segment[E]) bool { return p.expression != nil })
}

// Members returns the members of the given field of E that the placeholders refer to. See Expression.Members.
func (t Template[E]) Members(field string) []string {
	var names []string
	for _, p := range t {
		if p.expression != nil {
			names = append(names, p.expression.Members(field)...)
		}
	}
	return names
}

// Fill renders the template. Errors never include values.
func (t Template[E]) Fill(values E, secrets map[string]specs.Secret) (string, error) {
	if len(t) == 1 && t[0].expression == nil && t[0].secret == "" {
		return t[0].text, nil
	}
	return t.render(values, expr.MaxTextBytes, func(p segment[E]) (string, error) { return p.fill(values, secrets) })
}

// FillValue is Fill for the value of a query parameter. If that is a single placeholder, nil is empty and a time has no
// quotes.
func (t Template[E]) FillValue(values E, secrets map[string]specs.Secret) (string, error) {
	return t.render(values, expr.MaxHeadBytes, func(p segment[E]) (string, error) {
		p.isWhole = p.isWhole || len(t) == 1
		return p.fill(values, secrets)
	})
}

// render joins the results of fill for all segments, and stops at limit, which is one of the two in package expr.
func (t Template[E]) render(values E, limit int, fill func(segment[E]) (string, error)) (string, error) {
	var b strings.Builder
	tooLarge := expr.ErrHeadTooLarge
	for _, p := range t {
		text, err := fill(p)
		if err != nil {
			return "", err
		}
		if limit == expr.MaxTextBytes && b.Len()+len(text) > limit { // measuring the input is slow, and rarely needed
			limit, tooLarge = limit+expr.InputSize(values), expr.ErrTextTooLarge
		}
		if b.Len()+len(text) > limit {
			return "", tooLarge
		}
		b.WriteString(text)
	}
	return b.String(), nil
}

// fill renders one segment according to its mode.
func (s segment[E]) fill(values E, secrets map[string]specs.Secret) (string, error) {
	value, err := s.evaluate(values, secrets)
	if err != nil {
		return "", err
	}
	return s.encode(value)
}

// evaluate returns the value of a placeholder, or the text of a literal segment.
func (s segment[E]) evaluate(values E, secrets map[string]specs.Secret) (value any, err error) {
	switch {
	case s.secret != "":
		if value, err = secrets[s.secret].Read(); err != nil {
			return nil, fmt.Errorf("fill in ${secret:%s}: %w", s.secret, err)
		}
	case s.expression != nil:
		if value, err = s.expression.Eval(values); err != nil {
			return nil, fmt.Errorf("fill in ${%s}: %w", s.expression, err)
		}
	default:
		return s.text, nil
	}
	return value, nil
}

// encode returns a result of evaluate as text, according to the mode of s.
func (s segment[E]) encode(value any) (string, error) {
	if at, isTime := value.(time.Time); isTime && (s.isWhole || s.mode == fillInQuotes) {
		value = at.Format(time.RFC3339Nano)
	}
	text, isText := value.(string)
	switch {
	case value == nil && s.mode == fillInString:
		return "", fmt.Errorf("fill in ${%s}: the value is nil", s.expression)
	case s.mode == fillJSON, !isText && (value != nil || !s.isWhole):
		raw, err := scan.EncodeJSON(value)
		if err != nil {
			return "", err
		}
		text = string(raw)
	case s.mode == fillInQuotes:
		if err := s.refuseOwnStructure(text, `","`); err != nil {
			return "", err
		}
	}
	if s.mode == fillInString || s.mode == fillInQuotes {
		text = escapeJSONString(text)
	}
	if s.followsBackslash {
		text = `\` + text
	}
	return text, nil
}

// escapeJSONString returns text as a JSON string without the surrounding quotes.
func escapeJSONString(text string) string {
	raw, err := scan.EncodeJSON(text)
	if err != nil {
		return "" // unreachable: every string can be encoded
	}
	return string(raw[1 : len(raw)-1])
}

// Outline returns the template's text with an asterisk for each expression, and the part before the first expression.
// The two are equal if the template has no expression.
func (t Template[E]) Outline() (whole, fixed string) {
	first := slices.IndexFunc(t, func(p segment[E]) bool { return p.expression != nil })
	var b strings.Builder
	for i, p := range t {
		switch {
		case p.expression == nil:
			b.WriteString(p.source())
			continue
		case i == first:
			fixed = b.String()
		}
		b.WriteByte('*')
	}
	if first < 0 {
		fixed = b.String()
	}
	return b.String(), fixed
}

// source returns a literal or secret segment as it is written in the spec.
func (s segment[E]) source() string {
	if s.secret != "" {
		return "${secret:" + s.secret + "}"
	}
	return s.text
}

// FillURL returns a URL whose values are escaped for the path or the query. The result of an expression in the path
// must not be empty, "." or "..", which would name another resource.
func (t Template[E]) FillURL(values E, secrets map[string]specs.Secret) (string, error) {
	inQuery := false
	return t.render(values, expr.MaxHeadBytes, func(p segment[E]) (string, error) {
		value, err := p.fillRequired(values, secrets)
		switch {
		case err != nil, p.text != "":
			inQuery = inQuery || strings.Contains(p.text, "?")
			return value, err
		case inQuery:
			return url.QueryEscape(value), nil
		case p.expression != nil && (value == "" || value == "." || value == ".."):
			return "", fmt.Errorf(`fill in ${%s}: a path segment cannot be empty, "." or ".."`, p.expression)
		}
		return url.PathEscape(value), nil
	})
}

// FillHeader returns a header's value. In the results of expressions, every byte but printable ASCII is
// percent-encoded.
func (t Template[E]) FillHeader(values E, secrets map[string]specs.Secret) (string, error) {
	return t.render(values, expr.MaxHeadBytes, func(p segment[E]) (string, error) {
		text, err := p.fillRequired(values, secrets)
		if p.expression != nil {
			text = PercentEncode(text, "")
		}
		return text, err
	})
}

// fillRequired is fill for a URL or a header in which nil is an error, and no value has quotes around it.
func (s segment[E]) fillRequired(values E, secrets map[string]specs.Secret) (string, error) {
	value, err := s.evaluate(values, secrets)
	text, isText := value.(string)
	switch {
	case err != nil:
		return "", err
	case value == nil:
		return "", fmt.Errorf("fill in ${%s}: the value is nil; add a default, such as ${%[1]s ?? 'none'}", s.expression)
	case len(text) > expr.MaxHeadBytes: // before escaping multiplies it
		return "", expr.ErrHeadTooLarge
	case !isText:
		if raw, _ := scan.EncodeJSON(value); bytes.HasPrefix(raw, []byte(`"`)) { // such as a time
			value = string(scan.Unquote(raw))
		}
	}
	return s.encode(value)
}

// PercentEncode encodes the bytes of s that are not printable ASCII, and those in also.
func PercentEncode(s, also string) string {
	var b strings.Builder
	for i := range len(s) {
		if c := s[i]; c < ' ' || c >= 0x7f || strings.IndexByte(also, c) >= 0 {
			fmt.Fprintf(&b, "%%%02X", c)
		} else {
			b.WriteByte(c)
		}
	}
	return b.String()
}
