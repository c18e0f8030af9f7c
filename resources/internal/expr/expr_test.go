package expr

import (
	"fmt"
	"reflect"
	"strings"
	"testing"
)

type dataEnv struct {
	Data any `expr:"data"`
}

// outerEnv embeds an unexported environment, as those of the kinds do.
type outerEnv struct {
	dataEnv
	Next any `expr:"next"`
}

// describeResult returns the result of an expression as text, or its error.
func describeResult(source string, data any) string {
	p, err := Compile[outerEnv](source, reflect.Interface)
	if err != nil {
		return err.Error()
	}
	value, err := p.Run(outerEnv{dataEnv: dataEnv{data}})
	if err != nil {
		return err.Error()
	}
	return fmt.Sprint(value)
}

func TestLargeInputMayBeTheResult(t *testing.T) {
	large := strings.Repeat("a", 17<<20)
	if got := describeResult("data", large); got != large {
		t.Errorf("got %.100s; want the input", got)
	}
}

func TestHintsNameTheRemedy(t *testing.T) {
	for source, want := range map[string]string{
		`time.Unix()`:         "unknown name time; this field has data, next, and now() is the present time (",
		`secret.key`:          "unknown name secret; this field has data, next; secret is available only in",
		`price`:               "did you mean data.price?",
		`API_TOKEN`:           `an environment variable is read with {"from_env": "NAME"}`,
		`data.a != null`:      "did you mean nil?",
		`hmac_sha265("", "")`: "there is no such function, but there is hmac_sha256",
		`data[2]`:             "expected a list, but found an object",
		`data.list.id`:        "expected an object, but found a list or text",
		`map(data.typo, #.a)`: "expected a list, but found nil",
		`map(data, #.a)`:      "values(x) makes one",
		`date("")`:            "set cursor.initial",
		`jwt('{"private_key": ""}', {}, {alg: 'RS256'})`: "does not fit the key",
		`now.Unix()`:          "did you mean now()?",
		`lower(data.missing)`: "lower was given nil",
		`date(data.n)`:        `for Unix seconds write date("1970-01-01") + duration(string(n) + "s")`,
		`max(now(), now())`:   "as in max([a, b])",

		`date("1970-01-01") + duration(string(data.n) + "s")`: "2026-12-01 10:00:00 +0000 UTC",
	} {
		if got := describeResult(source, map[string]any{"n": 1796119200, "list": []any{}}); !strings.Contains(got, want) {
			t.Errorf("%s: got %s; want %s", source, got, want)
		}
	}
}

func TestMembersAreListedByName(t *testing.T) {
	data := ParseData([]byte(`{"e": 1, "d": 2, "c": 3, "b": 4, "a": 5}`))
	const want = "[[a b c d e] [5 4 3 2 1] [a 5] true]"
	if got := describeResult(`[keys(data), values(data), toPairs(data)[0], fromPairs(toPairs(data)).a == 5]`, data); got != want {
		t.Errorf("got %s; want %s", got, want)
	}
}

// Programs share their code only if their source, environment and result are the same.
func TestEqualProgramsShareCode(t *testing.T) {
	first, _ := Compile[dataEnv]("data", reflect.Interface)
	same, _ := Compile[dataEnv]("data", reflect.Interface)
	if first == same || first.code != same.code {
		t.Error("want separate programs, for Observe, with the same code")
	}
	otherEnv, _ := Compile[outerEnv]("data", reflect.Interface)
	otherResult, _ := Compile[dataEnv]("data", reflect.Bool)
	if otherEnv.code == first.code || otherResult.code == first.code {
		t.Error("want other code for another environment or result")
	}
}

// The expressions of released specs keep their results with newer versions of the library.
func TestLibraryVersionChangesNoResult(t *testing.T) {
	for source, want := range map[string]string{
		`len(data + data)`:                          "4194304",
		`len(map(1..20000, data[:60] + data[:60]))`: "20000",
		`len(toJSON([data])) > len(data)`:           "true",
		`len(join([data, data]))`:                   "4194304",
		`let merge = 1; let log2 = 2; merge + log2`: "3",
		`merge({a: 1}, {b: 2})`:                     "unknown name merge; there is no such function",
		`data + 1`:                                  "invalid operation: string + int (line 1, column 6",
		`[data][0][data[:3]]`:                       "expected an object, but found a list or text",
	} {
		if got := describeResult(source, strings.Repeat("a", 2<<20)); !strings.HasPrefix(got, want) {
			t.Errorf("%s: got %.200s; want %s", source, got, want)
		}
	}
}
