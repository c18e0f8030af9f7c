package specfile

import (
	"encoding/json"
	"testing"
	"unicode/utf8"
)

func FuzzYAMLRoundTrip(f *testing.F) {
	for _, s := range []string{"", "! a", "<<", "010", "null", "a\n b \n", "\u202e\x1b", "😀\U000e0001", "2026-01-01", "a: b #c", "\u2028", "1e3"} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, s string) {
		var plain jsonWriter
		plain.writeText(s)
		escaped, err := json.Marshal(s)
		if err != nil || !utf8.ValidString(s) {
			t.Skip()
		}
		want := "{" + plain.String() + ":[" + plain.String() + "," + string(escaped) + `,0.10,1E400,-0,null,true,{},[]]}`
		encoded, err := convertToYAML([]byte(want), true)
		if err != nil {
			t.Fatal(err)
		}
		if back, err := readDocuments(encoded, true); err != nil || len(back) != 1 || string(back[0].JSON) != want {
			t.Errorf("%s does not come back from\n%s(%v)", want, encoded, err)
		}
	})
}
