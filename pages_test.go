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

// Every link in a page points to an existing file and heading.
func TestPageLinksResolve(t *testing.T) {
	links := 0
	err := filepath.WalkDir(".", func(page string, d fs.DirEntry, err error) error {
		if err != nil || filepath.Ext(page) != ".md" {
			return err
		}
		for _, link := range pageLink.FindAllStringSubmatch(readProse(t, page), -1) {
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
			} else if anchor != "" && !strings.Contains(readAnchors(t, to), "\n"+anchor+"\n") {
				t.Errorf("%s links to %s, which has no such heading", page, link[1])
			}
		}
		return nil
	})
	if err != nil || links < 100 {
		t.Fatalf("%d links were found: %v", links, err)
	}
}

// readProse returns a page without its code blocks.
func readProse(t *testing.T, page string) string {
	t.Helper()
	text, err := os.ReadFile(page)
	if err != nil {
		t.Fatal(err)
	}
	return fenced.ReplaceAllString(string(text), "")
}

// readAnchors returns the link anchors that GitHub gives to the headings of a page, one per line.
func readAnchors(t *testing.T, page string) string {
	t.Helper()
	var all strings.Builder
	all.WriteByte('\n')
	for _, h := range heading.FindAllStringSubmatch(readProse(t, page), -1) {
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
