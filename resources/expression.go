package resources

import (
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"

	"github.com/expr-lang/expr/ast"
	"github.com/expr-lang/expr/builtin"
	"github.com/expr-lang/expr/checker"
	"github.com/expr-lang/expr/compiler"
	"github.com/expr-lang/expr/conf"
	"github.com/expr-lang/expr/file"
	"github.com/expr-lang/expr/parser"
	"github.com/expr-lang/expr/vm"

	"github.com/drm-cluster/drm/nearest"
)

// maxExpressionBytes is how many bytes an expression may have.
const maxExpressionBytes = 4 << 10

// Expression is a field of a spec in the language of expr-lang.org, which may name the fields of E (by their tag
// "expr") and gives an R. It is compiled when the spec is read, so that what is misspelt or of another type is an error
// of the spec. It has no side effects, sees no network, and ends soon, whoever wrote it and whatever it is evaluated
// on. The zero Expression is that of an empty string. It may be used concurrently.
type Expression[E, R any] struct {
	text    string
	program *vm.Program // nil: empty
}

// UnmarshalText compiles an expression. Errors say where in the expression.
func (x *Expression[E, R]) UnmarshalText(b []byte) error {
	*x = Expression[E, R]{text: string(b)}
	switch {
	case len(b) == 0:
		return nil
	case len(b) > maxExpressionBytes:
		return fmt.Errorf("it has %d bytes; an expression may have %d", len(b), maxExpressionBytes)
	}
	var env E
	config := conf.New(env)
	addHashFuncs(config)
	addJWTFunc(config)
	config.Optimize = false // the optimizer would not know what counter has rewritten
	if kind := reflect.TypeFor[R]().Kind(); kind != reflect.Interface {
		config.Expect, config.ExpectAny = kind, true
	}
	tree, err := checker.ParseCheck(x.text, config)
	if err != nil {
		return explainCompileError[E](err, x.text, tree)
	}
	var counts costRewriter
	ast.Walk(&tree.Node, &counts)
	if counts.err != nil {
		return withPosition(counts.err.Bind(tree.Source))
	}
	x.program, err = compiler.Compile(tree, config)
	if err != nil {
		return withPosition(err)
	}
	patchMeteredCalls(x.program)
	return nil
}

// Empty tells that there is no expression.
func (x Expression[E, R]) Empty() bool { return x.program == nil }

// String returns the expression as it was written.
func (x Expression[E, R]) String() string { return x.text }

// Members returns which members of a field of E it names, such as b where it says resume.b.
func (x Expression[E, R]) Members(field string) []string {
	if x.Empty() {
		return nil
	}
	m := memberCollector{field: field}
	node := x.program.Node()
	ast.Walk(&node, &m)
	return m.names
}

// Uses tells whether it names a field of E.
func (x Expression[E, R]) Uses(field string) bool {
	if x.Empty() {
		return false
	}
	f := fieldFinder{name: field}
	node := x.program.Node()
	ast.Walk(&node, &f)
	return f.found
}

// Eval evaluates an expression that is not empty. An error is about these very values, such as a field that they lack,
// or tells that it takes too much.
func (x Expression[E, R]) Eval(values E) (R, error) {
	var result R
	machine := vm.VM{MemoryBudget: maxSteps}
	env := any(values)
	value, err := machine.Run(x.program, env)
	if err != nil {
		return result, redactEvalError(err, x.text)
	}
	if reflect.TypeFor[R]().Kind() == reflect.Interface {
		if value == nil {
			return result, nil
		}
		if isResultTooLarge(value, env) {
			return result, errTooManySteps
		}
	}
	result, ok := value.(R)
	if !ok {
		return result, fmt.Errorf("it gave a value of type %T; it must give a %s", value, reflect.TypeFor[R]())
	}
	return result, nil
}

// List returns the elements of what an expression gave, whatever Go type the list has; false if it is no list.
func List(value any) ([]any, bool) {
	if list, ok := value.([]any); ok {
		return list, true
	}
	from := reflect.ValueOf(value)
	if from.Kind() != reflect.Slice {
		return nil, false
	}
	list := make([]any, from.Len())
	for i := range list {
		list[i] = from.Index(i).Interface()
	}
	return list, true
}

// withPosition brings an error of the expression language, which draws an arrow under the text, onto one line.
func withPosition(err error) error {
	var at *file.Error
	if errors.As(err, &at) {
		at.Message = strings.Replace(at.Message, "unexpected token EOF", "it ends too early", 1)
		return fmt.Errorf("%s (line %d, column %d of the expression)", at.Message, at.Line, at.Column+1)
	}
	return err
}

// redactEvalError does as placed for an error during evaluation. It names the kind of failure and no values: they may be secret,
// and errors go to logs.
func redactEvalError(err error, text string) error {
	var at *file.Error
	if !errors.As(err, &at) {
		return err
	}
	if at.Message == "memory budget exceeded" || errors.Is(err, errTooManySteps) {
		return errTooManySteps
	}
	if name, ok := strings.CutPrefix(at.Message, "cannot fetch "); ok {
		from := max(0, strings.LastIndex(name, " from "))
		if here := string([]rune(text)[at.From:]); !strings.HasPrefix(here, name[:from]) { // the name is a value, not what was written
			at.Message = "cannot fetch what is asked for" + name[from:]
		}
	}
	if strings.HasPrefix(at.Message, "index out of range") {
		at.Message = "index out of range"
	}
	return withPosition(at)
}

// explainCompileError adds to what is wrong with a name what may be meant instead: people who are new to it write type for
// data.type.
func explainCompileError[E any](err error, text string, tree *parser.Tree) error {
	var names []string
	var root string // the field that holds what came in
	for _, f := range reflect.VisibleFields(reflect.TypeFor[E]()) {
		names = append(names, f.Tag.Get("expr"))
		if f.Type.Kind() == reflect.Interface {
			root = f.Tag.Get("expr")
		}
	}
	var at *file.Error
	if !errors.As(err, &at) {
		return err
	}
	name, unknown := strings.CutPrefix(at.Message, "unknown name ")
	if !unknown {
		var f builtinFinder
		if strings.Contains(at.Message, "func(") {
			ast.Walk(&tree.Node, &f)
		}
		if name = string(f); name != "" {
			at.Message = name + " is a function"
		}
	}
	switch near := nearest.Name(name, names); {
	case strings.HasPrefix(text, "$."):
		at.Message = "this is no JSONPath; write " + root + strings.TrimPrefix(text, "$")
	case name == "":
	case unknown && near != "":
		at.Message += fmt.Sprintf("; did you mean %s?", near)
	case root != "":
		at.Message += fmt.Sprintf("; did you mean %s.%s?", root, name)
	}
	return withPosition(err)
}

// builtinFinder is the first function that an expression names without calling it.
type builtinFinder string

// Visit implements ast.Visitor.
func (f *builtinFinder) Visit(node *ast.Node) {
	if n, ok := (*node).(*ast.IdentifierNode); ok && *f == "" && slices.Contains(builtin.Names, n.Value) {
		*f = builtinFinder(n.Value)
	}
}

type fieldFinder struct {
	name  string
	found bool
}

// Visit implements ast.Visitor.
func (f *fieldFinder) Visit(node *ast.Node) {
	if n, ok := (*node).(*ast.IdentifierNode); ok && n.Value == f.name {
		f.found = true
	}
}

type memberCollector struct {
	field string
	names []string
}

// Visit implements ast.Visitor.
func (m *memberCollector) Visit(node *ast.Node) {
	member, _ := (*node).(*ast.MemberNode)
	if member == nil {
		return
	}
	of, isField := member.Node.(*ast.IdentifierNode)
	name, isName := member.Property.(*ast.StringNode)
	if isField && isName && of.Value == m.field {
		m.names = append(m.names, name.Value)
	}
}

// Shape is what a spec says of which messages go on, and as what, in expressions over an E.
type Shape[E any] struct {
	Filter    Expression[E, bool] `json:"filter"`
	Transform Expression[E, any]  `json:"transform"`
}

// Wants tells whether something goes on. An error is about these very values.
func (s *Shape[E]) Wants(values E) (bool, error) {
	if s.Filter.Empty() {
		return true, nil
	}
	wanted, err := s.Filter.Eval(values)
	if err != nil {
		return false, fmt.Errorf("evaluate filter: %w", err)
	}
	return wanted, nil
}

// Make puts in the place of data what transform gives, if there is one, as Original.Write writes it. An error is about
// these very values.
func (s *Shape[E]) Make(values E, data *[]byte, contentType *string) error {
	return s.MakeOf(nil, values, data, contentType)
}

// MakeOf does as Make. Objects and lists of an Original that transform passes on keep their bytes.
func (s *Shape[E]) MakeOf(from *Original, values E, data *[]byte, contentType *string) error {
	if s.Transform.Empty() {
		return nil
	}
	made, err := s.Transform.Eval(values)
	if err == nil {
		*data, *contentType, err = from.Write(made)
	}
	if err != nil {
		return fmt.Errorf("evaluate transform: %w", err)
	}
	return nil
}
