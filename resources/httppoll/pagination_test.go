package httppoll

import (
	"cmp"
	"compress/gzip"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/state"
)

// routes returns a handler that looks up the response by path and query, or responds 404.
func routes(pages map[string]string) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		page, ok := pages[r.URL.RequestURI()]
		head, body, linked := strings.Cut(page, "\n")
		switch {
		case !ok:
			w.WriteHeader(http.StatusNotFound)
		case linked:
			w.Header().Set("Link", head)
			fmt.Fprint(w, body)
		default:
			fmt.Fprint(w, page)
		}
	}
}

// pageCase is a server's pages with the expected result of a poll.
type pageCase struct {
	fields, want, asked string
	pages               map[string]string
	state, wantText     string
}

func pageCases(elsewhere string) map[string]pageCase {
	return map[string]pageCase{
		"link": {
			`{"type": "link"}`, "1|2|3", "/l /l?p=2 /three", map[string]string{
				"/l":     `<http://x/>; rel=last, </l?p=2>; title="a, b; rel=next"; rel="prev next"` + "\n[1]",
				"/l?p=2": `</three#part>;rel=next` + "\n[2]", "/three": `</l>; rel=first` + "\n[3]",
			}, control.StateReady, "",
		},
		"link in circles": {
			`{"type": "link"}`, "1|2", "/l /l?p=2",
			map[string]string{"/l": `</l?p=2>; rel=next` + "\n[1]", "/l?p=2": `</l>; rel=next` + "\n[2]"},
			control.StatePartial, "page 2 leads back to a page that was already read",
		},
		"link, with empty pages": {
			`{"type": "link"}`, "1|4", "/l /l?p=2 /l?p=3 /l?p=4",
			map[string]string{"/l": `</l?p=2>; rel=next` + "\n[1]", "/l?p=2": `</l?p=3>; rel=next` + "\n[]", "/l?p=3": `</l?p=4>; rel=next` + "\n[]", "/l?p=4": "[4]"},
			control.StateReady, "",
		},
		"link to another host": {
			`{"type": "link"}`, "1", "/l",
			map[string]string{"/l": `<` + elsewhere + `/x>; rel=next` + "\n[1]"},
			control.StatePartial, "page 1 leads to another origin, http://127.0.0.1:",
		},
		"malformed link": {
			`{"type": "link"}`, "1", "/l", map[string]string{"/l": `<http://[x>; rel=next` + "\n[1]"}, control.StateBackingOff, "malformed",
		},
		"cursor": {
			`{"type": "cursor", "param": "c", "next": "data.n"}`, "1|2|3", "/l /l?c=a%26b /l?c=7",
			map[string]string{"/l": `{"l": [1], "n": "a&b"}`, "/l?c=a%26b": `{"l": [2], "n": 7}`, "/l?c=7": `{"l": [3], "n": null}`},
			control.StateReady, "",
		},
		"cursor unchanged": {
			`{"type": "cursor", "param": "c", "next": "data.n"}`, "1|2", "/l /l?c=a",
			map[string]string{"/l": `{"l": [1], "n": "a"}`, "/l?c=a": `{"l": [2], "n": "a"}`},
			control.StatePartial, "leads back",
		},
		"no cursor": {
			`{"type": "cursor", "param": "c", "next": "data.n"}`, "1", "/l",
			map[string]string{"/l": `{"l": [1], "n": {}}`},
			control.StateBackingOff, "neither text nor a number",
		},
		"page": {
			`{"type": "page", "param": "page"}`, "1|2", "/l /l?page=2 /l?page=3",
			map[string]string{"/l": "[1]", "/l?page=2": "[2]", "/l?page=3": "[]"},
			control.StateReady, "",
		},
		"page, from 0": {
			`{"type": "page", "param": "page"}`, "1|2", "/l?page=0&of=a;b&c=%zz&flag /l?of=a;b&c=%zz&flag&page=1 /l?of=a;b&c=%zz&flag&page=2",
			map[string]string{"/l?page=0&of=a;b&c=%zz&flag": "[1]", "/l?of=a;b&c=%zz&flag&page=1": "[2]", "/l?of=a;b&c=%zz&flag&page=2": "[]"},
			control.StateReady, "",
		},
		"page, as long as it says": {
			`{"type": "page", "param": "page", "next": "page < data.of"}`, "1|2", "/l /l?page=2",
			map[string]string{"/l": `{"l": [1], "of": 2}`, "/l?page=2": `{"l": [2], "of": 2}`},
			control.StateReady, "",
		},
		"page, the same each time": {
			`{"type": "page", "param": "page"}`, "1", "/l /l?page=2", map[string]string{"/l": "[1]", "/l?page=2": "[1]"}, control.StatePartial, "page 2 leads back to a page that was already read",
		},
		"max_pages": {
			`{"type": "page", "param": "page", "max_pages": 2}`, "1|2", "/l /l?page=2",
			map[string]string{"/l": "[1]", "/l?page=2": "[2]", "/l?page=3": "[3]"},
			control.StatePartial, "more than 2 pages",
		},
		"one that fails": {
			`{"type": "page", "param": "page"}`, "1", "/l /l?page=2", map[string]string{"/l": "[1]"}, control.StateBackingOff, "404",
		},
	}
}

// A poll follows each of the three pagination types. It stops at the last page, at max_pages, at a cycle or at another
// origin, and reports the last three.
func TestPages(t *testing.T) {
	rig := newRig(t)
	elsewhere := serve(t, respondWith(`[9]`))
	const items = `, "emit": "items", "items": "type(data) == \"array\" ? data : data.l", "pagination": `
	for name, test := range pageCases(elsewhere.URL) {
		s := serve(t, routes(test.pages))
		id := strings.NewReplacer(" ", "-", ",", "").Replace(name)
		first, _, _ := strings.Cut(test.asked, " ")
		h := rig.startPoller(id, strings.Replace(s.spec(t, items+test.fields), `/l"`, first+`"`, 1))
		if err := pollOnce(h); err != nil {
			t.Fatal(err)
		}
		var got []string
		for _, line := range rig.takeOutput() {
			_, data, _ := strings.Cut(line, "=")
			got = append(got, data)
		}
		if asked := strings.Join(s.queries(), " "); strings.Join(got, "|") != test.want || asked != test.asked {
			t.Errorf("%s: %v from %s; want %s from %s", name, got, asked, test.want, test.asked)
		}
		rig.expectState(id, test.state, test.wantText)
		if len(elsewhere.queries()) > 0 {
			t.Errorf("%s: another host was asked", name)
		}
	}
}

// A server behind a TLS-terminating proxy links to its own host with http://. Those pages are requested with the scheme
// of the first.
func TestLinkWithoutTLS(t *testing.T) {
	rig := newRig(t)
	s := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("X-Key") != "k" {
			t.Errorf("%s was asked for without a key", r.URL)
		}
		if r.URL.RawQuery == "" {
			w.Header().Set("Link", `<http://`+r.Host+`/l?p=2>; rel="next"`)
		}
		fmt.Fprintf(w, "[%q]", r.URL.RequestURI())
	}))
	defer s.Close()
	_, port, _ := strings.Cut(s.Listener.Addr().String(), ":")
	h := rig.startPoller("a", fmt.Sprintf(`{"url": "%s/l", "headers": {"X-Key": "k"}, "emit": "items", "id": "data", "pagination": {"type": "link"}, "network": {"ports": [%s]},
		"tls": {"insecure_skip_verify": true}}`, s.URL, port))
	if err := pollOnce(h); err != nil {
		t.Fatal(err)
	}
	rig.expectState("a", control.StateReady, "")
	if got := strings.Join(rig.takeOutput(), " "); got != `/l="/l" /l?p=2="/l?p=2"` {
		t.Errorf("came %s", got)
	}
}

// The cursor takes the server's value, even an earlier one. It is unchanged by a response without a cursor and by every
// failure, including a 502 on the second page and an unsolicited 304, so nothing is skipped. A page token never becomes
// the next poll's cursor.
func TestCursor(t *testing.T) {
	rig := newRig(t)
	usual := routes(map[string]string{
		"/l?since=5":     `{"l": [6], "at": 6, "n": "x"}`,
		"/l?since=5&p=x": `{"l": [7], "at": 7, "n": "y"}`,
		"/l?since=5&p=y": `{"l": [7]}`,
		"/l?since=7":     `{"l": []}`,
	})
	s := serve(t, usual)
	spec := s.spec(t, `, "emit": "items", "items": "data.l", "id": "data", "pagination": {"type": "cursor", "param": "p", "next": "data.n"},
		"cursor": {"param": "since", "extract": "data.at", "initial": "5"}`)
	h := rig.startPoller("a", spec)
	data := func() (all string) {
		for _, line := range rig.takeOutput() {
			_, data, _ := strings.Cut(line, "=")
			all += data
		}
		return all
	}
	only := func(first string, behind int) http.HandlerFunc { // page
		return func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Query().Has("p") {
				w.WriteHeader(behind)
				return
			}
			fmt.Fprint(w, first)
		}
	}
	for i, step := range []struct {
		answer      http.HandlerFunc // nil for the default handler
		asked, want string
		newHolder   bool // poll as a new holder
	}{
		{status(502), "/l?since=5", "", false},
		{only(`{"l": [6], "at": 6, "n": "x"}`, 502), "/l?since=5 /l?since=5&p=x", "6", false},
		{only(`{"l": [6], "at": 6, "n": "x"}`, 304), "/l?since=5 /l?since=5&p=x", "", false},
		{respondWith(`{"l": [6], "at": {}}`), "/l?since=5", "", false},
		{nil, "/l?since=5 /l?since=5&p=x /l?since=5&p=y", "7", true},
		{nil, "/l?since=7", "", true},
		{status(504), "/l?since=7", "", false},
		{respondWith(`{"l": [8], "at": 3}`), "/l?since=7", "8", false},
		{respondWith(`{"l": [8, 9], "at": 9}`), "/l?since=3", "9", false},
		{respondWith(`{"l": []}`), "/l?since=9", "", true},
	} {
		if step.newHolder {
			h = rig.startPoller("a", spec)
		}
		s.setHandler(usual)
		if step.answer != nil {
			s.setHandler(step.answer)
		}
		if err := pollOnce(h); err != nil {
			t.Fatal(err)
		}
		if asked, got := strings.Join(s.queries(), " "), data(); asked != step.asked || got != step.want {
			t.Errorf("step %d: %s from %s; want %s from %s", i, got, asked, step.want, step.asked)
		}
	}
	h = rig.startPoller("a", strings.Replace(spec, `"initial": "5"`, `"initial": "0"`, 1))
	if err := pollOnce(h); err != nil {
		t.Fatal(err)
	}
	if asked := s.queries(); asked[0] != "/l?since=0" {
		t.Errorf("with another beginning it asked for %s", asked[0])
	}
}

// An edit that discards the cursor reports a gap once the server answers, on whichever node that is.
func TestEditedCursor(t *testing.T) {
	rig := newRig(t)
	for id, c := range map[string]struct{ cursor, asked, want string }{
		"extract":   {`"param": "since", "extract": "last(data)"`, "/l", "gap 9"},
		"param":     {`"param": "after", "extract": "last(items)"`, "/l", "gap 9"},
		"carried":   {`"param": "since", "extract": "last(data)", "initial": "2"`, "/l?since=2", "9"},
		"unchanged": {`"param": "since", "extract": "last(items)", "invalid_when": "status == 410"`, "/l?since=2", "9"},
	} {
		s := serve(t, respondWith("[1, 2]"))
		const fields = `, "emit": "items", "id": "data", "cursor": {%s}`
		rig.expectPoll(rig.startPoller(id, s.spec(t, fmt.Sprintf(fields, `"param": "since", "extract": "last(items)"`))), "1 2")
		edited := s.spec(t, fmt.Sprintf(fields, c.cursor)+`, "headers": {"X-Api-Key": "k"}`)
		s.setHandler(status(http.StatusBadGateway))
		h := rig.startPoller(id, edited)
		rig.expectPoll(h, "")
		h.close()
		s.queries()
		s.setHandler(respondWith("[9]"))
		h = rig.startPoller(id, edited)
		if err := errors.Join(pollOnce(h), pollOnce(h), pollOnce(rig.startPoller(id, edited))); err != nil {
			t.Fatal(err)
		}
		got := strings.ReplaceAll(strings.Join(shortenGaps(rig.takeOutput()), " "), "9=9", "9")
		if asked := s.queries()[0]; got != c.want || asked != c.asked {
			t.Errorf("%s: got %q from %s, want %q from %s", id, got, asked, c.want, c.asked)
		}
	}
}

// A poll of several pages that finds nothing new writes nothing, however old the last write is.
func TestPagesWithNothingNew(t *testing.T) {
	rig := newRig(t)
	s := serve(t, func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("ETag", `"`+r.URL.RawQuery+`"`)
		if r.Header.Get("If-None-Match") != "" {
			t.Errorf("%s was asked for with an ETag", r.URL)
		}
		routes(map[string]string{"/l": "[1]", "/l?p=2": "[2]", "/l?p=3": "[]"})(w, r)
	})
	h := rig.startPoller("a", s.spec(t, `, "emit": "items", "pagination": {"type": "page", "param": "p"}`))
	var before []state.Record
	for i := range 3 {
		if err := pollOnce(h); err != nil {
			t.Fatal(err)
		}
		after, err := state.Load(t.Context(), rig.store, rig.keys[h])
		if err != nil || i > 0 && !reflect.DeepEqual(after, before) {
			t.Errorf("poll %d has written %+v, %v", i, after, err)
		}
		before = after
		h.store.writtenAt = h.store.writtenAt.Add(-time.Hour)
	}
}

// An API with a cursor may signal "nothing new" with an empty response. That is not a failure or a change, sends no
// message, and keeps the cursor.
func TestNothingSinceTheCursor(t *testing.T) {
	rig := newRig(t)
	nothing := map[string]http.HandlerFunc{"204": status(http.StatusNoContent), "empty": respondWith("\n"), "null": respondWith("null")}
	const cursor = `, "cursor": {"param": "since", "extract": "data.at"}`
	for kind, fields := range map[string]string{
		"items":   `, "emit": "items", "items": "data.l", "id": "data", "pagination": {"type": "cursor", "param": "p", "next": "data.next"}`,
		"changed": "",
		"always":  `, "emit": "always"`,
	} {
		s := serve(t, respondWith(`{"l": [1], "at": 7}`))
		h := rig.startPoller(kind, s.spec(t, fields+cursor))
		if err := pollOnce(h); err != nil {
			t.Fatal(err)
		}
		if got := rig.takeOutput(); len(got) != 1 {
			t.Errorf("%s: at first came %s", kind, got)
		}
		for name, answer := range nothing {
			s.setHandler(answer)
			if err := pollOnce(h); err != nil {
				t.Fatal(err)
			}
			if got := rig.takeOutput(); len(got) != 0 || h.store.record.Cursor != "7" {
				t.Errorf("%s, %s: then came %s, and the cursor is %q", kind, name, got, h.store.record.Cursor)
			}
			rig.expectState(kind, control.StateReady, "")
		}
	}
}

// The cursor doesn't pass the pages behind an error with the status 200, and does pass the usual ends of a list.
func TestErrorIsNoLastPage(t *testing.T) {
	rig := newRig(t)
	const paged = `, "emit": "items", "id": "data", "pagination": {"type": "cursor", "param": "p", "next": "data.next"},
		"cursor": {"param": "since", "extract": "'moved'"}, "items": `
	for name, c := range map[string]struct{ fields, second, wantText string }{
		"null":       {`"data.l"`, `{"code": 429, "l": null}`, "page 2: the page has no items and seems to report an error: data.code is 429"},
		"empty":      {`"data.l"`, `{"code": 429, "l": []}`, "data.code is 429"},
		"text":       {`"data.l"`, `{"code": 429, "l": "slow down"}`, "data.code is 429"},
		"object":     {`"data.l"`, `{"code": 429, "l": {}}`, "data.code is 429"},
		"default":    {`"data.l ?? []"`, `{"error": {"message": "over quota"}}`, `data.error.message is "quota"`},
		"own-code":   {`"data.l"`, `{"code": 1002, "l": []}`, ""},
		"own-error":  {`"data.l"`, `{"code": 1002, "l": null}`, "data.code is 1002"},
		"nil-slice":  {`"data.l"`, `{"code": 0, "l": null}`, ""},
		"no-content": {`"data.l"`, ``, ""},
		"by-items":   {`"data.code == 404 ? [] : data.l"`, `{"code": 404, "l": null}`, ""},
		"by-error":   {`"data.l", "error": "data.code == 429"`, `{"code": 404, "l": null}`, ""},
	} {
		s := serve(t, routes(map[string]string{"/l": `{"code": 0, "l": [1], "next": 2}`, "/l?p=2": c.second}))
		h := rig.startPoller(name, s.spec(t, paged+c.fields))
		if err := pollOnce(h); err != nil {
			t.Fatal(err)
		}
		wantState, wantCursor := control.StateReady, "moved"
		if c.wantText != "" {
			wantState, wantCursor = control.StateBackingOff, ""
		}
		rig.expectState(name, wantState, c.wantText)
		if got := strings.Join(rig.takeOutput(), " "); got != "1=1" || h.store.record.Cursor != wantCursor {
			t.Errorf("%s: got %s and the cursor %q; want 1=1 and %q", name, got, h.store.record.Cursor, wantCursor)
		}
	}
}

// pagedList serves the numbers from deleted+1 to last, two a page, by page number, token or link.
type pagedList struct {
	sync.Mutex
	newestFirst   bool
	deleted, last int
	generation    int // tokens of other generations have expired
	failingPage   int
	quota         int // if positive, one more than the requests that are still served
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
	if l.quota == 1 {
		w.WriteHeader(http.StatusTooManyRequests)
		return
	}
	if l.quota = max(0, l.quota-1); number == l.failingPage {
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
func (r *rig) pollData(h *poller) (data []string) {
	r.t.Helper()
	if err := pollOnce(h); err != nil {
		r.t.Fatal(err)
	}
	for _, line := range r.takeOutput() {
		_, value, _ := strings.Cut(line, "=")
		data = append(data, value)
	}
	return data
}

func (r *rig) expectPoll(h *poller, want string) {
	r.t.Helper()
	if got := strings.Join(r.pollData(h), " "); got != want {
		r.t.Errorf("%s: delivered %s; want %s (%v)", r.keys[h].ID, got, want, r.state(r.keys[h].ID).Err)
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
			h := rig.startPoller(id, spec)
			got := rig.pollData(h)
			list.set(&list.last, 20)
			got = append(got, rig.pollData(h)...)
			rig.expectState(id, control.StatePartial, "the next poll continues")
			stored, err := state.Load(t.Context(), rig.store, rig.keys[h])
			if err != nil || slices.ContainsFunc(stored, func(r state.Record) bool { return strings.Contains(string(r.Value), "s3cret") }) {
				t.Errorf("%s: a token is stored (%v)", id, err)
			}
			for poll := range 6 {
				switch s.queries(); event {
				case "move":
					h = rig.startPoller(id, spec)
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
			rig.expectState(id, control.StateReady, "")
		}
	}
}

// pollWithQuota polls once, while the list serves the given number of requests.
func (r *rig) pollWithQuota(h *poller, list *pagedList, quota int) []string {
	r.t.Helper()
	list.set(&list.quota, quota+1)
	r.endCooldown(h)
	return r.pollData(h)
}

// A poll continues where a rate limit has stopped the last one, whatever happens between them.
func TestRateLimitBetweenPages(t *testing.T) {
	rig := newRig(t)
	for i := range 2 * len(paginations) {
		for _, event := range []string{"none", "single-pages", "no-cursor", "expiry", "one-deleted", "five-deleted"} {
			list := &pagedList{newestFirst: i%2 == 0, last: 20}
			if list.newestFirst && strings.HasSuffix(event, "deleted") {
				continue
			}
			s, id := serve(t, list.ServeHTTP), fmt.Sprint(event, i)
			fields := strings.Replace(list.fields(paginations[i/2]), `"max_pages": 3,`, "", 1)
			quota := 3
			switch event {
			case "single-pages":
				if quota = 1; i/2 == 1 { // tokens also allow a cursor
					break
				}
				fallthrough
			case "no-cursor":
				fields = `, "emit": "items", "items": "data.list", "id": "data", "dedupe": {"max": 1}, "pagination": {` + paginations[i/2] + `}`
			}
			h := rig.startPoller(id, s.spec(t, fields))
			got := rig.pollWithQuota(h, list, quota)
			rig.expectState(id, control.StateThrottled, "429")
			switch event {
			case "expiry":
				list.set(&list.generation, 1)
			case "one-deleted":
				list.set(&list.deleted, 1)
			case "five-deleted":
				list.set(&list.deleted, 5)
			}
			for polls := 1; rig.state(id).State != control.StateReady && polls < 12; polls++ {
				got = append(got, rig.pollWithQuota(h, list, quota)...)
				if c := rig.state(id); event == "none" && c.Attempts > 1 {
					t.Errorf("%s: poll %d has got further, but counts %d failures", id, polls, c.Attempts)
				}
			}
			rig.expectState(id, control.StateReady, "")
			if event == "no-cursor" && (h.store.record.Listing.Count != 20 || h.store.record.Length < 20) {
				t.Errorf("%s: recorded %+v and room for %d items, want all 20", id, h.store.record.Listing, h.store.record.Length)
			}
			expectNumbers(t, id, append(got, rig.pollWithQuota(h, list, 100)...), 1, 20)
		}
	}
}

// The cursor passes no item that moves to an earlier page while the poll waits, however few pages an attempt has read.
func TestShiftAfterASinglePage(t *testing.T) {
	rig := newRig(t)
	for i, quotas := range [][]int{{1}, {1, 1}, {2, 1}} {
		list := &pagedList{last: 6}
		h := rig.startPoller(fmt.Sprint("a", i), serve(t, list.ServeHTTP).spec(t, list.fields(paginations[0])))
		var got []string
		for _, quota := range quotas {
			got = append(got, rig.pollWithQuota(h, list, quota)...)
		}
		list.set(&list.deleted, 1)
		expectNumbers(t, fmt.Sprint(quotas), append(got, rig.pollWithQuota(h, list, 100)...), 1, 6)
	}
}

// A token may be an offset, so one refusal of the second page is no reason to trust it.
func TestShiftAfterASinglePageWithAToken(t *testing.T) {
	rig := newRig(t)
	list := &pagedList{last: 6}
	h := rig.startPoller("a", serve(t, list.ServeHTTP).spec(t, list.fields(paginations[1])))
	got := rig.pollWithQuota(h, list, 1)
	list.set(&list.deleted, 1)
	expectNumbers(t, "a", append(got, rig.pollWithQuota(h, list, 100)...), 1, 6)
}

// The items of the pages before a failure are still remembered after the poll that continues there.
func TestContinuedPollForgetsNoItem(t *testing.T) {
	rig := newRig(t)
	list := &pagedList{last: 6}
	h := rig.startPoller("a", serve(t, list.ServeHTTP).spec(t,
		`, "emit": "items", "items": "data.list", "id": "data", "pagination": {`+paginations[0]+`}`))
	got := rig.pollWithQuota(h, list, 2)
	for _, s := range h.store.window.segments {
		s.createdAt = s.createdAt.Add(-2 * h.store.window.ttl)
	}
	for range 2 {
		got = append(got, rig.pollWithQuota(h, list, 100)...)
	}
	expectNumbers(t, "a", got, 1, 6)
}

// A page that always fails doesn't hide the news on the first page.
func TestFailingPageLeadsBackToTheFirst(t *testing.T) {
	rig := newRig(t)
	list := &pagedList{newestFirst: true, last: 8, failingPage: 3}
	h := rig.startPoller("a", serve(t, list.ServeHTTP).spec(t, list.fields(paginations[0])))
	rig.expectPoll(h, "8 7 6 5")
	rig.expectPoll(h, "")
	rig.expectState("a", control.StateBackingOff, "the next poll begins at the first page")
	list.set(&list.last, 9)
	rig.expectPoll(h, "9")
	if got := rig.state("a").Attempts; got != 3 {
		t.Errorf("got %d failures in a row, want 3", got)
	}
}

// Nor does a page that is always throttled.
func TestThrottledPageLeadsBackToTheFirst(t *testing.T) {
	rig := newRig(t)
	list := &pagedList{newestFirst: true, last: 8}
	h := rig.startPoller("a", serve(t, list.ServeHTTP).spec(t, list.fields(paginations[0])))
	got := append(rig.pollWithQuota(h, list, 2), rig.pollWithQuota(h, list, 1)...)
	list.set(&list.last, 9)
	expectNumbers(t, "a", append(got, rig.pollWithQuota(h, list, 2)...), 5, 9)
}

// A limit that outlasts the backoff doesn't cost the position, whichever attempt is the first to be served.
func TestLimitOutlastsTheBackoff(t *testing.T) {
	rig := newRig(t)
	for refusals := range 4 {
		list, id := &pagedList{last: 8}, fmt.Sprint("a", refusals)
		h := rig.startPoller(id, serve(t, list.ServeHTTP).spec(t,
			`, "emit": "items", "items": "data.list", "id": "data", "pagination": {`+paginations[2]+`}`))
		got := rig.pollWithQuota(h, list, 3)
		for range refusals {
			rig.pollWithQuota(h, list, 0)
		}
		for range 2 {
			got = append(got, rig.pollWithQuota(h, list, 1)...)
		}
		expectNumbers(t, id, got, 1, 8)
	}
}

func TestCursorWaitsForUnreachablePages(t *testing.T) {
	rig := newRig(t)
	for id, c := range map[string]struct{ second, cursor string }{
		"cycle":          {"</l>; rel=next\n[8]", ""},
		"origin":         {"<" + serve(t, respondWith("[]")).URL + ">; rel=next\n[8]", ""},
		"repeated-token": {"</2>; rel=next\n[]", "9"},
	} {
		s := serve(t, routes(map[string]string{"/l": "</2>; rel=next\n[9]", "/2": c.second}))
		h := rig.startPoller(id, s.spec(t, `, "emit": "items", "pagination": {"type": "link"}, "cursor": {"param": "c", "extract": "first(items)"}`))
		if rig.pollData(h); h.store.record.Cursor != c.cursor {
			t.Errorf("%s: the cursor is %q; want %q", id, h.store.record.Cursor, c.cursor)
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
	rig.expectPoll(rig.startPoller("a", s.spec(t, `, "method": "POST", "body": {"c": "", "p": 0, "n": "${page}"}, "emit": "items",
		"pagination": {"type": "page", "param": "p", "next": "page < 3"}, "cursor": {"param": "c", "extract": "items[0]", "initial": "x"}`)), `"x0" "x1" "x2"`)
}

func TestInvalidCursor(t *testing.T) {
	rig := newRig(t)
	for id, rejection := range map[string]http.HandlerFunc{
		"410": status(http.StatusGone), "200": respondWith(`{"error": {"code": "expired"}}`), "quiet": status(http.StatusGone),
		"400": func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Encoding", "gzip")
			w.WriteHeader(http.StatusBadRequest)
			zipped := gzip.NewWriter(w)
			fmt.Fprint(zipped, `{"error": {"code": "expired"}}`)
			_ = zipped.Close()
		},
	} {
		s := serve(t, respondWith(`{"list": [1]}`))
		spec := s.spec(t, fmt.Sprintf(`, "emit": "items", "items": "data.list", "emit_gaps": %t,
			"cursor": {"param": "c", "extract": "last(items)", "invalid_when": "status == 410 || data.error.code == 'expired'"}`, id != "quiet"))
		h := rig.startPoller(id, spec)
		rig.expectPoll(h, "1")
		s.setHandler(status(http.StatusServiceUnavailable))
		rig.expectPoll(h, "")
		s.setHandler(rejection)
		if got := rig.pollData(h); (len(got) == 1 && strings.HasPrefix(got[0], `{"to"`)) == (id == "quiet") {
			t.Errorf("%s: the gaps are %v", id, got)
		}
		h = rig.startPoller(id, spec)
		rig.expectPoll(h, "") // there is no cursor to lose
		rig.expectState(id, control.StateBackingOff, "cursor.invalid_when")
		s.setHandler(respondWith(`{"list": [1, 2]}`))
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
	h := rig.startPoller("a", spec)
	rig.expectPoll(h, "1")
	s.setHandler(status(http.StatusGone))
	if got, id := rig.pollData(h), rig.startPoller("a", spec).store.record.EventID; len(got) != 1 || id != "" {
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
		h := rig.startPoller(id, spec)
		got := rig.pollData(h)
		if list.set(&list.failingPage, 0); failingPage == 1 {
			got = append(got, rig.pollData(h)...)
		}
		list.set(&list.last, 10+added)
		for range 6 {
			if moves {
				h = rig.startPoller(id, spec)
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
			s.setHandler(respondWith(step.body))
			rig.expectPoll(rig.startPoller(id, s.spec(t, step.fields)), step.want)
		}
	}
}

// listPages returns a handler for the numbers up to last, one on each page. Later pages have the items in beyond.
func listPages(last int, beyond string) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		page, _ := strconv.Atoi(cmp.Or(r.FormValue("p"), "1"))
		items := beyond
		if page <= last {
			items = strconv.Itoa(page)
		}
		fmt.Fprintf(w, `{"page": %d, "list": [%s]}`, page, items)
	}
}

// Without a cursor too, later polls read the pages beyond the hundredth, and the next pass repeats nothing.
func TestNextPollContinuesWithoutACursor(t *testing.T) {
	rig := newRig(t)
	for id, c := range map[string]struct {
		fields      string
		moves       bool
		first, last int
	}{
		"by-id":      {`}, "id": "data"`, false, 1, 230},
		"by-content": {`}`, false, 1, 230},
		"moving":     {`}`, true, 1, 230},
		"short-ttl":  {`}, "id": "data", "dedupe": {"max": 1, "ttl": "1s"}`, false, 1, 230},
		"filtered":   {`}, "filter": "data > 210"`, false, 211, 230},
		"skipped":    {`}, "skip_existing": true`, false, 1, 0},
		"max_pages":  {`, "max_pages": 100}`, false, 1, 100},
	} {
		s := serve(t, listPages(230, ""))
		spec := s.spec(t, `, "emit": "items", "items": "data.list", "pagination": {`+paginations[0]+c.fields)
		h := rig.startPoller(id, spec)
		var got []string
		for poll := range 6 {
			if c.moves {
				h = rig.startPoller(id, spec)
			}
			for _, segment := range h.store.window.segments {
				segment.createdAt = segment.createdAt.Add(-time.Minute)
			}
			got = append(got, rig.pollData(h)...)
			switch asked := len(s.queries()); {
			case asked > 101 && !c.moves:
				t.Errorf("%s: poll %d made %d requests; want at most 101", id, poll, asked)
			case id == "max_pages":
				rig.expectState(id, control.StatePartial, "the rest was not read")
			case poll%3 < 2:
				rig.expectState(id, control.StatePartial, "the next poll continues")
			default:
				rig.expectState(id, control.StateReady, "")
			}
		}
		expectNumbers(t, id, got, c.first, c.last)
	}
}

// A server that answers every page beyond the last with the last doesn't keep polls away from the first.
func TestEndlessPagesLeadBackToTheFirst(t *testing.T) {
	rig, s := newRig(t), serve(t, listPages(2, "2"))
	h := rig.startPoller("a", s.spec(t, `, "emit": "items", "items": "data.list", "id": "data", "pagination": {`+paginations[0]+`}`))
	rig.expectPoll(h, "1 2")
	rig.expectPoll(h, "")
	rig.expectState("a", control.StatePartial, "had the same items")
	s.setHandler(listPages(3, "3"))
	rig.expectPoll(h, "3")
}
