package mask

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"strings"

	"github.com/drm-cluster/drm/internal/base/scan"
	"github.com/drm-cluster/drm/internal/base/text"
)

// maxFields limits the fields that Spec names.
const maxFields = 100

// Spec returns a JSON spec with its secrets masked, and the paths of the first masked fields. Every byte outside those
// fields is unchanged.
//
// Spec masks the value of a secret's name (names.go), also inside a URL, form, XML document, frame or connection string
// (embedded.go), and any value that looks like a key. It shows references, placeholders and expressions.
func Spec(spec []byte) (masked json.RawMessage, fields []string, err error) {
	if spec, err = Normalize(spec); err != nil {
		return nil, nil, err
	}
	var m masker
	return m.maskJSON(spec, &place{}), m.fields, nil
}

// Parts returns a function that masks the value spec[from:to] as Spec would, for a caller that shows only a few values.
// spec is a result of Normalize.
func Parts(spec []byte) func(from, to int) []byte {
	places := map[int]*place{}
	rewriteJSON(spec, &place{}, func(at *place, value []byte) []byte {
		if places[at.offset] = at; value[0] == '"' {
			at.noteLabel(decodeString(value))
		}
		return nil
	})
	return func(from, to int) []byte {
		at := *places[from]
		at.label = harmless // as it was before its own parts were read
		return new(masker).maskJSON(spec[from:to], &at)
	}
}

// Named returns valid JSON with only those values masked that their names or places declare to be secrets, as in
// ?token=abc. A value that merely looks like a key stays, because it may be the id of a room.
func Named(doc []byte) []byte {
	m := masker{onlyNamed: true}
	return m.maskJSON(doc, &place{})
}

// Normalize returns a spec as valid JSON in UTF-8.
func Normalize(spec []byte) ([]byte, error) {
	if spec = bytes.ToValidUTF8(text.OrBytes(spec), []byte("\uFFFD")); !scan.Valid(spec) {
		return nil, fmt.Errorf("the spec is not JSON: %w", json.Unmarshal(spec, new(json.RawMessage)))
	}
	return spec, nil
}

// Reference is the place of a secret: {"from_env": Name}, or {"from_file": Name} if IsFile is set.
type Reference struct {
	Name   string
	IsFile bool
}

// ListSecrets returns the values that Spec would mask in a spec, a URL or a message, and the references in it.
func ListSecrets(content string) (values []string, references []Reference) {
	var m masker
	m.maskString(content, &place{})
	return m.values, m.references
}

// masker masks one document, and records what it has found.
type masker struct {
	onlyNamed  bool // see Named
	fields     []string
	values     []string
	references []Reference
}

// maskJSON masks the strings and numbers of the valid JSON in doc, which is at root.
func (m *masker) maskJSON(doc []byte, root *place) []byte {
	return rewriteJSON(doc, root, func(at *place, value []byte) []byte {
		plain := string(value[:1])
		switch {
		case plain == `"`:
			plain = decodeString(value)
			at.noteLabel(plain)
		case strings.Contains("-0123456789", plain) && at.secrecy >= likely:
			plain = string(value)
		default:
			return nil
		}
		if masked := m.maskString(plain, at); masked != plain {
			return scan.AppendText(nil, masked)
		}
		return nil
	})
}

// maskString masks the value at a place, which may itself be JSON, such as a message to send.
func (m *masker) maskString(value string, at *place) string {
	var spans []span
	switch start := strings.TrimSpace(value); {
	case start == "" || at.name == "client_id": // RFC 6749, section 2.2: it looks like a key, but is public
	case at.name == "from_env" || at.name == "from_file":
		m.references = append(m.references, Reference{value, at.name == "from_file"})
		if File(value) != value { // a secret in place of its name
			spans = []span{{0, len(value)}}
		}
	case (start[0] == '{' || start[0] == '[') && at.secrecy < likely && scan.Valid([]byte(value)):
		return string(m.maskJSON([]byte(value), at))
	default:
		spans = findSecrets(value, at.secrecy, at.parent != nil && at.parent.name == "query", m.onlyNamed)
	}
	for _, s := range spans {
		m.values = append(m.values, value[s.start:s.end])
	}
	if len(spans) > 0 && len(m.fields) < maxFields {
		m.fields = append(m.fields, at.formatPath())
	}
	return replaceSpans(value, spans)
}

// Problem completes an error message that begins with the field that Find returned.
const Problem = "contains " + Placeholder + ", the mask that drm shows in place of a possible secret; write the real value " +
	`(drm get -o yaml exports it). If you do mean these letters, write \u0078xxxx in JSON`

// masked matches Placeholder where masking leaves it: as a whole word, but not as the host in wss://xxxxx.example.
var masked = compileLazily(`(^|[^\w+/-])` + Placeholder + `($|[^\w+-])|/` + Placeholder + `($|[^\w+.-])`)

// Find returns the first field of a JSON spec whose value contains a mask, such as "url" or "subscribe[0].key", or ""
// if there is none.
func Find(spec []byte) (field string) {
	spec = bytes.TrimPrefix(spec, []byte("\ufeff"))
	if !bytes.Contains(spec, []byte(Placeholder)) || !scan.Valid(spec) {
		return ""
	}
	rewriteJSON(spec, &place{}, func(at *place, value []byte) []byte {
		if field != "" || value[0] != '"' || !bytes.Contains(value, []byte(Placeholder)) {
			return nil
		}
		if text := decodeString(value); masked().MatchString(text) || Find([]byte(text)) != "" { // in JSON, \n may precede a mask
			field = cmp.Or(at.formatPath(), `""`)
		}
		return nil
	})
	return field
}
