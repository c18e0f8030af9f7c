package scan

import (
	"bytes"
	"encoding/json"
	"strconv"
	"strings"
	"testing"
)

func TestAppendKeepsHTMLCharacters(t *testing.T) {
	got, err := Append([]byte("data: "), map[string]string{"if": "a < b && c > d\n"})
	if want := `data: {"if":"a < b && c > d\n"}`; string(got) != want || err != nil {
		t.Errorf("got %q and error %v, want %q", got, err, want)
	}
	if got, err := Append([]byte("data: "), func() {}); string(got) != "data: " || err == nil {
		t.Errorf("a function: got %q and error %v, want the prefix and an error", got, err)
	}
}

// Append and AppendText agree with encoding/json.
func FuzzAppend(f *testing.F) {
	f.Add(`{"b": [1, 2.50, 1e21, 1e-7, -0.0, null, true, {}, []], "é<": "\b\f\n\u007f\u0000\"&", "a": 1}`)
	for _, text := range []string{"", "\xff", "\u2028", "\u2029", "01", "1e", "-", "NaN", "Inf"} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		parsed, _ := ParseExact([]byte(text))
		float, _ := strconv.ParseFloat(text, 64)
		for _, v := range []any{parsed, ToFloats(parsed), text, json.Number(text), float, map[string]any{text: 1}, []any(nil), map[string]any(nil)} {
			want := bytes.NewBufferString("x")
			wantErr := NewEncoder(want).Encode(v)
			got, err := Append([]byte("x"), v)
			if v == any(text) {
				got = AppendText([]byte("x"), text)
			}
			if string(got) != strings.TrimSuffix(want.String(), "\n") || (err == nil) != (wantErr == nil) {
				t.Errorf("%#v: got %q, %v; want %q, %v", v, got, err, want, wantErr)
			}
		}
	})
}
