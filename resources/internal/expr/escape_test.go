package expr

import (
	"fmt"
	"strings"
	"testing"
)

func TestEscapedValueStaysOneValue(t *testing.T) {
	type env struct {
		Data any `expr:"data"`
	}
	for _, c := range []struct{ source, data, want string }{
		{"escapeURL(data)", `"../../x"`, "..%2F..%2Fx"},
		{"escapeURL(data)", `"a&b=c+d ?#%@:ä"`, "a%26b%3Dc%2Bd%20%3F%23%25%40%3A%C3%A4"},
		{"escapeURL(data)", `"${secret:k}"`, "%24%7Bsecret%3Ak%7D"},
		{"escapeURL(data)", `7`, "7"},
		{"escapeURL(data)", `12345678901234567890123`, "12345678901234567890123"},
		{"escapeURL(data)", `".."`, "error: escapeURL was given"},
		{"escapeURL(data)", `"."`, "error: escapeURL was given"},
		{"escapeURL(data)", `""`, "error: escapeURL needs"},
		{"escapeURL(data.a)", `{}`, "error: escapeURL needs"},
		{"'t.' + escapeTopic(data)", `"a.*"`, "t.a_x2E_x2A"},
		{"escapeTopic(data)", `"jo_ann-1_x2Aä"`, "jo_ann-1_x5Fx2A_xC3_xA4"},
		{"escapeTopic(data)", `["a"]`, "error: escapeTopic needs"},
		{"reduce(1..30, escapeTopic(#acc + #acc), data)", `"*"`, "error: " + ErrTooManySteps.Error()},
	} {
		var x Expression[env, any]
		if err := x.UnmarshalText([]byte(c.source)); err != nil {
			t.Fatal(err)
		}
		got, err := x.Eval(env{ParseData([]byte(c.data))})
		if got != c.want && (err == nil || !strings.HasPrefix(fmt.Sprint("error: ", err), c.want)) {
			t.Errorf("%s of %s gives %.100v (%v), want %s", c.source, c.data, got, err, c.want)
		}
	}
}
