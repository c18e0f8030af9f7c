// Package expr compiles and runs the expressions of specs, which are untrusted input. It wraps expr-lang.org and adds a
// step limit (cost.go), numbers that keep all their digits (number.go), functions for signing (crypto.go), and error
// messages that include no values. Kinds use it through resources.Expression.
package expr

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

// maxSourceBytes is the size limit of an expression's source text.
const maxSourceBytes = 4 << 10

// Program is a compiled expression. It is safe for concurrent use.
type Program struct {
	source string
	code   *vm.Program
	result reflect.Kind
}

// Compile compiles source, which may refer to the fields of the struct E by their "expr" tags. The expression must
// evaluate to the kind result, unless that is reflect.Interface. Errors include the position within source.
func Compile[E any](source string, result reflect.Kind) (*Program, error) {
	if len(source) > maxSourceBytes {
		return nil, fmt.Errorf("the expression has %d bytes; the limit is %d", len(source), maxSourceBytes)
	}
	var env E
	config := conf.New(env)
	addHashFuncs(config)
	addJWTFunc(config)
	config.Optimize = false // the optimizer does not understand the nodes that costRewriter inserts
	if result != reflect.Interface {
		config.Expect, config.ExpectAny = result, true
	}
	tree, err := checker.ParseCheck(source, config)
	if err != nil {
		return nil, explainCompileError[E](err, source, tree)
	}
	var rewriter costRewriter
	ast.Walk(&tree.Node, &rewriter)
	if rewriter.err != nil {
		return nil, withPosition(rewriter.err.Bind(tree.Source))
	}
	code, err := compiler.Compile(tree, config)
	if err != nil {
		return nil, withPosition(err)
	}
	patchMeteredCalls(code)
	return &Program{source: source, code: code, result: result}, nil
}

// Run evaluates the program on env, a value of the type that it was compiled for. It returns ErrTooManySteps if the
// evaluation, or encoding its result, would exceed the step limit.
func (p *Program) Run(env any) (any, error) {
	machine := vm.VM{MemoryBudget: maxSteps}
	value, err := machine.Run(p.code, env)
	if err != nil {
		return nil, redactEvalError(err, p.source)
	}
	if p.result == reflect.Interface && value != nil && isResultTooLarge(value, env) {
		return nil, ErrTooManySteps
	}
	return value, nil
}

// withPosition reformats an error of the expression library, which spans several lines, as one line that ends with the
// position.
func withPosition(err error) error {
	var at *file.Error
	if errors.As(err, &at) {
		at.Message = strings.Replace(at.Message, "unexpected token EOF", "unexpected end of the expression", 1)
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
	if at.Message == "memory budget exceeded" || errors.Is(err, ErrTooManySteps) {
		return ErrTooManySteps
	}
	if name, ok := strings.CutPrefix(at.Message, "cannot fetch "); ok {
		from := max(0, strings.LastIndex(name, " from "))
		// the key was computed, so it is not in the source
		if here := string([]rune(text)[at.From:]); !strings.HasPrefix(here, name[:from]) {
			at.Message = "cannot fetch the computed key" + name[from:]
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
		at.Message = "JSONPath is not supported; write " + root + strings.TrimPrefix(text, "$")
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
