package scan

import (
	"bytes"
	"encoding/json"
	"reflect"
	"strings"
	"testing"
)

var someJSON = []string{
	``, ` `, `{}`, `[]`, `[{}, []]`, `{"a": [1, -0.5e+10, "x\u00fcy\n"], "b": {"c": null}}`, ` true `, `false`, `nul`, `nulll`, `[1,]`, `[,1]`, `{,}`, `{"a"}`, `{"a":}`,
	`{"a":1,}`, `{a:1}`, `{1:1}`, `[1}`, `{"a":1]`, `[`, `{`, `{"`, `{"a"`, `{"a":`, `{"a":1`, `]`, `}`, `[[]`, `[]]`, `1 2`, `01`, `-`, `-01`, `0`, `-0`, `1.`, `.1`, `1.5`, `1e`,
	`1e+`, `1E-5`, `1e5.5`, `+1`, `"`, `"\`, `"\x"`, `"\u12"`, `"\u12g4"`, `"\u123`, "\"\n\"", "\"\xff\"", "\"\x7f\"", "\xef\xbb\xbf{}", "\v1", "[1,\r\n\t2]",
	strings.Repeat("[", 64) + strings.Repeat("]", 64), strings.Repeat(`{"a":`, 65) + "1" + strings.Repeat("}", 65), strings.Repeat("[", 20_000) + strings.Repeat("]", 20_000),
}

// FuzzValid checks that every function agrees with encoding/json.
func FuzzValid(f *testing.F) {
	for _, text := range someJSON {
		f.Add([]byte(text))
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		valid := json.Valid(b)
		if got := Valid(b); got != valid {
			t.Errorf("%.200q: valid %t, want %t", b, got, valid)
		}
		if want := len(bytes.TrimRight(b, " \t\r\n")); valid && AfterValue(b, AfterSpace(b, 0)) != want {
			t.Errorf("%.200q: want the value to end at %d, got %d", b, want, AfterValue(b, AfterSpace(b, 0)))
		}
		var dense bytes.Buffer
		if IsCompact(b) && (json.Compact(&dense, b) != nil || !bytes.Equal(dense.Bytes(), b)) {
			t.Errorf("%.200q is dense, and is compacted to %.200q", b, dense.Bytes())
		}
		if got, ok := Members(b); ok {
			var want map[string]json.RawMessage
			if err := json.Unmarshal(b, &want); err != nil || !reflect.DeepEqual(got, want) {
				t.Errorf("%.200q has %.200q, want %.200q, %v", b, got, want, err)
			}
		}
		if got, ok := Text(b); ok && valid {
			var want string
			if err := json.Unmarshal(b, &want); err != nil || got != want {
				t.Errorf("%.200q says %.200q, want %.200q, %v", b, got, want, err)
			}
		}
	})
}

// Ordinary input takes the fast path, without a fallback to encoding/json.
func TestOrdinaryInputTakesTheFastPath(t *testing.T) {
	event := []byte(`{"specversion":"1.0", "data":{"a":[1,"\u00fc\"}"]},"n":1.5e3,"time" : "2026-11-24T08:30:00Z" }`)
	members, ok := Members(event)
	if !ok || len(members) != 4 || string(members["data"]) != `{"a":[1,"\u00fc\"}"]}` {
		t.Errorf("%q, %t", members, ok)
	}
	if text, ok := Text(members["time"]); !ok || text != "2026-11-24T08:30:00Z" {
		t.Errorf("%q, %t", text, ok)
	}
	if IsCompact(event) || !IsCompact(members["data"]) {
		t.Errorf("dense: %t, its data %t; want false, true", IsCompact(event), IsCompact(members["data"]))
	}
}
