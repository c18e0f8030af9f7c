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

// maxExpressionBytes is the size limit of an expression's source text.
const maxExpressionBytes = 4 << 10

// Expression is a spec field written in the language of expr-lang.org. It may refer to the fields of E by their "expr"
// tags, and evaluates to an R. It is compiled when the spec is decoded, so unknown names and type errors are spec
// errors. Evaluation has no side effects, no network access and a bounded cost, for any expression and any input.
//
// The zero value is the empty expression. An Expression is safe for concurrent use.
type Expression[E, R any] struct {
	text    string
	program *vm.Program // nil if the expression is empty
}

// UnmarshalText compiles an expression. Errors include the position within the expression.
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
	config.Optimize = false // the optimizer does not understand the nodes that costRewriter inserts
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

// Empty reports whether the expression is empty.
func (x Expression[E, R]) Empty() bool { return x.program == nil }

// String returns the expression as it was written.
func (x Expression[E, R]) String() string { return x.text }

// Members returns the members of the given field of E that the expression refers to. For the expression resume.b,
// Members("resume") returns b.
func (x Expression[E, R]) Members(field string) []string {
	if x.Empty() {
		return nil
	}
	m := memberCollector{field: field}
	node := x.program.Node()
	ast.Walk(&node, &m)
	return m.names
}

// Uses reports whether the expression refers to the given field of E.
func (x Expression[E, R]) Uses(field string) bool {
	if x.Empty() {
		return false
	}
	f := fieldFinder{name: field}
	node := x.program.Node()
	ast.Walk(&node, &f)
	return f.found
}

// Eval evaluates the expression, which must not be empty. An error is specific to values: a member may be missing, for
// example, or the evaluation may exceed the step limit.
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

// List returns the elements of an expression result that is a slice of any type. It returns false for other values.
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

// withPosition reformats an error of the expression library, which spans several lines, as one line that ends with the
// position.
func withPosition(err error) error {
	var at *file.Error
	if errors.As(err, &at) {
		at.Message = strings.Replace(at.Message, "unexpected token EOF", "it ends too early", 1)
		return fmt.Errorf("%s (line %d, column %d of the expression)", at.Message, at.Line, at.Column+1)
	}
	return err
}

// redactEvalError is withPosition for evaluation errors. It also removes values from the message, because they may be
// secret and errors are logged.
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
		// the key was computed, so it is not in the source
		if here := string([]rune(text)[at.From:]); !strings.HasPrefix(here, name[:from]) {
			at.Message = "cannot fetch what is asked for" + name[from:]
		}
	}
	if strings.HasPrefix(at.Message, "index out of range") {
		at.Message = "index out of range"
	}
	return withPosition(at)
}

// explainCompileError is withPosition for compile errors. It adds a suggestion for a wrong name, since new users often
// write type for data.type.
func explainCompileError[E any](err error, text string, tree *parser.Tree) error {
	var names []string
	var root string // the field of E that holds the payload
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

// builtinFinder records the first built-in function that an expression names without calling it.
type builtinFinder string

// Visit implements ast.Visitor.
func (f *builtinFinder) Visit(node *ast.Node) {
	if n, ok := (*node).(*ast.IdentifierNode); ok && *f == "" && slices.Contains(builtin.Names, n.Value) {
		*f = builtinFinder(n.Value)
	}
}

// fieldFinder records whether an expression contains the identifier name.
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

// memberCollector collects the names of the members of field that an expression accesses.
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

// Shape holds a spec's filter and transform expressions, which select and rewrite messages. E is their environment.
type Shape[E any] struct {
	Filter    Expression[E, bool] `json:"filter"`
	Transform Expression[E, any]  `json:"transform"`
}

// Wants reports whether values pass the filter. An empty filter passes everything. An error is specific to values.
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

// Make evaluates the transform, if there is one, and stores the result in data and contentType, encoded as by
// Original.Write. An error is specific to values.
func (s *Shape[E]) Make(values E, data *[]byte, contentType *string) error {
	return s.MakeOf(nil, values, data, contentType)
}

// MakeOf is like Make, but the objects and lists of from that the transform passes through keep their source bytes.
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
