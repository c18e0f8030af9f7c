package sink

import (
	"cmp"
	"crypto/sha256"
	"errors"
	"fmt"
	"regexp"
	"strings"

	"github.com/drm-cluster/drm/internal/base/scan"
	"github.com/drm-cluster/drm/internal/specs"
	"github.com/drm-cluster/drm/resources/internal/expr"
)

const (
	// gapValue replaces each value in the name for a gap, which may concern any name.
	gapValue = "_gap"
	// maxValueLen limits an escaped value, in bytes. It is also the limit of a whole topic.
	maxValueLen = 128
	// maxNameLen limits a name, in which each placeholder counts as maxValueLen. A batch holds a name for each message.
	maxNameLen = 16 << 10
)

var (
	// innerBraces matches a placeholder or a Redis hash tag. In {{id}}, it matches {id}.
	innerBraces = regexp.MustCompile(`\$?\{([^{}]*)\}`)
	// dataUse matches those of innerBraces that hold an expression over the message. {data} is a hash tag.
	dataUse = regexp.MustCompile(`^\$.*\bdata\b|[{(\[\s+,!?]-?data(\??\.|\[)`)
)

// nameTemplate is a subject, stream, channel, topic or event type. Beside {kind} and {id}, it may have expressions
// over the data that the sink gets, written {data.s} or ${data.s}.
type nameTemplate struct {
	syntax  *nameSyntax
	parts   []namePart
	tail    string   // the text after the last part
	members []string // of data, for expr.ParseMembers

	hasValues  bool // a part is an expression
	enclosesID bool // {id} stands between two expressions, whose values could shift it unless each is one token
}

// namePart is a placeholder and the text before it.
type namePart struct {
	before string
	own    string // "{kind}" or "{id}"; empty for an expression
	value  expr.Expression[nameEnv, any]
}

// nameEnv is the environment of the expressions in a name.
type nameEnv struct {
	Data any `expr:"data"`
}

// nameSyntax describes the names of one sink type.
type nameSyntax struct {
	// escape returns different results for different texts. With asToken, it also escapes the separators of a name.
	escape     func(text string, asToken bool) string
	shortenAll bool // maxValueLen also applies to the whole name
}

// namedTarget is a target that fills in names for each message.
type namedTarget interface{ listNames() []*nameTemplate }

// parseName compiles the placeholders in text. An invalid one stays in the result as text, which is how releases without
// expressions read a Redis key. The error continues a sentence that begins with the field.
func parseName(text string, syntax *nameSyntax) (n nameTemplate, err error) {
	var sources []string
	end, idFollowsValue := 0, false
	for _, at := range innerBraces.FindAllStringSubmatchIndex(text, -1) {
		placeholder, source := text[at[0]:at[1]], text[at[2]:at[3]]
		if source == "kind" || source == "id" { // a $ before them is text
			n.parts, end = append(n.parts, namePart{before: text[end : at[2]-1], own: "{" + source + "}"}), at[1]
			idFollowsValue = idFollowsValue || n.hasValues && source == "id"
			continue
		}
		if !dataUse.MatchString(placeholder) {
			continue
		}
		part := namePart{before: text[end:at[0]]}
		if invalid := part.value.UnmarshalText([]byte(source)); invalid != nil {
			err = fmt.Errorf("has the invalid placeholder %s: %w", placeholder, invalid)
			continue
		}
		n.parts, sources, end = append(n.parts, part), append(sources, source), at[1]
		n.hasValues, n.enclosesID = true, idFollowsValue
	}
	n.syntax, n.tail, n.members = syntax, text[end:], expr.ListNeededMembers("data", sources...)
	return n, err
}

// varies reports whether the name depends on the data of a message.
func (n *nameTemplate) varies() bool { return n.hasValues }

// omitExpressions returns the template's text with an x for each expression, for validation.
func (n *nameTemplate) omitExpressions() string {
	var text strings.Builder
	for _, p := range n.parts {
		text.WriteString(p.before + cmp.Or(p.own, "x"))
	}
	return text.String() + n.tail
}

// exampleResource fills in {kind} and {id} for validation.
var exampleResource = strings.NewReplacer("{kind}", "kind", "{id}", "id")

// expand returns the name for m, or an error if m lacks a value.
func (n *nameTemplate) expand(m Message) (string, error) {
	if len(n.parts) == 0 && n.tail == "" { // the spec has no such name
		return "", nil
	}
	var name strings.Builder
	var env nameEnv
	if n.varies() {
		env.Data = expr.ParseData(m.Data, n.members...)
	}
	kind, id := splitSource(m)
	for _, p := range n.parts {
		name.WriteString(p.before)
		switch {
		case p.own == "{kind}":
			name.WriteString(n.syntax.escape(kind, true))
		case p.own == "{id}":
			name.WriteString(n.syntax.escape(id, true))
		case isGap(m):
			name.WriteString(gapValue)
		default:
			value, err := p.evaluate(env)
			if err != nil {
				return "", fmt.Errorf("fill in the sink's {%s} for message %s: %w; exclude such messages with filter, or %s",
					p.value, m.ID, err, addDefault)
			}
			name.WriteString(shortenName(n.syntax.escape(value, n.enclosesID), "-"))
		}
	}
	name.WriteString(n.tail)
	switch {
	case n.syntax.shortenAll && n.varies():
		return shortenName(name.String(), "-"), nil
	case n.syntax.shortenAll && name.Len() > maxValueLen:
		// An id may fill all 128 bytes, but can't imitate this result: no escaped text has _x2D.
		return shortenName(name.String(), "_x2D"), nil
	}
	return name.String(), nil
}

// expandAll returns the name for each message, or a *refusalError for the messages that lack a value.
func (n *nameTemplate) expandAll(batch []Message) ([]string, error) {
	names := make([]string, len(batch))
	var reason error
	for i, m := range batch {
		var err error
		if i > 0 && !n.varies() && m.Source == batch[i-1].Source {
			names[i] = names[i-1]
		} else if names[i], err = n.expand(m); err != nil {
			reason = err
		}
	}
	if reason == nil {
		return names, nil
	}
	refused := &refusalError{err: reason}
	for i, m := range batch {
		if names[i] == "" {
			refused.messages = append(refused.messages, m)
		} else {
			refused.untried = append(refused.untried, m)
		}
	}
	return nil, refused
}

// evaluate returns the value of the expression as text, which is not empty.
func (p namePart) evaluate(env nameEnv) (string, error) {
	value, err := p.value.Eval(env)
	if err != nil {
		return "", err
	}
	if value == nil || value == "" {
		return "", errors.New("the value is missing or empty")
	}
	if text, ok := value.(string); ok {
		return text, nil
	}
	raw, err := scan.EncodeJSON(value)
	switch {
	case err != nil:
		return "", err
	case raw[0] == '{' || raw[0] == '[':
		return "", errors.New("the value is an object or a list")
	case raw[0] == '"':
		raw = scan.Unquote(raw)
	}
	return string(raw), nil
}

// shortenName limits text to maxValueLen bytes. mark and a hash replace the end, so that long texts stay distinct.
func shortenName(text, mark string) string {
	if len(text) < maxValueLen {
		return text
	}
	sum := sha256.Sum256([]byte(text))
	suffix := fmt.Sprintf("%s%x", mark, sum[:8])
	return strings.ToValidUTF8(text[:maxValueLen-len(suffix)], "") + suffix
}

// splitSource returns the kind and the id of m's resource.
func splitSource(m Message) (kind, id string) {
	kind, id, _ = strings.Cut(strings.TrimPrefix(m.Source, "drm/"), "/")
	return kind, id
}

const (
	knownPlaceholders = "the placeholders are {kind}, {id} and members of the message, such as {data.symbol}"
	addDefault        = "add a default, as in {data?.name ?? 'other'}"
)

// CheckNames returns a spec error if a message with this data lacks a value for the sink's topic, event type, subject,
// stream or channel. The error quotes data, which must not be secret.
func (s Spec) CheckNames(data []byte) error {
	var err error
	switch k := s.resolved().(type) {
	case *eventSpec:
		err = errors.Join(checkValues("topic", k.Topic, data), checkValues("event_type", k.EventType, data))
	case *natsSpec:
		err = checkValues("subject", k.Subject, data)
	case *redisSpec:
		err = errors.Join(checkValues("stream", k.Stream, data), checkValues("channel", k.Channel, data))
	}
	return specs.Within("sink", err)
}

// checkValues returns a spec error for the first placeholder in text that has no value in data.
func checkValues(field, text string, data []byte) error {
	n, _ := parseName(text, nil) // Check reports the error
	for _, p := range n.parts {
		if p.own != "" {
			continue
		}
		if _, err := p.evaluate(nameEnv{expr.ParseData(data)}); err != nil {
			return specs.Invalid(field, fmt.Sprintf("has {%s}, which can't be filled in for the message %s: %v; %s", p.value, data, err, addDefault))
		}
	}
	return nil
}

// checkNameLen returns a spec error if the name in text may exceed maxNameLen once it is filled in.
func checkNameLen(field, text string) error {
	return specs.InvalidIf(len(text)+maxValueLen*strings.Count(text, "{") > maxNameLen, field,
		fmt.Sprintf("has more than %d bytes, counting %d for each placeholder; shorten it", maxNameLen, maxValueLen))
}

// checkName validates the placeholders of a subject, topic or event type, and passes an example to checkExample.
func checkName(field, text string, checkExample func(string) error) error {
	n, err := parseName(text, nil)
	if err != nil {
		return specs.Invalid(field, err.Error())
	}
	fixed := n.omitExpressions()
	example := exampleResource.Replace(fixed)
	if strings.ContainsAny(example, "{}") {
		return specs.Invalid(field, "has unknown braces; "+knownPlaceholders)
	}
	if strings.Contains(fixed, "${") {
		err = specs.Tolerated(field, "has a $ before {kind} or {id}; remove it")
	}
	return errors.Join(err, checkNameLen(field, text), checkExample(example))
}
