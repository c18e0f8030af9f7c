package specfile

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/mask"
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

// A value whose name is in another, unchanged value is masked too.
func TestDifferenceMasksLabelledValues(t *testing.T) {
	const spec = `{"name":"password","value":"%s","args":["--token","%[1]s"]}`
	want := []string{`~ args[1]: "xxxxx" (the change is masked)`, `~ value: "xxxxx" (the change is masked)`}
	if got := Difference("custom", fmt.Appendf(nil, spec, "horse"), fmt.Appendf(nil, spec, "battery")); !slices.Equal(got, want) {
		t.Errorf("got %q; want %q", got, want)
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
				t.Errorf("isMessageField lacks %s of %s", path, kind)
			}
		})
	}
}

// An export reads back as the same spec, whether or not Export has tried that itself.
func TestExportReadsBack(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	pieces := strings.Fields(`a é 😀 1 .5 e3 no ~ null : - ? # ! & * | > ' % @ , [ ] { } ${ << \n \t \r \" \\ \u0000 \u2028 \/ \u0026 \u00e9 \u0078xxxx`)
	pieces = append(pieces, " ", " ", "\u2029", "\u0085", "\ufeff", "\x7f")
	for range 3000 {
		var text string
		for range random.IntN(5) {
			text += pieces[random.IntN(len(pieces))]
		}
		spec := fmt.Appendf(nil, `{"url": "wss://a.example/", "subscribe": ["%s", {"b": [1.50, 1E400, {}], "a": "%[1]s"}]}`, text)
		key := cluster.Key{Kind: []string{"websocket", "custom"}[random.IntN(2)], ID: "a"}
		exported, _, err := Export(key, spec)
		back, _ := readDocuments(exported, true)
		if err != nil || len(back) != 1 {
			t.Fatalf("%s is exported as\n%s(%v); want one document", spec, exported, err)
		}
		gotKey, got, _ := unwrapDocument(back[0])
		if gotKey != key || !control.IsSameSpec(key.Kind, spec, got.JSON, nil) || mask.Find(got.JSON) != mask.Find(spec) {
			t.Fatalf("%s %s comes back as %s %s", key, spec, gotKey, got.JSON)
		}
	}
}

const benchmarkSpec = `{"url":"wss://feed.example.com/ws/v%d?account=1234","subscribe":[{"op":"subscribe","args":["trades.BTC-USD","book"]}],` +
	`"filter":"data.type == \"trade\"","auth":{"type":"bearer","token":"hunter%[1]d"}}`

func BenchmarkExport(b *testing.B) {
	spec := fmt.Appendf(nil, benchmarkSpec, 1)
	b.ReportAllocs()
	for b.Loop() {
		if _, _, err := Export(cluster.Key{Kind: "websocket", ID: "a"}, spec); err != nil {
			b.Fatal(err)
		}
	}
}

func BenchmarkDifference(b *testing.B) {
	was, is := fmt.Appendf(nil, benchmarkSpec, 1), fmt.Appendf(nil, benchmarkSpec, 2)
	b.ReportAllocs()
	for b.Loop() {
		Difference("websocket", was, is)
	}
}
