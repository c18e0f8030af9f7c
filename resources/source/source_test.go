package source

import (
	"errors"
	"fmt"
	"net/http"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/specs"
	"github.com/drm-cluster/drm/internal/state"
	"github.com/drm-cluster/drm/internal/testing/spectest"
	"github.com/drm-cluster/drm/resources/internal/kindenv"
	"github.com/drm-cluster/drm/resources/internal/polling"
)

const all = `, "max_removal": 1`

// Listed resources are created, updated and removed to match the list, across holders. Nothing is written while nothing
// changes.
func TestSourceFollowsTheList(t *testing.T) {
	rig := newRig(t)
	s := serve(t, list("a=1", "b=1"))
	spec := s.spec(t, all+`, "prefix": "p-"`)
	h := rig.startSource("s", spec)
	rig.put(socket("mine"), `{"url": "wss://x.example/0"}`)
	for i, step := range []struct{ list, want string }{
		{list("a=1", "b=1"), "mine=0 p-a=1 p-b=1"},
		{list("b=2", "c=1", "a=1"), "mine=0 p-a=1 p-b=2 p-c=1"},
		{list("c=1"), "mine=0 p-c=1"},
		{list(), "mine=0"},
		{list("a=3"), "mine=0 p-a=3"},
	} {
		s.setHandler(respondWith(step.list))
		h.pollOnce(t)
		rig.expect(fmt.Sprint("step ", i), step.want, "s", "")
		if i%2 == 0 {
			h = rig.startSource("s", spec)
		}
	}
	if got := fmt.Sprint(rig.count.Counts("drm_source_changes_total", "change")); got != "map[added:4 removed:3 updated:1]" {
		t.Errorf("counted %s", got)
	}
	before := rig.put("topics/x/y", "z")
	h.pollOnce(t)
	h.pollOnce(t)
	if after := rig.put("topics/x/y", "z"); after != before+1 {
		t.Errorf("%d writes though nothing had changed", after-before-1)
	}
	rig.put(socket("p-a"), "")
	h.pollOnce(t)
	rig.expect("deleted by hand", "mine=0", "s", "")
	h.reconciledAt = h.reconciledAt.Add(-time.Hour)
	h.pollOnce(t)
	rig.expect("an hour later", "mine=0 p-a=3", "s", "")
}

// A 304 or an identical body causes no further work.
func TestSourceSendsConditionalRequests(t *testing.T) {
	rig := newRig(t)
	s := serve(t, "")
	conditional := 0
	s.setHandler(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("ETag", `"1"`)
		if r.Header.Get("If-None-Match") != "" {
			conditional++
			w.WriteHeader(http.StatusNotModified)
			return
		}
		fmt.Fprint(w, list("a=1"))
	})
	h := rig.startSource("s", s.spec(t, ""))
	for range 3 {
		h.pollOnce(t)
	}
	h.reconciledAt = time.Time{}
	if conditional != 2 {
		t.Errorf("asked with an ETag %d times", conditional)
	}
	if h.pollOnce(t); conditional != 2 {
		t.Error("asked with an ETag though not all was done")
	}
	rig.expect("304", "a=1", "s", "")
}

// Foreign resources are left unchanged and reported: those that existed before, were edited since, or were put by
// another source with the same prefix. Once such a resource is deleted or restored, the source manages it again.
func TestSourceTouchesNothingElse(t *testing.T) {
	rig := newRig(t)
	s, other := serve(t, list("a=1", "b=1", "c=1")), serve(t, list("c=9", "d=9"))
	rig.put(socket("a"), `{"url": "wss://x.example/mine"}`)
	h, second := rig.startSource("s", s.spec(t, all)), rig.startSource("t", other.spec(t, all))
	h.pollOnce(t)
	second.pollOnce(t)
	rig.expect("there before", "a=mine b=1 c=1 d=9", "s", `"a": not owned by this source`)
	rig.expect("two sources", "a=mine b=1 c=1 d=9", "t", `"c": not owned by this source`)
	rig.put(socket("b"), `{"url": "wss://x.example/changed"}`)
	s.setHandler(respondWith(list("b=2", "c=2")))
	h.pollOnce(t)
	rig.expect("changed by hand", "a=mine b=changed c=2 d=9", "s", `"b": not owned`)
	s.setHandler(respondWith(list("c=2")))
	h.pollOnce(t)
	rig.expect("changed, and listed no more", "a=mine b=changed c=2 d=9", "s", "")
	s.setHandler(respondWith(list("b=2", "c=2")))
	h.pollOnce(t)
	rig.expect("listed again", "a=mine b=changed c=2 d=9", "s", `"b": not owned`)
	rig.put(socket("b"), `{"url":"wss://x.example/1"}`) // take over a resource that the source had put
	s.setHandler(respondWith(list("c=2", "b=2")))
	h.pollOnce(t)
	rig.expect("as it was long ago", "a=mine b=1 c=2 d=9", "s", `"b": not owned`)
	rig.put(socket("b"), "")
	s.setHandler(respondWith(list("b=3", "c=2")))
	h.pollOnce(t)
	rig.expect("gone", "a=mine b=3 c=2 d=9", "s", "")
	rig.put(socket("b"), `{"url":"wss://x.example/3"}`) // as drm retry does
	s.setHandler(respondWith(list("c=2", "b=4")))
	h.pollOnce(t)
	rig.expect("put again as it was", "a=mine b=4 c=2 d=9", "s", "")
	other.setHandler(respondWith(list("d=8")))
	second.pollOnce(t)
	s.setHandler(respondWith(list()))
	h.pollOnce(t)
	rig.expect("all gone", "a=mine d=8", "s", "")
}

// A removal above max_removal is refused and reported, and other changes are applied.
func TestSourceRefusesMassRemoval(t *testing.T) {
	rig := newRig(t)
	s := serve(t, list("a=1", "b=1", "c=1", "d=1"))
	h := rig.startSource("s", s.spec(t, ""))
	h.pollOnce(t)
	for i := range 20 {
		rig.put(socket(fmt.Sprint("mine", i+10)), `{"url": "wss://x.example/0"}`)
	}
	mine := strings.TrimPrefix(rig.listResources(), "a=1 b=1 c=1 d=1")
	for _, step := range []struct{ list, want, wantText string }{
		{list(), "a=1 b=1 c=1 d=1", "4 resources of this source are no longer listed"},
		{list("e=1", "a=2"), "a=2 b=1 c=1 d=1 e=1", "3 resources"},
		{list("e=1", "a=2", "b=1"), "a=2 b=1 e=1", ""},
		{list("e=1"), "a=2 b=1 e=1", "exceeds max_removal (0.5) of its 3 resources"},
	} {
		s.setHandler(respondWith(step.list))
		h.pollOnce(t)
		rig.expect(step.list, step.want+mine, "s", step.wantText)
	}
	h = rig.startSource("s", s.spec(t, all))
	h.pollOnce(t)
	rig.expect("told to", "e=1"+mine, "s", "")
	h = rig.startSource("s", s.spec(t, all+`, "prefix": "new-"`))
	h.pollOnce(t)
	rig.expect("another prefix", strings.TrimSpace(mine)+" new-e=1", "s", "")
}

// A refused removal stays refused, for this holder and the next, even if resources added since make it a smaller
// fraction. Raising max_removal lets it through.
func TestRefusedStaysRefused(t *testing.T) {
	rig := newRig(t)
	s := serve(t, list("a=1", "b=1", "c=1", "d=1"))
	h := rig.startSource("s", s.spec(t, ""))
	h.pollOnce(t)
	s.setHandler(respondWith(list("e=1", "f=1", "g=1", "h=1")))
	h.pollOnce(t)
	const want, says4 = "a=1 b=1 c=1 d=1 e=1 f=1 g=1 h=1", "of its 4 resources"
	rig.expect("another list", want, "s", says4)
	h.reconciledAt = h.reconciledAt.Add(-time.Hour)
	h.pollOnce(t)
	rig.expect("an hour later", want, "s", says4)
	rig.startSource("s", s.spec(t, "")).pollOnce(t)
	rig.expect("another holder", want, "s", says4)
	s.setHandler(respondWith(list("i=1")))
	rig.startSource("s", s.spec(t, all)).pollOnce(t)
	rig.expect("told to", "i=1", "s", "")
	s.setHandler(respondWith(list("i=1", "j=1")))
	h = rig.startSource("s", s.spec(t, ""))
	h.pollOnce(t)
	s.setHandler(respondWith(list("i=1")))
	h.pollOnce(t)
	rig.expect("and then as before", "i=1", "s", "")
}

// An invalid list changes nothing, and an invalid entry affects only itself.
func TestBadLists(t *testing.T) {
	rig := newRig(t)
	s := serve(t, list("a=1", "b=1"))
	h := rig.startSource("s", s.spec(t, all))
	h.pollOnce(t)
	for answer, problem := range map[string]string{
		list("a=2")[:20]:                   "unexpected end of JSON",
		list("a=2") + "x":                  "invalid character",
		`[]`:                               "the body is not an object",
		`{}`:                               "no member data",
		`{"data": null}`:                   "no member data",
		`{"data": {}}`:                     "the member data is not a list",
		``:                                 "unexpected end of JSON",
		"{\"data\": [{\"id\": \"\xff\"}]}": "not valid UTF-8",
		"HTTP/1.1 200 OK\r\nContent-Length: 99\r\n\r\n" + `{"data": []}`: "unexpected EOF",
	} {
		s.setHandler(func(w http.ResponseWriter, _ *http.Request) {
			if strings.HasPrefix(answer, "HTTP") {
				conn, _, err := w.(http.Hijacker).Hijack()
				if err == nil {
					fmt.Fprint(conn, answer)
					_ = conn.Close()
				}
				return
			}
			fmt.Fprint(w, answer)
		})
		h.pollOnce(t)
		rig.expect(answer, "a=1 b=1", "s", problem)
	}
	for entry, problem := range map[string]string{
		`{"id": "x/y", "url": "wss://x.example/1"}`: `"entry 3": read id "x/y"`,
		`{"url": "wss://x.example/1"}`:              `"entry 3": the entry has no id`,
		`{"id": 1.5, "url": "wss://x.example/1"}`:   `"entry 3": the entry has no id`,
		`7`: `"entry 3": the entry is not an object`,
		`{"id": "x", "urll": "wss://x.example/1"}`:                           `"x": read spec: line 1, column 2: urll is not a known field`,
		`{"id": "b", "url": "wss://x.example/2"}`:                            `"b": the id is listed twice`,
		`{"id": "x", "url": "` + strings.Repeat("u", control.MaxSpec) + `"}`: `"x": the spec is too large`,
	} {
		s.setHandler(respondWith(`{"data": [{"id": "a", "url": "wss://x.example/1"}, {"id": "b", "url": "wss://x.example/1"}, ` + entry + `]}`))
		h.pollOnce(t)
		rig.expect(entry[:min(len(entry), 60)], "a=1 b=1", "s", problem)
	}
	s.setHandler(respondWith(list("a=2", "b=1", "b=1", "c=1")))
	h.pollOnce(t)
	rig.expect("the same twice", "a=2 b=1 c=1", "s", "")
}

// Other formats: JSON Lines, and any JSON through expressions.
func TestListFormats(t *testing.T) {
	rig := newRig(t)
	s := serve(t, `{"id": 7, "url": "wss://x.example/1"}{"id": 12345678901234567891, "url": "wss://x.example/3"}`+"\n"+`{"id":"b","url":"wss://x.example/2"}`+"\n\n")
	h := rig.startSource("s", s.spec(t, all+`, "format": "jsonl"`))
	h.pollOnce(t)
	rig.expect("lines", "12345678901234567891=3 7=1 b=2", "s", "")
	s.setHandler(respondWith(`{"id": "b", "url": "wss://x.example/2"}` + "\n" + `{"id": "c", `))
	h.pollOnce(t)
	rig.expect("a line cut off", "12345678901234567891=3 7=1 b=2", "s", "value 2")
	s.setHandler(respondWith(`["x", "y"]`))
	h = rig.startSource("s", s.spec(t, all+`, "prefix": "e-", "items": "data", "id": "data", "spec": "{\"url\": \"wss://x.example/\" + id}"`))
	h.pollOnce(t)
	rig.expect("expressions", "e-x=e-x e-y=e-y", "s", "")
	s.setHandler(respondWith(`{}`))
	h.pollOnce(t)
	rig.expect("no list", "e-x=e-x e-y=e-y", "s", "the result is not a list")
	s.setHandler(respondWith(`"x,y"`))
	h = rig.startSource("s", s.spec(t, all+`, "prefix": "e-", "items": "split(data, \",\")", "id": "data", "spec": "{\"url\": \"wss://x.example/\" + id}"`))
	h.pollOnce(t)
	rig.expect("a list of texts", "e-x=e-x e-y=e-y", "s", "")
}

// A replaced holder changes nothing. A long outage of the server leaves all resources in place.
func TestSourceIsFenced(t *testing.T) {
	rig := newRig(t)
	s := serve(t, list("a=1"))
	old := rig.startSource("s", s.spec(t, all))
	old.pollOnce(t)
	for range 3 {
		s.setHandler(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusBadGateway) })
		old.pollOnce(t)
		rig.expect("down", "a=1", "s", "502")
	}
	rig.startSource("s", s.spec(t, all)).pollOnce(t)
	s.setHandler(respondWith(list("a=2", "b=1")))
	if err := old.loop.Poll(old.poll); !errors.Is(err, state.ErrFenced) {
		t.Errorf("%v", err)
	}
	rig.expect("fenced", "a=1", "s", "502")
}

// Invalid specs are rejected with an explanation.
func TestSpecErrors(t *testing.T) {
	r := newRunner(kindenv.Offline(), "webhook", "websocket")
	for fields, wantText := range map[string]string{
		`"prefix": "x"`:                                           "kind is missing",
		`"kind": "source"`:                                        "can't list sources",
		`"kind": "webscoket"`:                                     "the known kinds are webhook, websocket",
		`"kind": "websocket", "prefix": "a/"`:                     "prefix is not valid in an id",
		`"kind": "websocket", "max_removal": 1.5`:                 "from 0 to 1",
		`"kind": "websocket", "format": "jsonl", "items": "data"`: "each line is an entry",
		`"kind": "websocket", "id": "id"`:                         "unknown name id",
		`"kind": "websocket", "interval": "1ms"`:                  "interval",
		`"kind": "websocket", "url": "http://x.example/"`:         "given twice",
	} {
		err := r.Check([]byte(`{"url": "https://api.example.com/", ` + fields + `}`))
		var invalid *specs.Error
		if !errors.As(err, &invalid) || !strings.Contains(err.Error(), wantText) {
			t.Errorf("%s: %v; want %s", fields, err, wantText)
		}
	}
}

// Of half a million invalid entries, only the first few and their number are kept.
func TestAListOfSomethingElse(t *testing.T) {
	const many = 500_000
	body := []byte(`{"data":[0` + strings.Repeat(",0", many-1) + `]}`)
	held := func() uint64 {
		var m runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&m)
		return m.HeapAlloc
	}
	before := held()
	p, err := new(spec).parsePage(&polling.Response{Body: body}, 1)
	if err != nil {
		t.Fatal(err)
	}
	w := new(desiredSet)
	w.addPage(new(spec), p.env.Items)
	if len(w.invalidIDs) != maxInvalidIDs || w.moreInvalidIDs != many-maxInvalidIDs || !w.HasMissingID {
		t.Fatalf("read as %d and %d more", len(w.invalidIDs), w.moreInvalidIDs)
	}
	if after := held(); after > before+1<<20 {
		t.Errorf("%d bytes are kept of it", after-before)
	}
	runtime.KeepAlive(w)
	runtime.KeepAlive(body)
}

// The limit of all pages also holds within one, of which the expression "spec" can make gigabytes.
func TestEntriesOfOnePageAreLimited(t *testing.T) {
	s, err := newRunner(kindenv.Offline(), "websocket").readSpec([]byte(
		`{"url": "https://a.example/", "kind": "websocket", "items": "1..200", "id": "data", "spec": "{url: repeat('a', 900000)}"}`))
	if err != nil {
		t.Fatal(err)
	}
	p, err := s.parsePage(&polling.Response{Body: []byte("{}")}, 1)
	if err != nil {
		t.Fatal(err)
	}
	d := desiredSet{specs: map[cluster.Key]desiredSpec{}, size: 99 << 20}
	if d.addPage(s, p.env.Items) || d.entries != 2 {
		t.Errorf("got %d entries; want an incomplete page after the 2 that fill 100 MiB", d.entries)
	}
}

// The defaults with which the reference is compared are the real ones. The page of http_poll has the states.
func TestDocsShowTheDefaults(t *testing.T) {
	spectest.CheckDefaults(t, spectest.Read(t, Kind), newRunner(kindenv.Offline(), "websocket").readSpec,
		`{"url": "https://devices.example.com/sockets", "kind": "websocket", "tls": {"min_version": "1.2"}, "weight": 1}`)
	spectest.CheckStates(t, control.StateReady, control.StatePartial, control.StateBehind, control.StateThrottled, control.StateAuthFailed, control.StateBackingOff)
}
