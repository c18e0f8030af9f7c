//go:build e2e

package offered

import (
	"fmt"
	"go/format"
	"go/types"
	"iter"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// recordGoNames writes PACKAGE/surface.go for each public package.
func (r recording) recordGoNames(t *testing.T) {
	public := listPublicPackages(t, r.sources)
	compiled := newImporter(t, r.sources, public)
	for _, path := range public {
		pkg, err := compiled.Import(path)
		must(t, err)
		var s surface
		for _, name := range pkg.Scope().Names() {
			if object := pkg.Scope().Lookup(name); object.Exported() {
				s.useObject(object)
			}
		}
		if s.body.Len() > 0 {
			code, err := s.formatFile()
			must(t, err)
			r.writeFile(t, strings.ReplaceAll(shortenPath(path), "/", "_")+"/surface.go", string(code))
		}
	}
}

// surface is Go code that compiles only while a package's exported names keep their types. It omits what is generic or
// has a type that other modules can't name; for those, exported.txt keeps the name alone.
type surface struct {
	imports         []string // paths; the one at index i is imported as p<i>
	body            strings.Builder
	implementations int
}

// generatedResult matches the name that the compiler gives to an unnamed or blank result of a function with a loop over
// an iterator.
var generatedResult = regexp.MustCompile(`#rv\d+ `)

func (s *surface) formatFile() ([]byte, error) {
	text := "// Code generated from the exported names of a released main. DO NOT EDIT.\n\npackage surface\n\nimport (\n"
	for i, path := range s.imports {
		text += fmt.Sprintf("p%d %q\n", i, path)
	}
	return format.Source([]byte(text + ")\n\n" + generatedResult.ReplaceAllString(s.body.String(), "_ ")))
}

// importPackage returns the name under which the file imports pkg.
func (s *surface) importPackage(pkg *types.Package) string {
	if !slices.Contains(s.imports, pkg.Path()) {
		s.imports = append(s.imports, pkg.Path())
	}
	return fmt.Sprint("p", slices.Index(s.imports, pkg.Path()))
}

// writeTyped writes line with typ in the place of %s, if other modules can name typ.
func (s *surface) writeTyped(line string, typ types.Type) {
	if isNameable(typ) {
		fmt.Fprintf(&s.body, line+"\n", types.TypeString(typ, s.importPackage))
	}
}

func (s *surface) useObject(object types.Object) {
	name := s.importPackage(object.Pkg()) + "." + object.Name()
	if generic, ok := object.Type().(interface{ TypeParams() *types.TypeParamList }); ok && generic.TypeParams().Len() > 0 {
		return
	}
	switch object.(type) {
	case *types.Const:
		fmt.Fprintf(&s.body, "const _ = %s\n", name)
	case *types.Var:
		s.writeTyped("func _() { var _ %s = "+name+" }", object.Type())
	case *types.Func:
		s.writeTyped("var _ %s = "+name, object.Type())
	case *types.TypeName:
		fmt.Fprintf(&s.body, "var _ %s\n", name)
		s.useMembers(name, object.Type())
	}
}

// useMembers uses the exported fields and methods of a type.
func (s *surface) useMembers(name string, typ types.Type) {
	switch underlying := typ.Underlying().(type) {
	case *types.Interface:
		// Only the project implements the stores, so they may gain methods.
		if !strings.HasSuffix(name, ".Store") && underlying.IsMethodSet() && isNameable(underlying) {
			s.implementInterface(name, underlying)
		}
	case *types.Struct:
		for field := range underlying.Fields() {
			if field.Exported() {
				s.writeTyped("func _(x *"+name+") { var _ %s = &x."+field.Name()+" }", types.NewPointer(field.Type()))
			}
		}
	}
	for method := range types.NewMethodSet(types.NewPointer(typ)).Methods() {
		if method.Obj().Exported() {
			s.writeTyped("func _(x *"+name+") { var _ %s = x."+method.Obj().Name()+" }", method.Type())
		}
	}
}

// implementInterface declares a type with the methods of an interface, because one more would break users' types.
func (s *surface) implementInterface(name string, methods *types.Interface) {
	s.implementations++
	receiver := fmt.Sprint("impl", s.implementations)
	fmt.Fprintf(&s.body, "type %s struct{}\n", receiver)
	for method := range methods.Methods() {
		signature := strings.TrimPrefix(types.TypeString(method.Type(), s.importPackage), "func")
		fmt.Fprintf(&s.body, "func (%s) %s%s { panic(0) }\n", receiver, method.Name(), signature)
	}
	fmt.Fprintf(&s.body, "var _ %s = %s{}\n", name, receiver)
}

// isNameable reports whether code in another module can write typ.
func isNameable(typ types.Type) bool {
	switch typ := typ.(type) {
	case *types.Named:
		return isImportable(typ.Obj()) && holdsForAll(typ.TypeArgs().Types(), isNameable)
	case *types.Alias:
		return isImportable(typ.Obj()) && holdsForAll(typ.TypeArgs().Types(), isNameable)
	case *types.Map:
		return isNameable(typ.Key()) && isNameable(typ.Elem())
	case interface{ Elem() types.Type }: // a pointer, slice, array or channel
		return isNameable(typ.Elem())
	case *types.Signature:
		return isNameable(typ.Params()) && isNameable(typ.Results())
	case *types.Tuple:
		return holdsForAll(typ.Variables(), func(v *types.Var) bool { return isNameable(v.Type()) })
	case *types.Struct:
		return holdsForAll(typ.Fields(), func(v *types.Var) bool { return v.Exported() && isNameable(v.Type()) })
	case *types.Interface:
		return holdsForAll(typ.Methods(), func(f *types.Func) bool { return f.Exported() && isNameable(f.Type()) })
	}
	return true
}

func isImportable(name *types.TypeName) bool {
	return name.Pkg() == nil || name.Exported() && !strings.Contains(name.Pkg().Path()+"/", "/internal/")
}

func holdsForAll[T any](items iter.Seq[T], holds func(T) bool) bool {
	for item := range items {
		if !holds(item) {
			return false
		}
	}
	return true
}
