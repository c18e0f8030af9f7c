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

var update = flag.Bool("update", false, "write what TestDocs checks")

// docs/cli.md names every command: the part between two markers is written by go test ./cmd/drm -run TestDocs -update.
// All else about them is in the help.
func TestDocs(t *testing.T) {
	const path = "../../docs/cli.md"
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
		t.Errorf("%s is not what the program does; run: go test ./cmd/drm -run TestDocs -update", path)
	}
}

// replaceSection replaces what stands between the markers of a part.
func replaceSection(t *testing.T, text, part, content string) string {
	t.Helper()
	before, rest, ok := strings.Cut(text, "<!-- "+part+" -->\n")
	_, after, closed := strings.Cut(rest, "<!-- end -->\n")
	if !ok || !closed {
		t.Fatalf("docs/cli.md has no part <!-- %s --> … <!-- end -->", part)
	}
	return before + "<!-- " + part + " -->\n" + content + "<!-- end -->\n" + after
}

// commandTable has the names of the commands, by the groups of the help.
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
	pageLink  = regexp.MustCompile(`\]\(([^)\s:]+)\)`) // not to other sites
	heading   = regexp.MustCompile(`(?m)^#+ (.*)$`)
	noAnchor  = regexp.MustCompile(`[^\p{L}\p{N}_ -]`)
)

// Links from page to page lead to a file that is there, and to a heading in it.
func TestLinksLeadSomewhere(t *testing.T) {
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

// listPages are all there are.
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

// readProse is a page without its code.
func readProse(t *testing.T, page string) string {
	t.Helper()
	text, err := os.ReadFile(page)
	if err != nil {
		t.Fatal(err)
	}
	return codeBlock.ReplaceAllString(string(text), "")
}

// readAnchors are what GitHub calls the headings of a page.
func readAnchors(t *testing.T, page string) (all []string) {
	t.Helper()
	for _, h := range heading.FindAllStringSubmatch(readProse(t, page), -1) {
		all = append(all, strings.ReplaceAll(noAnchor.ReplaceAllString(strings.ToLower(h[1]), ""), " ", "-"))
	}
	return all
}
