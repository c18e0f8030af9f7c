package expr

import (
	"errors"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/drm-cluster/drm/internal/specs"
)

// exprEnv is the environment of the expressions in these tests.
type exprEnv struct {
	Type string    `expr:"type"`
	Time time.Time `expr:"time"`
	Data any       `expr:"data"`
}

func compile[R any](t *testing.T, text string) Expression[exprEnv, R] {
	t.Helper()
	var x Expression[exprEnv, R]
	if err := x.UnmarshalText([]byte(text)); err != nil {
		t.Fatal(err)
	}
	return x
}

// Errors in an expression are reported, with their position, when the spec is decoded.
func TestExpressionsAreCheckedAtOnce(t *testing.T) {
	for text, want := range map[string]string{
		"type ==":                     "line 1, column 7 of the expression",
		"type == 'a' and\ntyp == 'b'": "unknown name typ; did you mean type? (line 2, column 1 of the expression)",
		"price > 10":                  "unknown name price; did you mean data.price? (line 1, column 1 of the expression)",
		"duration == '5s'":            "duration is a function; did you mean data.duration? (line 1, column 10 of the expression)",
		"len($env.type) > 1":          "unknown name $env",
		"type matches type":           "the pattern of matches must be a string literal (line 1, column 6 of the expression)",
		"type matches '(a{1000}){1}" + strings.Repeat("a{1000}", 10) + "'": "the pattern is too large",
		"type + 1":                "mismatched types string and int",
		"len(type)":               "expected bool, but got int",
		"type > 1":                "invalid operation",
		"exec('ls')":              "unknown name exec",
		strings.Repeat("!", 5000): "the limit is 4096",
	} {
		var spec struct {
			Filter Expression[exprEnv, bool] `json:"filter"`
		}
		err := specs.Decode([]byte(`{"filter": "`+strings.ReplaceAll(text, "\n", `\n`)+`"}`), &spec)
		if err == nil || !strings.Contains(err.Error(), want) || !strings.HasPrefix(err.Error(), "read spec: line 1, column 12: filter is invalid: ") {
			t.Errorf("%s\n  error %v\n  want  %s", text, err, want)
		}
	}
}

// An expression evaluates to a value of the requested type.
func TestExpressionsEvaluate(t *testing.T) {
	values := exprEnv{Type: "order.paid", Data: map[string]any{"amount": 5, "lines": []any{1, 2}}}
	if ok, err := compile[bool](t, `type startsWith "order." && data.amount > 4`).Eval(values); err != nil || !ok {
		t.Errorf("%v, %v", ok, err)
	}
	if v, err := compile[any](t, `{"n": sum(map(data.lines, # * 2))}`).Eval(values); err != nil || v.(map[string]any)["n"] != 6 {
		t.Errorf("%v, %v", v, err)
	}
	large, err := ParseJSON([]byte("18446744073709551615"))
	// the documented workaround
	if ok, err2 := compile[bool](t, `float(string(data)) > 1e19`).Eval(exprEnv{Data: large}); err != nil || err2 != nil || !ok {
		t.Errorf("%v, %v, %v", ok, err, err2)
	}
	if v, err := compile[any](t, `data.missing`).Eval(values); err != nil || v != nil {
		t.Errorf("%v, %v", v, err)
	}
}

// Evaluation errors appear in the status and the log, so they give the position and kind of failure but no values.
func TestExpressionsKeepSecrets(t *testing.T) {
	values := exprEnv{Type: "TOPSECRET", Data: map[string]any{"key": "TOPSECRET", "number": 31337, "list": []any{1}}}
	for text, want := range map[string]string{
		`data.missing > 100`:                  "invalid operation: <nil> > int (line 1, column 14 of the expression)",
		`data.key`:                            "invalid operation: bool(string) (line 1, column 1 of the expression)",
		`data.a.b.c`:                          "cannot fetch b from <nil> (line 1, column 8 of the expression)",
		`data.none[data.key]`:                 "cannot fetch the computed key from <nil> (line 1, column 10 of the expression)",
		`data.list[data.number]`:              "index out of range (line 1, column 10 of the expression)",
		`data[1:2]`:                           "slice failed on arguments of type map, int, int (line 1, column 5 of the expression)",
		`int(type) > 1`:                       "int was given text that is not a whole number; float reads fractions (line 1, column 1 of the expression)",
		`true && date(data.key) > now()`:      "date does not know the form of the text; add a layout, as in date(text, \"02.01.2006 15:04\") (line 1, column 9 of the expression)",
		`duration(type) > duration("1s")`:     "duration can't read the text that it was given (line 1, column 1 of the expression)",
		`fromJSON(type)`:                      "fromJSON can't read the text that it was given (line 1, column 1 of the expression)",
		`join(data.list, data.key) == ""`:     "join failed on arguments of type array, string; check the type of the list's elements (line 1, column 1 of the expression)",
		`data.key matches "T" ? data.key : 1`: "invalid operation: bool(string)",
	} {
		_, err := compile[bool](t, text).Eval(values)
		if err == nil || !strings.HasPrefix(err.Error(), want) {
			t.Errorf("%s\n  error %v\n  want  %s", text, err, want)
		}
	}
}

// No expression takes long, uses more than about 100 MB, or returns a value that takes long to encode. Without its cost
// rule, each of these would take seconds or gigabytes, or never finish.
func TestExpressionsEnd(t *testing.T) {
	long := strings.Repeat("a", 1<<20)
	list := make([]any, 30_000)
	for i := range list {
		list[i] = i
	}
	values := exprEnv{Data: map[string]any{"long": long, "list": list}}
	nested := `let f = reduce(1..60, [#acc, #acc], [1]); let g = reduce(1..60, [#acc, #acc], [1]); `
	for _, text := range []string{
		nested + `f == g`,
		nested + `(false ? 1.5 : first([f])) == (false ? 1.5 : first([g]))`, // the compiler considers these numbers
		nested + `f in [1, g]`,
		nested + `f`,
		nested + `{"a": f}`,
		nested + `len(toJSON(f))`,
		nested + `len(flatten(f))`,
		nested + `data.none[f]`, // the error message would include f
		nested + `data[f:f]`,
		nested + `groupBy([1], f)`,
		nested + `sum(map(f, string(#)))`,
		`reduce(1..20, #acc + #acc, data.long)`,
		`map(1..40, data.long)`,
		`repeat(data.long, 1000)`,
		`replace(data.long, "a", data.long)`,
		`join(map(data.list, "b"), data.long)`,
		`all(1..90000, uniq(data.list) != nil)`,
		`len(1..1000000000)`,
		`let r = 1..90000; all(r, {let a = #; all(r, {let b = #; all(r, a + b + # > 0)})})`,
		`let r = 1..90000; none(r, any(r, any(r, false)))`,
		`all(1..90000, sum(data.list) > 0)`,
		`all(1..90000, len(data.long) > 0)`,
		`all(1..90000, not ("b" in data.list))`,
		`all(1..90000, not (data.long contains "b"))`,
		`all(1..90000, not (data.long matches "(a|b)*c"))`,
		`all(1..90000, ({(data.long): 1}) != nil)`,
		`all(1..90000, data[data.long] == nil)`,
		`all(1..90000, timezone("Europe/Berlin") != nil)`,
		`all(1..90000, ` + strings.Repeat("1 + ", 900) + `1 > 0)`,
	} {
		if _, err := compile[any](t, text).Eval(values); !errors.Is(err, ErrTooManySteps) {
			t.Errorf("%s: %v", text, err)
		}
	}
}

// Large input may be passed through and searched.
func TestExpressionsAcceptLargeInput(t *testing.T) {
	list := make([]any, 150_000)
	for i := range list {
		list[i] = "0123456789"
	}
	names := map[string]any{}
	for i := range 3000 {
		names[strconv.Itoa(i)] = true
	}
	values := exprEnv{Type: "a", Data: map[string]any{"list": list, "names": names, "text": strings.Repeat("abcdefgh", 1<<18)}}
	for _, text := range []string{
		`data`, `data.list`, `data.list[1:]`, `len(data.list)`, `last(data.list)`, `lower(data.text)`, `filter(data.list, # != nil)`,
		`data.text contains "x" or data.text contains "y" or data.text contains "z"`, `data.list[0:50000] | map(({"a": #})) | filter(#.a != "")`,
		`filter(data.list[0:3000], # in data.names)`,
	} {
		if _, err := compile[any](t, text).Eval(values); err != nil {
			t.Errorf("%s: %v", text, err)
		}
	}
}

// Goroutines can evaluate one expression concurrently, each with its own step count.
func TestExpressionsAreShared(t *testing.T) {
	x := compile[any](t, `sum(map(1..data, # * 2))`)
	var all sync.WaitGroup
	for i := range 50 {
		all.Go(func() {
			if v, err := x.Eval(exprEnv{Data: 20_000 + i}); err != nil || v != (20_000+i)*(20_001+i) {
				t.Errorf("%d: %v, %v", i, v, err)
			}
		})
	}
	all.Wait()
}

// BenchmarkExpression measures the cost of an expression per message.
func BenchmarkExpression(b *testing.B) {
	data, err := ParseJSON([]byte(`{"type": "trade", "price": 42.5, "symbol": "BTCUSDT", "tags": ["a", "b"]}`))
	if err != nil {
		b.Fatal(err)
	}
	for name, text := range map[string]string{
		"filter":    `data.type == "trade" && data.price > 10`,
		"loop":      `any(data.tags, # == "b")`,
		"transform": `{"price": data.price * 2, "symbol": lower(data.symbol)}`,
	} {
		b.Run(name, func(b *testing.B) {
			var x Expression[exprEnv, any]
			if err := x.UnmarshalText([]byte(text)); err != nil {
				b.Fatal(err)
			}
			b.ReportAllocs()
			for b.Loop() {
				if _, err := x.Eval(exprEnv{Data: data}); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}

type messageEnv struct {
	Data any `expr:"data"`
}

// Numbers keep all their digits through a transform, and objects that are passed through keep their bytes.
func TestEveryDigitSurvives(t *testing.T) {
	const message = `{"z":123456789012.123456789012,"id":9007199254741117,"big":18446744073709551617,"price":1.10,"tiny":1e-400,
		"o":{"b":1.0,"a":[0.30,2]},"l":[{"y":2.50,"x":1},{"y":1.20,"x":2}],"text":"{\"id\":9007199254741115,\"p\":0.10}"}`
	for transform, want := range map[string]string{
		`data.z`:                         `123456789012.123456789012`,
		`data.id`:                        `9007199254741117`,
		`data.big`:                       `18446744073709551617`,
		`string(data.z)`:                 `123456789012.123456789012`,
		`data.tiny`:                      `1e-400`,
		`data.o`:                         `{"b":1.0,"a":[0.30,2]}`,
		`{"n": data.o, "a": data.price}`: `{"a":1.10,"n":{"b":1.0,"a":[0.30,2]}}`,
		`data.l[1:]`:                     `[{"y":1.20,"x":2}]`,
		`sortBy(data.l, .y)`:             `[{"y":1.20,"x":2},{"y":2.50,"x":1}]`,
		`sort([data.z, data.price])`:     `[1.10,123456789012.123456789012]`,
		`filter(data.l, .y > 2)`:         `[{"y":2.50,"x":1}]`,
		`map(data.l, .y)`:                `[2.50,1.20]`,
		`fromJSON(data.text)`:            `{"id":9007199254741115,"p":0.10}`,
		`fromJSON(data.text).p`:          `0.10`,
		`data.nothing ?? data.price`:     `1.10`,
	} {
		var s Shape[messageEnv]
		if err := s.Transform.UnmarshalText([]byte(transform)); err != nil {
			t.Errorf("%s: %v", transform, err)
			continue
		}
		data, content := []byte(message), ""
		from := &Original{Raw: data, Value: ParseData(data)}
		if err := s.Make(from, messageEnv{from.Value}, &data, &content); err != nil || string(data) != want {
			t.Errorf("%s: %s, %v; want %s", transform, data, err, want)
		}
	}
}

// In arithmetic and comparisons, only a number's value matters, not its notation.
func TestNumbersCompute(t *testing.T) {
	values := messageEnv{ParseData([]byte(`{"a":1.10,"b":1.1,"c":2,"d":-0.5,"e":1e2,"l":[1.50,2,0.5],"o":[{"n":1.0},{"n":2.5}],"big":18446744073709551617}`))}
	for _, condition := range []string{
		`data.a == 1.1`, `data.a == data.b`, `1.1 == data.a`, `data.a != 2`, `data.a < data.c`, `data.a >= 1`, `data.c == 2.0`,
		`data.a + data.b == 2.2`, `data.a * 2 == 2.2`, `data.e / 4 == 25`, `-data.d == 0.5`, `data.e - 1 == 99`, `data.c ** 2 == 4`,
		`data.a in [1.1, 3]`, `1.5 in data.l`, `data.a not in [1, 2]`, `data.l == [1.5, 2, 0.5]`,
		`sum(data.l) == 4`, `max(data.l) == 2`, `min(data.l) == 0.5`, `mean(data.l) > 1.3`, `sum(data.o, .n) == 3.5`,
		`any(data.l, # > 1.9)`, `count(data.l, # < 2) == 2`, `reduce(data.l, #acc + #, 0) == 4`,
		`abs(data.d) == 0.5`, `round(data.a) == 1`, `int(data.a) == 1`, `float(data.a) == 1.1`, `type(data.a) == "float"`,
		`data.big == data.big`, `string(data.e) == "1e2"`, `groupBy(data.o, .n)[2.5][0].n == 2.5`, `len(data.l) - 1 == 2`,
		`data.a > 1 ? data.b > 1 : false`, `data.l[0] > 1`, `data.l[len(data.l) - 1] == 0.5`,
	} {
		var x Expression[messageEnv, bool]
		if err := x.UnmarshalText([]byte(condition)); err != nil {
			t.Errorf("%s: %v", condition, err)
		} else if so, err := x.Eval(values); !so {
			t.Errorf("%s: %t, %v", condition, so, err)
		}
	}
}

// A transform's string result stays text even if it looks like JSON. Other results are encoded as JSON.
func TestTransformKeepsText(t *testing.T) {
	type variables struct {
		Data any `expr:"data"`
	}
	for text, want := range map[string]string{
		`"a \"b\""`:       `text/plain; charset=utf-8: a "b"`,
		`string(data.id)`: `text/plain; charset=utf-8: 42`,
		`data.id`:         `application/json: 42`,
		`[data.name]`:     `application/json: ["<a>"]`,
		`data.raw`:        "application/octet-stream: a\xff",
		`data.none`:       `application/json: null`,
		``:                `: as it came`,
	} {
		var s Shape[variables]
		if err := s.Transform.UnmarshalText([]byte(text)); err != nil {
			t.Fatal(err)
		}
		data, contentType := []byte("as it came"), ""
		err := s.Make(nil, variables{map[string]any{"id": 42, "name": "<a>", "raw": "a\xff"}}, &data, &contentType)
		if got := contentType + ": " + string(data); err != nil || got != want {
			t.Errorf("%s gave %s (%v); want %s", text, got, err, want)
		}
	}
}
