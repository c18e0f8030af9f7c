package expr

import (
	"encoding/json"
	"math"
	"reflect"
	"strings"

	"github.com/expr-lang/expr/vm/runtime"

	"github.com/drm-cluster/drm/resources/internal/lazy"
)

// The limit of a result: as much text as the steps of an evaluation can create.
const (
	baseOutput   = 16 << 20
	outputFactor = elementCost / writeFactor
)

// MaxOutput returns the number of bytes that expressions may make of an input of the given size.
func MaxOutput(inputSize int) int { return baseOutput + multiply(outputFactor, inputSize) }

// isResultTooLarge reports whether result is so much larger than the struct input that encoding it would take too long.
func isResultTooLarge(result, input any) bool {
	exceeds := func(limit int) bool { return budget(limit).storedCost(result) > limit }
	return exceeds(MaxOutput(0)) && exceeds(MaxOutput(InputSize(input)))
}

// InputSize returns about the number of bytes that the exported fields of the struct env take as JSON. An element counts
// as about 8 bytes beside its name and text.
func InputSize(env any) int {
	a := costAccumulator{limit: math.MaxInt}
	if v := reflect.ValueOf(env); v.Kind() == reflect.Struct {
		for _, field := range reflect.VisibleFields(v.Type()) {
			if field.IsExported() {
				a.add(v.FieldByIndex(field.Index).Interface(), 0)
			}
		}
	}
	return a.structure/8 + a.text
}

// budget is the cost in bytes that an evaluation can still pay. Its methods stop counting above it.
type budget int

// costFunc returns the cost of an operation on a value.
type costFunc = func(budget, any) int

func budgetOf(steps uint) budget { return budget(steps * elementCost) }

// maxCost exceeds every budget, and doesn't overflow when it is added to other costs or multiplied with their factors.
const maxCost = math.MaxInt / 32

// multiply returns a×b, or at most maxCost.
func multiply(a, b int) int {
	if b > 0 && a > maxCost/b {
		return maxCost
	}
	return a * b
}

// callCost returns the cost of calling the named built-in function with args.
func (b budget) callCost(name string, args []any) (sum int) {
	switch name {
	case "type", "first", "last":
	case "len":
		return textCost(args[0])
	case "get", "take", "slice": // these do not read their whole first argument
		for _, where := range args[1:] {
			sum += b.deepCost(where)
		}
	case "concat", "reverse":
		for _, list := range args {
			sum += shallowCost(list)
		}
	case "keys", "values", "toPairs":
		return writeFactor * b.namesCost(args[0])
	case "fromPairs":
		return b.pairsCost(args[0])
	case "flatten":
		return b.listsCost(args[0], 0)
	case "sort":
		return sortFactor * b.deepCost(args)
	case "toJSON":
		a := b.measure(args[0], true)
		return writeFactor * (a.structure + 4*a.text) // an escaped character can take six bytes
	default:
		return b.deepCallCost(name, args)
	}
	return sum
}

// deepCallCost is callCost for the functions that read all of their arguments.
func (b budget) deepCallCost(name string, args []any) (sum int) {
	for _, arg := range args {
		sum += b.writeCost(arg)
	}
	if sum > int(b) {
		return sum
	}
	arg := func(i int) string {
		s, _ := args[min(i, len(args)-1)].(string)
		return s
	}
	switch name {
	case "repeat":
		sum += multiply(writeFactor*len(arg(0)), max(runtime.ToInt(args[1]), 0))
	case "replace":
		sum += multiply(writeFactor*len(arg(2)), strings.Count(arg(0), arg(1)))
	case "join":
		sum += multiply(writeFactor*len(arg(1)), shallowCost(args[0])/elementCost)
	case "split", "splitAfter":
		sum += strings.Count(arg(0), arg(1)) * elementCost
	case "fromJSON":
		sum *= 8
	case "timezone":
		sum += timeZoneCost
	case "date":
		sum += dateCost + len(args)/3*timeZoneCost // a third argument names a time zone
	case "max", "min":
		sum += rankCost(args)
	}
	return sum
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

// namesCost returns the cost of a map without the values of its members.
func (b budget) namesCost(v any) (sum int) {
	if members := reflect.ValueOf(v); members.Kind() == reflect.Map {
		for name := range members.Seq() {
			if sum += b.deepCost(name.Interface()); sum > int(b) {
				break
			}
		}
	}
	return sum
}

// pairsCost returns the cost of making a map of a list of pairs, whose values are not read.
func (b budget) pairsCost(v any) (sum int) {
	pairs, _ := List(v)
	for _, read := range pairs {
		if pair, _ := read.([]any); len(pair) == 2 {
			read = pair[0]
		}
		if sum += writeFactor * b.storedCost(read); sum > int(b) {
			break
		}
	}
	return sum
}

// listsCost returns the cost of v, which is nested depth levels deep, and of the elements of its lists at any depth.
func (b budget) listsCost(v any, depth int) int {
	sum := elementCost + depth // limits the recursion
	if !isList(v) {
		return sum
	}
	sum += parseCost(v)
	list, _ := List(v)
	for i := 0; i < len(list) && sum <= int(b); i++ {
		sum += (b - budget(sum)).listsCost(list[i], depth+1)
	}
	return sum
}

// searchCost returns the cost of searching v with the in operator. A map lookup is free, whatever the map's size.
func (b budget) searchCost(v any) int {
	if reflect.ValueOf(v).Kind() == reflect.Map {
		return 0
	}
	return b.deepCost(v)
}

// deepCost returns the cost of v and everything it contains, counting a shared value once per reference.
func (b budget) deepCost(v any) int { return b.measure(v, true).sum() }

// writeCost returns the cost of making something new of v and everything it contains.
func (b budget) writeCost(v any) int { return writeFactor * (b / writeFactor).deepCost(v) }

// storedCost is like deepCost, but counts only the text of a lazy.Value.
func (b budget) storedCost(v any) int { return b.measure(v, false).sum() }

// measure returns the costs of v. See costAccumulator for opens.
func (b budget) measure(v any, opens bool) costAccumulator {
	a := costAccumulator{limit: int(b), opens: opens}
	a.add(v, 0)
	return a
}

// costAccumulator sums the cost of values until the sum exceeds limit.
type costAccumulator struct {
	structure int // the cost of the elements
	text      int // that of their names and texts
	limit     int
	opens     bool // a lazy.Value costs as much as its parsed data
}

func (a costAccumulator) sum() int { return a.structure + a.text }

// add adds the cost of v, which is nested depth levels deep, and of its contents.
func (a *costAccumulator) add(v any, depth int) {
	if a.sum() > a.limit {
		return
	}
	if a.opens {
		v = lazy.Open(v)
	}
	a.structure += elementCost + 8*depth // toJSON indents
	switch v := v.(type) {
	case nil, bool, int, float64:
	case string, json.Number:
		a.text += textCost(v)
	case lazy.Value:
		a.text += len(v.Text())
	case []any:
		for _, x := range v {
			a.add(x, depth+1)
		}
	case map[string]any:
		for name, x := range v {
			a.text += len(name)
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
		a.structure += timeZoneCost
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
