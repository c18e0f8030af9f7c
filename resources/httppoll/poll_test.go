package httppoll

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/timeouts"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/metrics"
	"github.com/drm-cluster/drm/resources/internal/lazy"
)

const byID = `, "emit": "items", "items": "data.list", "id": "data.id"`

// itemCases are sequences of lists that a server returns, with the expected output.
var itemCases = map[string]struct {
	fields   string
	answers  []string
	want     []string
	state    string
	wantText string
}{
	"by id": {
		byID,
		[]string{`{"list": [{"id": 1}, {"id": "b"}]}`, `{"list": [{"id": "b", "more": 1}, {"id": 3}]}`, `{"list": []}`},
		[]string{`1={"id":1}|b={"id":"b"}`, `3={"id":3}`, ``},
		control.StateReady, "",
	},
	"ids above 2^63, and none": {
		byID,
		[]string{`{"list": [{"id": 12345678901234567890}, {"id": 12345678901234567891}, {"n": 9223372036854775809}, {"n": 9223372036854775808}]}`},
		[]string{`12345678901234567890={"id":12345678901234567890}|12345678901234567891={"id":12345678901234567891}|` +
			`ca1884fe5971df1caa8524e16a763dc6={"n":9223372036854775809}|55182d699cf108822ffa0002d7db122b={"n":9223372036854775808}`},
		control.StateReady, "",
	},
	"twice in one list": {byID, []string{`{"list": [{"id": 1}, {"id": 1}]}`}, []string{`1={"id":1}`}, control.StateReady, ""},
	"no id, so by content": {
		byID,
		[]string{`{"list": [{"a": 1}, {"id": null, "a": 1}, {"a": 1}]}`, `{"list": [{"a": 1}]}`},
		[]string{`*={"a":1}|*={"id":null,"a":1}|*={"a":1}`, ``},
		control.StateReady, "check the spelling",
	},
	"the body is the list": {`, "emit": "items"`, []string{`["x", 9007199254740993]`, `["x"]`}, []string{`*="x"|*=9007199254740993`, ``}, control.StateReady, ""},
	"ignored fields are no change": {
		`, "emit": "items", "hash_ignore": ["at", "in.*.at"]`,
		[]string{`[{"n": 1, "at": 1, "in": [{"at": 1}]}]`, `[{"n": 1, "at": 2, "in": [{"at": 2}]}, {"n": 2, "at": 2}]`},
		[]string{`*={"n":1,"at":1,"in":[{"at":1}]}`, `*={"n":2,"at":2}`},
		control.StateReady, "",
	},
	"filtered and transformed": {
		byID + `, "filter": "data.n > 1", "transform": "{\"got\": data.n, \"id\": id}"`,
		[]string{`{"list": [{"id": 1, "n": 1}, {"id": 2, "n": 2}]}`},
		[]string{`2={"got":2,"id":"2"}`},
		control.StateReady, "",
	},
	"text out of a number": {byID + `, "transform": "string(data.id)"`, []string{`{"list": [{"id": 1}]}`}, []string{`1="1"`}, control.StateReady, ""},
	"one unfit among others": {
		byID + `, "filter": "data.n > 1"`,
		[]string{`{"list": [{"id": 1, "n": 2}, {"id": 2}, {"id": 3, "n": 3}]}`, `{"list": [{"id": 2}]}`},
		[]string{`1={"id":1,"n":2}|gap|3={"id":3,"n":3}`, ``},
		control.StatePartial, `"2" was dropped: evaluate filter`,
	},
	"more than dedupe.max": {
		byID + `, "dedupe": {"max": 2}`,
		[]string{`{"list": [{"id": 1}, {"id": 2}, {"id": 3}]}`, `{"list": [{"id": 1}, {"id": 2}, {"id": 3}]}`},
		[]string{`1={"id":1}|2={"id":2}|3={"id":3}`, ``},
		control.StateReady, "",
	},
	"null for an empty list": {byID, []string{`{"list": null}`, `{"list": [{"id": 1}]}`}, []string{``, `1={"id":1}`}, control.StateReady, ""},
	"null alone":             {`, "emit": "items"`, []string{`null`}, []string{``}, control.StateReady, ""},
	"a list of texts": {
		`, "emit": "items", "items": "split(data, \",\")", "id": "data"`, []string{`"a,b"`, `"b,c"`}, []string{`a="a"|b="b"`, `c="c"`}, control.StateReady, "",
	},
	"a list of pairs": {
		`, "emit": "items", "items": "toPairs(data)", "id": "data[0]"`, []string{`{"a": {"n": 1}}`}, []string{`a=["a",{"n":1}]`}, control.StateReady, "",
	},
	"a byte order mark": {byID, []string{"\xef\xbb\xbf" + `{"list": [{"id": 1}]}`}, []string{`1={"id":1}`}, control.StateReady, ""},
	"an empty body":     {byID, []string{""}, []string{""}, control.StateReady, ""},
	"a single item":     {byID, []string{`{"list": {"id": 1}}`}, []string{`1={"id":1}`}, control.StateReady, ""},
	"no list":           {`, "emit": "items"`, []string{`{"id": 1}`}, []string{""}, control.StateBackingOff, "found an object; expected a list"},
	"a shared id": {
		byID,
		[]string{`{"list": [{"id": 1, "n": 2}, {"id": 1, "n": 1}, {"n": 1, "id": 1}]}`, `{"list": [{"id": 1, "n": 2}]}`, `{"list": [{"id": 1, "n": 3}]}`},
		[]string{`*={"id":1,"n":2}|*={"id":1,"n":1}`, ``, `*={"id":1,"n":3}`},
		control.StateReady, `different items have the id "1"`,
	},
	"no list at all":  {byID, []string{`{"other": 1}`}, []string{""}, control.StateBackingOff, "found null"},
	"no JSON":         {byID, []string{`<html>`}, []string{""}, control.StateBackingOff, "read JSON"},
	"half of it":      {byID, []string{`{"list": [{"id": 1}`}, []string{""}, control.StateBackingOff, "read JSON: unexpected"},
	"another charset": {byID, []string{"{\"list\": [{\"id\": \"gr\xfcn\"}]}"}, []string{""}, control.StateBackingOff, "set charset"},
}

// Each item is delivered once, identified by its id or its content, regardless of the other items and their order. A
// body that is not a list delivers nothing and is reported.
func TestItems(t *testing.T) {
	t.Run("small", func(t *testing.T) { testItems(t, "") })
	t.Run("large", func(t *testing.T) { testItems(t, strings.Repeat(" ", lazy.MinSize)) })
}

// testItems plays itemCases with padding after each body.
func testItems(t *testing.T, padding string) {
	rig := newRig(t)
	for name, test := range itemCases {
		id := strings.NewReplacer(" ", "-", ",", "").Replace(name)
		s := serve(t, nil)
		h := rig.startPoller(id, s.spec(t, test.fields))
		for i, answer := range test.answers {
			s.setHandler(respondWith(answer + padding))
			if err := pollOnce(h); err != nil {
				t.Fatalf("%s: %v", name, err)
			}
			got := shortenGaps(rig.takeOutput())
			for n := range got {
				if strings.Contains(test.want[i], "*=") { // the id is a hash
					_, data, _ := strings.Cut(got[n], "=")
					got[n] = "*=" + data
				}
			}
			if all := strings.Join(got, "|"); all != test.want[i] {
				t.Errorf("%s: poll %d brought %s; want %s", name, i, all, test.want[i])
			}
		}
		rig.expectState(id, test.state, test.wantText)
	}
	if rig.count.Dropped()[metrics.DropExpression] != 1 {
		t.Errorf("%v", rig.count.Dropped())
	}
}

// A body is delivered when it differs from the previous one. A changing or missing ETag and ignored members make no
// difference. A return to an earlier body is a new change.
func TestChanged(t *testing.T) {
	rig := newRig(t)
	s := serve(t, nil)
	n := 0
	tagged := func(text string) http.HandlerFunc {
		return func(w http.ResponseWriter, _ *http.Request) {
			n++
			w.Header().Set("ETag", fmt.Sprintf(`W/"%d"`, n))
			fmt.Fprint(w, text)
		}
	}
	h := rig.startPoller("a", s.spec(t, ""))
	var ids []string
	for _, step := range []struct {
		answer http.HandlerFunc
		want   string
	}{
		{tagged("one"), "one"},
		{tagged("one"), ""},
		{respondWith("one"), ""},
		{status(304), ""},
		{tagged("two"), "two"},
		{status(502), ""},
		{tagged("one"), "one"},
		{respondWith("\xff\x00"), "/wA="},
		{respondWith(""), ""},
	} {
		s.setHandler(step.answer)
		if err := pollOnce(h); err != nil {
			t.Fatal(err)
		}
		got := ""
		for _, line := range rig.takeOutput() {
			id, data, _ := strings.Cut(line, "=")
			ids, got = append(ids, id), strings.Trim(data, `"`)
		}
		if got != step.want {
			t.Errorf("it brought %s; want %s", got, step.want)
		}
	}
	if fmt.Sprint(ids) != fmt.Sprint(distinct(ids)) || len(ids) < 4 {
		t.Errorf("ids %v", ids)
	}
	h = rig.startPoller("b", s.spec(t, `, "hash_ignore": ["at"], "transform": "data.n"`))
	s.setHandler(respondWith(`{"n": 1, "at": 1}`))
	for _, want := range []int{1, 0} {
		if err := pollOnce(h); err != nil {
			t.Fatal(err)
		}
		if got := rig.takeOutput(); len(got) != want {
			t.Errorf("%v", got)
		}
		s.setHandler(respondWith(`{"at": 2, "n": 1}`))
	}
	h = rig.startPoller("c", s.spec(t, `, "emit": "always"`))
	for range 2 {
		if err := pollOnce(h); err != nil {
			t.Fatal(err)
		}
		if got := rig.takeOutput(); len(got) != 1 {
			t.Errorf("%v", got)
		}
	}
}

// A body whose cursor cannot be extracted is also delivered once, and is requested again with the old cursor.
func TestChangedWithoutCursor(t *testing.T) {
	rig := newRig(t)
	s := serve(t, nil)
	h := rig.startPoller("a", s.spec(t, `, "cursor": {"param": "since", "extract": "data.at"}`))
	for i, want := range []string{"1-", "", "2-", "3-"} { // the prefix of the id
		s.setHandler(respondWith([]string{`{"at":{}}`, `{"at":{}}`, `{"at":[]}`, `{"at":"` + strings.Repeat("x", 2<<20) + `"}`}[i]))
		if err := pollOnce(h); err != nil {
			t.Fatal(err)
		}
		if got := strings.Join(rig.takeOutput(), "|"); !strings.HasPrefix(got, want) || (got == "") != (want == "") {
			t.Errorf("poll %d brought %s", i, got)
		}
		rig.expectState("a", control.StateBackingOff, "evaluate cursor.extract")
	}
}

// A repeated body is not parsed again, which would allocate memory for each of its values.
func TestRepeatedBodyIsNotParsed(t *testing.T) {
	const values = 100_000
	rig := newRig(t)
	s := serve(t, respondWith("["+strings.Repeat(`"ab",`, values)+"0]"))
	h := rig.startPoller("a", s.spec(t, `, "transform": "len(data)"`))
	allocations := testing.AllocsPerRun(1, func() {
		if err := pollOnce(h); err != nil {
			t.Fatal(err)
		}
	})
	if got := rig.takeOutput(); len(got) != 1 || allocations >= values {
		t.Errorf("two polls brought %v, the second with %.0f allocations; want one message, and fewer than %d", got, allocations, values)
	}
}

// A repeated body still counts if other headers give it another meaning, and a warning about it stays.
func TestRepeatedBodyWithOtherHeaders(t *testing.T) {
	rig := newRig(t)
	for id, test := range map[string]struct {
		fields, header, value string
		messages              int
		state, reason         string
	}{
		"charset": {``, "Content-Type", "application/json; charset=koi8-r", 2, "ready", ""},
		"error":   {`, "error": "headers.problem"`, "Problem", "stale", 1, control.StateBackingOff, "stale"},
	} {
		s := serve(t, nil)
		h := rig.startPoller(id, s.spec(t, test.fields))
		for _, header := range []string{"Unused", test.header} {
			s.setHandler(func(w http.ResponseWriter, _ *http.Request) {
				w.Header().Set("Content-Type", "application/json; charset=iso-8859-1")
				w.Header().Set(header, test.value)
				fmt.Fprint(w, "\"\xe4\"")
			})
			if err := pollOnce(h); err != nil {
				t.Fatal(err)
			}
		}
		if got := rig.takeOutput(); len(got) != test.messages {
			t.Errorf("%s: the sink got %v, want %d messages", id, got, test.messages)
		}
		rig.expectState(id, test.state, test.reason)
	}
	h := rig.startPoller("text", serve(t, respondWith("text")).spec(t, `, "hash_ignore": ["at"]`))
	for range 2 {
		if err := pollOnce(h); err != nil {
			t.Fatal(err)
		}
		rig.expectState("text", "partial", "hash_ignore has no effect")
	}
}

func distinct(ids []string) []string {
	var list []string
	seen := map[string]bool{}
	for _, id := range ids {
		if !seen[id] {
			list = append(list, id)
		}
		seen[id] = true
	}
	return list
}

// A resource that moves during the delivery of a list records what the sink has accepted, and the next holder continues
// from there. At most the request in flight is repeated, and nothing is lost. That request outlasts the grace.
func TestMoveDuringAList(t *testing.T) {
	t.Cleanup(timeouts.Unstretch(timeouts.SinkFlush))
	rig := newRig(t)
	var items []string
	for i := range 50 {
		items = append(items, fmt.Sprintf(`{"id":%d}`, i))
	}
	source := serve(t, respondWith(`{"l": [`+strings.Join(items, ",")+`], "at": 7}`))
	ctx, move := context.WithCancelCause(t.Context())
	var taken []string
	receiver := serve(t, func(_ http.ResponseWriter, r *http.Request) {
		_, id, _ := strings.Cut(r.Header.Get("Webhook-Id"), "-") // the id starts with the resource
		if taken = append(taken, id); len(taken) == 40 {
			_, _ = io.ReadAll(r.Body)
			move(cluster.ErrMoving)
			<-r.Context().Done()
		}
	})
	spec := source.spec(t, fmt.Sprintf(`, "emit": "items", "items": "data.l", "id": "data.id", "cursor": {"param": "since", "extract": "data.at"},
		"sink": {"type": "http", "url": %q}`, receiver.URL))
	h, err := rig.newPoller(ctx, rig.claim("a", spec))
	if err != nil {
		t.Fatal(err)
	}
	if err := pollOnce(h); err == nil {
		t.Fatal("the first run has not ended")
	}
	if err := pollOnce(rig.startPoller("a", spec)); err != nil {
		t.Fatal(err)
	}
	if sent := len(taken); sent > 51 || len(distinct(taken)) != 50 {
		t.Errorf("50 items were sent %d times: %s", sent, taken)
	}
	if asked := source.queries(); !slices.Equal(asked, []string{"/l", "/l"}) {
		t.Errorf("asked for %s", asked)
	}
}

// An item that the filter rejects, or on which an expression fails, is not remembered. It is evaluated each time it is
// listed, and delivered once a change of the item or the spec lets it pass.
func TestFilteredItemsAreReevaluated(t *testing.T) {
	rig := newRig(t)
	s := serve(t, nil)
	spec := s.spec(t, `, "emit": "items", "id": "data.id", "filter": "not data.draft", "transform": "data.files[0]"`)
	h := rig.startPoller("a", spec)
	for i, step := range []struct{ answer, want, wantText string }{
		{`[{"id": 7, "draft": true}]`, "", ""},
		{`[{"id": 7, "draft": false, "files": []}]`, "gap", `"7" was dropped: evaluate transform`},
		{`[{"id": 7, "draft": false, "files": ["x"]}, {"id": 8, "draft": true, "files": ["y"]}]`, `7="x"`, "lost a message"},
		{`[{"id": 7, "draft": false, "files": ["z"]}, {"id": 8, "draft": true, "files": ["y"]}]`, "", "lost a message"},
	} {
		s.setHandler(respondWith(step.answer))
		if err := pollOnce(h); err != nil {
			t.Fatal(err)
		}
		if got := strings.Join(shortenGaps(rig.takeOutput()), " "); got != step.want {
			t.Errorf("step %d brought %s; want %s", i, got, step.want)
		}
		rig.expectState("a", map[bool]string{true: control.StatePartial, false: control.StateReady}[step.want == "gap"], step.wantText)
	}
	if err := pollOnce(rig.startPoller("a", strings.Replace(spec, "not data.draft", "true", 1))); err != nil {
		t.Fatal(err)
	}
	if got := strings.Join(rig.takeOutput(), " "); got != `8="y"` {
		t.Errorf("without the filter came %s", got)
	}
}
