package httppoll

import (
	"compress/gzip"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/drm-cluster/drm/resources"
	"github.com/drm-cluster/drm/resources/pull"
	"github.com/drm-cluster/drm/state"
)

// pagedList serves the numbers from deleted+1 to last, two a page, by page number, token or link.
type pagedList struct {
	sync.Mutex
	newestFirst   bool
	deleted, last int
	generation    int // tokens of another one have expired
	failingPage   int
}

func (l *pagedList) set(field *int, value int) {
	l.Lock()
	defer l.Unlock()
	*field = value
}

func (l *pagedList) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	l.Lock()
	defer l.Unlock()
	q := r.URL.Query()
	since, _ := strconv.Atoi(q.Get("since"))
	number, generation := 1, l.generation
	_, _ = fmt.Sscanf(q.Get("p"), "%d-%d", &number, &generation)
	if generation != l.generation {
		w.WriteHeader(http.StatusGone)
		return
	}
	if number == l.failingPage {
		w.WriteHeader(http.StatusServiceUnavailable)
		return
	}
	all := listNumbers(max(since, l.deleted)+1, l.last)
	if l.newestFirst {
		slices.Reverse(all)
	}
	body := map[string]any{"list": all[min(2*number-2, len(all)):min(2*number, len(all))]}
	if 2*number < len(all) {
		body["next"] = fmt.Sprintf("%d-%d-s3cret", number+1, generation)
		w.Header().Set("Link", fmt.Sprintf("</l?since=%d&p=%s>; rel=next", since, body["next"]))
	}
	_ = json.NewEncoder(w).Encode(body)
}

func (l *pagedList) fields(pagination string) string {
	extract := "last(items)"
	if l.newestFirst {
		extract = "page == 1 ? first(items) : cursor"
	}
	return fmt.Sprintf(`, "emit": "items", "items": "data.list", "id": "data", "query": {"since": "${cursor}"},
		"cursor": {"extract": %q, "invalid_when": "status == 410"}, "pagination": {"max_pages": 3, %s}`, extract, pagination)
}

var paginations = []string{`"type": "page", "param": "p"`, `"type": "cursor", "param": "p", "next": "data.next"`, `"type": "link"`}

func listNumbers(first, last int) []int {
	all := []int{}
	for n := first; n <= last; n++ {
		all = append(all, n)
	}
	return all
}

// pollData polls once, and returns the data of the messages.
func (r *rig) pollData(h *heldPoll) (data []string) {
	r.t.Helper()
	if err := once(h); err != nil {
		r.t.Fatal(err)
	}
	for _, line := range r.got() {
		_, value, _ := strings.Cut(line, "=")
		data = append(data, value)
	}
	return data
}

func (r *rig) expectPoll(h *heldPoll, want string) {
	r.t.Helper()
	if got := strings.Join(r.pollData(h), " "); got != want {
		r.t.Errorf("%s: delivered %s; want %s (%v)", h.claim.Key.ID, got, want, r.state(h.claim.Key.ID).Err)
	}
}

func expectNumbers(t *testing.T, name string, got []string, first, last int) {
	t.Helper()
	want := strings.Fields(strings.Trim(fmt.Sprint(listNumbers(first, last)), "[]"))
	if slices.Sort(want); !slices.Equal(slices.Sorted(slices.Values(got)), want) {
		t.Errorf("%s: delivered %v; want %d to %d", name, got, first, last)
	}
}

// Later polls read the pages beyond max_pages, whatever happens between them.
func TestPagesBeyondTheLimit(t *testing.T) {
	rig := newRig(t)
	for i := range 2 * len(paginations) {
		for _, event := range []string{"none", "move", "expiry", "growth", "one-deleted", "five-deleted"} {
			list := &pagedList{newestFirst: i%2 == 0, last: 3}
			if list.newestFirst && strings.HasSuffix(event, "deleted") {
				continue
			}
			s, id := serve(t, list.ServeHTTP), fmt.Sprint(event, i)
			spec := s.spec(t, list.fields(paginations[i/2]))
			h := rig.hold(id, spec)
			got := rig.pollData(h)
			list.set(&list.last, 20)
			got = append(got, rig.pollData(h)...)
			rig.is(id, pull.StatePartial, "the next poll continues")
			stored, err := state.Load(t.Context(), rig.store, h.claim.Key)
			if err != nil || slices.ContainsFunc(stored, func(r state.Record) bool { return strings.Contains(string(r.Value), "s3cret") }) {
				t.Errorf("%s: a token is stored (%v)", id, err)
			}
			for poll := range 6 {
				switch s.queries(); event {
				case "move":
					h = rig.hold(id, spec)
				case "expiry":
					list.set(&list.generation, poll+1)
				case "growth":
					list.set(&list.last, 23)
				case "one-deleted":
					list.set(&list.deleted, 4)
				case "five-deleted":
					list.set(&list.deleted, 8)
				}
				got = append(got, rig.pollData(h)...)
				if asked := s.queries(); event == "none" && len(asked) > 4 {
					t.Errorf("%s: one poll requested %v", id, asked)
				}
			}
			expectNumbers(t, id, got, 1, list.last)
			rig.is(id, pull.StateReady, "")
		}
	}
}

func TestCursorWaitsForUnreachablePages(t *testing.T) {
	rig := newRig(t)
	for id, c := range map[string]struct{ second, cursor string }{
		"cycle":          {"</l>; rel=next\n[8]", ""},
		"origin":         {"<" + serve(t, says("[]")).URL + ">; rel=next\n[8]", ""},
		"repeated-token": {"</2>; rel=next\n[]", "9"},
	} {
		s := serve(t, routes(map[string]string{"/l": "</2>; rel=next\n[9]", "/2": c.second}))
		h := rig.hold(id, s.spec(t, `, "emit": "items", "pagination": {"type": "link"}, "cursor": {"param": "c", "extract": "first(items)"}`))
		if rig.pollData(h); h.record.Cursor != c.cursor {
			t.Errorf("%s: the cursor is %q; want %q", id, h.record.Cursor, c.cursor)
		}
	}
}

// Every page has the cursor in its body, and page numbers continue from the number there.
func TestPagesInBody(t *testing.T) {
	rig := newRig(t)
	s := serve(t, func(w http.ResponseWriter, r *http.Request) {
		var body map[string]any
		_ = json.NewDecoder(r.Body).Decode(&body)
		fmt.Fprintf(w, `["%v%v"]`, body["c"], body["p"])
	})
	rig.expectPoll(rig.hold("a", s.spec(t, `, "method": "POST", "body": {"c": "", "p": 0, "n": "${page}"}, "emit": "items",
		"pagination": {"type": "page", "param": "p", "next": "page < 3"}, "cursor": {"param": "c", "extract": "items[0]", "initial": "x"}`)), `"x0" "x1" "x2"`)
}

func TestInvalidCursor(t *testing.T) {
	rig := newRig(t)
	for id, rejection := range map[string]http.HandlerFunc{
		"410": status(http.StatusGone), "200": says(`{"error": {"code": "expired"}}`), "quiet": status(http.StatusGone),
		"400": func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Encoding", "gzip")
			w.WriteHeader(http.StatusBadRequest)
			zipped := gzip.NewWriter(w)
			fmt.Fprint(zipped, `{"error": {"code": "expired"}}`)
			_ = zipped.Close()
		},
	} {
		s := serve(t, says(`{"list": [1]}`))
		spec := s.spec(t, fmt.Sprintf(`, "emit": "items", "items": "data.list", "emit_gaps": %t,
			"cursor": {"param": "c", "extract": "last(items)", "invalid_when": "status == 410 || data.error.code == 'expired'"}`, id != "quiet"))
		h := rig.hold(id, spec)
		rig.expectPoll(h, "1")
		s.now(status(http.StatusServiceUnavailable))
		rig.expectPoll(h, "")
		s.now(rejection)
		if got := rig.pollData(h); (len(got) == 1 && strings.Contains(got[0], `"from"`)) == (id == "quiet") {
			t.Errorf("%s: the gaps are %v", id, got)
		}
		h = rig.hold(id, spec)
		rig.expectPoll(h, "") // there is no cursor to lose
		rig.is(id, resources.StateBackingOff, "cursor.invalid_when")
		s.now(says(`{"list": [1, 2]}`))
		rig.expectPoll(h, "2")
		if got := strings.Join(s.queries(), " "); got != "/l /l?c=1 /l?c=1 /l /l /l" {
			t.Errorf("%s: requested %s", id, got)
		}
	}
}

func TestInvalidEventID(t *testing.T) {
	rig := newRig(t)
	s := serve(t, func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "text/event-stream")
		fmt.Fprint(w, "id: 7\ndata: 1\n\n")
	})
	spec := s.spec(t, `, "cursor": {"invalid_when": "status == 410"}`)
	h := rig.hold("a", spec)
	rig.expectPoll(h, "1")
	s.now(status(http.StatusGone))
	if got, id := rig.pollData(h), rig.hold("a", spec).record.EventID; len(got) != 1 || id != "" {
		t.Errorf("the gaps are %v, and the stored event id is %q", got, id)
	}
}

// Items that arrive while the first pass is interrupted are new.
func TestSkipExistingPages(t *testing.T) {
	rig := newRig(t)
	for i := range 16 {
		failingPage, moves, added := i%4, i&4 != 0, 1+i/8*4
		list := &pagedList{newestFirst: true, last: 10, failingPage: failingPage}
		s, id := serve(t, list.ServeHTTP), fmt.Sprint("case", i)
		spec := s.spec(t, list.fields(paginations[i%3])+`, "skip_existing": true`)
		h := rig.hold(id, spec)
		got := rig.pollData(h)
		if list.set(&list.failingPage, 0); failingPage == 1 {
			got = append(got, rig.pollData(h)...)
		}
		list.set(&list.last, 10+added)
		for range 6 {
			if moves {
				h = rig.hold(id, spec)
			}
			got = append(got, rig.pollData(h)...)
		}
		expectNumbers(t, id, got, 11, 10+added)
	}
}

func TestSkipExistingAcrossEdits(t *testing.T) {
	rig := newRig(t)
	const skip, items = `, "skip_existing": true`, `, "emit": "items", "id": "data[0]"`
	const always = `, "emit": "always", "cursor": {"param": "c", "extract": "data"}`
	for id, steps := range map[string][]struct{ fields, body, want string }{
		"empty":   {{items + skip, "[]", ""}, {items + skip, "[[1]]", "[1]"}},
		"added":   {{items, "[]", ""}, {items + skip, "[[1]]", "[1]"}},
		"failed":  {{items + skip, "[", ""}, {items + skip, "[[1]]", ""}, {items, "[[1],[2]]", "[2]"}},
		"changed": {{skip, "1", ""}, {skip + `, "filter": "true"`, "1", ""}, {skip, "2", "2"}},
		"always":  {{always + skip, "1", ""}, {always + skip, "2", "2"}},
		"filter":  {{items + skip + `, "filter": "data[1] > 0"`, "[[1,0],[2,0],[3,1]]", ""}, {items + skip, "[[1,0],[2,1],[3,2]]", "[2,1]"}},
	} {
		s := serve(t, nil)
		for _, step := range steps {
			s.now(says(step.body))
			rig.expectPoll(rig.hold(id, s.spec(t, step.fields)), step.want)
		}
	}
}
