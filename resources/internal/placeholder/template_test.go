package placeholder

import (
	"errors"
	"fmt"
	"runtime"
	"strconv"
	"strings"
	"testing"

	"github.com/drm-cluster/drm/internal/specs"
)

// expectLinear fails if eight times the input makes the function that prepare returns allocate far more than eight
// times the memory.
func expectLinear(t *testing.T, name string, prepare func(n int) func()) {
	t.Helper()
	measure := func(n int) uint64 {
		var before, after runtime.MemStats
		run := prepare(n)
		runtime.ReadMemStats(&before)
		run()
		runtime.ReadMemStats(&after)
		return after.TotalAlloc - before.TotalAlloc
	}
	if small, large := measure(500), measure(4000); large > 24*small {
		t.Errorf("%s: 500 entries allocate %d bytes, and 4,000 allocate %d; want about eight times as many", name, small, large)
	}
}

func TestTemplatesAreParsedInLinearTime(t *testing.T) {
	list := func(entry string, n int) string { return strings.Repeat(entry+",", n) + entry }
	for name, source := range map[string]func(n int) string{
		"list":         func(n int) string { return "[" + list(`{"channel":"tickers"}`, n) + "]" },
		"object":       func(n int) string { return "{" + list(`"channel":"tickers"`, n) + "}" },
		"nesting":      func(n int) string { return strings.Repeat(`{"args":`, n) + `"${type}"` + strings.Repeat("}", n) },
		"placeholders": func(n int) string { return "[" + list(`"a ${secret:key}"`, n) + "]" },
		"JSON in text": func(n int) string { return strconv.Quote(`["${type}",` + list(`"tickers"`, n) + "]") },
		"escapes":      func(n int) string { return strconv.Quote(list("tickers $${", n)) },
	} {
		expectLinear(t, name, func(n int) func() {
			raw := []byte(source(n))
			return func() {
				if err := new(Template[Common]).UnmarshalJSON(raw); err != nil {
					t.Fatal(err)
				}
			}
		})
	}
}

func TestFormsAreFilledInLinearTime(t *testing.T) {
	expectLinear(t, "form", func(n int) func() {
		var form Template[Common]
		err := form.UnmarshalText([]byte(strings.Repeat("channel=${secret:key}&", n)))
		return func() {
			if _, fillErr := form.FillForm(Common{}, Secrets{"key": specs.Literal("tickers")}); err != nil || fillErr != nil {
				t.Fatal(err, fillErr)
			}
		}
	})
}

func TestErrorsOfChecksArePlacedInLinearTime(t *testing.T) {
	expectLinear(t, "errors", func(n int) func() {
		var errs []error
		for i := range n {
			errs = append(errs, specs.Invalid(fmt.Sprintf("list[%d]", i), "is wrong"))
		}
		spec := []byte(`{"list": [` + strings.Repeat("1,", n) + "1]}")
		return func() {
			var into struct {
				List []int `json:"list"`
			}
			err := specs.Decode(spec, &into, func() error { return errors.Join(errs...) })
			if invalid, _ := errors.AsType[*specs.Errors](err); invalid == nil || len(invalid.All) != specs.MaxErrors {
				t.Fatalf("got %v; want %d errors", err, specs.MaxErrors)
			}
		}
	})
}
