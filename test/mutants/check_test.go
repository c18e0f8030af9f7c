package mutants

import (
	"encoding/json"
	"errors"
	"go/ast"
	"go/importer"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/drm-cluster/drm/internal/testing/builddir"
)

// checker type-checks packages with some of their files replaced, which is faster than compiling them.
type checker struct {
	files   *token.FileSet
	sources map[string][]string // the files of each package, by directory
	parsed  map[string]*ast.File
	imports types.Importer
}

func newChecker(t *testing.T, dirs []string) *checker {
	t.Helper()
	args := []string{"list", "-export", "-deps", "-json=Dir,ImportPath,Export,GoFiles"}
	for _, dir := range dirs {
		args = append(args, "./"+dir)
	}
	builddir.DependOnSources(root(t))
	cmd := exec.CommandContext(t.Context(), "go", args...)
	cmd.Dir, cmd.Env = root(t), builddir.EnvWithoutRace()
	list, err := cmd.Output()
	if err != nil {
		t.Fatalf("list packages: %v", err)
	}
	c := &checker{files: token.NewFileSet(), sources: map[string][]string{}, parsed: map[string]*ast.File{}}
	compiled := map[string]string{}
	for d := json.NewDecoder(strings.NewReader(string(list))); ; {
		var p struct {
			Dir, ImportPath, Export string
			GoFiles                 []string
		}
		if err := d.Decode(&p); errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			t.Fatal(err)
		}
		compiled[p.ImportPath] = p.Export
		for _, file := range p.GoFiles {
			c.sources[p.Dir] = append(c.sources[p.Dir], filepath.Join(p.Dir, file))
		}
	}
	c.imports = importer.ForCompiler(c.files, "gc", func(path string) (io.ReadCloser, error) { return os.Open(compiled[path]) })
	return c
}

// check returns the first type error of the package in dir. replaced maps source paths to their replacements.
func (c *checker) check(dir string, replaced map[string]string) error {
	var files []*ast.File
	for _, path := range c.sources[dir] {
		file := c.parsed[path]
		if other := replaced[path]; other != "" || file == nil {
			parsed, err := parser.ParseFile(c.files, path, nil, parser.SkipObjectResolution)
			if other != "" {
				parsed, err = parser.ParseFile(c.files, other, nil, parser.SkipObjectResolution)
			}
			if err != nil {
				return err
			}
			if file = parsed; other == "" {
				c.parsed[path] = file
			}
		}
		files = append(files, file)
	}
	_, err := (&types.Config{Importer: c.imports}).Check(dir, c.files, files, nil)
	return err
}
