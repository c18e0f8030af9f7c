// Package expr compiles and runs the expressions of specs, which are untrusted input. It wraps expr-lang.org and adds a
// step limit (cost.go), numbers that keep all their digits (number.go), the dates of feeds (date.go), functions for
// signing (crypto.go) and escaping (escape.go), and error messages that include no values (errors.go). Kinds use it
// through Expression.
package expr

import (
	"errors"
	"fmt"
	"reflect"

	"github.com/expr-lang/expr/ast"
	"github.com/expr-lang/expr/checker"
	"github.com/expr-lang/expr/compiler"
	"github.com/expr-lang/expr/conf"
	"github.com/expr-lang/expr/parser"
	"github.com/expr-lang/expr/vm"

	"github.com/drm-cluster/drm/resources/internal/pool"
)

// maxSourceBytes is the size limit of an expression's source text.
const maxSourceBytes = 4 << 10

// Program is a compiled expression. It is safe for concurrent use.
type Program struct {
	*sharedCode
	source string
	result reflect.Kind

	observed func(env any) (any, error) // replaces Run; see Observe
}

// Compile compiles source, which may refer to the fields of the struct E by their "expr" tags. The expression must
// evaluate to the kind result, unless that is reflect.Interface. Errors include the position within source.
//
// Programs with the same source and types share their code, because the specs of thousands of accounts have the same
// expressions.
func Compile[E any](source string, result reflect.Kind) (*Program, error) {
	key := codeKey{source, reflect.TypeFor[E](), result}
	shared, err := compiled.Get(key, func() (*sharedCode, error) {
		code, err := compileCode[E](source, result, nil)
		if err != nil {
			return nil, err
		}
		root := parseRoot(source)
		call, isCall := root.(*ast.BuiltinNode)
		return &sharedCode{code, isLiteralChoice(root), isCall && call.Name == "toJSON"}, nil
	})
	if err != nil {
		return nil, err
	}
	return &Program{sharedCode: shared, source: source, result: result}, nil
}

// sharedCode is the part of a Program that follows from its codeKey.
type sharedCode struct {
	code             *vm.Program
	isChoice, isJSON bool // see Expression.IsChoice and Expression.IsJSON
}

// codeKey holds the inputs of compileCode.
type codeKey struct {
	source string
	env    reflect.Type
	result reflect.Kind
}

// compiled holds the code that is in use in this process.
var compiled pool.Weak[codeKey, sharedCode]

// compileCode compiles source. edit, if not nil, may change each node of the parsed expression.
func compileCode[E any](source string, result reflect.Kind, edit visitorFunc) (*vm.Program, error) {
	if len(source) > maxSourceBytes {
		return nil, fmt.Errorf("the expression has %d bytes; the limit is %d", len(source), maxSourceBytes)
	}
	var env E
	config := conf.New(env)
	removeUnlistedBuiltins(config)
	addHashFuncs(config)
	addJWTFunc(config)
	addEscapeFuncs(config)
	config.Optimize = false // the optimizer does not understand the nodes that costRewriter inserts
	if result != reflect.Interface {
		config.Expect, config.ExpectAny = result, true
	}
	tree, err := parser.ParseWithConfig(source, config)
	if err == nil {
		if edit != nil {
			ast.Walk(&tree.Node, edit)
		}
		ast.Walk(&tree.Node, shadowRenamer(listNames[E]()))
		_, err = checker.Check(tree, config)
	}
	if err != nil {
		return nil, explainCompileError[E](err, source, tree, config.Functions)
	}
	_, isLazy := any(env).(LazyEnv)
	rewriter := costRewriter{isLazy: isLazy}
	ast.Walk(&tree.Node, &rewriter)
	if rewriter.err != nil {
		return nil, withPosition(rewriter.err.Bind(tree.Source))
	}
	code, err := compiler.Compile(tree, config)
	if err != nil {
		return nil, withPosition(err)
	}
	patchMeteredCalls(code)
	return code, nil
}

// Run evaluates the program on env, a value of the type that it was compiled for. It returns ErrTooManySteps if the
// evaluation, or encoding its result, would exceed the step limit. The maps that the expression makes are returned as
// objects (object.go).
func (p *Program) Run(env any) (any, error) {
	if p.observed != nil {
		return p.observed(env)
	}
	value, err := p.runWithin(baseSteps, env)
	if errors.Is(err, ErrTooManySteps) { // measuring the input would slow down the usual, short evaluation
		if steps := min(InputSize(env), maxCost/elementCost); steps > baseSteps {
			value, err = p.runWithin(steps, env)
		}
	}
	if err != nil {
		return nil, err
	}
	if p.result == reflect.Interface && value != nil && isResultTooLarge(value, env) {
		return nil, ErrTooManySteps
	}
	if p.result == reflect.Interface && mayMakeMaps(p.source) {
		return convertMaps(value)
	}
	return value, nil
}

// runWithin evaluates the program on env, in at most the given number of steps.
func (p *Program) runWithin(steps int, env any) (any, error) {
	machine := vm.VM{MemoryBudget: uint(steps)}
	value, err := machine.Run(p.code, env)
	if err != nil {
		return nil, redactEvalError(err, p.source)
	}
	return value, nil
}
