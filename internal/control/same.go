package control

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/drm-cluster/drm/internal/base/scan"
)

// builtInKinds are the kinds of package resources, which this package must not link.
var builtInKinds = []string{"http_poll", "redis", "source", "trim", "webhook", "websocket"}

// IsBuiltIn reports whether drm itself implements a kind.
func IsBuiltIn(kind string) bool { return slices.Contains(builtInKinds, kind) }

// messageField matches the fields of built-in kinds that hold a message or a request body.
var messageField = regexp.MustCompile(`(^|\.)(subscribe|send|message|body|query\..+|resume\.url)$`)

// IsVerbatim reports whether the JSON at a path of a spec, such as "handshake[0].send", is passed on as it is written,
// apart from white space. That is true of messages, and of each field of a custom kind, whose handler gets the text.
func IsVerbatim(kind, path string) bool {
	return path != "" && (!IsBuiltIn(kind) || messageField.MatchString(path))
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
	partsB := splitParts(path, b)
	for inner, part := range splitParts(path, a) {
		if !hasSameVerbatim(kind, inner, part, partsB[inner]) {
			return false
		}
	}
	return true
}

// splitParts returns the members or elements of the JSON value at path, by their own paths. A scalar has none.
func splitParts(path string, value json.RawMessage) map[string]json.RawMessage {
	parts := map[string]json.RawMessage{}
	var members map[string]json.RawMessage
	var elements []json.RawMessage
	if json.Unmarshal(value, &members) != nil {
		_ = json.Unmarshal(value, &elements) // it fails for a scalar
	}
	for name, member := range members {
		parts[strings.TrimPrefix(path+"."+name, ".")] = member
	}
	for i, element := range elements {
		parts[fmt.Sprintf("%s[%d]", path, i)] = element
	}
	return parts
}

// Canonical returns JSON in a form in which equal values have equal bytes. It returns invalid JSON unchanged. Stored
// digests depend on that form.
func Canonical(spec []byte) []byte { return encodeNumbers(spec, scan.ShortenNumbers) }

// encodeNumbers returns spec with sorted members, and with its numbers as convert returns them.
func encodeNumbers(spec []byte, convert func(any) any) []byte {
	if v, err := scan.ParseExact(spec); err == nil {
		if written, err := scan.Append(nil, convert(v)); err == nil {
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
