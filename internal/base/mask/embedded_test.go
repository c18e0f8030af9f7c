package mask

import (
	"regexp"
	"slices"
	"testing"
)

// The shortcuts around regular expressions find what those would.
func FuzzShortcuts(f *testing.F) {
	for _, spec := range shownSpecs {
		f.Add(spec)
	}
	for marked := range maskedSpecs {
		spec, _ := splitCase(marked)
		f.Add(spec)
	}
	for _, text := range []string{"1a.b\\\\' \t= c:d==e", "PASS a", "AUTH a", "|554=a", "--token a", "key='a' value='b", "<name>a</name><value>b", "nil"} {
		f.Add(text)
	}
	pairStart := regexp.MustCompile(`([A-Za-z_][\w.%\[\]-]*)(\\*["']?)[ \t]*([=:])[ \t]*`)
	f.Fuzz(func(t *testing.T, text string) {
		var want []pair
		for _, at := range pairStart.FindAllStringSubmatchIndex(text, -1) {
			want = append(want, pair{text[at[2]:at[3]], at[0], at[1], text[at[6]] == '=', at[5] > at[4], at[1] > at[7]})
		}
		if got := listPairs(text); !slices.Equal(got, want) {
			t.Errorf("%q has the pairs %v; want %v", text, got, want)
		}
		for _, s := range []search{labelledValue, passwordPlaces, expression, startTag, urlParts} {
			if !s.hasSign(text) && s.pattern().MatchString(text) {
				t.Errorf("%q matches %s without one of its signs", text, s.pattern())
			}
		}
	})
}
