package expr

import (
	"encoding/json"
	"reflect"
	"testing"
)

// Numbers become int or float64 if they fit, and keep all their digits otherwise.
func TestParseJSON(t *testing.T) {
	for text, want := range map[string]any{
		`{"a": [9007199254740993, 1.5, "x", null]}`: map[string]any{"a": []any{9007199254740993, 1.5, "x", nil}},
		`1e999`:                       json.Number("1e999"),
		`[12345678901234567890, 1e3]`: []any{json.Number("12345678901234567890"), 1e3},
		` 7 `:                         7,
	} {
		if got, err := ParseJSON([]byte(text)); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%s: %#v, %v", text, got, err)
		}
	}
	for _, text := range []string{``, `{`, `1 2`, `{} x`} {
		if got, err := ParseJSON([]byte(text)); err == nil {
			t.Errorf("%s: %#v", text, got)
		}
	}
}
