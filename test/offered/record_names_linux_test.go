//go:build e2e

package offered

import (
	"fmt"
	"go/ast"
	"go/format"
	"go/token"
	"go/types"
	"iter"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// recordGoNames writes names/PACKAGE/surface.go for each public package.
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
			r.writeFile(t, filepath.Join(namesDir, strings.ReplaceAll(shortenPath(path), "/", "_"), "surface.go"), string(code))
		}
	}
}

// checkNamesContain checks that the record of Go names in the directory newer can replace the one in older. sources is
// the module that newer was made from. That older compiles with it shows that no type has changed.
func checkNamesContain(t *testing.T, newer, older, sources string) {
	checkGoNames(t, older, sources)
	kept := listUses(t, newer)
	for _, use := range listUses(t, older) {
		if !slices.Contains(kept, use) {
			t.Errorf("want all that %s records, but the new record lacks %s", older, use)
		}
	}
}

// listUses returns what a record of Go names checks, such as "drm: p0.Options.TTL", without the types. In each file, p0
// is the recorded package.
func listUses(t *testing.T, record string) (uses []string) {
	for _, path := range listFiles(t, record, "*/surface.go") {
		for _, declaration := range parseFile(t, token.NewFileSet(), path).Decls {
			for node := range ast.Preorder(declaration) {
				if use, ok := node.(*ast.ValueSpec); ok {
					uses = append(uses, filepath.Base(filepath.Dir(path))+": "+describeUse(declaration, use))
				}
			}
		}
	}
	return uses
}

// typeArguments matches the type arguments of a generic name, whose own names may change between releases.
var typeArguments = regexp.MustCompile(`\[.*\]`)

// describeUse returns the name that a variable or constant in a declaration of a surface uses.
func describeUse(declaration ast.Decl, use *ast.ValueSpec) string {
	name := func(x ast.Expr) string {
		return strings.TrimLeft(typeArguments.ReplaceAllString(types.ExprString(x), ""), "*&")
	}
	if len(use.Values) == 0 {
		return name(use.Type)
	}
	if _, ok := use.Values[0].(*ast.CompositeLit); ok {
		return "an implementation of " + name(use.Type)
	}
	if f, ok := declaration.(*ast.FuncDecl); ok && f.Type.Params.NumFields() > 0 {
		return name(f.Type.Params.List[0].Type) + strings.TrimPrefix(name(use.Values[0]), "x")
	}
	return name(use.Values[0])
}

// surface is Go code that compiles only while a package's exported names keep their types. It omits what has a type that
// other modules can't name; for those, exported.txt keeps the name alone.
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
		s.useGeneric(name, object, slices.Collect(generic.TypeParams().TypeParams()))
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
		s.useMembers(name, typeParams{}, object.Type())
	}
}

// typeParams are the type parameters of a declaration, as code. Both fields are empty if it is not generic.
type typeParams struct {
	declared  string // such as "[K comparable, V any]"
	arguments string // such as "[K, V]"
}

// useGeneric uses a generic function or type inside generic functions with the same constraints. So the code compiles
// only while the declaration accepts every type that it accepted.
func (s *surface) useGeneric(name string, object types.Object, params []*types.TypeParam) {
	var declared, names []string
	var arguments []types.Type
	for _, param := range params {
		if !isNameable(param.Constraint()) {
			return
		}
		declared = append(declared, param.Obj().Name()+" "+types.TypeString(param.Constraint(), s.importPackage))
		names, arguments = append(names, param.Obj().Name()), append(arguments, param)
	}
	p := typeParams{"[" + strings.Join(declared, ", ") + "]", "[" + strings.Join(names, ", ") + "]"}
	instance, _ := types.Instantiate(nil, object.Type(), arguments, false) // only validation can fail
	if _, isFunc := object.(*types.Func); isFunc {
		s.writeTyped("func _"+p.declared+"() { var _ %s = "+name+p.arguments+" }", instance)
		return
	}
	fmt.Fprintf(&s.body, "func _%s() { var _ %s%s }\n", p.declared, name, p.arguments)
	s.useMembers(name, p, instance)
}

// useMembers uses the exported fields and methods of a type.
func (s *surface) useMembers(name string, p typeParams, typ types.Type) {
	use := "func _" + p.declared + "(x *" + name + p.arguments + ") { var _ %s = "
	switch underlying := typ.Underlying().(type) {
	case *types.Interface:
		// Only the project implements the stores, so they may gain methods.
		if !strings.HasSuffix(name, ".Store") && underlying.IsMethodSet() && isNameable(underlying) {
			s.implementInterface(name, p, underlying)
		}
	case *types.Struct:
		for field := range underlying.Fields() {
			if field.Exported() {
				s.writeTyped(use+"&x."+field.Name()+" }", types.NewPointer(field.Type()))
			}
		}
	}
	for method := range types.NewMethodSet(types.NewPointer(typ)).Methods() {
		if method.Obj().Exported() {
			s.writeTyped(use+"x."+method.Obj().Name()+" }", method.Type())
		}
	}
}

// implementInterface declares a type with the methods of an interface, because one more would break users' types.
func (s *surface) implementInterface(name string, p typeParams, methods *types.Interface) {
	s.implementations++
	receiver := fmt.Sprint("impl", s.implementations)
	fmt.Fprintf(&s.body, "type %s%s struct{}\n", receiver, p.declared)
	receiver += p.arguments
	for method := range methods.Methods() {
		signature := strings.TrimPrefix(types.TypeString(method.Type(), s.importPackage), "func")
		fmt.Fprintf(&s.body, "func (%s) %s%s { panic(0) }\n", receiver, method.Name(), signature)
	}
	use := fmt.Sprintf("var _ %s%s = %s{}", name, p.arguments, receiver)
	if p.declared != "" {
		use = "func _" + p.declared + "() { " + use + " }"
	}
	fmt.Fprintln(&s.body, use)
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
