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
	maxSteps   = 1_000_000
	maxPattern = 10_000 // instructions of all compiled regular expressions of an expression

	element = 64       // what one element of a list or map weighs, in bytes
	zone    = 64 << 10 // the price of reading a time zone, or of comparing two
	making  = 4        // text is made at a quarter of the speed at which it is read
)

var errTooMuch = fmt.Errorf("it takes more than %d steps", maxSteps)

// counted is a function of the language that tells how many steps it took. The virtual machine adds them up.
type counted = func(args ...any) (any, uint, error)

// counter rewrites a checked expression so that it counts its steps. The language itself counts only the elements of
// new lists. It doesn't count rounds of loops or text, nor notice that a list which holds the same list twice, thirty
// levels deep, takes for ever to compare or to write. So whatever may take long is charged before it begins, by the
// size of its input.
type counter struct {
	pattern int // instructions of its regular expressions so far
	err     *file.Error
}

// Visit implements ast.Visitor; it comes to a node after those below it.
func (c *counter) Visit(node *ast.Node) {
	switch n := (*node).(type) {
	case *ast.IdentifierNode:
		if n.Value == "$env" {
			c.refuse(n, "unknown name $env")
		}
	case *ast.PredicateNode:
		round := size(n.Node)
		pay(&n.Node, func(any) int { return round * element })
	case *ast.BinaryNode:
		c.operator(n)
	case *ast.UnaryNode:
		if n.Operator == "-" || n.Operator == "+" {
			compute(&n.Node)
		}
	case *ast.MemberNode:
		payUnlessLight(&n.Property, weight)
	case *ast.PairNode:
		payUnlessLight(&n.Key, weight)
	case *ast.SliceNode:
		from, to := n.From, n.To
		if from == nil {
			from = &ast.IntegerNode{}
		}
		if to == nil {
			to = &ast.NilNode{}
		}
		call(node, function("slice", slice), n.Node, from, to)
	case *ast.CallNode: // of a method, such as time.Format
		for i := range n.Arguments {
			pay(&n.Arguments[i], func(v any) int { return making * weight(v) })
		}
	case *ast.BuiltinNode:
		builtIn(node, n)
	}
}

func (c *counter) refuse(n ast.Node, why string) {
	if c.err == nil {
		c.err = &file.Error{Location: n.Location(), Message: why}
	}
}

// operator charges for an operator. Where one side is a constant, that bounds the work, and nothing is charged.
func (c *counter) operator(n *ast.BinaryNode) {
	switch n.Operator {
	case "startsWith", "endsWith":
		if !light(n.Left) && !light(n.Right) {
			pay(&n.Left, weight)
			pay(&n.Right, weight)
		}
	case "==", "!=", "<", "<=", ">", ">=":
		switch {
		case !light(n.Left) && !light(n.Right):
			compare(&n.Left, weight)
			compare(&n.Right, weight)
		case number(n.Left) || number(n.Right):
			compute(&n.Left)
			compute(&n.Right)
		case isList(n.Left):
			compare(&n.Right, weight)
		case isList(n.Right):
			compare(&n.Left, weight)
		}
	case "-", "*", "/", "%", "**", "^":
		compute(&n.Left)
		compute(&n.Right)
	case "in":
		if !light(n.Left) {
			compare(&n.Left, weight)
		}
		if !light(n.Right) {
			compare(&n.Right, searched)
		}
	case "contains":
		payUnlessLight(&n.Left, letters)
		payUnlessLight(&n.Right, letters)
	case "+":
		if !number(n.Left) && !number(n.Right) {
			pay(&n.Left, func(v any) int { return making * letters(v) })
			pay(&n.Right, func(v any) int { return making * letters(v) })
		}
		compute(&n.Left)
		compute(&n.Right)
	case "matches":
		pattern, ok := n.Right.(*ast.StringNode)
		if !ok {
			c.refuse(n, "matches needs its pattern in quotes")
			return
		}
		each := instructions(pattern.Value)
		if c.pattern += each; c.pattern > maxPattern {
			c.refuse(n, "the pattern is too large; repeat less in it")
		}
		pay(&n.Left, func(v any) int { return making * each * letters(v) })
	}
}

// builtIn charges for a function of the language.
func builtIn(node *ast.Node, n *ast.BuiltinNode) {
	f := builtin.Builtins[builtin.Index[n.Name]]
	switch {
	case !f.Predicate:
		call(node, function(n.Name, exact(n.Name, plain(f))), n.Arguments...)
	case len(n.Arguments) == 1: // sum and count have a loop even without a body
		pay(&n.Arguments[0], length)
		if n.Name == "sum" {
			compare(&n.Arguments[0], weight)
		}
	case n.Name == "sortBy" || n.Name == "groupBy":
		if body, ok := n.Arguments[1].(*ast.PredicateNode); ok {
			compare(&body.Node, func(v any) int { return 16 * weight(v) })
		}
	case n.Name == "sum":
		if body, ok := n.Arguments[1].(*ast.PredicateNode); ok {
			compute(&body.Node)
		}
	}
}

// call replaces a node by a call. The compiler can only call constants whose type is that of functions without steps,
// so it is told that type, and countSteps corrects the instruction afterwards.
func call(node *ast.Node, f counted, args ...ast.Node) {
	callee := &ast.ConstantNode{Value: f}
	callee.SetType(reflect.TypeFor[func(...any) any]())
	n := &ast.CallNode{Callee: callee, Arguments: args}
	n.SetLocation((*node).Location())
	n.SetNature(*(*node).Nature())
	*node = n
}

func countSteps(p *vm.Program) {
	for i, op := range p.Bytecode {
		if op == vm.OpCallFast {
			p.Bytecode[i] = vm.OpCallSafe
		}
	}
}

// pay charges for the value of a node what cost returns for it, in bytes.
func pay(node *ast.Node, cost func(any) int) {
	call(node, func(args ...any) (any, uint, error) { return args[0], steps(cost(args[0])), nil }, *node)
}

// compute turns the value of a node into one that can be computed with.
func compute(node *ast.Node) {
	if !light(*node) {
		call(node, func(args ...any) (any, uint, error) { return plainNumber(args[0]), 1, nil }, *node)
	}
}

// compare turns the value of a node, with all that it holds, into one that can be compared, and charges what cost
// returns.
func compare(node *ast.Node, cost func(any) int) {
	call(node, func(args ...any) (any, uint, error) {
		bytes := cost(args[0])
		switch took := steps(bytes); {
		case bytes == 0: // nothing of it is looked at
			return args[0], took, nil
		case took > maxSteps:
			return nil, took, errTooMuch
		default:
			return plainNumbers(args[0]), took, nil
		}
	}, *node)
}

func payUnlessLight(node *ast.Node, cost func(any) int) {
	if !light(*node) {
		pay(node, cost)
	}
}

func steps(bytes int) uint { return uint(1 + bytes/element) }

// light tells whether a node is a constant of the expression. The compiler's types don't tell: to it, false ? 1 :
// first(x) is a number.
func light(n ast.Node) bool {
	switch n := n.(type) {
	case *ast.StringNode, *ast.NilNode, *ast.BoolNode:
		return true
	case *ast.ArrayNode:
		return !slices.ContainsFunc(n.Nodes, func(n ast.Node) bool { return !light(n) })
	}
	return number(n)
}

func isList(n ast.Node) bool {
	_, is := n.(*ast.ArrayNode)
	return is
}

func number(n ast.Node) bool {
	switch n := n.(type) {
	case *ast.IntegerNode, *ast.FloatNode:
		return true
	case *ast.UnaryNode:
		return number(n.Node)
	}
	return false
}

// size is how many nodes an expression has.
func size(n ast.Node) int {
	var s sizer
	ast.Walk(&n, &s)
	return int(s)
}

type sizer int

// Visit implements ast.Visitor.
func (s *sizer) Visit(*ast.Node) { *s++ }

// instructions is how many a regular expression is compiled to. To match may take as many steps for each byte.
func instructions(pattern string) int {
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

// letters is the weight of a string, and that of everything else is 0.
func letters(v any) int {
	switch v := v.(type) {
	case string:
		return len(v)
	case json.Number: // it may have any number of digits
		return len(v)
	}
	return 0
}

// length is the weight of a string, or of a list without what its elements hold.
func length(v any) int {
	if r := reflect.ValueOf(v); r.Kind() == reflect.Slice || r.Kind() == reflect.Array {
		return r.Len() * element
	}
	return letters(v)
}

// searched is the weight of what is looked through for something: a map finds a name at once, however large it is.
func searched(v any) int {
	if reflect.ValueOf(v).Kind() == reflect.Map {
		return 0
	}
	return weight(v)
}

// weight is that of a value with all that it holds, as often as it holds it. It stops counting beyond what an
// evaluation may take.
func weight(v any) int { return weightUpTo(maxSteps*element, v) }

func weightUpTo(limit int, v any) int {
	s := scale{limit: limit}
	s.put(v, 0)
	return s.sum
}

type scale struct{ sum, limit int }

func (s *scale) put(v any, depth int) {
	if s.sum > s.limit {
		return
	}
	s.sum += element + 8*depth // toJSON indents, and flatten copies once for each level
	switch v := v.(type) {
	case nil, bool, int, float64:
	case string, json.Number:
		s.sum += letters(v)
	case []any:
		for _, x := range v {
			s.put(x, depth+1)
		}
	case map[string]any:
		for name, x := range v {
			s.sum += len(name)
			s.put(x, depth+1)
		}
	default:
		s.putOther(reflect.ValueOf(v), depth)
	}
}

// putOther weighs what functions of the language make.
func (s *scale) putOther(v reflect.Value, depth int) {
	switch v.Kind() {
	case reflect.Pointer:
		s.sum += zone
	case reflect.Slice, reflect.Array:
		for i := range v.Len() {
			s.put(v.Index(i).Interface(), depth+1)
		}
	case reflect.Map:
		for entries := v.MapRange(); entries.Next(); {
			s.put(entries.Key().Interface(), depth+1)
			s.put(entries.Value().Interface(), depth+1)
		}
	}
}

// tooHeavy tells that a result is so much larger than its input that writing it down would take for ever.
func tooHeavy(result, from any) bool {
	const most = maxSteps * element / making
	if weightUpTo(most, result) <= most {
		return false
	}
	limit := most
	for _, field := range reflect.ValueOf(from).Fields() {
		limit += weightUpTo(math.MaxInt, field.Interface())
	}
	return weightUpTo(limit, result) > limit
}

// plain returns a built-in function in one form, whichever of its three forms it has.
func plain(f *builtin.Function) func(...any) (any, error) {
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

// function charges for a function's input and output. Its errors name no values: they go to logs and to the status of
// the resource.
func function(name string, f func(...any) (any, error)) counted {
	return func(args ...any) (result any, took uint, err error) {
		if took = steps(price(name, args)); took > maxSteps {
			return nil, 0, errTooMuch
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

// price is what a function costs, in bytes.
func price(name string, args []any) int {
	sum := 0
	switch name {
	case "type", "first", "last":
		return 0
	case "len":
		return letters(args[0])
	case "get", "take", "slice": // look at no more than a part
		for _, where := range args[1:] {
			sum += weight(where)
		}
		return sum
	}
	for _, arg := range args {
		sum += making * weight(arg)
	}
	arg := func(i int) string {
		s, _ := args[min(i, len(args)-1)].(string)
		return s
	}
	switch name {
	case "repeat":
		sum += making * len(arg(0)) * min(max(runtime.ToInt(args[1]), 0), maxSteps)
	case "replace":
		sum += making * strings.Count(arg(0), arg(1)) * len(arg(2))
	case "join":
		sum += making * length(args[0]) / element * len(arg(1))
	case "split", "splitAfter":
		sum += strings.Count(arg(0), arg(1)) * element
	case "uniq":
		sum *= 1 + length(args[0])/element
	case "sort", "fromJSON":
		sum *= 8
	case "toJSON": // a character may take six
		sum *= 4
	case "timezone":
		sum += zone
	case "date":
		sum += 16*element + len(args)/3*zone // it tries many forms; the third argument is the name of a zone
	}
	return sum
}

func slice(args ...any) (any, error) {
	if args[2] == nil {
		args[2] = runtime.Len(args[0])
	}
	return runtime.Slice(args[0], args[1], args[2]), nil
}
