package repository

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"unicode"
	"unicode/utf8"
)

var (
	pageLink = regexp.MustCompile(`\]\(([^)\s]+)\)`)
	heading  = regexp.MustCompile(`(?m)^#+ (.*)$`)
	pagePath = regexp.MustCompile(`\b(docs/[\w/-]+\.md)(?:#([\w-]+))?`)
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

// Every page and anchor that a message, a comment or a deployment file names exists.
func TestPagesNamedInSourcesResolve(t *testing.T) {
	named := 0
	err := filepath.WalkDir(".", func(file string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case d.IsDir() && (d.Name() == ".git" || d.Name() == "node_modules"):
			return fs.SkipDir
		case !d.Type().IsRegular() || filepath.Ext(file) == ".md" || strings.HasSuffix(file, "_test.go"):
			return nil
		}
		text, err := os.ReadFile(file)
		if err != nil || !utf8.Valid(text) { // a picture or a built program
			return err
		}
		for _, path := range pagePath.FindAllStringSubmatch(string(text), -1) {
			named++
			expectPage(t, file, path[1], strings.Fields(path[2]))
		}
		return nil
	})
	if err != nil || named < 50 {
		t.Fatalf("found %d names of pages, want at least 50: %v", named, err)
	}
}

// expectPage fails the test unless the page that origin names exists, and has the anchors.
func expectPage(t *testing.T, origin, page string, anchors []string) {
	t.Helper()
	if _, err := os.Stat(page); err != nil {
		t.Errorf("%s names %s: %v", origin, page, err)
		return
	}
	for _, anchor := range anchors {
		if !strings.Contains(readAnchors(t, page), "\n"+anchor+"\n") {
			t.Errorf("%s names %s#%s, but the page has no such heading", origin, page, anchor)
		}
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
