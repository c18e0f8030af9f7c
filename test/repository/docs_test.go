package repository

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

var goBlock = regexp.MustCompile("(?ms)^```go\n(.*?)^```")

// Every Go snippet in the manual is part of an example, so it compiles and was run.
func TestManualSnippetsAreExamples(t *testing.T) {
	var code strings.Builder
	for _, pattern := range []string{"example*_test.go", "*/example_test.go", "examples/*/*.go"} {
		files, err := filepath.Glob(pattern)
		if err != nil || len(files) == 0 {
			t.Fatalf("%s: %v, %v", pattern, files, err)
		}
		for _, file := range files {
			if !strings.HasPrefix(pattern, "examples/") || !strings.HasSuffix(file, "_test.go") {
				code.WriteString(readNormalized(t, file))
			}
		}
	}
	code.WriteString(readNormalized(t, "examples/follow/main_test.go"))
	for _, page := range []string{
		"README.md", "docs/library.md", "docs/tenants.md", "docs/events.md", "docs/reference/from-distributed-resource-manager.md",
	} {
		shown := goBlock.FindAllStringSubmatch(readNormalized(t, page), -1)
		if len(shown) == 0 {
			t.Errorf("%s shows no Go", page)
		}
		for _, block := range shown {
			if !strings.Contains(code.String(), block[1]) {
				t.Errorf("%s shows code that is in no example:\n%s", page, block[1])
			}
		}
	}
}

// The library's page shows its program and that program's test in full, so a reader copies what is tested.
func TestLibraryPageShowsTheWholeProgram(t *testing.T) {
	page, err := os.ReadFile("docs/library.md")
	if err != nil {
		t.Fatal(err)
	}
	for _, file := range []string{"examples/follow/main.go", "examples/follow/main_test.go"} {
		source, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		if !strings.Contains(string(page), "```go\n"+string(source)+"```\n") {
			t.Errorf("docs/library.md has no block with the exact text of %s", file)
		}
	}
}

// readNormalized returns a file's text without indentation and alignment.
func readNormalized(t *testing.T, file string) string {
	t.Helper()
	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	var lines strings.Builder
	for line := range strings.Lines(string(text)) {
		lines.WriteString(strings.Join(strings.Fields(line), " ") + "\n")
	}
	return lines.String()
}
