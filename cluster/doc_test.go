package cluster

import (
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// Every file.go:function that doc.go names exists.
func TestDocReferencesExist(t *testing.T) {
	text, err := os.ReadFile("doc.go")
	if err != nil {
		t.Fatal(err)
	}
	named := regexp.MustCompile(`(\w+\.go):(\w+)`).FindAllStringSubmatch(string(text), -1)
	if len(named) < 8 {
		t.Errorf("doc.go names %d functions; the path from a change to its runner has more", len(named))
	}
	for _, n := range named {
		file, err := parser.ParseFile(token.NewFileSet(), n[1], nil, parser.SkipObjectResolution)
		if err != nil {
			t.Errorf("%s: %v", n[0], err)
			continue
		}
		found := false
		for _, d := range file.Decls {
			f, ok := d.(*ast.FuncDecl)
			found = found || ok && f.Name.Name == n[2]
		}
		if !found {
			t.Errorf("there is no %s", n[0])
		}
	}
}

// doc.go names every source file.
func TestDocNamesEveryFile(t *testing.T) {
	text, err := os.ReadFile("doc.go")
	if err != nil {
		t.Fatal(err)
	}
	files, _ := filepath.Glob("*.go") // the pattern is well-formed
	for _, file := range files {
		if file != "doc.go" && !strings.HasSuffix(file, "_test.go") && !strings.Contains(string(text), file) {
			t.Errorf("doc.go doesn't name %s", file)
		}
	}
}
