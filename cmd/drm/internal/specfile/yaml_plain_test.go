package specfile

import (
	"fmt"
	"strings"
	"testing"
)

func TestUnquotedValues(t *testing.T) {
	for _, value := range []string{
		"https://x/items?page=1", "https://x/?", "https://x/?page[size]=9&ids[]=1#top", "data?.a ?? 'ä'", "data.a[0][-1]",
		"${cursor}", "https://x/${secret:key}?t=${max(a, b[0]) ?? 'c'}", "${a ? b : c}",
		"{id}", "feed:{id}", "{kind}/{id}.jsonl", "{{id}}.feed", "t.{data.a.b}",
	} {
		for file, want := range map[string]string{
			"a: %s":           `{"a":%q}`,
			"{a: %s}":         `{"a":%q}`,
			"[%s, 'b?'] # c?": `[%q,"b?"]`,
			"? a\n: {b: %s,\n  c: }\nd: |\n  ${e}?\nf: {g, h}": `{"a":{"b":%q,"c":null},"d":"${e}?\n","f":{"g":null,"h":null}}`,
		} {
			file, want := fmt.Sprintf(file, value), fmt.Sprintf(want, value)
			if all, err := convertFromYAML(file); err != nil {
				t.Errorf("%q: %v", file, err)
			} else if string(all[0].JSON) != want {
				t.Errorf("%q is read as %s, want %s", file, all[0].JSON, want)
			}
		}
	}
	if _, err := convertFromYAML(`filter: data contains "f(" # a comment`); err != nil {
		t.Errorf("a parenthesis in quotes: %v; want no error", err)
	}
}

// An ambiguous value is refused with its own line, wherever it is, and with the remedy.
func TestValuesThatNeedQuotes(t *testing.T) {
	for _, value := range []string{
		"a ? b : c", "[a ? b : c]", "{u: a ? b : c}", "{u: https://x/?f=a,b}", "[https://x/?f=a,b]", "{text: hello, world}",
		"{a:1,b:2}", "{user}", "{user}.feed", "{{user}}", "{f: a in [1, 2]}", "'a' == b", "*.created", "*a", "@a", `"\d"`, "[a,,]",
	} {
		for file, line := range map[string]int{
			"k: %s": 1,
			"a: 1\r\n---\r\nb:\r\n  c: {d: e?f}\r\n  k: %s\r\n\r\n  l: 1\r\n": 5,
			"a: {\n  b: 1,\n  c: [2\n  ],\n  k: %s,\n  l: 1\n}\n":             5,
		} {
			expectRefusal(t, fmt.Sprintf(file, value), line)
		}
	}
	expectRefusal(t, "a: 1\nfilter: any(data, # > 1)\n", 2)
	expectRefusal(t, "a:\n- b ? c : d\n", 2)
	expectRefusal(t, "a: 1\nb: {c: d\n\n", 2)
	expectRefusal(t, "a: 'b\nc: d\n", 1)
	expectRefusal(t, `{a: b?c, d: "\uFDD0"}`, 1)
}

func expectRefusal(t *testing.T, file string, line int) {
	t.Helper()
	_, err := convertFromYAML(file)
	if got := fmt.Sprint(err); !strings.HasPrefix(got, fmt.Sprintf("yaml: line %d: ", line)) || !strings.Contains(got, "quotes") {
		t.Errorf("%q gives the error %v, want line %d and a remedy", file, err, line)
	}
}

func TestFlowMappingAsArgument(t *testing.T) {
	const want = `{"url":"https://x/items?page=1"}`
	if got, errs := Check("http_poll", "", []byte("{url: https://x/items?page=1}")); string(got) != want || errs != nil {
		t.Errorf("read as %s (%v), want %s", got, errs, want)
	}
}

// Masking changes no quoted value, and no input causes a panic.
func FuzzMaskPunctuation(f *testing.F) {
	f.Add("${a", "b}")
	f.Add("{id}? [a[0]]", "{a: b?c, d}")
	f.Fuzz(func(t *testing.T, a, b string) {
		_, _ = readDocuments([]byte(b), true)
		file := fmt.Sprintf("{a: %q, b: [%q], c: {d: %[1]q}}", a, b)
		want, err := convertDocuments(file, file)
		if err != nil {
			t.Skip()
		}
		if got, err := convertDocuments(file, maskPunctuation(file)); err != nil || string(got[0].JSON) != string(want[0].JSON) {
			t.Errorf("masking changes %s (%v)", file, err)
		}
	})
}
