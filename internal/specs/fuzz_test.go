package specs

import (
	"encoding/json"
	"errors"
	"strings"
	"testing"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/text"
)

// Decode terminates on any input, accepts nothing that encoding/json or cluster.ReadShared rejects, and reports only
// positions within the text.
func FuzzDecode(f *testing.F) {
	f.Fuzz(func(t *testing.T, spec []byte) {
		err := Decode(spec, &sample{})
		clean := text.OrBytes(spec)
		if err == nil {
			_, shared := cluster.ReadShared(spec)
			if err := errors.Join(shared, json.Unmarshal(clean, new(map[string]any))); err != nil {
				t.Errorf("took %q, of which others say: %v", spec, err)
			}
			return
		}
		var invalid *Errors
		if !errors.As(err, &invalid) {
			t.Fatalf("error without a place: %v", err)
		}
		lines := strings.Split(string(clean), "\n")
		for _, m := range invalid.All {
			if m.Line < 1 || m.Line > len(lines) || m.Column < 1 || m.Column > len(lines[m.Line-1])+1 || text.EscapeControls(m.Summary()) != m.Summary() {
				t.Errorf("%q: line %d, column %d is no place in it, or %q can't be shown", spec, m.Line, m.Column, m.Summary())
			}
		}
	})
}

// Sizes survive a round trip through text, and rates are never negative.
func FuzzQuantities(f *testing.F) {
	f.Fuzz(func(t *testing.T, input string) {
		var s, sameSize Size
		if s.UnmarshalText([]byte(input)) == nil {
			written, err := s.MarshalText()
			if err = errors.Join(err, sameSize.UnmarshalText(written)); err != nil || sameSize != s {
				t.Errorf("the size %q is written %q, which is read as %d (%v)", input, written, sameSize, err)
			}
		}
		var r Rate
		if r.UnmarshalText([]byte(input)) == nil && r.PerSecond() < 0 {
			t.Errorf("the rate %q is %v/s", input, r.PerSecond())
		}
	})
}
