package specfile

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/specs"
	"github.com/drm-cluster/drm/kinds"
)

// A diff reveals no secrets, and a change of notation alone is not a difference.
func TestDifference(t *testing.T) {
	was := `{"url":"wss://a.example/ws?key=1","auth":{"type":"bearer","token":"hunter2"},"n":1.0,"topics":["a"],"id":12345678901234567890}`
	is := `{"id":12345678901234567891, "n":1, "url":"wss://a.example/ws?key=2","auth":{"type":"bearer","token":"hunter3"},"topics":["a","b"],"weight":2}`
	want := []string{
		`~ auth.token: "xxxxx" (the change is masked)`, "- id: 12345678901234567890", "+ id: 12345678901234567891", `+ topics[1]: "b"`,
		`~ url: "wss://a.example/ws?key=xxxxx" (the change is masked)`, "+ weight: 2",
	}
	if got := Difference("websocket", []byte(was), []byte(is)); !slices.Equal(got, want) {
		t.Errorf("the difference is\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
}

func TestSame(t *testing.T) {
	const url = `"url":"wss://a.example/"`
	for _, c := range []struct{ kind, was, is, diff string }{
		{"websocket", url + `,"subscribe":[{"a":1}]`, `"subscribe": [ {"a": 1} ], ` + url, ""},
		{"websocket", `"subscribe":[{"a":1,"b":2}]`, `"subscribe":[{"b":2,"a":1}]`, "~ subscribe[0]: the member order is now b, a"},
		{"http_poll", `"body":{"a":0.1}`, `"body":{"a":0.10}`, "+ body.a: 0.10"},
		{"websocket", `"handshake":[{"send":{"a":1,"b":2}}]`, `"handshake":[{"send":{"b":2,"a":1}}]`, "~ handshake[0].send: the member order"},
		{"websocket", `"headers":{"a":"1","b":"&"},"weight":2.0`, `"weight":2,"headers":{"b":"\u0026","a":"1"}`, ""},
		{"custom", `"a":1,"b":[2]`, `"b":[ 2 ],"a":1`, ""},
		{"custom", `"a":{"x":1,"y":2}`, `"a":{"y":2,"x":1}`, "~ a: the member order is now y, x"},
		{"custom", `"a":5`, `"a":5.0`, "+ a: 5.0"},
		{"websocket", url, `"url":"wss://a/ws/BTC-USD/btcusdt@depth20@100ms?depth=10"`, "/ws/BTC-USD/btcusdt@depth20@100ms?depth=10"},
		{"websocket", url, `"url":"wss://u:p@a/T024BE7LD?token=abc&id=9f8e7d6c"`, "wss://u:xxxxx@a/xxxxx?token=xxxxx&id=xxxxx"},
	} {
		was, is := []byte("{"+c.was+"}"), []byte("{"+c.is+"}")
		diff := strings.Join(Difference(c.kind, was, is), "\n")
		if same := control.IsSameSpec(c.kind, was, is, func(json.RawMessage) error { return nil }); same != (c.diff == "") || !strings.Contains(diff, c.diff) {
			t.Errorf("%s to %s: same %v, diff %s", was, is, same, diff)
		}
	}
}

// The control layer knows every built-in kind, and every field of it that accepts an arbitrary object.
func TestMessageFieldsAreComplete(t *testing.T) {
	for _, kind := range kinds.Names() {
		schema, err := kinds.Schema(kind)
		if err != nil || !control.IsBuiltIn(kind) {
			t.Fatalf("%s: built in: %v, error: %v", kind, control.IsBuiltIn(kind), err)
		}
		specs.EachField(schema, func(path string, field map[string]any) {
			text := fmt.Sprint(field)
			if strings.Contains(text, "map[type:object]") && !strings.Contains(text, "properties:") &&
				!control.IsVerbatim(kind, path) && !control.IsVerbatim(kind, path+".name") {
				t.Errorf("messageField lacks %s of %s", path, kind)
			}
		})
	}
}
