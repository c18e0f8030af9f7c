package pipeline

import (
	"crypto/sha256"
	"encoding/hex"
	"strings"
	"testing"

	"github.com/drm-cluster/drm/resources/internal/expr"
	"github.com/drm-cluster/drm/resources/internal/lazy"
)

// The hash is that of the canonical JSON, as in the stored state of every release, also for a lazy document.
func FuzzHashValue(f *testing.F) {
	f.Add([]byte(`{"b": [1, 2.50, 1e2, -0, 12345678901234567890, {}, [], null, true], "a<é\u2028": "\n\u007f&", "": {"x": "` + strings.Repeat("y", 5000) + `"}}`))
	f.Add([]byte(`[21.5, 21.0, -0.0, 0.000001, 0.0000001, -0.00000012, 0.30000000000000004, 0.300000000000000041, 1E2, 1234567890123456789012.5]`))
	f.Add([]byte(` { "a" : 1, "\u0061": [ [ ], "\ud800\/" ], "b": 2, "b": { } }`))
	f.Fuzz(func(t *testing.T, text []byte) {
		unparsed, err := lazy.ParseJSON(text, 0)
		if err != nil {
			return
		}
		canonical, _ := expr.Canonical(expr.ParseData(text))
		sum := sha256.Sum256(canonical)
		for _, v := range []any{unparsed, expr.ParseData(text)} {
			if got, want := HashValue(v), hex.EncodeToString(sum[:16]); got != want {
				t.Errorf("%q as %T: got %s; want %s", text, v, got, want)
			}
		}
	})
}

func TestHashOfNumbersAllocatesOnlyItself(t *testing.T) {
	item, _ := lazy.ParseJSON([]byte(`[`+strings.Repeat("21.5, 21.0, -3.250, 1.5e-07, ", 1000)+`0]`), 0)
	if n := testing.AllocsPerRun(10, func() { HashValue(item) }); n > 20 { // the race detector empties pools
		t.Errorf("4,000 numbers take %v allocations; want none for a number", n)
	}
}

// BenchmarkHashNumbers hashes an item with 25 numbers.
func BenchmarkHashNumbers(b *testing.B) {
	item, _ := lazy.ParseJSON([]byte(`{"station": "a", "values": [`+strings.Repeat("21.5, 21.0, -3.250, 1.5e-07, ", 6)+`0]}`), 0)
	b.ReportAllocs()
	for b.Loop() {
		HashValue(item)
	}
}
