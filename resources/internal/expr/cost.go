package expr

import (
	"fmt"
	"reflect"
	"regexp/syntax"
	"slices"

	"github.com/expr-lang/expr/ast"
	"github.com/expr-lang/expr/builtin"
	"github.com/expr-lang/expr/file"
	"github.com/expr-lang/expr/vm"
	"github.com/expr-lang/expr/vm/runtime"

	"github.com/drm-cluster/drm/internal/base/scan"
)

// The limits of one evaluation, and costs in bytes. A step takes at most about 100 ns and 64 bytes of memory.
const (
	baseSteps     = 1_000_000 // an evaluation may take these, or one for each byte of a larger input
	maxRegexpSize = 10_000    // total instructions of an expression's compiled regular expressions

	elementCost  = 64               // cost of one list or map element; also the bytes per step
	timeZoneCost = 64 << 10         // cost of loading a time zone or comparing two
	dateCost     = 16 * elementCost // cost of trying the forms of a date
	writeFactor  = 4                // producing text costs four times as much as reading it
	sortFactor   = 8                // sorting costs eight times as much as reading
)

// ErrTooManySteps is the error of an evaluation that exceeds the step limit.
var ErrTooManySteps = fmt.Errorf("the expression takes more than %d steps, and more than one for each byte of its input", baseSteps)

// meteredFunc is a function that also returns the number of steps it took. The virtual machine sums the steps,
// and passes those that remain as the first argument.
type meteredFunc = vm.SafeFunction

// costRewriter rewrites a type-checked expression so that it counts its steps.
//
// The expression library counts only the memory of new values. It ignores loop iterations and reading, and does not
// notice that a list which contains the same list twice, thirty levels deep, takes forever to compare or encode.
// costRewriter therefore charges every potentially slow operation in advance, by the size of what it touches
// (cost_values.go).
type costRewriter struct {
	regexpSize int  // instructions of the regular expressions seen so far
	isLazy     bool // the environment is a LazyEnv
	err        *file.Error
}

// Visit implements ast.Visitor. A node is visited after its children.
func (c *costRewriter) Visit(node *ast.Node) {
	if c.isLazy {
		openOperands(*node)
	}
	switch n := (*node).(type) {
	case *ast.IdentifierNode:
		if n.Value == "$env" {
			c.reject(n, "unknown name $env")
		}
	case *ast.PredicateNode:
		round := countNodes(n.Node)
		charge(&n.Node, func(budget, any) int { return round * elementCost })
	case *ast.BinaryNode:
		c.chargeOperator(node, n)
	case *ast.UnaryNode:
		if n.Operator == "-" || n.Operator == "+" {
			coerceNumber(&n.Node)
		}
	case *ast.MemberNode:
		chargeUnlessConstant(&n.Property, budget.deepCost)
	case *ast.PairNode:
		chargeUnlessConstant(&n.Key, budget.deepCost)
	case *ast.SliceNode:
		from, to := n.From, n.To
		if from == nil {
			from = &ast.IntegerNode{}
		}
		if to == nil {
			to = &ast.NilNode{}
		}
		replaceWithCall(node, meterFunc("slice", sliceValue), n.Node, from, to)
	case *ast.CallNode: // a method call, such as time.Format
		for i := range n.Arguments {
			charge(&n.Arguments[i], budget.writeCost)
		}
	case *ast.BuiltinNode:
		chargeBuiltin(node, n)
	}
}

// reject records a compile error at n, unless an error is already recorded.
func (c *costRewriter) reject(n ast.Node, why string) {
	if c.err == nil {
		c.err = &file.Error{Location: n.Location(), Message: why}
	}
}

// chargeOperator adds the cost of a binary operator. Nothing is charged where a constant operand bounds the work.
func (c *costRewriter) chargeOperator(node *ast.Node, n *ast.BinaryNode) {
	switch n.Operator {
	case "startsWith", "endsWith":
		if !isConstant(n.Left) && !isConstant(n.Right) {
			charge(&n.Left, budget.deepCost)
			charge(&n.Right, budget.deepCost)
		}
	case "==", "!=", "<", "<=", ">", ">=":
		switch {
		case !isConstant(n.Left) && !isConstant(n.Right):
			chargeComparison(&n.Left, budget.deepCost)
			chargeComparison(&n.Right, budget.deepCost)
		case isNumberLiteral(n.Left) || isNumberLiteral(n.Right):
			coerceNumber(&n.Left)
			coerceNumber(&n.Right)
		case isListLiteral(n.Left):
			chargeComparison(&n.Right, budget.deepCost)
		case isListLiteral(n.Right):
			chargeComparison(&n.Left, budget.deepCost)
		}
	case "-", "*", "/", "%", "**", "^":
		coerceNumber(&n.Left)
		coerceNumber(&n.Right)
	case "in":
		if !isConstant(n.Left) {
			chargeComparison(&n.Left, budget.deepCost)
		}
		if !isConstant(n.Right) {
			chargeComparison(&n.Right, budget.searchCost)
		}
	case "contains":
		chargeUnlessConstant(&n.Left, func(_ budget, v any) int { return textCost(v) })
		chargeUnlessConstant(&n.Right, func(_ budget, v any) int { return textCost(v) })
	case "+":
		if !isNumberLiteral(n.Left) && !isNumberLiteral(n.Right) {
			charge(&n.Left, func(_ budget, v any) int { return writeFactor * textCost(v) })
			charge(&n.Right, func(_ budget, v any) int { return writeFactor * textCost(v) })
		}
		coerceNumber(&n.Left)
		coerceNumber(&n.Right)
		replaceWithCall(node, addValues, n.Left, n.Right)
	case "matches":
		pattern, ok := n.Right.(*ast.StringNode)
		if !ok {
			c.reject(n, "the pattern of matches must be a string literal")
			return
		}
		each := regexpInstructions(pattern.Value)
		c.regexpSize += each
		if c.regexpSize > maxRegexpSize {
			c.reject(n, "the pattern is too large; use smaller repetition counts")
		}
		charge(&n.Left, func(_ budget, v any) int { return multiply(writeFactor*each, textCost(v)) })
	}
}

// chargeBuiltin adds the cost of a call of a built-in function.
func chargeBuiltin(node *ast.Node, n *ast.BuiltinNode) {
	f := builtin.Builtins[builtin.Index[n.Name]]
	switch {
	case !f.Predicate:
		replaceWithCall(node, meterFunc(n.Name, adaptBuiltin(f)), n.Arguments...)
	case len(n.Arguments) == 1: // sum and count loop even without a predicate
		charge(&n.Arguments[0], func(_ budget, v any) int { return shallowCost(v) })
		if n.Name == "sum" {
			chargeComparison(&n.Arguments[0], budget.deepCost)
		}
	case n.Name == "sortBy" || n.Name == "groupBy":
		if body, ok := n.Arguments[1].(*ast.PredicateNode); ok {
			chargeComparison(&body.Node, func(b budget, v any) int { return sortFactor * b.deepCost(v) })
		}
	case n.Name == "sum":
		if body, ok := n.Arguments[1].(*ast.PredicateNode); ok {
			coerceNumber(&body.Node)
		}
	}
}

// replaceWithCall replaces node with a call of f. The compiler can only call a constant of an unmetered function type,
// so the constant is given that type and patchMeteredCalls corrects the instruction afterwards.
func replaceWithCall(node *ast.Node, f meteredFunc, args ...ast.Node) {
	callee := &ast.ConstantNode{Value: f}
	callee.SetType(reflect.TypeFor[func(...any) any]())
	n := &ast.CallNode{Callee: callee, Arguments: args}
	n.SetLocation((*node).Location())
	n.SetNature(*(*node).Nature())
	*node = n
}

// patchMeteredCalls changes the calls that replaceWithCall inserted to the opcode that counts steps.
func patchMeteredCalls(p *vm.Program) {
	for i, op := range p.Bytecode {
		if op == vm.OpCallFast {
			p.Bytecode[i] = vm.OpCallSafe
		}
	}
}

// charge wraps node so that evaluating it is charged cost(value) bytes.
func charge(node *ast.Node, cost costFunc) {
	replaceWithCall(node, func(left uint, args ...any) (any, uint, error) {
		return args[0], stepsFor(cost(budgetOf(left), args[0])), nil
	}, *node)
}

// coerceNumber wraps node so that a json.Number value is converted for arithmetic.
func coerceNumber(node *ast.Node) {
	if !isConstant(*node) {
		replaceWithCall(node, func(_ uint, args ...any) (any, uint, error) { return scan.ToFloat(args[0]), 1, nil }, *node)
	}
}

// chargeComparison wraps node so that it is charged cost(value) bytes and all numbers in its value are converted for
// comparison.
func chargeComparison(node *ast.Node, cost costFunc) {
	replaceWithCall(node, func(left uint, args ...any) (any, uint, error) {
		bytes := cost(budgetOf(left), args[0])
		switch took := stepsFor(bytes); {
		case bytes == 0: // the contents are not inspected
			return args[0], took, nil
		case took > left:
			return nil, took, ErrTooManySteps
		default:
			return scan.ToFloats(args[0]), took, nil
		}
	}, *node)
}

// chargeUnlessConstant calls charge unless node is a literal.
func chargeUnlessConstant(node *ast.Node, cost costFunc) {
	if !isConstant(*node) {
		charge(node, cost)
	}
}

// stepsFor converts a cost in bytes to steps, at least one.
func stepsFor(bytes int) uint { return uint(1 + bytes/elementCost) }

// isConstant reports whether n is a literal or a list of literals. The compiler's types cannot be used for this: it
// considers false ? 1 : first(x) a number.
func isConstant(n ast.Node) bool {
	switch n := n.(type) {
	case *ast.StringNode, *ast.NilNode, *ast.BoolNode:
		return true
	case *ast.ArrayNode:
		return !slices.ContainsFunc(n.Nodes, func(n ast.Node) bool { return !isConstant(n) })
	}
	return isNumberLiteral(n)
}

func isListLiteral(n ast.Node) bool {
	_, is := n.(*ast.ArrayNode)
	return is
}

// isNumberLiteral reports whether n is a number literal, with or without a sign.
func isNumberLiteral(n ast.Node) bool {
	switch n := n.(type) {
	case *ast.IntegerNode, *ast.FloatNode:
		return true
	case *ast.UnaryNode:
		return isNumberLiteral(n.Node)
	}
	return false
}

// countNodes returns the number of nodes in the tree at n, without the callees that replaceWithCall has inserted.
func countNodes(n ast.Node) int {
	var s nodeCounter
	ast.Walk(&n, &s)
	return int(s)
}

type nodeCounter int

// Visit implements ast.Visitor.
func (c *nodeCounter) Visit(node *ast.Node) {
	if _, isCallee := (*node).(*ast.ConstantNode); !isCallee {
		*c++
	}
}

// regexpInstructions returns the size of the compiled pattern. Matching can take that many steps per byte of input.
func regexpInstructions(pattern string) int {
	tree, err := syntax.Parse(pattern, syntax.Perl)
	if err != nil {
		return 0 // unreachable: the input has been validated
	}
	program, err := syntax.Compile(tree.Simplify())
	if err != nil {
		return 0
	}
	return len(program.Inst)
}

// meterFunc wraps the named built-in function so that it is charged for its input and output. Errors and panics are
// replaced by an error without values, because errors appear in logs and in the resource's status.
func meterFunc(name string, f func(...any) (any, error)) meteredFunc {
	return func(left uint, args ...any) (result any, took uint, err error) {
		if took = stepsFor(budgetOf(left).callCost(name, args)); took > left {
			return nil, 0, ErrTooManySteps
		}
		defer func() {
			if recover() != nil || err != nil {
				result, took, err = nil, 0, explainCallError(name, args, err)
			}
		}()
		result, err = f(args...)
		return result, took, err
	}
}

// addValues implements args[0] + args[1], whose operands have been charged. The library's operator would add a step for
// each byte of text.
func addValues(_ uint, args ...any) (any, uint, error) { return runtime.Add(args[0], args[1]), 0, nil }

// sliceValue implements args[0][args[1]:args[2]]. A nil upper bound means the end.
func sliceValue(args ...any) (any, error) {
	if args[2] == nil {
		args[2] = runtime.Len(args[0])
	}
	return runtime.Slice(args[0], args[1], args[2]), nil
}
