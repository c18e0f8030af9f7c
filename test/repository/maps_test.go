package repository

import (
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"regexp"
	"strings"
	"testing"
)

// sourceReference matches a directory or a file in backquotes, and the name of a declaration after a Go file.
var sourceReference = regexp.MustCompile("`([\\w./-]+(?:/|\\.(?:go|json|md|txt|yml)))(?::(\\w+))?`")

// Every directory, file and declaration that the architecture page names exists.
func TestArchitectureNamesExistingCode(t *testing.T) {
	const page = "docs/internals/architecture.md"
	references := sourceReference.FindAllStringSubmatch(readProse(t, page), -1)
	if len(references) < 100 {
		t.Fatalf("%s names %d paths, want at least 100", page, len(references))
	}
	for _, reference := range references {
		path, name := strings.ReplaceAll(reference[1], "KIND", "websocket"), reference[2]
		if _, err := os.Stat(path); err != nil {
			t.Errorf("%s names %s: %v", page, reference[0], err)
		} else if name != "" && !listDeclarations(t, path)[name] {
			t.Errorf("%s names %s, but the file doesn't declare %s", page, reference[0], name)
		}
	}
}

// listDeclarations returns the names of a Go file's functions, methods, and top-level types, variables and constants.
func listDeclarations(t *testing.T, path string) map[string]bool {
	t.Helper()
	file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.SkipObjectResolution)
	if err != nil {
		t.Fatal(err)
	}
	names := map[string]bool{}
	ast.Inspect(file, func(node ast.Node) bool {
		switch n := node.(type) {
		case *ast.File, *ast.GenDecl:
			return true
		case *ast.FuncDecl:
			names[n.Name.Name] = true
		case *ast.TypeSpec:
			names[n.Name.Name] = true
		case *ast.ValueSpec:
			for _, name := range n.Names {
				names[name.Name] = true
			}
		}
		return false
	})
	return names
}

// The guide to the tests has a row for each folder of test/, and for each helper.
func TestGuideListsEveryTestFolder(t *testing.T) {
	guide := readProse(t, "test/README.md")
	for dir, link := range map[string]string{"test": "", "internal/testing": "../internal/testing/"} {
		entries, err := os.ReadDir(dir)
		if err != nil {
			t.Fatal(err)
		}
		for _, entry := range entries {
			if row := "| [" + entry.Name() + "](" + link + entry.Name() + ") |"; entry.IsDir() && !strings.Contains(guide, row) {
				t.Errorf("test/README.md has no row that begins %q; add one to the judges, suites, tools or helpers", row)
			}
		}
	}
}
