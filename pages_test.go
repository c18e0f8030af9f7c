package drm_test

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"unicode"
)

var (
	pageLink = regexp.MustCompile(`\]\(([^)\s]+)\)`)
	heading  = regexp.MustCompile(`(?m)^#+ (.*)$`)
	fenced   = regexp.MustCompile("(?ms)^```.*?^```")
)

// Pages move and headings change. Whatever a page links to is still there, down to the heading.
func TestPageLinksResolve(t *testing.T) {
	links := 0
	err := filepath.WalkDir(".", func(page string, d fs.DirEntry, err error) error {
		if err != nil || filepath.Ext(page) != ".md" {
			return err
		}
		for _, link := range pageLink.FindAllStringSubmatch(prose(t, page), -1) {
			if strings.Contains(link[1], ":") {
				continue // to elsewhere
			}
			links++
			file, anchor, _ := strings.Cut(link[1], "#")
			to := page
			if file != "" {
				to = filepath.Join(filepath.Dir(page), file)
			}
			if _, err := os.Stat(to); err != nil {
				t.Errorf("%s links to %s: %v", page, link[1], err)
			} else if anchor != "" && !strings.Contains(anchors(t, to), "\n"+anchor+"\n") {
				t.Errorf("%s links to %s, which has no such heading", page, link[1])
			}
		}
		return nil
	})
	if err != nil || links < 100 {
		t.Fatalf("%d links were found: %v", links, err)
	}
}

// prose is a page without its blocks of code.
func prose(t *testing.T, page string) string {
	t.Helper()
	text, err := os.ReadFile(page)
	if err != nil {
		t.Fatal(err)
	}
	return fenced.ReplaceAllString(string(text), "")
}

// anchors are the headings of a page as GitHub names them in links, one a line.
func anchors(t *testing.T, page string) string {
	t.Helper()
	var all strings.Builder
	all.WriteByte('\n')
	for _, h := range heading.FindAllStringSubmatch(prose(t, page), -1) {
		for _, r := range strings.ToLower(h[1]) {
			switch {
			case r == ' ':
				all.WriteByte('-')
			case r == '-' || r == '_' || unicode.IsLetter(r) || unicode.IsDigit(r):
				all.WriteRune(r)
			}
		}
		all.WriteByte('\n')
	}
	return all.String()
}
