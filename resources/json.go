package resources

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/drm-cluster/drm/internal/scan"
)

// ParseJSON reads one JSON value. Its numbers are int or float64; those that neither holds, such as an id above 2^63,
// are a json.Number with all its digits.
func ParseJSON(data []byte) (any, error) {
	v, err := ParseExact(data)
	return toFloats(v), err
}

// ParseExact reads one JSON value for expressions. Its whole numbers are int, as far as they fit. Every other number is
// a json.Number, whose digits are still there when the value is passed on; where an expression computes or compares, it
// is a float64.
func ParseExact(data []byte) (any, error) {
	dec := json.NewDecoder(bytes.NewReader(data))
	dec.UseNumber()
	var v any
	if err := dec.Decode(&v); err != nil {
		return nil, fmt.Errorf("read JSON: %w", err)
	}
	if _, err := dec.Token(); !errors.Is(err, io.EOF) {
		return nil, errors.New("read JSON: something follows the value")
	}
	return convertInts(v), nil
}

// ParseData returns what expressions call data: what its JSON says, or its text if it is none.
func ParseData(data []byte) any {
	v, err := ParseExact(data)
	if err != nil {
		return string(data)
	}
	return v
}

// convertInts makes an int of every whole number that fits into one.
func convertInts(v any) any {
	switch v := v.(type) {
	case json.Number:
		if n, err := strconv.Atoi(v.String()); err == nil {
			return n
		}
	case []any:
		for i := range v {
			v[i] = convertInts(v[i])
		}
	case map[string]any:
		for k := range v {
			v[k] = convertInts(v[k])
		}
	}
	return v
}

// Canonical writes a value from ParseExact so that equal values give equal bytes, however they were written: members in
// order, numbers as a float64 prints them unless that would lose digits.
func Canonical(v any) ([]byte, error) { return EncodeJSON(shortenNumbers(v)) }

func shortenNumbers(v any) any {
	switch v := v.(type) {
	case json.Number:
		if f, ok := toFloat(v).(float64); ok && sameNumber(string(v), strconv.FormatFloat(f, 'e', -1, 64)) {
			return f
		}
	case []any:
		list := make([]any, len(v))
		for i := range v {
			list[i] = shortenNumbers(v[i])
		}
		return list
	case map[string]any:
		members := make(map[string]any, len(v))
		for name := range v {
			members[name] = shortenNumbers(v[name])
		}
		return members
	}
	return v
}

// sameNumber tells whether two numbers of JSON are equal to the last digit.
func sameNumber(a, b string) bool {
	digitsA, exponentA := splitScientific(a)
	digitsB, exponentB := splitScientific(b)
	return digitsA == digitsB && (digitsA == "" || exponentA == exponentB && a[0] == '-' == (b[0] == '-'))
}

// splitScientific returns the digits of a number from the first to the last that is not zero, and the power of ten of the
// first.
func splitScientific(number string) (digits string, exponent int) {
	mantissa, power, _ := strings.Cut(strings.ToLower(strings.TrimPrefix(number, "-")), "e")
	whole, fraction, _ := strings.Cut(mantissa, ".")
	exponent, _ = strconv.Atoi(power) // one that is out of range belongs to no float64
	digits = strings.TrimLeft(whole+fraction, "0")
	exponent += len(digits) - len(fraction)
	return strings.TrimRight(digits, "0"), exponent
}

// Original is JSON as it came, with the value that expressions see of it. What they pass on of it is written as it
// came, but for white space: members keep their order, numbers their digits, and text its escapes.
type Original struct {
	Raw   []byte // valid JSON
	Value any    // what ParseJSON made of it

	spans map[containerID]span // of its objects and lists; nil: not looked for yet
}

// containerID tells the objects and lists of a value apart.
type containerID struct {
	pointer uintptr
	length  int // of a list: a part of one begins at the same place
}

type span struct{ from, to int }

// Encode writes a value as JSON. The Original may be nil.
func (o *Original) Encode(v any) ([]byte, error) {
	if o == nil || !isNonEmptyContainer(v) || !isNonEmptyContainer(o.Value) {
		return EncodeJSON(v)
	}
	if o.spans == nil {
		o.spans = map[containerID]span{}
		o.indexSpans(scan.AfterSpace(o.Raw, 0), o.Value)
	}
	return o.appendValue(nil, v)
}

// Write returns a value as the data of a message, and its content type. Text stays text, even if it could be read as
// JSON: an id is not to become a number because it has no letters. Everything else becomes JSON.
func (o *Original) Write(v any) (data []byte, contentType string, err error) {
	text, isText := v.(string)
	switch {
	case !isText:
		data, err = o.Encode(v)
		return data, ContentJSON, err
	case utf8.ValidString(text):
		return []byte(text), ContentText, nil
	}
	return []byte(text), ContentBytes, nil
}

// isNonEmptyContainer tells whether a value is an object or a list with something in it.
func isNonEmptyContainer(v any) bool {
	switch v := v.(type) {
	case []any:
		return len(v) > 0
	case map[string]any:
		return len(v) > 0
	}
	return false
}

func (o *Original) appendValue(b []byte, v any) ([]byte, error) {
	if isNonEmptyContainer(v) {
		if s, ok := o.spans[containerIDOf(v)]; ok {
			one := bytes.NewBuffer(b) // on one line
			err := json.Compact(one, o.Raw[s.from:s.to])
			return one.Bytes(), err
		}
	}
	var err error
	switch v := v.(type) {
	case []any:
		b = append(b, '[')
		for i := range v {
			if i > 0 {
				b = append(b, ',')
			}
			if b, err = o.appendValue(b, v[i]); err != nil {
				return nil, err
			}
		}
		return append(b, ']'), nil
	case map[string]any:
		b = append(b, '{')
		for i, name := range slices.Sorted(maps.Keys(v)) {
			if i > 0 {
				b = append(b, ',')
			}
			if b, err = o.appendValue(b, name); err != nil {
				return nil, err
			}
			if b, err = o.appendValue(append(b, ':'), v[name]); err != nil {
				return nil, err
			}
		}
		return append(b, '}'), nil
	}
	encoded, err := EncodeJSON(v)
	return append(b, encoded...), err
}

func containerIDOf(v any) containerID {
	r := reflect.ValueOf(v)
	if r.Kind() == reflect.Slice {
		return containerID{r.Pointer(), r.Len()}
	}
	return containerID{r.Pointer(), -1}
}

// indexSpans notes where the value that begins at i lies, with all that it holds, and returns its end.
func (o *Original) indexSpans(i int, v any) int {
	from := i
	switch o.Raw[i] {
	case '"':
		return scan.AfterText(o.Raw, i+1)
	case '{':
		members, _ := v.(map[string]any)
		for i = scan.AfterSpace(o.Raw, i+1); o.Raw[i] != '}'; {
			end := scan.AfterText(o.Raw, i+1)
			var name string
			_ = json.Unmarshal(o.Raw[i:end], &name) // it is valid
			i = scan.AfterSpace(o.Raw, o.indexSpans(scan.AfterName(o.Raw, i), members[name]))
			i = o.skipComma(i)
		}
	case '[':
		list, _ := v.([]any)
		i = scan.AfterSpace(o.Raw, i+1)
		for at := 0; o.Raw[i] != ']'; at++ {
			var element any
			if at < len(list) {
				element = list[at]
			}
			i = o.skipComma(scan.AfterSpace(o.Raw, o.indexSpans(i, element)))
		}
	default:
		for ; i < len(o.Raw) && !endsScalar(o.Raw[i]); i++ {
		}
		return i
	}
	if isNonEmptyContainer(v) {
		o.spans[containerIDOf(v)] = span{from, i + 1}
	}
	return i + 1
}

func (o *Original) skipComma(i int) int {
	if o.Raw[i] == ',' {
		return scan.AfterSpace(o.Raw, i+1)
	}
	return i
}

func endsScalar(c byte) bool {
	switch c {
	case ',', '}', ']', ' ', '\n', '\t', '\r':
		return true
	}
	return false
}

// EncodeJSON encodes a value in one line of JSON, its text as it came (no escapes for HTML).
func EncodeJSON(v any) ([]byte, error) {
	var b bytes.Buffer
	encoder := json.NewEncoder(&b)
	encoder.SetEscapeHTML(false)
	if err := encoder.Encode(v); err != nil {
		return nil, fmt.Errorf("encode JSON: %w", err)
	}
	return bytes.TrimSuffix(b.Bytes(), []byte("\n")), nil
}

// IsJSON does as json.Valid in a fraction of the time.
func IsJSON(b []byte) bool { return scan.Valid(b) }
