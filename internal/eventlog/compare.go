package eventlog

import (
	"bytes"
	"encoding/json"
	"maps"
	"strconv"
	"strings"

	"github.com/drm-cluster/drm/events"
)

// sameEvent reports whether two events have the same content, regardless of CloudEvents mode, order of members, and
// whether numeric extensions are strings. It ignores their trace contexts, and their times if anyTime is set.
func sameEvent(a, b *events.Event, anyTime bool) bool {
	return a.Type == b.Type && a.Source == b.Source && a.Subject == b.Subject && a.Schema == b.Schema &&
		maps.Equal(omitTraceContext(a.Extensions), omitTraceContext(b.Extensions)) && (anyTime || a.Time.Equal(b.Time)) &&
		mediaType(a.ContentType) == mediaType(b.ContentType) && sameData(a.Data, b.Data)
}

// omitTraceContext returns a copy of extensions without those of W3C Trace Context and Baggage. They describe the
// request that publishes an event, so a retry has other values.
func omitTraceContext(extensions map[string]string) map[string]string {
	rest := maps.Clone(extensions)
	for _, name := range []string{"traceparent", "tracestate", "baggage"} {
		delete(rest, name)
	}
	return rest
}

// mediaType returns a content type without its parameters. The empty type is JSON.
func mediaType(contentType string) string {
	base, _, _ := strings.Cut(contentType, ";")
	if base = strings.ToLower(strings.TrimSpace(base)); base == "" {
		return typeJSON
	}
	return base
}

// sameData reports whether a and b are equal as bytes or as JSON values.
func sameData(a, b []byte) bool {
	if bytes.Equal(a, b) {
		return true
	}
	x, okA := parseExact(a)
	y, okB := parseExact(b)
	return okA && okB && sameValue(x, y)
}

// parseExact decodes JSON without rounding numbers.
func parseExact(data []byte) (v any, ok bool) {
	d := json.NewDecoder(bytes.NewReader(data))
	d.UseNumber()
	return v, d.Decode(&v) == nil && !d.More()
}

// sameValue reports whether two results of parseExact are equal. Numbers are compared by value.
func sameValue(a, b any) bool {
	switch a := a.(type) {
	case map[string]any:
		b, ok := b.(map[string]any)
		return ok && maps.EqualFunc(a, b, sameValue)
	case []any:
		b, ok := b.([]any)
		if !ok || len(a) != len(b) {
			return false
		}
		for i := range a {
			if !sameValue(a[i], b[i]) {
				return false
			}
		}
		return true
	case json.Number:
		b, ok := b.(json.Number)
		return ok && (a == b || canonicalNumber(a) == canonicalNumber(b))
	}
	return a == b
}

// canonicalNumber returns one spelling for all equal numbers: the sign, the significant digits and a power of ten. Some
// languages write 1.0 as 1.
func canonicalNumber(n json.Number) string {
	text, power, _ := strings.Cut(strings.ToLower(string(n)), "e")
	exponent, err := strconv.ParseInt("0"+strings.TrimPrefix(power, "+"), 10, 32)
	if strings.HasPrefix(power, "-") {
		exponent, err = strconv.ParseInt(power, 10, 32)
	}
	if err != nil {
		return string(n)
	}
	text, negative := strings.CutPrefix(text, "-")
	whole, fraction, _ := strings.Cut(text, ".")
	digits := strings.TrimLeft(whole+fraction, "0")
	short := strings.TrimRight(digits, "0")
	if short == "" {
		return "0"
	}
	exponent += int64(len(digits) - len(short) - len(fraction))
	return strconv.FormatBool(negative) + short + "e" + strconv.FormatInt(exponent, 10)
}
