package pipeline

import (
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"hash"
	"maps"
	"slices"
	"strconv"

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
	h := hasher{sum: sha256.New(), pending: make([]byte, 0, 256), reparses: omitted != nil}
	h.addValue(v, omitted)
	h.sum.Write(h.pending)
	return hex.EncodeToString(h.sum.Sum(nil)[:16]), h.err
}

// hasher hashes the result of expr.Canonical piece by piece, without having it or the parsed value in memory.
type hasher struct {
	sum      hash.Hash
	pending  []byte // not yet written to sum
	reparses bool   // the types that only expressions make, such as []string, are converted into those of parsed JSON
	err      error
}

func (h *hasher) addValue(v any, omitted Omission) {
	if len(h.pending) >= 4<<10 {
		h.sum.Write(h.pending)
		h.pending = h.pending[:0]
	}
	switch v := lazy.Open(v).(type) {
	case map[string]any:
		h.addObject(v, omitted)
	case []any:
		h.addList(v, omitted)
	case string:
		h.pending = scan.AppendText(h.pending, v)
	case int:
		h.pending = strconv.AppendInt(h.pending, int64(v), 10)
	case nil, bool, json.Number:
		h.pending = append(h.pending, h.encodeValue(v)...)
	default:
		if h.reparses {
			h.addValue(expr.ParseData(h.encodeValue(v)), omitted)
		} else {
			h.pending = append(h.pending, h.encodeValue(v)...)
		}
	}
}

// encodeValue returns the canonical JSON of v, or sets h.err.
func (h *hasher) encodeValue(v any) []byte {
	encoded, err := expr.Canonical(v)
	if err != nil {
		h.err = err
	}
	return encoded
}

func (h *hasher) addObject(members map[string]any, omitted Omission) {
	h.pending = append(h.pending, '{')
	names := slices.AppendSeq(make([]string, 0, len(members)), maps.Keys(members))
	slices.Sort(names)
	separator := ""
	for _, name := range names {
		inner, isOmitted := omitted, false
		if omitted != nil {
			inner, isOmitted = omitted.EnterMember(name)
		}
		if !isOmitted {
			h.pending, separator = append(scan.AppendText(append(h.pending, separator...), name), ':'), ","
			h.addValue(members[name], inner)
		}
	}
	h.pending = append(h.pending, '}')
}

func (h *hasher) addList(list []any, omitted Omission) {
	if omitted != nil {
		omitted = omitted.EnterList(len(list))
	}
	h.pending = append(h.pending, '[')
	for i, element := range list {
		if i > 0 {
			h.pending = append(h.pending, ',')
		}
		h.addValue(element, omitted)
	}
	h.pending = append(h.pending, ']')
}
