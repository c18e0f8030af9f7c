package mutants

import (
	"go/ast"
	"go/parser"
	"go/token"
	"maps"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// tablesDir is the directory of this package in the repository.
const tablesDir = "test/mutants"

// listEditedMutants returns the names of the mutants in the working tree of the repository at dir whose rows are new or
// edited since a commit.
func listEditedMutants(t *testing.T, dir, commit string) map[string]bool {
	t.Helper()
	var before []string
	for path := range strings.FieldsSeq(runGit(t, dir, "ls-tree", "--name-only", commit, tablesDir+"/")) {
		if filepath.Ext(path) == ".go" {
			before = append(before, runGit(t, dir, "show", commit+":"+path))
		}
	}
	old, edited := parseRows(t, before), map[string]bool{}
	for name, row := range readRows(t, dir) {
		if !maps.EqualFunc(row, old[name], slices.Equal) {
			edited[name] = true
		}
	}
	return edited
}

// row has the literals and identifiers in the fields that decide whether a mutant is caught, by the field's name.
type row map[string][]string

// readRows is parseRows for the working tree of the repository at dir.
func readRows(t *testing.T, dir string) map[string]row {
	t.Helper()
	paths, err := filepath.Glob(filepath.Join(dir, tablesDir, "*.go"))
	if err != nil {
		t.Fatal(err)
	}
	var sources []string
	for _, path := range paths {
		sources = append(sources, read(t, path))
	}
	return parseRows(t, sources)
}

// parseRows returns the rows of the mutant tables in Go sources, by their field broken.
func parseRows(t *testing.T, sources []string) map[string]row {
	t.Helper()
	rows := map[string]row{}
	for _, source := range sources {
		file, err := parser.ParseFile(token.NewFileSet(), "", source, parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		for node := range ast.Preorder(file) {
			fields := listFields(node)
			if len(fields["broken"]) == 1 {
				rows[fields["broken"][0]] = row{"edits": fields["edits"], "in": fields["in"], "test": fields["test"], "output": fields["output"]}
			}
		}
	}
	return rows
}

// listFields returns the literals and identifiers in each named field of node, if that is a composite literal.
func listFields(node ast.Node) map[string][]string {
	literal, ok := node.(*ast.CompositeLit)
	if !ok {
		return nil
	}
	fields := map[string][]string{}
	for _, element := range literal.Elts {
		if pair, ok := element.(*ast.KeyValueExpr); ok {
			fields[strings.Join(listOperands(pair.Key), "")] = listOperands(pair.Value)
		}
	}
	return fields
}

// listOperands returns the identifiers and the values of the string literals in an expression.
func listOperands(x ast.Expr) (operands []string) {
	for node := range ast.Preorder(x) {
		switch node := node.(type) {
		case *ast.Ident:
			operands = append(operands, node.Name)
		case *ast.BasicLit:
			text, _ := strconv.Unquote(node.Value) // rows have no other literals
			operands = append(operands, text)
		}
	}
	return operands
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

// The selection sees every mutant, so no row may be computed or share its name with another.
func TestEveryMutantHasARow(t *testing.T) {
	rows := readRows(t, root(t))
	for _, m := range mutants() {
		if rows[m.broken] == nil {
			t.Errorf("%q: want a row with a literal name of its own", m.broken)
		}
		delete(rows, m.broken)
	}
	for name := range rows {
		t.Errorf("%q is in a table that the function mutants doesn't list", name)
	}
}
