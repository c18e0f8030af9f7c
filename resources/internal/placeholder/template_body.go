package placeholder

import (
	"bytes"
	"encoding/json"
	"encoding/xml"
	"fmt"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/drm-cluster/drm/internal/specs"
	"github.com/drm-cluster/drm/resources/internal/expr"
)

// In forms and XML, a value from a server or a message is always escaped, so that it arrives as it came. The author of
// a spec may have escaped a secret already, or may escape within an expression, and those values are not escaped twice.

// receivedNames lists the variables of placeholders whose values come from a server or a message.
var receivedNames = []string{"data", "cursor", "next", "resume", "url_from", "token"}

// isReceived reports whether the value of s may contain text from a server or a message.
func (s segment[E]) isReceived() bool {
	return s.expression != nil && slices.ContainsFunc(receivedNames, s.expression.Uses)
}

// otherQuotes escapes, within the strings of a JSON value, the quotes that JSON leaves alone.
var otherQuotes = strings.NewReplacer("'", `\u0027`, "`", `\u0060`)

// hasStructure reports whether text can end a string, a line or a frame in some format, or escape the character after
// it. Any other backslash affects only text itself, as in ActiveMQ's id ID\cbroker-1 in a STOMP header.
func hasStructure(text string) bool {
	return strings.ContainsAny(text, "\"'`") || strings.ContainsFunc(text, unicode.IsControl) || strings.HasSuffix(text, `\`)
}

// FillMessage is Fill for a message or a body, in which a received value must not become structure. Outside double
// quotes, no escape suits every format. So received text with a quote, a final backslash or a control character is an
// error there, unless it is the whole message. An object, a list and the result of toJSON are one JSON value on one line.
func (t Template[E]) FillMessage(values E, secrets map[string]specs.Secret) (string, error) {
	if len(t) == 1 {
		return t.Fill(values, secrets)
	}
	return t.render(values, expr.MaxTextBytes, func(p segment[E]) (string, error) {
		value, err := p.evaluate(values, secrets)
		if err != nil {
			return "", err
		}
		text, err := p.encode(value)
		if err != nil || p.mode != fillRaw || !hasStructure(text) || !p.isReceived() || p.expression.IsChoice() {
			return text, err
		}
		if _, isText := value.(string); isText && !p.expression.IsJSON() {
			return "", fmt.Errorf("fill in ${%s}: the value has a quote, a final backslash or a control character, which could change the message; "+
				"put the placeholder between double quotes, or encode the value, as in ${toJSON(%[1]s)}", p.expression)
		}
		var line bytes.Buffer
		err = json.Compact(&line, []byte(text)) // toJSON indents
		return otherQuotes.Replace(line.String()), err
	})
}

// refuseOwnStructure returns an error if text, a value of s that is about to be escaped, has a literal of the expression
// that contains one of marks. With '<a>' + cursor + '</a>', a server would get no element, and might not complain.
func (s segment[E]) refuseOwnStructure(text string, marks ...string) error {
	for _, mark := range marks {
		isWritten := func(literal string) bool { return strings.Contains(literal, mark) && strings.Contains(text, literal) }
		if s.expression != nil && strings.Contains(s.expression.String(), mark) && slices.ContainsFunc(expr.ListLiteralTexts(s.expression.String()), isWritten) {
			return fmt.Errorf("fill in ${%s}: its own %s would be escaped; write tags and quotes outside the placeholder, "+
				"as in <a>${cursor}</a>, and a list as ${toJSON(…)}", s.expression, mark)
		}
	}
	return nil
}

// FillForm is Fill for a URL-encoded form: it escapes the values of fields, unless the spec has escaped them. A
// placeholder that doesn't follow "name=" may stand for whole fields, and is filled in unchanged. So is an expression
// that begins another field with a "&" of its own, as in a=1${cursor == "" ? "" : "&b=" + cursor}.
func (t Template[E]) FillForm(values E, secrets map[string]specs.Secret) (string, error) {
	inValue, atValue := false, false // the text so far ends within a field's value, and with "="
	return t.render(values, expr.MaxTextBytes, func(p segment[E]) (string, error) {
		p.isWhole = atValue
		text, err := p.fill(values, secrets)
		if err != nil || text == "" {
			return "", err
		}
		addsField := !p.isWhole && p.expression != nil && strings.HasPrefix(text, "&") && strings.Contains(p.expression.String(), "&")
		isEscaped := (!p.isReceived() || percentEscape.MatchString(p.expression.String())) && isFormEscaped(text)
		if (p.expression != nil || p.secret != "") && !addsField && inValue && !isEscaped {
			text = url.QueryEscape(text)
		}
		last := strings.LastIndexAny(text, "=&")
		inValue, atValue = last < 0 && inValue || last >= 0 && text[last] == '=', strings.HasSuffix(text, "=")
		return text, nil
	})
}

var (
	percentEscape       = regexp.MustCompile(`%[[:xdigit:]]{2}`)
	escapedAlphanumeric = regexp.MustCompile(`(?i)%(3[0-9]|[46][1-9a-f]|[57][0-9a])`)
)

// isFormEscaped reports whether text looks like the output of a URL encoder: it has a %XX, decodes to UTF-8, and has
// no "&", no space and no escaped letter or digit.
func isFormEscaped(text string) bool {
	plain, err := url.QueryUnescape(text)
	return err == nil && len(plain) < len(text) && utf8.ValidString(plain) &&
		!strings.ContainsAny(text, "& ") && !escapedAlphanumeric.MatchString(text)
}

// FillXML is Fill for an XML document: it escapes values for text, attributes and CDATA sections, unless the spec has
// escaped them. A choice between fixed texts, such as ${cursor == "" ? "" : "<after>"}, is the spec's own markup.
func (t Template[E]) FillXML(values E, secrets map[string]specs.Secret) (string, error) {
	const openCDATA, closeCDATA = "<![CDATA[", "]]>"
	const splitCDATA = closeCDATA + openCDATA
	inCDATA, tail := false, "" // tail ends the text so far, because a marker may span segments
	return t.render(values, expr.MaxTextBytes, func(p segment[E]) (string, error) {
		p.mode, p.isWhole, p.followsBackslash = fillRaw, p.mode == fillInQuotes, false // XML has its own escapes between quotes
		text, err := p.fill(values, secrets)
		switch {
		case err != nil, p.text != "", p.expression != nil && p.expression.IsChoice():
		case inCDATA:
			text = strings.ReplaceAll(text, closeCDATA, "]]"+splitCDATA+">")
			if strings.HasSuffix(tail, "]") { // the value could complete the end of the section, or else begin it
				text = splitCDATA + text
			}
			if strings.HasSuffix(text, "]") {
				text += splitCDATA
			}
		case p.isReceived() || !isXMLContent(text):
			var escaped strings.Builder
			_ = xml.EscapeText(&escaped, []byte(text)) // a Builder never fails
			text, err = escaped.String(), p.refuseOwnStructure(text, "</", `"/>`)
		}
		tail = tail[max(0, len(tail)-len(openCDATA)):] + text
		if opened, closed := strings.LastIndex(tail, openCDATA), strings.LastIndex(tail, closeCDATA); opened != closed {
			inCDATA = opened > closed
		}
		return text, err
	})
}

// isXMLContent reports whether text is well-formed as the content of an element.
func isXMLContent(text string) bool {
	return xml.Unmarshal([]byte("<content>"+text+"</content>"), new(struct{})) == nil
}
