//go:build e2e

package mutants

import (
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// changes are the differences between a commit and the working tree. The zero value concerns no mutant.
type changes struct {
	files  []string            // changed, added and removed, relative to the repository root
	tests  map[string][]string // by directory, the names of the tests in those files
	tables string              // the source of this package at the commit
}

var testDeclaration = regexp.MustCompile(`(?m)^func ((?:Test|Fuzz|Example)\w*)\(`)

// listChanges compares the working tree of the repository at dir with a commit.
func listChanges(t *testing.T, dir, commit string) changes {
	t.Helper()
	files := runGit(t, dir, "diff", "--name-only", "--no-renames", commit, "--") + runGit(t, dir, "ls-files", "--others", "--exclude-standard")
	c := changes{files: strings.Fields(files), tests: map[string][]string{}, tables: runGit(t, dir, "grep", "-h", "", commit, "--", "test/mutants")}
	for _, file := range c.files {
		source, _ := os.ReadFile(filepath.Join(dir, file)) // a removed file has no tests
		for _, match := range testDeclaration.FindAllSubmatch(source, -1) {
			c.tests[path.Dir(file)] = append(c.tests[path.Dir(file)], string(match[1]))
		}
	}
	return c
}

// concern reports whether m is new, or a file that it edits has changed, or the file of a test that must catch it. For
// a short mutant, any file in the same directories counts.
func (c changes) concern(m mutant) bool {
	if len(c.files) == 0 {
		return false
	}
	parent, _, _ := strings.Cut(m.test, "/")
	if !strings.Contains(c.tables, strconv.Quote(m.broken)) || slices.ContainsFunc(c.tests[m.testDir()], regexp.MustCompile(parent).MatchString) {
		return true
	}
	return slices.ContainsFunc(c.files, func(file string) bool {
		return slices.ContainsFunc(m.edits, func(e edit) bool {
			return file == e.path() || m.short && (path.Dir(file) == path.Dir(e.path()) || path.Dir(file) == m.testDir())
		})
	})
}

func runGit(t *testing.T, dir string, args ...string) string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "git", append([]string{"-C", dir}, args...)...)
	cmd.Stderr = t.Output()
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%s: %v", cmd, err)
	}
	return string(out)
}

// A change selects the mutants of its file, those of its tests, the short ones of its package, and new ones.
func TestChangesSelectMutants(t *testing.T) {
	rows := []mutant{
		{broken: "a", edits: []edit{{file: "a.go"}}, test: "TestA/case"},
		{broken: "b", edits: []edit{{file: "b.go"}}, test: "TestX|TestB"},
		{broken: "short", edits: []edit{{file: "b.go"}}, test: "TestX", short: true},
		{broken: "elsewhere", edits: []edit{{file: "lease/a.go"}}, test: "TestA", in: "lease"},
		{broken: "new", edits: []edit{{file: "lease/a.go"}}, test: "TestA", in: "lease"},
	}
	dir := t.TempDir()
	write := func(file, text string) {
		if err := os.MkdirAll(filepath.Join(dir, path.Dir(file)), 0o755); err != nil {
			t.Fatal(err)
		}
		save(t, filepath.Join(dir, file), text)
	}
	write("test/mutants/table.go", `"a" "b" "short" "elsewhere"`)
	write("cluster/a.go", "before")
	runGit(t, dir, "init", "--quiet")
	runGit(t, dir, "add", ".")
	runGit(t, dir, "-c", "user.name=test", "-c", "user.email=test@example.com", "-c", "commit.gpgsign=false", "commit", "--quiet", "--message=before")
	for _, c := range []struct{ file, text, want string }{
		{"cluster/a.go", "before", ""},
		{"README.md", "after", "new"},
		{"cluster/a.go", "after", "a short new"},
		{"cluster/a_test.go", "func TestA(t *testing.T) {}", "a short new"},
		{"cluster/b_test.go", "func TestB(t *testing.T) {}", "b short new"},
		{"lease/a.go", "after", "elsewhere new"},
	} {
		write(c.file, c.text)
		changed := listChanges(t, dir, "HEAD")
		var got []string
		for _, m := range rows {
			if changed.concern(m) {
				got = append(got, m.broken)
			}
		}
		if strings.Join(got, " ") != c.want {
			t.Errorf("a change to %s selects %q, want %q", c.file, got, c.want)
		}
		runGit(t, dir, "checkout", "--quiet", ".")
		runGit(t, dir, "clean", "--quiet", "--force", "-d")
	}
}
