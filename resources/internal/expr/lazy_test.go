package expr

import (
	"cmp"
	"errors"
	"fmt"
	"reflect"
	"strings"
	"testing"

	"github.com/drm-cluster/drm/internal/base/scan"
	"github.com/drm-cluster/drm/resources/internal/lazy"
)

type lazyDataEnv struct {
	Data any `expr:"data"`
}

func (lazyDataEnv) AllowLazyValues() {}

// runOn returns the result of an expression for env, and its first error.
func runOn[E any](source string, env E) (any, error) {
	p, err := Compile[E](source, reflect.Interface)
	if err != nil {
		return nil, err
	}
	return p.Run(env)
}

func parseLazily(t testing.TB, text string) lazyDataEnv {
	t.Helper()
	data, err := lazy.ParseJSON([]byte(text), len(text))
	if err != nil {
		t.Fatal(err)
	}
	return lazyDataEnv{data}
}

const lazyDocument = `{"rows": [{"n": 2.50, "k": "b", "in": [{"z": 1, "a": 2}]}, {"n": 1, "k": "a", "in": []}], "o": {"x": {"y": 1}},
	"same": {"x": {"y": 1}}, "pairs": [["a", [1]], ["b", [1]]], "ns": [3, 1.5, 3], "ts": ["b", "a"], "none": null, "empty": [], "at": "2026-01-02"}`

// An expression has the same result on a lazy document as on a parsed one, or fails on both.
func FuzzLazyValues(f *testing.F) {
	for _, name := range builtinNames {
		for _, args := range []string{"data.rows", "data.o", "data.ns", "data.ts", "data.pairs", "data.rows, 1", "data.rows, .n", "data.rows, .n > 1", "data.ns, data.ns"} {
			f.Add(name + "(" + args + ")")
		}
	}
	for source := range strings.SplitSeq(`data.rows[-1].k; data.none?.a.b; data?.o?.x.y; data.none.a; data.rows[1:]; data.o == data.same; data.o != nil;
		data.empty == []; data.o == {x: {y: 1}}; 'x' in data.o; data.o in [data.same]; 1.5 in data.ns; 7 not in data.ns; [1] in data.pairs[0];
		(data.none ?? data.o).x; date(data.at).UTC().Year(); map(data.rows, len(#['in'])); reduce(data.pairs, concat(#acc, #), []);
		groupBy(data.rows, .k).a[0].n; string(groupBy(data.rows, .k)); toJSON(groupBy(data.rows, .k)); toPairs(data.o)[0][1].y; data.rows | map(.n) | max()`, ";") {
		f.Add(source)
	}
	f.Fuzz(func(t *testing.T, source string) {
		want, wantErr := runOn(source, dataEnv{Data: ParseData([]byte(lazyDocument))})
		got, err := runOn(source, parseLazily(t, lazyDocument))
		if strings.Contains(source, "now") || errors.Is(cmp.Or(err, wantErr), ErrTooManySteps) {
			return
		}
		if got = lazy.OpenAll(got); (err == nil) != (wantErr == nil) || fmt.Sprint(got) != fmt.Sprint(want) {
			t.Errorf("%s: got %v, %v; want %v, %v", source, got, err, want, wantErr)
		}
	})
}

func TestLazyValuesKeepTheirMemberOrder(t *testing.T) {
	for _, source := range []string{
		"reverse(data.rows[0]['in'])", "flatten(map(data.rows, #['in']))", "map(toPairs(data.rows[0])[:1], #[1][0])", "sortBy(data.rows[0]['in'], .z)",
	} {
		result, err := runOn(source, parseLazily(t, lazyDocument))
		if got, _ := scan.Append(nil, result); string(got) != `[{"z":1,"a":2}]` {
			t.Errorf("%s: got %s, %v; want z before a", source, got, err)
		}
	}
}

// An expression can neither parse a whole large document at once, nor parse parts of it again and again.
func TestLazyValuesCountSteps(t *testing.T) {
	part := "[0" + strings.Repeat(",0", 20_000) + "]"
	for _, source := range []string{"toJSON(data)", "map(1..10000, data[# % 12][0])"} {
		if _, err := runOn(source, parseLazily(t, "["+part+strings.Repeat(","+part, 11)+"]")); !errors.Is(err, ErrTooManySteps) {
			t.Errorf("%s: got %v; want %v", source, err, ErrTooManySteps)
		}
	}
}
