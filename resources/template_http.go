package resources

import (
	"encoding/json"
	"fmt"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"unicode/utf8"
)

// Outline returns the template's text with an asterisk for each expression, and the part before the first expression.
// The two are equal if the template has no expression.
func (t Template[E]) Outline() (whole, fixed string) {
	first := slices.IndexFunc(t, func(p piece[E]) bool { return p.hole != nil })
	var b strings.Builder
	for i, p := range t {
		switch {
		case p.hole == nil:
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

// source returns a piece that is not an expression as the spec has it.
func (p piece[E]) source() string {
	if p.secret != "" {
		return "${secret:" + p.secret + "}"
	}
	return p.text
}

// FillURL returns a URL whose values are escaped for the path or the query. A value in the path must not be empty, "."
// or "..", which would name another resource. Secrets are left for Secrets.FillURL.
func (t Template[E]) FillURL(values E) (string, error) {
	return t.fillEscaped(values, func(before, value string) (string, bool) {
		if strings.Contains(before, "?") {
			return url.QueryEscape(value), true
		}
		return url.PathEscape(value), value != "" && value != "." && value != ".."
	})
}

// FillHeader returns a header's value. In the values filled in, every byte but printable ASCII is percent-encoded.
func (t Template[E]) FillHeader(values E) (string, error) {
	return t.fillEscaped(values, func(_, value string) (string, bool) { return PercentEncode(value, ""), true })
}

// FillForm is Fill for a URL-encoded form: it escapes the values of fields, unless they are escaped already. A
// placeholder that doesn't follow "name=" may stand for whole fields, and is filled in unchanged.
func (t Template[E]) FillForm(values E, secrets map[string]Secret) (string, error) {
	form := ""
	for _, p := range t {
		text, err := p.fill(values, secrets)
		if err != nil {
			return "", err
		}
		inValue := strings.LastIndexByte(form, '=') > strings.LastIndexByte(form, '&')
		if (p.hole != nil || p.secret != "") && inValue && !isFormEscaped(text) {
			text = url.QueryEscape(text)
		}
		form += text
	}
	return form, nil
}

var escapedAlphanumeric = regexp.MustCompile(`(?i)%(3[0-9]|[46][1-9a-f]|[57][0-9a])`)

// isFormEscaped reports whether text looks like the output of a URL encoder: it has a %XX, decodes to UTF-8, and has
// no "&", no space and no escaped letter or digit.
func isFormEscaped(text string) bool {
	plain, err := url.QueryUnescape(text)
	return err == nil && len(plain) < len(text) && utf8.ValidString(plain) &&
		!strings.ContainsAny(text, "& ") && !escapedAlphanumeric.MatchString(text)
}

func (t Template[E]) fillEscaped(values E, escape func(before, value string) (string, bool)) (string, error) {
	var b strings.Builder
	for _, p := range t {
		if p.hole == nil {
			b.WriteString(p.source())
			continue
		}
		text, err := p.evalText(values)
		if err != nil {
			return "", fmt.Errorf("fill in ${%s}: %w", p.hole, err)
		}
		text, ok := escape(b.String(), text)
		if !ok {
			return "", fmt.Errorf(`fill in ${%s}: a part of the path can't be empty, "." or ".."`, p.hole)
		}
		b.WriteString(text)
	}
	return b.String(), nil
}

// evalText returns the value of an expression as text: strings and times without quotes, all else as JSON.
func (p piece[E]) evalText(values E) (string, error) {
	value, err := p.hole.Eval(values)
	if err != nil {
		return "", err
	}
	if value == nil {
		return "", fmt.Errorf("it has no value; give it a default, such as ${%s ?? 'none'}", p.hole)
	}
	raw, err := EncodeJSON(value)
	text := string(raw)
	if strings.HasPrefix(text, `"`) {
		err = json.Unmarshal(raw, &text)
	}
	if p.form == quoted {
		text = escaped(text)
	}
	return text, err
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
