package terminal

import (
	"bytes"
	"encoding/json"
	"strings"
	"testing"
	"unicode"
	"unicode/utf8"
)

// Print escapes control characters, such as those that a server may send to the resources of drm dev.
func TestScreenShowsControlCharacters(t *testing.T) {
	var shown bytes.Buffer
	NewScreen(&shown).Print("a\n%s", "\x1b[2J\u009b1m")
	if want := "a\n" + `\u001b[2J\u009b1m` + "\n"; shown.String() != want {
		t.Errorf("%q instead of %q", shown.String(), want)
	}
}

// However the writes are split, no control or bidirectional character passes, and JSON keeps its value.
func FuzzEscape(f *testing.F) {
	f.Add("a\x1b[2J\r\a\x7f\u009b\\\u202e\u2066\U000e0041 größer 😀\t\n")
	f.Add("\x9b\xe2\x80")
	f.Fuzz(func(t *testing.T, s string) {
		escape := func(b []byte) []byte {
			var out bytes.Buffer
			w := Escape(&out)
			for i := range b {
				_, _ = w.Write(b[i : i+1])
			}
			return out.Bytes()
		}
		unsafe := func(r rune) bool {
			return unicode.In(r, unicode.Cc, unicode.Bidi_Control) && !strings.ContainsRune("\n\t", r)
		}
		if out := escape([]byte(s)); !utf8.Valid(out) || bytes.ContainsFunc(out, unsafe) {
			t.Errorf("unsafe output %q", out)
		}
		encoded, _ := json.Marshal(s)
		var got string
		if err := json.Unmarshal(escape(encoded), &got); err != nil || got != string([]rune(s)) {
			t.Errorf("JSON became %q: %v", got, err)
		}
	})
}
