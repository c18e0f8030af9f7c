package offered

import (
	"cmp"
	"go/ast"
	"go/importer"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"os"
	"slices"
	"strings"
	"testing"
)

const module = "github.com/drm-cluster/drm"

// namesDir has the record of the newest release's Go names, which contains those of the older ones.
const namesDir = "names"

// Code that uses the exported Go names of the releases still type-checks. Compiling it would be slow, so go.mod makes
// "./..." ignore it.
func TestGoNames(t *testing.T) { checkGoNames(t, namesDir, ".") }

// checkGoNames type-checks a record of Go names with the packages of the module that contains the directory sources.
func checkGoNames(t *testing.T, record, sources string) {
	config := types.Config{Importer: newImporter(t, sources, listPublicPackages(t, sources)), Error: func(err error) { t.Error(err) }}
	for _, path := range listFiles(t, record, "*/surface.go") {
		positions := token.NewFileSet()
		_, _ = config.Check(path, positions, []*ast.File{parseFile(t, positions, path)}, nil) // config.Error has reported the errors
	}
}

func parseFile(t *testing.T, positions *token.FileSet, path string) *ast.File {
	t.Helper()
	file, err := parser.ParseFile(positions, path, nil, parser.SkipObjectResolution)
	must(t, err)
	return file
}

// An exported name must be supported forever, so each one must be added to exported.txt deliberately.
func TestExportedNamesAreListed(t *testing.T) {
	text, err := os.ReadFile("exported.txt")
	if err != nil {
		t.Fatal(err)
	}
	listed := map[string]bool{}
	for line := range strings.Lines(string(text)) {
		listed[strings.TrimSpace(line)] = true
	}
	for _, name := range exportedNames(t) {
		if !listed[name] {
			t.Errorf("new exported name: %s", name)
		}
		delete(listed, name)
	}
	for name := range listed {
		t.Errorf("no longer exported: %s", name)
	}
	if t.Failed() {
		t.Log("Unexport a new name unless users need it; else add it to test/offered/exported.txt. A released name must stay.")
	}
}

// listPublicPackages returns the import paths of the packages that other modules can use. dir is in the module.
func listPublicPackages(t *testing.T, dir string) []string {
	t.Helper()
	paths := runGo(t, dir, "list", "-f", `{{if and .GoFiles (ne .Name "main")}}{{.ImportPath}}{{end}}`, module+"/...")
	return slices.DeleteFunc(paths, func(path string) bool {
		return strings.Contains(path, "/internal/") || strings.HasPrefix(path, module+"/test/")
	})
}

// newImporter returns an importer of the compiled packages at paths, and of their dependencies.
func newImporter(t *testing.T, dir string, paths []string) types.Importer {
	t.Helper()
	files := map[string]string{}
	for _, line := range runGo(t, dir, append([]string{"list", "-export", "-deps", "-f", "{{.ImportPath}}={{.Export}}"}, paths...)...) {
		path, file, _ := strings.Cut(line, "=")
		files[path] = file
	}
	return importer.ForCompiler(token.NewFileSet(), "gc", func(path string) (io.ReadCloser, error) { return os.Open(files[path]) })
}

// exportedNames returns the names that other modules can use, as "package.Name" and "package.Type.Member".
func exportedNames(t *testing.T) (names []string) {
	t.Helper()
	public := listPublicPackages(t, ".")
	compiled := newImporter(t, ".", public)
	for _, path := range public {
		pkg, err := compiled.Import(path)
		if err != nil {
			t.Fatal(err)
		}
		prefix := shortenPath(path) + "."
		for _, name := range pkg.Scope().Names() {
			object := pkg.Scope().Lookup(name)
			if !object.Exported() {
				continue
			}
			names = append(names, prefix+name)
			if _, isType := object.(*types.TypeName); isType {
				for _, member := range members(object.Type()) {
					names = append(names, prefix+name+"."+member)
				}
			}
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// members returns the exported methods and fields of a type, including those from embedding or an alias.
func members(typ types.Type) (names []string) {
	for _, receiver := range []types.Type{typ, types.NewPointer(typ)} {
		for method := range types.NewMethodSet(receiver).Methods() {
			names = append(names, method.Obj().Name())
		}
	}
	if pointer, ok := typ.(*types.Pointer); ok {
		typ = pointer.Elem()
	}
	if structure, ok := typ.Underlying().(*types.Struct); ok {
		for field := range structure.Fields() {
			names = append(names, field.Name())
			if field.Embedded() {
				names = append(names, members(field.Type())...)
			}
		}
	}
	return slices.DeleteFunc(names, func(name string) bool { return !token.IsExported(name) })
}

// shortenPath returns a package's path within the module, and "drm" for the root.
func shortenPath(path string) string {
	return cmp.Or(strings.TrimPrefix(strings.TrimPrefix(path, module), "/"), "drm")
}
