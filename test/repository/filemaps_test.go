package repository

import (
	"go/parser"
	"go/token"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

var (
	goFileName     = regexp.MustCompile(`\s\(?(\w+\.go)\b`)
	platformSuffix = regexp.MustCompile(`_(linux|darwin|windows|unix|other)\.go$`)
)

// A package comment that maps its package's files names each of them, and no others. The files for single platforms
// count as one, without their suffix.
func TestFileMapsAreComplete(t *testing.T) {
	mapFiles := []string{
		"cluster/doc.go", "lease/doc.go", "internal/control/control.go", "internal/node/node.go", "resources/webhook/webhook.go",
	}
	for _, mapFile := range mapFiles {
		parsed, err := parser.ParseFile(token.NewFileSet(), mapFile, nil, parser.PackageClauseOnly|parser.ParseComments)
		if err != nil {
			t.Fatal(err)
		}
		paths, err := filepath.Glob(filepath.Join(filepath.Dir(mapFile), "*.go"))
		if err != nil {
			t.Fatal(err)
		}
		var files []string
		for _, path := range paths {
			files = append(files, platformSuffix.ReplaceAllString(filepath.Base(path), ".go"))
		}
		named := []string{filepath.Base(mapFile)}
		for _, match := range goFileName.FindAllStringSubmatch(parsed.Doc.Text(), -1) {
			named = append(named, match[1])
			if !slices.Contains(files, match[1]) {
				t.Errorf("%s names %s, want only files of its package", mapFile, match[1])
			}
		}
		for _, file := range slices.Compact(files) {
			if !strings.HasSuffix(file, "_test.go") && !slices.Contains(named, file) {
				t.Errorf("%s doesn't name %s, want a line for each file of its package", mapFile, file)
			}
		}
	}
}
