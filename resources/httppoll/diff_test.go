package httppoll

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/state"
	"github.com/drm-cluster/drm/internal/testing/statetest"
	"github.com/drm-cluster/drm/internal/testing/wait"
	"github.com/drm-cluster/drm/resources/internal/sink"
)

const diffFields = `, "emit": "diff", "id": "data.id"`

// listOf returns the JSON list for entities that are written as in "a=1 b=2".
func listOf(entities string) string {
	var items []string
	for entity := range strings.FieldsSeq(entities) {
		id, value, _ := strings.Cut(entity, "=")
		items = append(items, fmt.Sprintf(`{"id": %q, "v": %s}`, id, value))
	}
	return "[" + strings.Join(items, ",") + "]"
}

// pagesOf returns a handler for pages that are written as in "a=1 b=2 | c=3". The page "!" fails.
func pagesOf(pages string) http.HandlerFunc {
	all := strings.Split(pages, "|")
	return func(w http.ResponseWriter, r *http.Request) {
		n, _ := strconv.Atoi(r.FormValue("n"))
		if n+1 < len(all) {
			w.Header().Set("Link", fmt.Sprintf("<?n=%d>; rel=next", n+1))
		}
		if strings.TrimSpace(all[n]) == "!" {
			w.WriteHeader(http.StatusInternalServerError)
			return
		}
		w.Header().Set("ETag", strconv.Quote(shortHash(all[n])))
		if r.Header.Get("If-None-Match") == w.Header().Get("ETag") {
			w.WriteHeader(http.StatusNotModified)
			return
		}
		fmt.Fprint(w, listOf(all[n]))
	}
}

// diffMessage is a message as a subscriber gets it.
type diffMessage struct {
	ID, Type, Subject string
	Data              json.RawMessage
}

// String returns the message as in "added a=1", "removed a" or "gap".
func (m diffMessage) String() string {
	var data struct{ V json.RawMessage }
	_ = json.Unmarshal(m.Data, &data)
	return strings.TrimRight(fmt.Sprintf("%s %s=%s", strings.TrimPrefix(m.Type, "drm.http_poll."), m.Subject, string(data.V)), " =")
}

func describeChanges(messages []diffMessage) string {
	texts := make([]string, len(messages))
	for i, m := range messages {
		texts[i] = m.String()
	}
	return strings.Join(texts, ", ")
}

// subscriber is an HTTP sink.
type subscriber struct {
	*server
	lock     sync.Mutex
	got      []diffMessage
	rejects  func(diffMessage) bool // nil accepts all
	accepted func()                 // if set, it is called instead of answering
}

func subscribe(t *testing.T) *subscriber {
	s := &subscriber{}
	s.server = serve(t, func(w http.ResponseWriter, r *http.Request) {
		var m diffMessage
		body, _ := io.ReadAll(r.Body)
		if err := json.Unmarshal(body, &m); err != nil {
			t.Errorf("%s: %v", body, err)
		}
		s.lock.Lock()
		rejected, accepted := s.rejects != nil && s.rejects(m), s.accepted
		if !rejected {
			s.got, s.accepted = append(s.got, m), nil
		}
		s.lock.Unlock()
		if rejected {
			w.WriteHeader(http.StatusBadRequest)
		} else if accepted != nil {
			accepted()
			<-r.Context().Done()
		}
	})
	return s
}

func (s *subscriber) field() string {
	return fmt.Sprintf(`, "sink": {"type": "http", "url": %q}`, s.URL)
}

func (s *subscriber) take() []diffMessage {
	s.lock.Lock()
	defer s.lock.Unlock()
	got := s.got
	s.got = nil
	return got
}

// takeChanges returns the messages of the stdout sink since the last call.
func (r *rig) takeChanges() (got []diffMessage) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for line := range strings.Lines(r.out.String()) {
		var m diffMessage
		if err := json.Unmarshal([]byte(line), &m); err != nil {
			r.t.Fatalf("%s: %v", line, err)
		}
		got = append(got, m)
	}
	r.out.Reset()
	return got
}

// loadState returns the stored state of a resource.
func (r *rig) loadState(id string) []state.Record {
	r.t.Helper()
	records, err := state.Load(r.t.Context(), r.store, cluster.Key{Kind: Kind, ID: id})
	if err != nil {
		r.t.Fatal(err)
	}
	return records
}

// diffPoll is a list, the messages that it gives, and a part of the reported problem. A list that begins with ^ is the
// first of a new run, and one that begins with $ is a body.
type diffPoll struct{ list, want, problem string }

const linkField = `, "pagination": {"type": "link"}`

var diffCases = map[string]struct {
	fields string
	polls  []diffPoll
}{
	"changes": {"", []diffPoll{
		{"a=1 b=1", "added a=1, added b=1", ""},
		{"a=1 b=1", "", ""},
		{"b=1 a=1", "", ""},
		{"a=2 c=1", "changed a=2, added c=1, removed b", ""},
		{"^a=2 c=1", "", ""},
		{"a=1 b=1 c=1", "changed a=1, added b=1", ""},
		{"^a=2 b=1", "changed a=2, removed c", ""},
	}},
	"formatting": {`, "hash_ignore": ["seen"]`, []diffPoll{
		{`$[{"id": 7, "v": 1, "seen": 1}]`, "added 7=1", ""}, {`$[{"seen":2,"v":1,"id":7}]`, "", ""}, {`$[{"id": 7, "v": 2, "seen": 2}]`, "changed 7=2", ""},
	}},
	"filter and transform": {`, "filter": "data.v > 0", "transform": "{v: id + string(data.v)}"`, []diffPoll{
		{"a=1 b=0 c=1", `added a="a1", added c="c1"`, ""}, {"a=0 b=1 c=1", `added b="b1", removed a`, ""}, {"a=-1 b=1 c=1", "", ""},
	}},
	"failed expression": {`, "filter": "data.v != 0 && 6 % data.v != 9", "transform": "{v: 6 % (data.v - 1)}"`, []diffPoll{
		{"a=5 b=1", "added a=2", `"b" waits`}, {"a=5 b=1", "", `"b" waits`}, {`a="x" b=6`, "added b=1", "evaluate filter"}, {"a=5 b=6", "", ""},
	}},
	"skip_existing": {`, "skip_existing": true` + linkField, []diffPoll{
		{"a=1 b=1 | c=1", "", ""}, {"^a=2 b=1 | c=1 d=1", "changed a=2, added d=1", ""}, {"a=2 c=1 d=1", "removed b", ""},
	}},
	"mass removal": {"", []diffPoll{
		{"a=1 b=1 c=1", "added a=1, added b=1, added c=1", ""},
		{"", "", "3 entities of this poll are no longer listed"},
		{"", "", "max_removal (0.5)"},
		{"a=2 d=1 e=1", "changed a=2, added d=1, added e=1", "of its 3 entities"},
		{"^a=2 d=1 e=1", "", "of its 3 entities"},
		{"a=2 b=1 c=1 d=1", "removed e", ""},
	}},
	"confirmed mass removal": {`, "max_removal": 1, "items": "data.list"`, []diffPoll{
		{`${"list": null}`, "", ""},
		{`${"list": [{"id": "a", "v": 1}]}`, "added a=1", ""},
		{`$`, "", "incomplete"},
		{`${"list": null}`, "", "incomplete"},
		{`${"error": "busy"}`, "", "read items"},
		{`${"list": [], "next": "/more"}`, "", "data.next of page 1 announces"},
		{`${"list": []}`, "removed a", ""},
	}},
	"ids": {"", []diffPoll{
		{"a=1 b=1 a=1 c=1", "added a=1, added b=1, added c=1", ""},
		{"a=1 b=1 a=2 c=1", "", `"a" is listed twice`},
		{"a=1 b=2 =1", "changed b=2", "item 3 of page 1"},
		{"a=1 b=2 " + strings.Repeat("x", maxKeyLen+1) + "=1", "", "1024 bytes"},
		{"a=1 b=2", "removed c", ""},
	}},
	"pages": {linkField, []diffPoll{
		{"a=1 b=1 | c=1 d=1 | e=1", "added a=1, added b=1, added c=1, added d=1, added e=1", ""},
		{"a=1 b=1 | d=1 e=1", "", ""},
		{"a=1 b=1 | c=1 d=1 | e=1", "", ""}, // c had moved up
		{"a=1 b=1 | d=1 e=1", "", ""},
		{"a=1 b=1 | d=1 e=1", "removed c", ""},
		{"a=2 b=1 | !", "changed a=2", "500"},
		{"a=2 b=1 | d=2 e=1", "changed d=2", ""},
		{"a=2 b=1 | d=2 e=1", "", ""},
		{"a=2 b=1 | b=1 e=1", "", "on two pages"},
		{"a=2 b=1 | b=1 e=1", "", "on two pages"},
	}},
	"max_pages": {`, "pagination": {"type": "link", "max_pages": 1}`, []diffPoll{
		{"a=1 b=1", "added a=1, added b=1", ""}, {"a=1 c=1 | b=1", "added c=1", "incomplete"}, {"a=1 c=1 | b=1", "", "max_pages"},
	}},
	"no pagination": {"", []diffPoll{{"a=1 b=1", "added a=1, added b=1", ""}, {"a=1 | b=1", "", "the Link header of page 1"}}},
	"csv": {`, "format": "csv", "hash_ignore": ["seen"]`, []diffPoll{
		{"$id,v,seen\na,1,1\nb,1,1\n", `added a="1", added b="1"`, ""},
		{"$id,v,seen\r\na,2,2\r\nb,1,2\r\n", `changed a="2"`, ""},
		{"$id,seen,v\r\na,2,2\r\nb,1,2\r\n", `changed b="2"`, ""},
	}},
	"xml": {`, "format": "xml", "items": "data.l.e"`, []diffPoll{
		{"$<l><e><id>a</id><v>1</v></e><e><id>b</id><v>1</v></e></l>", `added a="1", added b="1"`, ""}, {"$<l><e><id>a</id><v>1</v></e></l>", "removed b", ""},
	}},
}

func TestDiff(t *testing.T) {
	for name, c := range diffCases {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			rig, s, ids := newRig(t), serve(t, nil), map[string]bool{}
			var h *poller
			for i, p := range c.polls {
				list, isNewRun := strings.CutPrefix(p.list, "^")
				if isNewRun || i == 0 {
					h = rig.startPoller("a", s.spec(t, diffFields+c.fields))
				}
				s.setHandler(pagesOf(list))
				if body, isBody := strings.CutPrefix(list, "$"); isBody {
					s.setHandler(respondWith(body))
				}
				err := pollOnce(h)
				got, problem := rig.takeChanges(), rig.state("a").Err
				if describeChanges(got) != p.want || (problem == nil) != (p.problem == "") || !strings.Contains(fmt.Sprint(problem), p.problem) {
					t.Fatalf("poll %d of %.80s: got %q with the problem %v (%v); want %q with %q", i+1, p.list, describeChanges(got), problem, err, p.want, p.problem)
				}
				for _, m := range got {
					if ids[m.ID] {
						t.Errorf("poll %d: %s has the id %s of an earlier change", i+1, m, m.ID)
					}
					ids[m.ID] = true
					if want := `{"id":"` + m.Subject + `","removed":true}`; m.Type == sink.TypeRemoved && string(m.Data) != want {
						t.Errorf("a removal has the data %s, want %s", m.Data, want)
					}
				}
			}
		})
	}
}

// The holder dies when the sink has accepted a change, and has not said so. Whatever the list is by then, the subscriber
// ends with it.
func TestDiffAfterACrash(t *testing.T) {
	const before = "a=1 x=0"
	for _, c := range []struct {
		atCrash, after, want string
		keepsID              bool
	}{
		{"a=2 x=0", "a=2 x=0", "changed a=2", true},
		{"a=2 x=0", "a=1 x=0", "changed a=1", false},
		{"a=2 x=0", "x=0", "removed a", false},
		{"a=1 b=1 x=0", "a=1 b=1 x=0", "added b=1", true},
		{"a=1 b=1 x=0", "a=1 b=2 x=0", "added b=2", false},
		{"a=1 b=1 x=0", "a=1 x=0", "removed b", false},
		{"x=0", "x=0", "removed a", true},
		{"x=0", "a=1 x=0", "added a=1", false},
	} {
		t.Run(c.atCrash+" then "+c.after, func(t *testing.T) {
			t.Parallel()
			rig, s, sub := newRig(t), serve(t, pagesOf(before)), subscribe(t)
			spec := s.spec(t, diffFields+sub.field())
			ctx, crash := context.WithCancel(t.Context())
			defer crash()
			claim := rig.claim("a", spec)
			claim.Held = ctx
			h, err := rig.newPoller(ctx, claim)
			if err != nil || pollOnce(h) != nil || len(sub.take()) != 2 {
				t.Fatalf("the first poll has not delivered %s: %v", before, err)
			}
			sub.accepted = crash
			s.setHandler(pagesOf(c.atCrash))
			_ = pollOnce(h)
			inDoubt := sub.take()
			s.setHandler(pagesOf(c.after))
			h = rig.startPoller("a", spec)
			err = pollOnce(h)
			if got := sub.take(); describeChanges(got) != c.want || len(inDoubt) != 1 || (got[0].ID == inDoubt[0].ID) != c.keepsID {
				t.Errorf("after %q, got %q (%v); want %s, and the same id: %t", inDoubt, got, err, c.want, c.keepsID)
			}
			if err := pollOnce(rig.startPoller("a", spec)); len(sub.take()) > 0 || err != nil {
				t.Errorf("a further run has sent a message again, or failed: %v", err)
			}
		})
	}
}

// The stored ETag may be older than the entities, so a list that returns to it must not get a 304.
func TestDiffAfterAFailoverAsksForTheList(t *testing.T) {
	rig, s := newRig(t), serve(t, nil)
	spec := s.spec(t, diffFields)
	h := rig.startPoller("a", spec)
	for _, list := range []string{"a=1", "a=2"} {
		s.setHandler(pagesOf(list))
		_ = pollOnce(h)
	}
	rig.takeChanges()
	s.setHandler(pagesOf("a=1"))
	if err := pollOnce(rig.startPoller("a", spec)); describeChanges(rig.takeChanges()) != "changed a=1" {
		t.Errorf("the state that has returned was not delivered (%v)", err)
	}
}

// A sink that rejects a change gets later ones as probes, and may then accept the rejected one last.
func TestDiffEndsWithTheLastStateAfterRejections(t *testing.T) {
	t.Parallel()
	rig, s, sub := newRig(t), serve(t, pagesOf("a=1")), subscribe(t)
	isBroken := true
	sub.rejects = func(m diffMessage) bool {
		isBroken = isBroken && m.String() != "changed a=2"
		return isBroken
	}
	h := rig.startPoller("a", s.spec(t, diffFields+sub.field()))
	_ = pollOnce(h)
	s.setHandler(pagesOf("a=2"))
	_ = pollOnce(h)
	wait.Within(testTimeout, func() bool { return h.feed.IsSettled(h.feed.Position()) })
	_, _ = pollOnce(h), pollOnce(h)
	if got, want := describeChanges(sub.take()), "changed a=2, added a=1, changed a=2"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

// A list of more pages than one poll reads is still one list.
func TestDiffOfAPassOverSeveralPolls(t *testing.T) {
	t.Parallel()
	var pages []string
	for i := range pagesPerPoll + 5 {
		pages = append(pages, fmt.Sprintf("e%d=1", i))
	}
	rig, s := newRig(t), serve(t, pagesOf(strings.Join(pages, "|")))
	h := rig.startPoller("a", s.spec(t, diffFields+linkField))
	_, _ = pollOnce(h), pollOnce(h)
	if got := len(rig.takeChanges()); got != len(pages) {
		t.Fatalf("got %d messages, want %d", got, len(pages))
	}
	s.setHandler(pagesOf(strings.Join(pages[1:], "|")))
	for range 6 {
		_ = pollOnce(h)
	}
	if got := describeChanges(rig.takeChanges()); got != "removed e0" {
		t.Errorf("got %.200q, want removed e0", got)
	}
}

// The writes grow with the changes, and not with the list.
func TestDiffWritesOnlyWhatHasChanged(t *testing.T) {
	t.Parallel()
	entities := make([]string, 10_000)
	for i := range entities {
		entities[i] = fmt.Sprintf("device-%d=1", i)
	}
	rig, s := newRig(t), serve(t, nil)
	spec := s.spec(t, diffFields+`, "max_removal": 1`)
	h := rig.startPoller("a", spec)
	var seen int64
	poll := func() (messages, written int) {
		t.Helper()
		body, tag := listOf(strings.Join(entities, " ")), strconv.Quote(strconv.FormatUint(rand.Uint64(), 10))
		s.setHandler(func(w http.ResponseWriter, _ *http.Request) { w.Header().Set("ETag", tag); fmt.Fprint(w, body) })
		if err := pollOnce(h); err != nil {
			t.Fatal(err)
		}
		before := seen
		for _, r := range rig.loadState("a") {
			if seen = max(seen, r.Rev); r.Rev > before {
				written += len(r.Value)
			}
		}
		return len(rig.takeChanges()), written
	}
	if messages, _ := poll(); messages != len(entities) {
		t.Fatalf("got %d messages, want %d", messages, len(entities))
	}
	for _, run := range []string{"the same run", "the next run"} {
		if messages, written := poll(); messages+written > 0 {
			t.Errorf("an unchanged list in %s gives %d messages, and writes %d bytes; want none", run, messages, written)
		}
		h = rig.startPoller("a", spec)
	}
	entities[5000] = "device-5000=2"
	if messages, written := poll(); messages != 1 || written > 4<<10 {
		t.Errorf("one change gives %d messages, and rewrites %d bytes; want 1, and at most 4 KiB", messages, written)
	}
	entities = nil
	if messages, _ := poll(); messages != 10_000 || len(rig.loadState("a")) != 1 {
		t.Errorf("an empty list gives %d messages, and leaves %d keys; want 10000, and only the record", messages, len(rig.loadState("a")))
	}
}

// Beyond the limit, known entities still change and leave, and make room for others.
func TestDiffWithTooManyEntities(t *testing.T) {
	t.Parallel()
	list := func(from, to int) http.HandlerFunc {
		var numbers []string
		for i := from; i < to; i++ {
			numbers = append(numbers, strconv.Itoa(i))
		}
		return respondWith("[" + strings.Join(numbers, ",") + "]")
	}
	rig, s := newRig(t), serve(t, list(0, maxEntities+1))
	h := rig.startPoller("a", s.spec(t, `, "emit": "diff", "id": "data", "skip_existing": true`))
	_ = pollOnce(h)
	rig.expectState("a", control.StatePartial, "more than 100000 entities")
	s.setHandler(list(1, maxEntities+1))
	_, _ = pollOnce(h), pollOnce(h)
	if got, want := describeChanges(rig.takeChanges()), "removed 0, added 100000"; got != want || rig.state("a").Err != nil {
		t.Errorf("got %.200q with the problem %v, want %q", got, rig.state("a").Err, want)
	}
}

// Each run delivers exactly the difference, however the entities are spread over the stored keys.
func TestDiffOfRandomLists(t *testing.T) {
	t.Parallel()
	rig, s, random := newRig(t), serve(t, nil), rand.New(rand.NewPCG(5, 6))
	spec := s.spec(t, diffFields+`, "max_removal": 1`)
	h, last := rig.startPoller("a", spec), map[string]int{}
	for poll := range 40 {
		now := map[string]int{}
		var list, want, got []string
		for _, n := range random.Perm(300)[:random.IntN(300)] {
			key := fmt.Sprintf("%0*d", 1+n%50, n)
			now[key] = random.IntN(2)
			list = append(list, fmt.Sprintf("%s=%d", key, now[key]))
			if old, isKnown := last[key]; !isKnown {
				want = append(want, "added "+list[len(list)-1])
			} else if old != now[key] {
				want = append(want, "changed "+list[len(list)-1])
			}
			delete(last, key)
		}
		for key := range maps.Keys(last) {
			want = append(want, "removed "+key)
		}
		if last = now; random.IntN(3) == 0 {
			h = rig.startPoller("a", spec)
		}
		s.setHandler(pagesOf(strings.Join(list, " ")))
		err := pollOnce(h)
		for _, m := range rig.takeChanges() {
			got = append(got, m.String())
		}
		if slices.Sort(got); !slices.Equal(got, slices.Sorted(slices.Values(want))) {
			t.Fatalf("poll %d: got %d changes (%v), which are not the %d that differ", poll, len(got), err, len(want))
		}
	}
}

// A diff leaves even a small body unparsed, which must not limit what items can do with it.
func TestDiffOfComputedItems(t *testing.T) {
	t.Parallel()
	rig := newRig(t)
	for _, n := range []int{2, 3000} {
		members := make([]string, n)
		for i := range members {
			members[i] = fmt.Sprintf(`"%d": {"id": %[1]d, "parts": [{"id": %[1]d}]}`, i)
		}
		s := serve(t, respondWith("{"+strings.Join(members, ",")+"}"))
		for i, items := range []string{
			"values(data)", "map(toPairs(data), {{id: #[0], v: #[1]}})", "flatten(map(values(data), #.parts))", "map(keys(data), data[#])",
			"sortBy(values(data), #.id)", "filter(values(data), len(#.parts) > 0)",
		} {
			err := pollOnce(rig.startPoller(fmt.Sprint(n, "-", i), s.spec(t, diffFields+`, "items": `+strconv.Quote(items))))
			if got := len(rig.takeChanges()); got != n {
				t.Errorf("%s gives %d messages (%v), want %d", items, got, err, n)
			}
		}
	}
}

// A resource that is put again for another account starts anew, and says nothing of the first account's entities.
func TestDiffOfAnotherAccount(t *testing.T) {
	t.Parallel()
	rig, s := newRig(t), serve(t, nil)
	path := cluster.ResourcePath(cluster.Key{Kind: Kind, ID: "a"})
	x, y := strings.Repeat("x", maxKeyLen), strings.Repeat("y", maxKeyLen)
	for _, run := range []struct{ token, list, want string }{
		{"first", "a=1 " + x + "=1 " + y + "=1 b=1", "added a=1, added " + x + "=1, added " + y + "=1, added b=1"}, // two shards
		{"second", "a=1 c=1", "gap, added a=1, added c=1"}, {"", "a=1 c=1", ""},
	} {
		spec := s.spec(t, diffFields+`, "auth": {"type": "bearer", "token": "`+cmp.Or(run.token, "second")+`"}`)
		if run.token != "" {
			if _, err := rig.store.Commit(t.Context(), []cluster.Op{{Path: path, Delete: true}}); err != nil {
				t.Fatal(err)
			}
		}
		claim := rig.claim("a", spec)
		claim.SpecRev = statetest.Put(t, rig.store, path, spec)
		h, err := rig.newPoller(t.Context(), claim)
		if err != nil {
			t.Fatal(err)
		}
		s.setHandler(pagesOf(run.list))
		if err := pollOnce(h); describeChanges(rig.takeChanges()) != run.want || err != nil {
			t.Fatalf("the list %s has not given %q (%v)", run.list, run.want, err)
		}
	}
}

// Stored entities keep their meaning. They are read beside the state of a release that had no diff.
func TestDiffOpensStoredState(t *testing.T) {
	t.Parallel()
	rig, s := newRig(t), serve(t, pagesOf("a=1 b=1 c=1"))
	for name, value := range map[string]string{
		"poll":                  `{"at":"2026-01-01T00:00:00Z","spec":1,"asked":"0123456789abcdef","hashes":2}`,
		"seen/0000000000000001": "8 bytes 8 bytes ",
		"entities/00000000": `[{"key":"a","hash":"8011631127591109106"},` +
			`{"key":"b","hash":"2827028246552354226","unsettled":{"type":"drm.http_poll.changed","id":"7-1"}}]`,
	} {
		statetest.Put(t, rig.store, cluster.StatePath(cluster.Key{Kind: Kind, ID: "a"}, name), value)
	}
	err := pollOnce(rig.startPoller("a", s.spec(t, diffFields+`, "skip_existing": true`)))
	if got := rig.takeChanges(); describeChanges(got) != "changed b=1, added c=1" || got[0].ID != "b-7-1" {
		t.Errorf("got %q (%v), want b again with the id b-7-1, and c", got, err)
	}
}
