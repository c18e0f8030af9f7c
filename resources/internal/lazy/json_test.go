package lazy

import (
	"bytes"
	"cmp"
	"errors"
	"reflect"
	"strings"
	"testing"

	"github.com/drm-cluster/drm/internal/base/scan"
)

// ParseJSON agrees with scan.ParseExact, and a Value encodes as its source.
func FuzzParseJSON(f *testing.F) {
	for _, seed := range []string{` {"b": [1, 2.50, {}, [ ], null], "a\n": {"x": "],\""}, "b": [true]} `, `7`, `"a,b"`, `[1,]`, `{} x`, ``} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, text []byte) {
		want, wantErr := scan.ParseExact(text)
		got, err := ParseJSON(text, 0)
		if wantErr = cmp.Or(wantErr, scan.CheckDepth(text)); (err == nil) != (wantErr == nil) || err == nil && !reflect.DeepEqual(OpenAll(got), want) {
			t.Fatalf("%q: got %v, %v; want %v, %v", text, OpenAll(got), err, want, wantErr)
		}
		if v, isLazy := got.(Value); isLazy {
			if encoded, _ := v.MarshalJSON(); !bytes.Equal(encoded, bytes.TrimSpace(text)) {
				t.Errorf("%q is encoded as %q; want it unchanged", text, encoded)
			}
		}
	})
}

func TestLengthLimitFollowsMaxBody(t *testing.T) {
	text := []byte(`{"a": [0` + strings.Repeat(",0", 524_288) + "]}")
	if _, err := ParseJSON(text, 10<<20); !errors.Is(err, LengthError(524_288)) {
		t.Errorf("got %v; want a LengthError", err)
	}
	if _, err := ParseJSON(text, 11<<20); err != nil {
		t.Errorf("with a larger max_body, got %v; want no error", err)
	}
}
