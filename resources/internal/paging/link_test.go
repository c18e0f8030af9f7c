package paging

import (
	"strings"
	"testing"
)

// The result of findNextLink is a target in the Link header that has the relation next.
func FuzzLink(f *testing.F) {
	f.Fuzz(func(t *testing.T, header string) {
		next := findNextLink([]string{header})
		if next != "" && (!strings.Contains(header, "<"+next+">") || !strings.Contains(strings.ToLower(header), "next")) {
			t.Errorf("%q leads to %q", header, next)
		}
		if got := findNextLink([]string{`<a>; title="; rel=next, <b>; rel=next"`, header}); got != next {
			t.Errorf("%q behind a title that looks like a link leads to %q instead of %q", header, got, next)
		}
	})
}
