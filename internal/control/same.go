package control

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"iter"
	"slices"
	"strconv"
	"strings"

	"github.com/drm-cluster/drm/internal/base/scan"
)

// builtInKinds are the kinds of package resources, which this package must not link.
var builtInKinds = []string{"http_poll", "redis", "source", "trim", "webhook", "websocket"}

// IsBuiltIn reports whether drm itself implements a kind.
func IsBuiltIn(kind string) bool { return slices.Contains(builtInKinds, kind) }

// isMessageField reports whether a path in a spec of a built-in kind holds a message or a request body.
func isMessageField(path string) bool {
	path = "." + path
	_, parameter, _ := strings.Cut(path, ".query.")
	return parameter != "" || slices.ContainsFunc([]string{".subscribe", ".send", ".message", ".body", ".resume.url"},
		func(ending string) bool { return strings.HasSuffix(path, ending) })
}

// IsVerbatim reports whether the JSON at a path of a spec, such as "handshake[0].send", is passed on as it is written,
// apart from white space. That is true of messages, and of each field of a custom kind, whose handler gets the text.
func IsVerbatim(kind, path string) bool {
	return path != "" && (!IsBuiltIn(kind) || isMessageField(path))
}

// MaxPathBytes is the length of a path below which a comparison treats everything as one value. Otherwise its cost
// would grow with the square of a spec.
const MaxPathBytes = 200

// IsSameSpec reports whether writing wanted in place of stored would change nothing that the resource does. White space
// never counts. Member order and the notation of strings and numbers count where IsVerbatim is true.
//
// Notation can also make a spec invalid, as 1.0 does for an integer. So a stored spec must pass check, and if check is
// nil, its numbers must have the same digits.
func IsSameSpec(kind string, stored, wanted []byte, check func(json.RawMessage) error) bool {
	switch {
	case bytes.Equal(stored, wanted):
		return true
	case check == nil || !IsBuiltIn(kind):
		return scan.Equal(stored, wanted) && hasSameVerbatim(kind, "", stored, wanted)
	}
	return bytes.Equal(Canonical(stored), Canonical(wanted)) && hasSameVerbatim(kind, "", stored, wanted) && check(stored) == nil
}

// hasSameVerbatim reports whether a and b, which are equal JSON values at path, have the same text where IsVerbatim is
// true.
func hasSameVerbatim(kind, path string, a, b json.RawMessage) bool {
	switch {
	case bytes.Equal(a, b):
		return true
	case IsVerbatim(kind, path):
		var compactA, compactB bytes.Buffer
		return json.Compact(&compactA, a) == nil && json.Compact(&compactB, b) == nil && bytes.Equal(compactA.Bytes(), compactB.Bytes())
	case len(path) >= MaxPathBytes:
		return true
	}
	partsA, partsB := mapParts(path, a), mapParts(path, b)
	for inner, part := range partsA {
		if !hasSameVerbatim(kind, inner, part, partsB[inner]) {
			return false
		}
	}
	return true
}

// mapParts returns the members or elements of the JSON value at path, by their own paths.
func mapParts(path string, value []byte) map[string][]byte {
	parts := map[string][]byte{}
	if scan.Valid(value) {
		for inner, part := range SplitParts(path, value) {
			parts[inner] = value[part.From:part.To]
		}
	}
	return parts
}

// SplitParts is scan.Parts for the valid JSON value at a path of a spec. It also returns the path of each part.
func SplitParts(path string, value []byte) iter.Seq2[string, scan.Part] {
	return func(yield func(string, scan.Part) bool) {
		i := 0
		for part := range scan.Parts(value, scan.AfterSpace(value, 0)) {
			var inner string
			if part.Name != nil {
				inner = strings.TrimPrefix(path+"."+string(part.Name), ".")
			} else {
				inner = path + "[" + strconv.Itoa(i) + "]"
			}
			if i++; !yield(inner, part) {
				return
			}
		}
	}
}

// Canonical returns JSON in a form in which equal values have equal bytes. It returns invalid JSON unchanged. Stored
// digests depend on that form.
func Canonical(spec []byte) []byte { return encodeNumbers(spec, scan.ShortenNumbers) }

// encodeNumbers returns spec with sorted members, and with its numbers as convert returns them.
func encodeNumbers(spec []byte, convert func(any) any) []byte {
	if v, err := scan.ParseExact(spec); err == nil {
		if scan.HasNumbers(v) { // convert copies v
			v = convert(v)
		}
		if written, err := scan.Append(make([]byte, 0, len(spec)), v); err == nil {
			return written
		}
	}
	return spec
}

// digestSpec returns the hash by which a manager recognizes the spec that it has put, however it is formatted.
func digestSpec(spec []byte) string { return hashText(Canonical(spec)) }

// hasDigest reports whether digest is that of spec.
func hasDigest(spec []byte, digest string) bool {
	return digest != "" && (digest == digestSpec(spec) || digest == digestRoundedSpec(spec))
}

func hashText(text []byte) string {
	sum := sha256.Sum256(text)
	return hex.EncodeToString(sum[:16])
}
