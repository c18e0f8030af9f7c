package offered

import (
	"go/importer"
	"go/token"
	"go/types"
	"io"
	"os"
	"slices"
	"strings"
	"testing"
)

const module = "github.com/drm-cluster/drm"

// promisedPackages are the packages that programs import.
var promisedPackages = []string{module, module + "/kinds", module + "/events", module + "/drmtest"}

// The promised packages export exactly the names in names.txt, with the types that it gives. None of those types is
// from another package of drm, which a program would then have to import.
func TestPromisedNames(t *testing.T) {
	want := strings.Split(strings.TrimSpace(readText(t, "names.txt")), "\n")
	got := describeNames(t)
	for _, line := range got {
		if !slices.Contains(want, line) {
			t.Errorf("unexport this name, or promise it with a line in names.txt:\n%s", line)
		}
	}
	for _, line := range want {
		if !slices.Contains(got, line) {
			t.Errorf("this promised name is gone or has another type, which breaks programs:\n%s", line)
		}
	}
}

// describeNames returns a line for each exported name of the promised packages, with its type.
func describeNames(t *testing.T) (lines []string) {
	t.Helper()
	compiled := newImporter(t)
	for _, path := range promisedPackages {
		pkg, err := compiled.Import(path)
		must(t, err)
		for _, name := range pkg.Scope().Names() {
			object := pkg.Scope().Lookup(name)
			if !object.Exported() {
				continue
			}
			name = pkg.Name() + "." + name
			lines = append(lines, describeName(t, name, object))
			for _, member := range listMembers(object) {
				lines = append(lines, describeName(t, name+"."+member.Name(), member))
			}
		}
	}
	return lines
}

// describeName returns name with the type of object. It fails the test if that names a package of drm that is not
// promised.
func describeName(t *testing.T, name string, object types.Object) string {
	t.Helper()
	typ := object.Type()
	if declared, isType := object.(*types.TypeName); isType && declared.IsAlias() {
		typ = types.Unalias(typ)
	} else if isType {
		typ = typ.Underlying()
	}
	if _, isStruct := typ.(*types.Struct); isStruct {
		return name + " struct" // its fields have lines of their own
	}
	return name + " " + types.TypeString(typ, func(pkg *types.Package) string {
		if strings.HasPrefix(pkg.Path(), module) && !slices.Contains(promisedPackages, pkg.Path()) {
			t.Errorf("%s shows a type of %s, want only types of promised packages and of other modules", name, pkg.Path())
		}
		return pkg.Name()
	})
}

// listMembers returns the exported fields and methods that a type declares, sorted by name. It returns nil if object is
// no type, or an interface, whose own line has its methods.
func listMembers(object types.Object) (members []types.Object) {
	named, isNamed := object.Type().(*types.Named)
	if !isNamed || named.Obj() != object {
		return nil
	}
	if structure, ok := named.Underlying().(*types.Struct); ok {
		for field := range structure.Fields() {
			members = append(members, field)
		}
	}
	for method := range named.Methods() {
		members = append(members, method)
	}
	slices.SortFunc(members, func(a, b types.Object) int { return strings.Compare(a.Name(), b.Name()) })
	return slices.DeleteFunc(members, func(member types.Object) bool { return !member.Exported() })
}

// newImporter returns an importer of the promised packages, which it compiles.
func newImporter(t *testing.T) types.Importer {
	t.Helper()
	files := map[string]string{}
	for _, line := range runGo(t, ".", append([]string{"list", "-export", "-deps", "-f", "{{.ImportPath}}={{.Export}}"}, promisedPackages...)...) {
		path, file, _ := strings.Cut(line, "=")
		files[path] = file
	}
	return importer.ForCompiler(token.NewFileSet(), "gc", func(path string) (io.ReadCloser, error) { return os.Open(files[path]) })
}
