package scan

import "testing"

func TestEqual(t *testing.T) {
	for _, test := range []struct {
		a, b string
		want bool
	}{
		{`{"a":1,"b":["\u00fc"]}`, ` {"b": ["ü"], "a": 1}`, true},
		{`not JSON`, `not JSON`, true},
		{`[1,2]`, `[2,1]`, false},
		{`9007199254740992`, `9007199254740993`, false},
		{`{}`, `{} {}`, false},
		{`null`, ``, false},
	} {
		if got := Equal([]byte(test.a), []byte(test.b)); got != test.want {
			t.Errorf("Equal(%s, %s) = %t, want %t", test.a, test.b, got, test.want)
		}
	}
}
