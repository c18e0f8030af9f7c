package expr

import (
	"fmt"
	"reflect"

	"github.com/drm-cluster/drm/resources/internal/lazy"
)

// Expression is a spec field written in the language of expr-lang.org. It may refer to the fields of E by their "expr"
// tags, and evaluates to an R. It is compiled when the spec is decoded, so unknown names and type errors are spec
// errors. Evaluation has no side effects, no network access and a bounded cost, for any expression and any input.
//
// The zero value is the empty expression. An Expression is safe for concurrent use.
type Expression[E, R any] struct {
	text    string
	program *Program // nil if the expression is empty
}

// UnmarshalText compiles an expression. Errors include the position within the expression.
func (x *Expression[E, R]) UnmarshalText(b []byte) error {
	*x = Expression[E, R]{text: string(b)}
	if len(b) == 0 {
		return nil
	}
	var err error
	x.program, err = Compile[E](x.text, reflect.TypeFor[R]().Kind())
	return err
}

// Empty reports whether the expression is empty.
func (x Expression[E, R]) Empty() bool { return x.program == nil }

// String returns the expression as it was written.
func (x Expression[E, R]) String() string { return x.text }

// Members returns the members of the given field of E that the expression refers to. For the expression resume.b,
// Members("resume") returns b.
func (x Expression[E, R]) Members(field string) []string {
	if x.Empty() {
		return nil
	}
	return x.program.Members(field)
}

// Uses reports whether the expression refers to the given field of E.
func (x Expression[E, R]) Uses(field string) bool {
	return !x.Empty() && x.program.Uses(field)
}

// IsJSON reports whether the last step of the expression is toJSON.
func (x Expression[E, R]) IsJSON() bool { return !x.Empty() && x.program.isJSON }

// IsChoice reports whether the expression only chooses between literal texts, as a > 1 ? 'x' : 'y' does.
func (x Expression[E, R]) IsChoice() bool { return !x.Empty() && x.program.isChoice }

// Eval evaluates the expression, which must not be empty. An error is specific to values: a member may be missing, for
// example, or the evaluation may exceed the step limit.
func (x Expression[E, R]) Eval(values E) (R, error) {
	var result R
	value, err := x.program.Run(values)
	if err != nil || value == nil && reflect.TypeFor[R]().Kind() == reflect.Interface {
		return result, err
	}
	result, ok := value.(R)
	if !ok {
		return result, fmt.Errorf("the result has type %T; expected %s", value, reflect.TypeFor[R]())
	}
	return result, nil
}

// List returns the elements of an expression result that is a slice of any type. It returns false for other values.
func List(value any) ([]any, bool) {
	if list, ok := lazy.Open(value).([]any); ok {
		return list, true
	}
	from := reflect.ValueOf(value)
	if from.Kind() != reflect.Slice {
		return nil, false
	}
	list := make([]any, from.Len())
	for i := range list {
		list[i] = from.Index(i).Interface()
	}
	return list, true
}

// Shape holds a spec's filter and transform expressions, which select and rewrite messages. E is their environment.
type Shape[E any] struct {
	Filter    Expression[E, bool] `json:"filter"`
	Transform Expression[E, any]  `json:"transform"`
}

// Wants reports whether values pass the filter. An empty filter passes everything. An error is specific to values.
func (s *Shape[E]) Wants(values E) (bool, error) {
	if s.Filter.Empty() {
		return true, nil
	}
	wanted, err := s.Filter.Eval(values)
	if err != nil {
		return false, fmt.Errorf("evaluate filter: %w", err)
	}
	return wanted, nil
}

// Make evaluates the transform, if there is one, and stores the result in data and contentType. The objects and lists
// of from that the transform passes through keep their source bytes; from may be nil. An error is specific to values.
func (s *Shape[E]) Make(from *Original, values E, data *[]byte, contentType *string) error {
	if s.Transform.Empty() {
		return nil
	}
	result, err := s.Transform.Eval(values)
	if err == nil {
		*data, *contentType, err = from.Write(result)
	}
	if err != nil {
		return fmt.Errorf("evaluate transform: %w", err)
	}
	return nil
}
