package resources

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
)

// Bounds of one evaluation. A step takes some 100 ns, and 64 bytes of memory, at the most.
const (
	maxSteps      = 1_000_000
	maxRegexpSize = 10_000 // instructions of all compiled regular expressions of an expression

	elementCost  = 64       // what one element of a list or map weighs, in bytes
	timeZoneCost = 64 << 10 // the price of reading a time zone, or of comparing two
	writeFactor  = 4        // text is made at a quarter of the speed at which it is read
)

var errTooManySteps = fmt.Errorf("it takes more than %d steps", maxSteps)

// meteredFunc is a function of the language that tells how many steps it took. The virtual machine adds them up.
type meteredFunc = func(args ...any) (any, uint, error)

// costRewriter rewrites a checked expression so that it counts its steps. The language itself counts only the elements of
// new lists. It doesn't count rounds of loops or text, nor notice that a list which holds the same list twice, thirty
// levels deep, takes for ever to compare or to write. So whatever may take long is charged before it begins, by the
// size of its input.
type costRewriter struct {
	regexpSize int // instructions of its regular expressions so far
	err        *file.Error
}

// Visit implements ast.Visitor; it comes to a node after those below it.
func (c *costRewriter) Visit(node *ast.Node) {
	switch n := (*node).(type) {
	case *ast.IdentifierNode:
		if n.Value == "$env" {
			c.reject(n, "unknown name $env")
		}
	case *ast.PredicateNode:
		round := countNodes(n.Node)
		charge(&n.Node, func(any) int { return round * elementCost })
	case *ast.BinaryNode:
		c.chargeOperator(n)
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
	case *ast.CallNode: // of a method, such as time.Format
		for i := range n.Arguments {
			charge(&n.Arguments[i], func(v any) int { return writeFactor * deepCost(v) })
		}
	case *ast.BuiltinNode:
		chargeBuiltin(node, n)
	}
}

func (c *costRewriter) reject(n ast.Node, why string) {
	if c.err == nil {
		c.err = &file.Error{Location: n.Location(), Message: why}
	}
}

// chargeOperator charges for an operator. Where one side is a constant, that bounds the work, and nothing is charged.
func (c *costRewriter) chargeOperator(n *ast.BinaryNode) {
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
	case "matches":
		pattern, ok := n.Right.(*ast.StringNode)
		if !ok {
			c.reject(n, "matches needs its pattern in quotes")
			return
		}
		each := regexpInstructions(pattern.Value)
		c.regexpSize += each
		if c.regexpSize > maxRegexpSize {
			c.reject(n, "the pattern is too large; repeat less in it")
		}
		charge(&n.Left, func(v any) int { return writeFactor * each * textCost(v) })
	}
}

// chargeBuiltin charges for a function of the language.
func chargeBuiltin(node *ast.Node, n *ast.BuiltinNode) {
	f := builtin.Builtins[builtin.Index[n.Name]]
	switch {
	case !f.Predicate:
		replaceWithCall(node, meterFunc(n.Name, withExactNumbers(n.Name, builtinFunc(f))), n.Arguments...)
	case len(n.Arguments) == 1: // sum and count have a loop even without a body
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

// replaceWithCall replaces a node by a call. The compiler can only call constants whose type is that of functions without steps,
// so it is told that type, and countSteps corrects the instruction afterwards.
func replaceWithCall(node *ast.Node, f meteredFunc, args ...ast.Node) {
	callee := &ast.ConstantNode{Value: f}
	callee.SetType(reflect.TypeFor[func(...any) any]())
	n := &ast.CallNode{Callee: callee, Arguments: args}
	n.SetLocation((*node).Location())
	n.SetNature(*(*node).Nature())
	*node = n
}

func patchMeteredCalls(p *vm.Program) {
	for i, op := range p.Bytecode {
		if op == vm.OpCallFast {
			p.Bytecode[i] = vm.OpCallSafe
		}
	}
}

// charge charges for the value of a node what cost returns for it, in bytes.
func charge(node *ast.Node, cost func(any) int) {
	replaceWithCall(node, func(args ...any) (any, uint, error) { return args[0], stepsFor(cost(args[0])), nil }, *node)
}

// coerceNumber turns the value of a node into one that can be computed with.
func coerceNumber(node *ast.Node) {
	if !isConstant(*node) {
		replaceWithCall(node, func(args ...any) (any, uint, error) { return toFloat(args[0]), 1, nil }, *node)
	}
}

// chargeComparison turns the value of a node, with all that it holds, into one that can be compared, and charges what cost
// returns.
func chargeComparison(node *ast.Node, cost func(any) int) {
	replaceWithCall(node, func(args ...any) (any, uint, error) {
		bytes := cost(args[0])
		switch took := stepsFor(bytes); {
		case bytes == 0: // nothing of it is looked at
			return args[0], took, nil
		case took > maxSteps:
			return nil, took, errTooManySteps
		default:
			return toFloats(args[0]), took, nil
		}
	}, *node)
}

func chargeUnlessConstant(node *ast.Node, cost func(any) int) {
	if !isConstant(*node) {
		charge(node, cost)
	}
}

func stepsFor(bytes int) uint { return uint(1 + bytes/elementCost) }

// isConstant tells whether a node is a constant of the expression. The compiler's types don't tell: to it, false ? 1 :
// first(x) is a number.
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

func isNumberLiteral(n ast.Node) bool {
	switch n := n.(type) {
	case *ast.IntegerNode, *ast.FloatNode:
		return true
	case *ast.UnaryNode:
		return isNumberLiteral(n.Node)
	}
	return false
}

// countNodes is how many nodes an expression has.
func countNodes(n ast.Node) int {
	var s nodeCounter
	ast.Walk(&n, &s)
	return int(s)
}

type nodeCounter int

// Visit implements ast.Visitor.
func (s *nodeCounter) Visit(*ast.Node) { *s++ }

// regexpInstructions is how many a regular expression is compiled to. To match may take as many steps for each byte.
func regexpInstructions(pattern string) int {
	tree, err := syntax.Parse(pattern, syntax.Perl)
	if err != nil {
		return 0 // it was checked: this can't be
	}
	program, err := syntax.Compile(tree.Simplify())
	if err != nil {
		return 0
	}
	return len(program.Inst)
}

// textCost is the weight of a string, and that of everything else is 0.
func textCost(v any) int {
	switch v := v.(type) {
	case string:
		return len(v)
	case json.Number: // it may have any number of digits
		return len(v)
	}
	return 0
}

// shallowCost is the weight of a string, or of a list without what its elements hold.
func shallowCost(v any) int {
	if r := reflect.ValueOf(v); r.Kind() == reflect.Slice || r.Kind() == reflect.Array {
		return r.Len() * elementCost
	}
	return textCost(v)
}

// searchCost is the weight of what is looked through for something: a map finds a name at once, however large it is.
func searchCost(v any) int {
	if reflect.ValueOf(v).Kind() == reflect.Map {
		return 0
	}
	return deepCost(v)
}

// deepCost is that of a value with all that it holds, as often as it holds it. It stops counting beyond what an
// evaluation may take.
func deepCost(v any) int { return deepCostUpTo(maxSteps*elementCost, v) }

func deepCostUpTo(limit int, v any) int {
	s := costAccumulator{limit: limit}
	s.add(v, 0)
	return s.sum
}

type costAccumulator struct{ sum, limit int }

func (s *costAccumulator) add(v any, depth int) {
	if s.sum > s.limit {
		return
	}
	s.sum += elementCost + 8*depth // toJSON indents, and flatten copies once for each level
	switch v := v.(type) {
	case nil, bool, int, float64:
	case string, json.Number:
		s.sum += textCost(v)
	case []any:
		for _, x := range v {
			s.add(x, depth+1)
		}
	case map[string]any:
		for name, x := range v {
			s.sum += len(name)
			s.add(x, depth+1)
		}
	default:
		s.addReflected(reflect.ValueOf(v), depth)
	}
}

// addReflected weighs what functions of the language make.
func (s *costAccumulator) addReflected(v reflect.Value, depth int) {
	switch v.Kind() {
	case reflect.Pointer:
		s.sum += timeZoneCost
	case reflect.Slice, reflect.Array:
		for i := range v.Len() {
			s.add(v.Index(i).Interface(), depth+1)
		}
	case reflect.Map:
		for entries := v.MapRange(); entries.Next(); {
			s.add(entries.Key().Interface(), depth+1)
			s.add(entries.Value().Interface(), depth+1)
		}
	}
}

// isResultTooLarge tells that a result is so much larger than its input that writing it down would take for ever.
func isResultTooLarge(result, input any) bool {
	const maxCost = maxSteps * elementCost / writeFactor
	if deepCostUpTo(maxCost, result) <= maxCost {
		return false
	}
	limit := maxCost
	for _, field := range reflect.ValueOf(input).Fields() {
		limit += deepCostUpTo(math.MaxInt, field.Interface())
	}
	return deepCostUpTo(limit, result) > limit
}

// builtinFunc returns a built-in function in one form, whichever of its three forms it has.
func builtinFunc(f *builtin.Function) func(...any) (any, error) {
	switch {
	case f.Fast != nil:
		return func(args ...any) (any, error) { return f.Fast(args[0]), nil }
	case f.Safe != nil:
		return func(args ...any) (any, error) {
			v, _, err := f.Safe(args...)
			return v, err
		}
	}
	return f.Func
}

// meterFunc charges for a function's input and output. Its errors name no values: they go to logs and to the status of
// the resource.
func meterFunc(name string, f func(...any) (any, error)) meteredFunc {
	return func(args ...any) (result any, took uint, err error) {
		if took = stepsFor(callCost(name, args)); took > maxSteps {
			return nil, 0, errTooManySteps
		}
		defer func() {
			if recover() != nil || err != nil {
				kinds := make([]string, len(args))
				for i, arg := range args {
					kinds[i] = fmt.Sprint(builtin.Type(arg))
				}
				result, took, err = nil, 0, fmt.Errorf("%s can't take this %s", name, strings.Join(kinds, ", "))
			}
		}()
		result, err = f(args...)
		return result, took, err
	}
}

// callCost is what a function costs, in bytes.
func callCost(name string, args []any) int {
	sum := 0
	switch name {
	case "type", "first", "last":
		return 0
	case "len":
		return textCost(args[0])
	case "get", "take", "slice": // look at no more than a part
		for _, where := range args[1:] {
			sum += deepCost(where)
		}
		return sum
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
	case "toJSON": // a character may take six
		sum *= 4
	case "timezone":
		sum += timeZoneCost
	case "date":
		sum += 16*elementCost + len(args)/3*timeZoneCost // it tries many forms; the third argument is the name of a zone
	}
	return sum
}

func sliceValue(args ...any) (any, error) {
	if args[2] == nil {
		args[2] = runtime.Len(args[0])
	}
	return runtime.Slice(args[0], args[1], args[2]), nil
}
