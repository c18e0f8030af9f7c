package pipeline

import (
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"hash"
	"slices"
	"strconv"
	"strings"
	"sync"
	"unsafe"

	"github.com/drm-cluster/drm/internal/base/scan"
	"github.com/drm-cluster/drm/resources/internal/expr"
	"github.com/drm-cluster/drm/resources/internal/lazy"
)

// HashValue returns a hash of a parsed value that does not depend on how it was written.
func HashValue(v any) string {
	sum, err := HashWithout(v, nil)
	if err != nil { // only an expression can make such a value, as by dividing by zero
		text := sha256.Sum256(fmt.Append(nil, lazy.OpenAll(v)))
		return hex.EncodeToString(text[:16])
	}
	return sum
}

// Omission selects the members that a hash leaves out. nil selects none.
type Omission interface {
	// EnterMember returns the Omission for the inside of a member, and reports whether the member itself is left out.
	EnterMember(name string) (inner Omission, isOmitted bool)
	// EnterList returns the Omission for the elements of a list.
	EnterList(length int) Omission
}

// HashWithout is HashValue for v without some members. It fails if v can't be encoded as JSON. The hashes are stored, so
// they must not change between releases.
func HashWithout(v any, omitted Omission) (string, error) {
	h := hashers.Get().(*hasher)
	h.sum.Reset()
	h.reparses, h.err = omitted != nil, nil
	h.addValue(v, omitted)
	h.flush()
	sum, err := hex.EncodeToString(h.sum.Sum(h.pending)[:16]), h.err
	if cap(h.pending) <= 2*maxPending && cap(h.members) <= maxPending {
		hashers.Put(h)
	}
	return sum, err
}

// maxPending is the number of bytes that a hasher collects before it hashes them.
const maxPending = 4 << 10

var hashers = sync.Pool{New: func() any { return &hasher{sum: sha256.New()} }}

// hasher hashes the result of expr.Canonical piece by piece, without having it or the parsed value in memory. A poll may
// hash 100,000 items each time, so it reads unparsed JSON from its text, and allocates nothing for ordinary values.
type hasher struct {
	sum      hash.Hash
	pending  []byte   // not yet written to sum
	members  []member // of the objects that are being hashed, outermost first
	reparses bool     // the types that only expressions make, such as []string, are converted into those of parsed JSON
	err      error
}

// member is a member of an object, with either its JSON text or its value.
type member struct {
	name  string
	text  []byte
	value any
}

func (h *hasher) flush() {
	h.sum.Write(h.pending)
	h.pending = h.pending[:0]
}

func (h *hasher) addValue(v any, omitted Omission) {
	if unparsed, isLazy := v.(lazy.Value); isLazy && unparsed.IsJSON() {
		h.addJSON(unparsed.Text(), omitted)
		return
	}
	if len(h.pending) >= maxPending {
		h.flush()
	}
	switch v := lazy.Open(v).(type) {
	case map[string]any:
		first := len(h.members)
		for name, value := range v {
			h.members = append(h.members, member{name: name, value: value})
		}
		h.addObject(first, omitted)
	case []any:
		if omitted != nil {
			omitted = omitted.EnterList(len(v))
		}
		h.pending = append(h.pending, '[')
		for i, element := range v {
			h.pending = scan.AppendComma(h.pending, i)
			h.addValue(element, omitted)
		}
		h.pending = append(h.pending, ']')
	case string:
		h.pending = scan.AppendText(h.pending, v)
	case int:
		h.pending = strconv.AppendInt(h.pending, int64(v), 10)
	case bool:
		h.pending = strconv.AppendBool(h.pending, v)
	case nil:
		h.pending = append(h.pending, "null"...)
	case json.Number:
		h.pending = scan.AppendShortNumber(h.pending, string(v))
	default:
		if h.reparses {
			h.addValue(expr.ParseData(h.encodeValue(v)), omitted)
		} else {
			h.pending = append(h.pending, h.encodeValue(v)...)
		}
	}
}

// addJSON is addValue for the text of a valid JSON value.
func (h *hasher) addJSON(text []byte, omitted Omission) {
	if len(h.pending) >= maxPending {
		h.flush()
	}
	switch text[0] {
	case '{':
		first := len(h.members)
		for m := range scan.Parts(text, 0) {
			h.members = append(h.members, member{name: viewText(m.Name), text: text[m.From:m.To]})
		}
		h.addObject(first, omitted)
	case '[':
		h.addJSONList(text, omitted)
	case '"':
		h.pending = scan.AppendText(h.pending, viewText(scan.Unquote(text)))
	case 't', 'f', 'n':
		h.pending = append(h.pending, text...)
	default:
		h.pending = scan.AppendShortNumber(h.pending, viewText(text))
	}
}

// viewText returns b as a string without a copy. No document changes while it is hashed, and the hasher keeps none.
func viewText(b []byte) string { return unsafe.String(unsafe.SliceData(b), len(b)) }

// encodeValue returns the canonical JSON of v, or sets h.err.
func (h *hasher) encodeValue(v any) []byte {
	encoded, err := expr.Canonical(v)
	if err != nil {
		h.err = err
	}
	return encoded
}

// addObject adds the object whose members are h.members[first:], and removes those. Of equal names, the last counts.
func (h *hasher) addObject(first int, omitted Omission) {
	h.pending = append(h.pending, '{')
	end, separator := len(h.members), ""
	slices.SortStableFunc(h.members[first:], func(a, b member) int { return strings.Compare(a.name, b.name) })
	for i := first; i < end; i++ {
		m, inner, isOmitted := h.members[i], omitted, false
		if omitted != nil {
			inner, isOmitted = omitted.EnterMember(m.name)
		}
		if isOmitted || i+1 < end && h.members[i+1].name == m.name {
			continue
		}
		h.pending, separator = append(scan.AppendText(append(h.pending, separator...), m.name), ':'), ","
		if m.text != nil {
			h.addJSON(m.text, inner)
		} else {
			h.addValue(m.value, inner)
		}
	}
	clear(h.members[first:])
	h.members, h.pending = h.members[:first], append(h.pending, '}')
}

// addJSONList is addJSON for a list.
func (h *hasher) addJSONList(text []byte, omitted Omission) {
	if omitted != nil {
		length := 0
		for range scan.Parts(text, 0) {
			length++
		}
		omitted = omitted.EnterList(length)
	}
	h.pending = append(h.pending, '[')
	i := 0
	for element := range scan.Parts(text, 0) {
		h.pending = scan.AppendComma(h.pending, i)
		h.addJSON(text[element.From:element.To], omitted)
		i++
	}
	h.pending = append(h.pending, ']')
}
