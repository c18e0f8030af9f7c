package expr

import (
	"fmt"
	"reflect"
	"strings"
)

// Evaluation describes one run of an observed Program. Unlike Err, it gives access to values, so it must never reach a
// log or a status.
type Evaluation struct {
	*Program
	Path   string // the JSON names, keys and indexes that lead to the Program, each after a dot
	Source string
	Result any
	Err    error

	env any
}

// ListVariables returns the variables of the environment, by name.
func (e *Evaluation) ListVariables() map[string]any {
	env, variables := reflect.Indirect(reflect.ValueOf(e.env)), map[string]any{}
	for _, f := range reflect.VisibleFields(env.Type()) {
		if name := f.Tag.Get("expr"); name != "" {
			variables[name] = env.FieldByIndex(f.Index).Interface()
		}
	}
	return variables
}

// Observe makes each Program in a decoded spec pass its evaluations to observer, which may change Result and Err. The
// spec must have no cycle, and no other goroutine may be using it.
func Observe(spec any, observer func(*Evaluation)) {
	visitPrograms(reflect.ValueOf(spec), "", func(p *Program, path string) {
		plain := *p
		if plain.observed != nil { // two fields share the Program
			return
		}
		p.observed = func(env any) (any, error) {
			e := Evaluation{Program: &plain, Path: path, Source: p.source, env: env}
			e.Result, e.Err = plain.Run(env)
			observer(&e)
			return e.Result, e.Err
		}
	})
}

// visitPrograms calls visit for each Program that v leads to, also through unexported fields.
func visitPrograms(v reflect.Value, path string, visit func(p *Program, path string)) {
	switch v.Kind() {
	case reflect.Pointer, reflect.Interface:
		if v.Type() == reflect.TypeFor[*Program]() && !v.IsNil() {
			visit((*Program)(v.UnsafePointer()), path) // Interface refuses an unexported field
			return
		}
		visitPrograms(v.Elem(), path, visit)
	case reflect.Struct:
		for f, value := range v.Fields() {
			name, _, _ := strings.Cut(f.Tag.Get("json"), ",")
			visitPrograms(value, strings.TrimSuffix(path+"."+name, "."), visit)
		}
	case reflect.Slice, reflect.Map:
		for key, value := range v.Seq2() {
			visitPrograms(value, fmt.Sprintf("%s.%v", path, key), visit)
		}
	}
}
