package expr

import (
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/expr-lang/expr/ast"
	"github.com/expr-lang/expr/builtin"
	"github.com/expr-lang/expr/conf"
	"github.com/expr-lang/expr/file"
	"github.com/expr-lang/expr/parser"

	"github.com/drm-cluster/drm/internal/base/nearest"
)

// withPosition reformats an error of the expression library, which spans several lines, as one line that ends with the
// position.
func withPosition(err error) error {
	if at, ok := errors.AsType[*file.Error](err); ok {
		at.Message = strings.Replace(at.Message, "unexpected token EOF", "unexpected end of the expression", 1)
		return fmt.Errorf("%s (line %d, column %d of the expression)", at.Message, at.Line, at.Column+1)
	}
	return err
}

// memberOfSequence matches the library's error for a named member of a list, a text or a json.Number.
var memberOfSequence = regexp.MustCompile(`^cannot fetch .* from (\[\d*\].*|string|json\.Number)$`)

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
	switch {
	case strings.HasPrefix(at.Message, "index out of range"):
		at.Message = "index out of range"
	case memberOfSequence.MatchString(at.Message):
		at.Message = "expected an object, but found a list or text; select an element with [0], convert with date or fromJSON, or test type(…) first"
	case strings.HasSuffix(at.Message, "reflect.Value.Len on zero Value"):
		at.Message = "expected a list, but found nil; check the name of the member, or give a default with ?? []"
	case strings.HasPrefix(at.Message, "reflect: call of reflect.Value."):
		at.Message = "expected a list; values(x) makes one of an object's members, and flatten([x]) of one value or several"
	case strings.HasPrefix(at.Message, "reflect.Value.MapIndex"):
		at.Message = "expected a list, but found an object; select a member by its name, or test type(…) == 'array' first"
	}
	return withPosition(at)
}

// hint is an error of a function that includes no values, and may therefore be shown.
type hint string

func (h hint) Error() string { return string(h) }

// explainCallError returns an error without values for a failed call of a built-in function. err is nil after a panic.
func explainCallError(name string, args []any, err error) error {
	if _, ok := errors.AsType[hint](err); ok {
		return err
	}
	kinds := make([]string, len(args))
	for i, arg := range args {
		kinds[i] = fmt.Sprint(builtin.Type(arg))
	}
	switch types := strings.Join(kinds, ", "); {
	case slices.Contains(kinds, "nil"):
		return fmt.Errorf("%s was given nil; check the name of the member, or give a default with ??", name)
	case types == "string" && name == "int":
		return errors.New("int was given text that is not a whole number; float reads fractions")
	case types == "string" && slices.Contains([]string{"float", "duration", "timezone", "fromJSON", "fromBase64"}, name):
		return fmt.Errorf("%s can't read the text that it was given", name)
	case name == "date" && (types == "int" || types == "float"):
		return errors.New(`date reads text; for Unix seconds write date("1970-01-01") + duration(string(n) + "s")`)
	case strings.HasPrefix(types, "array"):
		return fmt.Errorf("%s failed on arguments of type %s; check the type of the list's elements", name, types)
	default:
		return fmt.Errorf("%s failed on arguments of type %s", name, types)
	}
}

// explainCompileError is withPosition for compile errors. It adds a suggestion for a wrong name, since new users often
// write type for data.type. added holds the functions that are not built in.
func explainCompileError[E any](err error, text string, tree *parser.Tree, added conf.FunctionsTable) error {
	var at *file.Error
	if !errors.As(err, &at) {
		return err
	}
	names := listNames[E]()
	var uncalled builtinFinder
	if strings.Contains(at.Message, "func(") {
		ast.Walk(&tree.Node, &uncalled)
	}
	switch name, isUnknown := strings.CutPrefix(at.Message, "unknown name "); {
	case strings.HasPrefix(text, "$."):
		at.Message = "JSONPath is not supported; write data" + strings.TrimPrefix(text, "$")
	case isUnknown && strings.Contains(text, name+"("):
		at.Message += "; there is no such function"
		if near := nearest.Name(name, slices.Concat(builtinNames, slices.Sorted(maps.Keys(added)))); near != "" {
			at.Message += ", but there is " + near
		}
	case isUnknown:
		at.Message += "; " + suggestName(name, names)
	case uncalled == "now" || uncalled != "" && !slices.Contains(names, "data"):
		at.Message = fmt.Sprintf("%s is a function; did you mean %[1]s()?", uncalled)
	case uncalled != "":
		at.Message = fmt.Sprintf("%s is a function; did you mean data.%[1]s?", uncalled)
	case strings.HasPrefix(at.Message, "invalid argument for max"), strings.HasPrefix(at.Message, "invalid argument for min"):
		at.Message += "; put times and text into a list, as in max([a, b])"
	}
	return withPosition(err)
}

// builtinFinder records the first built-in function that an expression names without calling it.
type builtinFinder string

// Visit implements ast.Visitor.
func (f *builtinFinder) Visit(node *ast.Node) {
	if n, ok := (*node).(*ast.IdentifierNode); ok && *f == "" && slices.Contains(builtinNames, n.Value) {
		*f = builtinFinder(n.Value)
	}
}
