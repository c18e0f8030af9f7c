package scan

import (
	"bytes"
	"encoding/json"
	"strings"
	"testing"
)

func nestLists(depth int) string { return strings.Repeat("[", depth) + strings.Repeat("]", depth) }

func TestCheckDepth(t *testing.T) {
	for _, allowed := range []string{nestLists(MaxDepth), `["\"` + nestLists(1000) + `"]`, "[" + strings.Repeat("[{}],", 1000) + "1]"} {
		if err := CheckDepth([]byte(allowed)); err != nil {
			t.Errorf("%.20s…: got %v, want no error", allowed, err)
		}
	}
	if err := CheckDepth([]byte(`{"a":` + nestLists(MaxDepth) + "}")); err == nil || !strings.Contains(err.Error(), "257 levels") {
		t.Errorf("got %v, want an error with the depth", err)
	}
}

func TestIndentIsLinear(t *testing.T) {
	if got, want := string(Indent([]byte(`{"a":[1]}`))), "{\n  \"a\": [\n    1\n  ]\n}"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
	for _, doc := range []string{nestLists(3000), nestLists(20_000), "[[[[" + strings.Repeat("0,", 1<<20) + "0]]]]"} {
		if got := Indent([]byte(doc)); string(got) != doc {
			t.Errorf("%d bytes are indented to %d, want them unchanged", len(doc), len(got))
		}
	}
}

// FuzzMeasure checks that Measure never underestimates what json.Indent adds.
func FuzzMeasure(f *testing.F) {
	for _, seed := range someJSON {
		f.Add([]byte(seed[:min(len(seed), 1000)]))
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		_, added := Measure(b)
		var indented bytes.Buffer
		if json.Indent(&indented, b, "", "  ") == nil && int64(indented.Len()-len(b)) > added {
			t.Errorf("indenting %q adds %d bytes, want at most %d", b, indented.Len()-len(b), added)
		}
	})
}
