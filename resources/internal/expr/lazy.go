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

// shallowFuncs lists the built-in functions that don't look into the elements or members of their arguments, or open
// them one at a time (lists.go).
var shallowFuncs = []string{
	"concat", "first", "flatten", "fromPairs", "get", "keys", "last", "len", "reverse", "take", "toPairs", "type", "uniq", "values",
}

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
			openAll(&n.Left, budget.deepCost)
			openLevel(&n.Right)
			openAll(&n.Right, budget.searchCost)
		case (n.Operator == "==" || n.Operator == "!=") && !isScalarLiteral(n.Left) && !isScalarLiteral(n.Right):
			openAll(&n.Left, budget.deepCost)
			openAll(&n.Right, budget.deepCost)
		}
	case *ast.CallNode:
		for i := range n.Arguments {
			openAll(&n.Arguments[i], budget.deepCost)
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
		if slices.Contains(shallowFuncs, n.Name) {
			openLevel(&n.Arguments[i])
		} else {
			openAll(&n.Arguments[i], budget.writeCost)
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
		steps := uint(parseCost(args[0]) / elementCost)
		return lazy.Open(args[0]), steps, nil
	}, *node)
}

// parseCost returns the cost of lazy.Open for v. One step parses 32 bytes of JSON, or 8 of another format, so that an
// evaluation can parse a large document about 32 or 8 times.
func parseCost(v any) int {
	switch v, isLazy := v.(lazy.Value); {
	case !isLazy:
		return 0
	case v.IsJSON():
		return v.UnparsedSize() * (elementCost / 32)
	default:
		return v.UnparsedSize() * (elementCost / 8)
	}
}

// openAll wraps node in lazy.OpenAll. cost returns what the operation on the result will be charged, or 0 if that doesn't
// look into the value. If the cost exceeds the limit, the evaluation fails before the memory is spent.
func openAll(node *ast.Node, cost costFunc) {
	if isConstant(*node) {
		return
	}
	replaceWithCall(node, func(left uint, args ...any) (any, uint, error) {
		switch bytes := cost(budgetOf(left), args[0]); {
		case bytes == 0:
			return args[0], 0, nil
		case stepsFor(bytes) > left:
			return nil, 0, ErrTooManySteps
		}
		return lazy.OpenAll(args[0]), 0, nil
	}, *node)
}
