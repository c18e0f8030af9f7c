package sink

import (
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/drm-cluster/drm/internal/specs"
	"github.com/drm-cluster/drm/resources/internal/placeholder"
)

const (
	ownPrefix  = "drm."                   // begins the types of drm's messages, gaps and notices
	pollPrefix = ownPrefix + "http_poll." // begins the types of a poll's messages
)

// The types of the messages of a poll with emit "diff". Their last word is appended to event_type.
const (
	TypeAdded   = pollPrefix + "added"
	TypeChanged = pollPrefix + "changed"
	TypeRemoved = pollPrefix + "removed"
)

var typeSyntax = &nameSyntax{escape: escapeType}

// escapeType percent-encodes what is not printable, spaces at either end, which a header would lose, and *, which
// event_types can't select. With asToken, it also encodes dots.
func escapeType(text string, asToken bool) string {
	var escaped strings.Builder
	for i := 0; i < len(text); {
		r, size := utf8.DecodeRuneInString(text[i:])
		char := text[i : i+size]
		isOuterSpace := r == ' ' && (i == 0 || i == len(text)-1)
		if !unicode.IsPrint(r) || r == utf8.RuneError || r == '%' || r == '*' || r == '.' && asToken || isOuterSpace {
			char = placeholder.PercentEncode(char, char)
		}
		escaped.WriteString(char)
		i += size
	}
	return escaped.String()
}

// checkType validates an example of what event_type gives.
func checkType(example string) error {
	if strings.HasPrefix(example+".", ownPrefix) {
		return specs.Invalid("event_type", "begins with the word drm, which is reserved for drm's own events; choose another")
	}
	return specs.InvalidIf(escapeType(example, false) != example, "event_type",
		"has *, %, an unprintable character, or a space at either end; write a type such as order.{data.status}")
}

func (e *eventSpec) compileType() nameTemplate {
	name, _ := parseName(e.EventType, typeSyntax) // check has reported the error
	return name
}

// chooseType returns the type of m's event. filled is event_type as expanded for m, and empty if the spec has none.
func chooseType(filled string, m Message) string {
	if filled == "" || isGap(m) {
		return m.Type
	}
	if m.Type == TypeAdded || m.Type == TypeChanged || m.Type == TypeRemoved {
		filled += "." + strings.TrimPrefix(m.Type, pollPrefix)
	}
	if strings.HasPrefix(filled, ownPrefix) { // checked last, because several values may form the prefix
		return "_" + filled
	}
	return filled
}
