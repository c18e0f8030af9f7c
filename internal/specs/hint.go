package specs

import (
	"bytes"
	"encoding"
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/nearest"
)

// explainSyntaxError describes a JSON syntax error located between read and rest. It recognizes common mistakes, and
// shows a non-ASCII character in full where encoding/json shows only its first byte.
func explainSyntaxError(read, rest []byte, err error) string {
	r, _ := utf8.DecodeRune(rest)
	switch {
	case (r == '}' || r == ']') && bytes.HasSuffix(bytes.TrimRight(read, " \t\r\n"), []byte(",")):
		return fmt.Sprintf("trailing comma before %c; remove it", r)
	case bytes.HasPrefix(rest, []byte("//")) || bytes.HasPrefix(rest, []byte("/*")):
		return "comments are not allowed; remove this one"
	case strings.ContainsRune("“”„‟‘’«»″", r):
		return fmt.Sprintf("typographic quote %c; replace it with \"", r)
	case r >= utf8.RuneSelf && strings.HasPrefix(err.Error(), "invalid character"):
		_, where, _ := strings.Cut(err.Error(), "' ")
		return fmt.Sprintf("invalid character %q %s", r, where)
	case !bytes.HasPrefix(bytes.TrimSpace(slices.Concat(read, rest)), []byte("{")):
		return "it does not begin with {; if it is YAML, use drm put, which converts it to JSON"
	}
	return err.Error()
}

// describeUnknownField returns the problem text for an unknown key, with a suggestion if a known field is similar.
func describeUnknownField(key string, known []specField) string {
	names := make([]string, len(known))
	for i, f := range known {
		names[i] = f.name
	}
	slices.Sort(names)
	if key == "kind" && slices.Contains(names, "paused") { // only the top level of a spec has "paused"
		return "is not a field of a spec; kind and id are the key of the resource, such as websocket/trades"
	}
	if near := nearest.Name(key, names); near != "" {
		return fmt.Sprintf("is not a known field; did you mean %q?", near)
	}
	similar := slices.DeleteFunc(slices.Clone(names), func(name string) bool { return !strings.Contains(name, key) })
	if len(key) > 2 && len(similar) > 0 { // such as "timeout" where there are several timeouts
		return fmt.Sprintf("is not a known field; did you mean %s?", QuoteAlternatives(similar))
	}
	return "is not a known field; the known fields are " + strings.Join(names, ", ")
}

// describeJSON describes a JSON value for an error message, such as "a list" or "the number 7".
func describeJSON(raw []byte) string {
	switch raw[0] {
	case '{':
		return "an object"
	case '[':
		return "a list"
	case '"':
		return "a string"
	case 't', 'f':
		return string(raw)
	}
	return "the number " + string(raw)
}

// describeType describes, for an error message, the JSON that type t accepts.
func describeType(t reflect.Type) string {
	switch t {
	case reflect.TypeFor[cluster.Duration]():
		return `a duration as a string, such as "10s"`
	case reflect.TypeFor[Rate]():
		return `a rate as a string, such as "5/s"`
	case reflect.TypeFor[Size]():
		return `a size as a string, such as "1MiB"`
	case reflect.TypeFor[Secret]():
		return `a string, {"from_env": …} or {"from_file": …}`
	}
	if reflect.PointerTo(t).Implements(reflect.TypeFor[encoding.TextUnmarshaler]()) {
		return "a string"
	}
	switch t.Kind() {
	case reflect.Pointer:
		return describeType(t.Elem())
	case reflect.Struct, reflect.Map:
		return "an object"
	case reflect.Slice:
		return "a list"
	case reflect.Bool:
		return "true or false"
	case reflect.String:
		return "a string"
	case reflect.Float64:
		return "a number"
	}
	return "a whole number"
}

// suggestValue returns a suffix for an error message that shows raw corrected to type t, or "" if it has no suggestion.
func suggestValue(raw []byte, t reflect.Type) string {
	percent, isPercent := strings.CutSuffix(strings.Trim(string(raw), `"`), "%")
	if n, err := strconv.ParseFloat(percent, 64); isPercent && err == nil && t.Kind() == reflect.Float64 {
		return fmt.Sprintf(": %v", n/100)
	}
	if _, err := strconv.Atoi(string(raw)); err == nil && describeType(t) == "a string" {
		return fmt.Sprintf(": %q", raw)
	}
	return ""
}

// QuoteAlternatives formats words as `"a", "b" or "c"`.
func QuoteAlternatives(words []string) string {
	quoted := make([]string, len(words))
	for i, w := range words {
		quoted[i] = strconv.Quote(w)
	}
	if last := len(quoted) - 1; last > 0 {
		return strings.Join(quoted[:last], ", ") + " or " + quoted[last]
	}
	return quoted[0]
}
