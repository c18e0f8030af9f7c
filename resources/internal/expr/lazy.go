package expr

import (
	"reflect"
	"slices"

	"github.com/expr-lang/expr/ast"
	"github.com/expr-lang/expr/builtin"

	"github.com/drm-cluster/drm/resources/internal/lazy"
)

// LazyEnv is an environment whose variables may be or contain a lazy.Value. An expression has the same result on it as
// on parsed data, and parses only what it looks into: filter(data, .n > 1) keeps no row parsed.
type LazyEnv interface{ AllowLazyValues() }

// stepsPerDocument is the cost of parsing a whole document, so that an evaluation can't do that more than 50 times.
const stepsPerDocument = maxSteps / 50

// shallowFuncs lists the built-in functions that don't look into the elements or members of their arguments.
var shallowFuncs = []string{"concat", "first", "get", "keys", "last", "len", "reverse", "take", "toPairs", "type", "values"}

// openOperands wraps the operands into which n looks, so that they are opened first.
func openOperands(n ast.Node) {
	switch n := n.(type) {
	case *ast.MemberNode:
		openLevel(&n.Node)
	case *ast.SliceNode:
		openLevel(&n.Node)
	case *ast.BinaryNode:
		switch {
		case n.Operator == "in":
			openAll(&n.Left, deepCost)
			openLevel(&n.Right)
			openAll(&n.Right, searchCost)
		case (n.Operator == "==" || n.Operator == "!=") && !isScalarLiteral(n.Left) && !isScalarLiteral(n.Right):
			openAll(&n.Left, deepCost)
			openAll(&n.Right, deepCost)
		}
	case *ast.CallNode:
		for i := range n.Arguments {
			openAll(&n.Arguments[i], deepCost)
		}
	case *ast.BuiltinNode:
		openArguments(n)
	}
}

// openArguments is openOperands for a call of a built-in function.
func openArguments(n *ast.BuiltinNode) {
	if builtin.Builtins[builtin.Index[n.Name]].Predicate {
		openLevel(&n.Arguments[0])
		if key, ok := n.Arguments[len(n.Arguments)-1].(*ast.PredicateNode); ok && n.Name == "groupBy" {
			openLevel(&key.Node) // a lazy.Value would pass for a key
		}
		return
	}
	for i := range n.Arguments {
		switch {
		case slices.Contains(shallowFuncs, n.Name):
			openLevel(&n.Arguments[i])
		case n.Name == "flatten":
			openUpToLimit(&n.Arguments[i], deepCost, openLists)
		default:
			openAll(&n.Arguments[i], func(v any) int { return writeFactor * deepCost(v) })
		}
	}
}

func isScalarLiteral(n ast.Node) bool { return isConstant(n) && !isListLiteral(n) }

// openLevel wraps node in lazy.Open, unless it is a struct, whose fields and methods the compiler looks up by its type.
func openLevel(node *ast.Node) {
	if isConstant(*node) || (*node).Type().Kind() == reflect.Struct {
		return
	}
	replaceWithCall(node, func(_ uint, args ...any) (any, uint, error) {
		v, isLazy := args[0].(lazy.Value)
		if !isLazy {
			return args[0], 0, nil
		}
		steps := uint(v.EstimateWork() * stepsPerDocument)
		return lazy.Open(v), steps, nil
	}, *node)
}

// openAll wraps node in lazy.OpenAll. cost is as for openUpToLimit.
func openAll(node *ast.Node, cost func(any) int) { openUpToLimit(node, cost, lazy.OpenAll) }

// openUpToLimit wraps node in open. cost returns what the operation on the result will be charged, or 0 if that doesn't
// look into the value. If the cost exceeds the limit, the evaluation fails before the memory is spent.
func openUpToLimit(node *ast.Node, cost func(any) int, open func(any) any) {
	if isConstant(*node) {
		return
	}
	replaceWithCall(node, func(_ uint, args ...any) (any, uint, error) {
		switch bytes := cost(args[0]); {
		case bytes == 0:
			return args[0], 0, nil
		case stepsFor(bytes) > maxSteps:
			return nil, 0, ErrTooManySteps
		}
		return open(args[0]), 0, nil
	}, *node)
}

// openLists opens a list and the lists in it, but no object, which would lose the order of its members.
func openLists(v any) any {
	list, isList := lazy.Open(v).([]any)
	if !isList {
		return v
	}
	opened := make([]any, len(list))
	for i := range list {
		opened[i] = openLists(list[i])
	}
	return opened
}
