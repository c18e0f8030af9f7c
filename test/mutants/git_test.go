//go:build e2e

package mutants

import (
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// A mutant is selected if it is new or its row is edited, and not for its layout, its file or the wording of its rule.
func TestEditedMutantsAreSelected(t *testing.T) {
	const table = `package mutants
var _ = []mutant{
	{rule: "A.", broken: "a", edits: []edit{{"a.go", "from", "to"}}, test: "TestA", output: overlap},
	{rule: "B.", broken: "b", edits: []edit{{"b.go", "x", "y"}}, test: "TestB", output: "wrong", in: "lease"},
}`
	dir := t.TempDir()
	if err := os.MkdirAll(filepath.Join(dir, tablesDir), 0o755); err != nil {
		t.Fatal(err)
	}
	save(t, filepath.Join(dir, tablesDir, "old_test.go"), table)
	runGit(t, dir, "init", "--quiet")
	runGit(t, dir, "add", ".")
	runGit(t, dir, "-c", "user.name=test", "-c", "user.email=test@example.com", "-c", "commit.gpgsign=false", "commit", "--quiet", "--message=before")
	runGit(t, dir, "mv", tablesDir+"/old_test.go", tablesDir+"/new_test.go")
	for _, c := range []struct{ from, to, want string }{
		{`"A."`, `"Another rule."`, ""},
		{`, test: "TestA"`, ",\n test: `TestA`", ""},
		{`"to"`, `"other"`, "a"},
		{`overlap`, `"overlap|other"`, "a"},
		{`"TestB"`, `"TestA"`, "b"},
		{`, in: "lease"`, ``, "b"},
		{`"b"`, `"new"`, "new"},
	} {
		save(t, filepath.Join(dir, tablesDir, "new_test.go"), strings.Replace(table, c.from, c.to, 1))
		if got := strings.Join(slices.Sorted(maps.Keys(listEditedMutants(t, dir, "HEAD"))), " "); got != c.want {
			t.Errorf("replacing %s with %s selects %q, want %q", c.from, c.to, got, c.want)
		}
	}
}
