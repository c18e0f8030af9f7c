package main

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
)

var update = flag.Bool("update", false, "update the files that TestDocs checks")

// docs/reference/commands.md lists every command. go test ./cmd/drm -run TestDocs -update regenerates the
// section between the markers.
func TestDocs(t *testing.T) {
	const path = "../../docs/reference/commands.md"
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	want := replaceSection(t, string(text), "commands", commandTable(newRoot(process{})))
	if *update {
		if err := os.WriteFile(path, []byte(want), 0o644); err != nil {
			t.Fatal(err)
		}
		return
	}
	if string(text) != want {
		t.Errorf("%s is out of date; run: go test ./cmd/drm -run TestDocs -update", path)
	}
}

// replaceSection replaces the text between the markers of the named part with content.
func replaceSection(t *testing.T, text, part, content string) string {
	t.Helper()
	before, rest, ok := strings.Cut(text, "<!-- "+part+" -->\n")
	_, after, closed := strings.Cut(rest, "<!-- end -->\n")
	if !ok || !closed {
		t.Fatalf("docs/reference/commands.md has no part <!-- %s --> … <!-- end -->", part)
	}
	return before + "<!-- " + part + " -->\n" + content + "<!-- end -->\n" + after
}

// commandTable returns a Markdown table of the command names, grouped as in the help.
func commandTable(root *cobra.Command) string {
	text := new(strings.Builder)
	text.WriteString("| | |\n| --- | --- |\n")
	for _, group := range root.Groups() {
		var names []string
		for _, cmd := range root.Commands() {
			if cmd.GroupID == group.ID {
				names = append(names, "`"+cmd.Name()+"`")
			}
		}
		fmt.Fprintf(text, "| %s | %s |\n", strings.TrimSuffix(group.Title, ":"), strings.Join(names, ", "))
	}
	return text.String()
}

var (
	codeBlock = regexp.MustCompile("(?ms)^ *```.*?^ *```")
	pageLink  = regexp.MustCompile(`\]\(([^)\s:]+)\)`) // excludes external links
	heading   = regexp.MustCompile(`(?m)^#+ (.*)$`)
	noAnchor  = regexp.MustCompile(`[^\p{L}\p{N}_ -]`)
)

// Every link between pages points to an existing file and heading.
func TestDocLinksResolve(t *testing.T) {
	t.Parallel()
	for _, page := range listPages(t) {
		for _, link := range pageLink.FindAllStringSubmatch(readProse(t, page), -1) {
			path, anchor, _ := strings.Cut(link[1], "#")
			to := page
			if path != "" {
				to = filepath.Join(filepath.Dir(page), path)
			}
			if _, err := os.Stat(to); err != nil || anchor != "" && !slices.Contains(readAnchors(t, to), anchor) {
				t.Errorf("%s: nothing is at %s", page, link[1])
			}
		}
	}
}

// listPages returns the paths of all Markdown pages.
func listPages(t *testing.T) (all []string) {
	t.Helper()
	for _, pattern := range []string{"../../*.md", "../../docs/*.md", "../../docs/*/*.md"} {
		found, err := filepath.Glob(pattern)
		if err != nil || len(found) == 0 {
			t.Fatalf("%s: %v, %v", pattern, found, err)
		}
		all = append(all, found...)
	}
	return all
}

// readProse returns a page's text without its code.
func readProse(t *testing.T, page string) string {
	t.Helper()
	text, err := os.ReadFile(page)
	if err != nil {
		t.Fatal(err)
	}
	return codeBlock.ReplaceAllString(string(text), "")
}

// readAnchors returns the anchors that GitHub generates for a page's headings.
func readAnchors(t *testing.T, page string) (all []string) {
	t.Helper()
	for _, h := range heading.FindAllStringSubmatch(readProse(t, page), -1) {
		all = append(all, strings.ReplaceAll(noAnchor.ReplaceAllString(strings.ToLower(h[1]), ""), " ", "-"))
	}
	return all
}
