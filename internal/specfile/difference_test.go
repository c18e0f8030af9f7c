package specfile

import (
	"slices"
	"strings"
	"testing"
)

// What people see of a change holds no secret, and what is written otherwise is none.
func TestDifference(t *testing.T) {
	was := `{"url":"wss://a.example/ws?key=1","auth":{"type":"bearer","token":"hunter2"},"n":1.0,"topics":["a"],"id":12345678901234567890}`
	is := `{"id":12345678901234567891, "n":1, "url":"wss://a.example/ws?key=2","auth":{"type":"bearer","token":"hunter3"},"topics":["a","b"],"weight":2}`
	want := []string{
		"~ auth.token: xxxxx (what has changed is not shown)", "- id: 12345678901234567890", "+ id: 12345678901234567891", `+ topics[1]: "b"`,
		`~ url: "wss://a.example/ws" (what has changed is not shown)`, "+ weight: 2",
	}
	if got := Difference([]byte(was), []byte(is)); !slices.Equal(got, want) {
		t.Errorf("the difference is\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
}
