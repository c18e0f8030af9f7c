package placeholder

import (
	"errors"
	"fmt"
	"net/http"
	"runtime"
	"strings"
	"testing"

	"github.com/drm-cluster/drm/internal/specs"
	"github.com/drm-cluster/drm/internal/specs/secrets"
	"github.com/drm-cluster/drm/resources/internal/expr"
)

// Filling stops at the limit, so the placeholders beyond it cost nothing.
func TestFilledTemplatesAreLimited(t *testing.T) {
	many := strings.Repeat("${repeat(secret.key, 150000)}", 400) // 1 MB each
	for _, c := range []struct {
		place, source string
		want          error
	}{
		{"url", "https://a.example/?a=" + many, expr.ErrHeadTooLarge},
		{"url", "https://a.example/${repeat('?', 800000)}", expr.ErrHeadTooLarge}, // only once it is escaped
		{"url", "https://a.example/${repeat('??????????', 999999)}", expr.ErrHeadTooLarge},
		{"query", many, expr.ErrHeadTooLarge},
		{"header", many, expr.ErrHeadTooLarge},
		{"header", "${repeat('é', 500000)}", expr.ErrHeadTooLarge},
		{"text/plain", many, expr.ErrTextTooLarge},
		{"application/json", `["` + many + `"]`, expr.ErrTextTooLarge},
		{"text/xml", "<a>" + strings.Repeat("${value}${repeat('<', 999999)}", 400) + "</a>", expr.ErrTextTooLarge},
		{FormType, "a=" + many, expr.ErrTextTooLarge},
	} {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		text, err := fillIn(c.place, c.source, "", secrets.NewSet(nil))
		runtime.ReadMemStats(&after)
		if allocated := (after.TotalAlloc - before.TotalAlloc) >> 20; !errors.Is(err, c.want) || allocated > 300 {
			t.Errorf("%s %.60s: got %d bytes and %v after allocating %d MiB; want %q within 300", c.place, c.source, len(text), err, allocated, c.want)
		}
	}
}

func TestHeadersAreLimitedTogether(t *testing.T) {
	var h Headers[testEnv]
	err := specs.Decode([]byte(`{"A": "${value}", "B": "${value}", "C": "${value}"}`), &h)
	f := Filler[testEnv]{Values: testEnv{Value: strings.Repeat("a", 1<<20)}}
	if err = errors.Join(err, f.FillHeaders(h, http.Header{}, http.MethodGet, "https://a.example/", nil)); !errors.Is(err, expr.ErrHeadTooLarge) {
		t.Errorf("got %v; want %q", err, expr.ErrHeadTooLarge)
	}
}

func TestSecretsInAURLAreLimited(t *testing.T) {
	var f Filler[testEnv]
	err := specs.Decode(fmt.Appendf(nil, `{"key": %q}`, strings.Repeat("a", 1<<20)), &f.Secrets)
	var u URL[testEnv]
	err = errors.Join(err, u.Parse("https://a.example/"+strings.Repeat("${secret:key}", 3)))
	_, fillErr := f.FillURL(u)
	if err != nil || !errors.Is(fillErr, expr.ErrHeadTooLarge) {
		t.Errorf("got %v, %v; want %q", err, fillErr, expr.ErrHeadTooLarge)
	}
}

// A message may be larger than the limit, and a reply may still contain it.
func TestLargeValuesAreFilledIn(t *testing.T) {
	for _, c := range []struct {
		place, source string
		size          int
	}{
		{"url", "https://a.example/?a=${value}", 1400 << 10},
		{"header", "${value}", 1400 << 10},
		{"application/json", `{"echo": "${value}"}`, 20 << 20},
	} {
		if text, err := fillIn(c.place, c.source, strings.Repeat("a", c.size), nil); err != nil || len(text) < c.size {
			t.Errorf("%s: got %d bytes, %v; want at least %d", c.place, len(text), err, c.size)
		}
	}
}
