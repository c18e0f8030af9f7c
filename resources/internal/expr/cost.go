package expr

import (
	"encoding/json"
	"fmt"
	"math"
	"reflect"
	"regexp/syntax"
	"slices"
	"strings"

	"github.com/expr-lang/expr/ast"
	"github.com/expr-lang/expr/builtin"
	"github.com/expr-lang/expr/file"
	"github.com/expr-lang/expr/vm"
	"github.com/expr-lang/expr/vm/runtime"

	"github.com/drm-cluster/drm/internal/base/scan"
	"github.com/drm-cluster/drm/resources/internal/lazy"
)

// The limits of one evaluation, and costs in bytes. A step takes at most about 100 ns and 64 bytes of memory.
const (
	maxSteps      = 1_000_000
	maxRegexpSize = 10_000 // total instructions of an expression's compiled regular expressions

	elementCost  = 64               // cost of one list or map element; also the bytes per step
	timeZoneCost = 64 << 10         // cost of loading a time zone or comparing two
	dateCost     = 16 * elementCost // cost of trying the forms of a date
	writeFactor  = 4                // producing text costs four times as much as reading it
)

// ErrTooManySteps is the error of an evaluation that exceeds the step limit.
var ErrTooManySteps = fmt.Errorf("the expression takes more than %d steps", maxSteps)

// meteredFunc is a function that also returns the number of steps it took. The virtual machine sums the steps,
// and passes those that remain as the first argument.
type meteredFunc = vm.SafeFunction

// costRewriter rewrites a type-checked expression so that it counts its steps.
//
// The expression library counts only the memory of new values. It ignores loop iterations and reading, and does not
// notice that a list which contains the same list twice, thirty levels deep, takes forever to compare or encode.
// costRewriter therefore charges every potentially slow operation in advance, by the size of its input.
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
		charge(&n.Node, func(any) int { return round * elementCost })
	case *ast.BinaryNode:
		c.chargeOperator(node, n)
	case *ast.UnaryNode:
		if n.Operator == "-" || n.Operator == "+" {
			coerceNumber(&n.Node)
		}
	case *ast.MemberNode:
		chargeUnlessConstant(&n.Property, deepCost)
	case *ast.PairNode:
		chargeUnlessConstant(&n.Key, deepCost)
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
			charge(&n.Arguments[i], func(v any) int { return writeFactor * deepCost(v) })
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
			charge(&n.Left, deepCost)
			charge(&n.Right, deepCost)
		}
	case "==", "!=", "<", "<=", ">", ">=":
		switch {
		case !isConstant(n.Left) && !isConstant(n.Right):
			chargeComparison(&n.Left, deepCost)
			chargeComparison(&n.Right, deepCost)
		case isNumberLiteral(n.Left) || isNumberLiteral(n.Right):
			coerceNumber(&n.Left)
			coerceNumber(&n.Right)
		case isListLiteral(n.Left):
			chargeComparison(&n.Right, deepCost)
		case isListLiteral(n.Right):
			chargeComparison(&n.Left, deepCost)
		}
	case "-", "*", "/", "%", "**", "^":
		coerceNumber(&n.Left)
		coerceNumber(&n.Right)
	case "in":
		if !isConstant(n.Left) {
			chargeComparison(&n.Left, deepCost)
		}
		if !isConstant(n.Right) {
			chargeComparison(&n.Right, searchCost)
		}
	case "contains":
		chargeUnlessConstant(&n.Left, textCost)
		chargeUnlessConstant(&n.Right, textCost)
	case "+":
		if !isNumberLiteral(n.Left) && !isNumberLiteral(n.Right) {
			charge(&n.Left, func(v any) int { return writeFactor * textCost(v) })
			charge(&n.Right, func(v any) int { return writeFactor * textCost(v) })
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
		charge(&n.Left, func(v any) int { return writeFactor * each * textCost(v) })
	}
}

// chargeBuiltin adds the cost of a call of a built-in function.
func chargeBuiltin(node *ast.Node, n *ast.BuiltinNode) {
	f := builtin.Builtins[builtin.Index[n.Name]]
	switch {
	case !f.Predicate:
		replaceWithCall(node, meterFunc(n.Name, adaptBuiltin(f)), n.Arguments...)
	case len(n.Arguments) == 1: // sum and count loop even without a predicate
		charge(&n.Arguments[0], shallowCost)
		if n.Name == "sum" {
			chargeComparison(&n.Arguments[0], deepCost)
		}
	case n.Name == "sortBy" || n.Name == "groupBy":
		if body, ok := n.Arguments[1].(*ast.PredicateNode); ok {
			chargeComparison(&body.Node, func(v any) int { return 16 * deepCost(v) })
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
func charge(node *ast.Node, cost func(any) int) {
	replaceWithCall(node, func(_ uint, args ...any) (any, uint, error) { return args[0], stepsFor(cost(args[0])), nil }, *node)
}

// coerceNumber wraps node so that a json.Number value is converted for arithmetic.
func coerceNumber(node *ast.Node) {
	if !isConstant(*node) {
		replaceWithCall(node, func(_ uint, args ...any) (any, uint, error) { return scan.ToFloat(args[0]), 1, nil }, *node)
	}
}

// chargeComparison wraps node so that it is charged cost(value) bytes and all numbers in its value are converted for
// comparison.
func chargeComparison(node *ast.Node, cost func(any) int) {
	replaceWithCall(node, func(_ uint, args ...any) (any, uint, error) {
		bytes := cost(args[0])
		switch took := stepsFor(bytes); {
		case bytes == 0: // the contents are not inspected
			return args[0], took, nil
		case took > maxSteps:
			return nil, took, ErrTooManySteps
		default:
			return scan.ToFloats(args[0]), took, nil
		}
	}, *node)
}

// chargeUnlessConstant calls charge unless node is a literal.
func chargeUnlessConstant(node *ast.Node, cost func(any) int) {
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

// countNodes returns the number of nodes in the tree at n.
func countNodes(n ast.Node) int {
	var s nodeCounter
	ast.Walk(&n, &s)
	return int(s)
}

type nodeCounter int

// Visit implements ast.Visitor.
func (c *nodeCounter) Visit(*ast.Node) { *c++ }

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

// textCost returns the length of a string or json.Number, and 0 for other values.
func textCost(v any) int {
	switch v := v.(type) {
	case string:
		return len(v)
	case json.Number: // can have any number of digits
		return len(v)
	}
	return 0
}

// shallowCost returns the cost of a string, or of a list without the contents of its elements.
func shallowCost(v any) int {
	if r := reflect.ValueOf(v); r.Kind() == reflect.Slice || r.Kind() == reflect.Array {
		return r.Len() * elementCost
	}
	return textCost(v)
}

// searchCost returns the cost of searching v with the in operator. A map lookup is free, whatever the map's size.
func searchCost(v any) int {
	if reflect.ValueOf(v).Kind() == reflect.Map {
		return 0
	}
	return deepCost(v)
}

// deepCost returns the cost of v and everything it contains, counting a shared value once per reference. It stops
// counting above the limit of an evaluation.
func deepCost(v any) int {
	s := costAccumulator{limit: maxSteps * elementCost, opens: true}
	s.add(v, 0)
	return s.sum
}

// storedCost is like deepCost, but stops counting above limit, and counts only the text of a lazy.Value.
func storedCost(limit int, v any) int {
	s := costAccumulator{limit: limit}
	s.add(v, 0)
	return s.sum
}

// costAccumulator sums the cost of values until the sum exceeds limit.
type costAccumulator struct {
	sum, limit int
	opens      bool // a lazy.Value costs as much as its parsed data
}

// add adds the cost of v, which is nested depth levels deep, and of its contents.
func (a *costAccumulator) add(v any, depth int) {
	if a.sum > a.limit {
		return
	}
	if a.opens {
		v = lazy.Open(v)
	}
	a.sum += elementCost + 8*depth // toJSON indents, and flatten copies once per level
	switch v := v.(type) {
	case nil, bool, int, float64:
	case string, json.Number:
		a.sum += textCost(v)
	case lazy.Value:
		a.sum += len(v.Text())
	case []any:
		for _, x := range v {
			a.add(x, depth+1)
		}
	case map[string]any:
		for name, x := range v {
			a.sum += len(name)
			a.add(x, depth+1)
		}
	default:
		a.addReflected(reflect.ValueOf(v), depth)
	}
}

// addReflected adds the cost of a value of a non-JSON type, such as built-in functions return.
func (a *costAccumulator) addReflected(v reflect.Value, depth int) {
	switch v.Kind() {
	case reflect.Pointer:
		a.sum += timeZoneCost
	case reflect.Slice, reflect.Array:
		for i := range v.Len() {
			a.add(v.Index(i).Interface(), depth+1)
		}
	case reflect.Map:
		for entries := v.MapRange(); entries.Next(); {
			a.add(entries.Key().Interface(), depth+1)
			a.add(entries.Value().Interface(), depth+1)
		}
	}
}

// isResultTooLarge reports whether result is so much larger than the struct input that encoding it would take too long.
func isResultTooLarge(result, input any) bool {
	const maxCost = maxSteps * elementCost / writeFactor
	if storedCost(maxCost, result) <= maxCost {
		return false
	}
	exceeds := func(opens bool) bool {
		allowed := maxCost + inputCost(input, opens)
		return storedCost(allowed, result) > allowed
	}
	// The first comparison usually suffices, and parses nothing.
	return exceeds(false) && exceeds(true)
}

// inputCost returns the cost of the exported fields of env, or 0 if it is not a struct. See costAccumulator for opens.
func inputCost(env any, opens bool) int {
	a := costAccumulator{limit: math.MaxInt, opens: opens}
	if v := reflect.ValueOf(env); v.Kind() == reflect.Struct {
		for _, field := range reflect.VisibleFields(v.Type()) {
			if field.IsExported() {
				a.add(v.FieldByIndex(field.Index).Interface(), 0)
			}
		}
	}
	return a.sum
}

// meterFunc wraps the named built-in function so that it is charged for its input and output. Errors and panics are
// replaced by an error without values, because errors appear in logs and in the resource's status.
func meterFunc(name string, f func(...any) (any, error)) meteredFunc {
	return func(_ uint, args ...any) (result any, took uint, err error) {
		if took = stepsFor(callCost(name, args)); took > maxSteps {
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

// callCost returns the cost in bytes of calling the named built-in function with args.
func callCost(name string, args []any) int {
	sum := 0
	switch name {
	case "type", "first", "last":
		return 0
	case "len":
		return textCost(args[0])
	case "get", "take", "slice": // these do not read their whole first argument
		for _, where := range args[1:] {
			sum += deepCost(where)
		}
		return sum
	case "reverse":
		return shallowCost(args[0])
	}
	for _, arg := range args {
		sum += writeFactor * deepCost(arg)
	}
	arg := func(i int) string {
		s, _ := args[min(i, len(args)-1)].(string)
		return s
	}
	switch name {
	case "repeat":
		sum += writeFactor * len(arg(0)) * min(max(runtime.ToInt(args[1]), 0), maxSteps)
	case "replace":
		sum += writeFactor * strings.Count(arg(0), arg(1)) * len(arg(2))
	case "join":
		sum += writeFactor * shallowCost(args[0]) / elementCost * len(arg(1))
	case "split", "splitAfter":
		sum += strings.Count(arg(0), arg(1)) * elementCost
	case "uniq":
		sum *= 1 + shallowCost(args[0])/elementCost
	case "sort", "fromJSON":
		sum *= 8
	case "toJSON": // an escaped character can take six bytes
		sum *= 4
	case "timezone":
		sum += timeZoneCost
	case "date":
		sum += dateCost + len(args)/3*timeZoneCost // a third argument names a time zone
	case "max", "min":
		if stepsFor(sum) <= maxSteps {
			sum += rankCost(args)
		}
	}
	return sum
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
