package source

import (
	"cmp"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/drm-cluster/drm/internal/testing/long"
	"github.com/drm-cluster/drm/resources/internal/kindenv"
)

// pagedList serves entries in pages of two. Each letter of ids is an entry.
type pagedList struct {
	mu        sync.Mutex
	ids       string
	later     string // replaces ids after the next first page, unless it is empty
	failing   int    // a page that gets a 500
	requested []int
}

func (l *pagedList) serveList(w http.ResponseWriter, r *http.Request) {
	l.mu.Lock()
	defer l.mu.Unlock()
	page, _ := strconv.Atoi(cmp.Or(r.FormValue("page"), "1"))
	l.requested = append(l.requested, page)
	if page == l.failing {
		w.WriteHeader(http.StatusInternalServerError)
		return
	}
	var entries []any // null on a page after the last
	for _, id := range l.ids[min(len(l.ids), 2*page-2):min(len(l.ids), 2*page)] {
		entries = append(entries, map[string]string{"id": string(id), "url": "wss://x.example/1"})
	}
	body := map[string]any{"data": entries}
	if 2*page < len(l.ids) {
		body["next"] = page + 1
		if !r.Form.Has("no_link") {
			w.Header().Set("Link", fmt.Sprintf("<?page=%d>; rel=next", page+1))
		}
	}
	_ = json.NewEncoder(w).Encode(body)
	l.ids, l.later = cmp.Or(l.later, l.ids), ""
}

// pagedStep is a poll of a pagedList, with the resources and the part of the error that are expected after it.
type pagedStep struct {
	ids, later     string
	failing        int
	want, wantText string
}

// playPages runs a source with the additional fields, and returns the pages that it has requested.
func playPages(t *testing.T, fields string, steps ...pagedStep) []int {
	t.Helper()
	rig, s, l := newRig(t), serve(t, ""), new(pagedList)
	s.setHandler(l.serveList)
	h := rig.startSource("s", s.spec(t, `, "max_removal": 1`+fields))
	for i, step := range steps {
		l.mu.Lock()
		l.ids, l.later, l.failing = step.ids, step.later, step.failing
		l.mu.Unlock()
		h.pollOnce(t)
		rig.expect(fmt.Sprintf("poll %d%s", i, fields), strings.Join(strings.Split(step.want, ""), "=1 ")+"=1", "s", step.wantText)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.requested
}

const byLink = `, "pagination": {"type": "link"}`

// Each type of pagination reads all pages, and the second poll that lacks an entry removes its resource.
func TestSourceReadsAllPages(t *testing.T) {
	t.Parallel()
	for _, fields := range []string{
		byLink, `, "pagination": {"type": "cursor", "param": "page", "next": "data.next"}`, `, "pagination": {"type": "page"}, "query": {"page": "${page}"}`,
	} {
		playPages(t, fields, pagedStep{ids: "abcde", want: "abcde"}, pagedStep{ids: "abcef", want: "abcdef"}, pagedStep{ids: "abcef", want: "abcef"})
	}
}

func TestShiftedEntriesStay(t *testing.T) {
	t.Parallel()
	movesUp := pagedStep{ids: "cdef", later: "fcde", want: "cdef", wantText: "an entry was on two pages"}
	playPages(t, byLink,
		pagedStep{ids: "abcdef", want: "abcdef"},
		pagedStep{ids: "abcdef", later: "bcdef", want: "abcdef"},  // hides c
		pagedStep{ids: "bgcdef", later: "gcdef", want: "abcdefg"}, // hides c again
		pagedStep{ids: "cdefg", want: "abcdefg"},
		pagedStep{ids: "cdef", want: "abcdefg"},
		pagedStep{ids: "cdfe", want: "bcdefg"}, // the list keeps changing, and this is the fourth pass without a
		pagedStep{ids: "cdfe", want: "cdef"},
		movesUp, movesUp, movesUp, movesUp,
	)
}

func TestUnreadPagesPreventRemovals(t *testing.T) {
	t.Parallel()
	const noLink = `, "query": {"no_link": "1"}`
	for fields, wantText := range map[string]string{
		"":     "the Link header of page 1",
		noLink: "data.next of page 1",
		noLink + `, "pagination": {"type": "cursor", "param": "page", "next": "data.nxt"}`: "data.next of page 1",
		`, "pagination": {"type": "link", "max_pages": 1}`:                                 "raise pagination.max_pages",
		`, "pagination": {"type": "cursor", "param": "ignored", "next": "data.next"}`:      "leads back",
	} {
		moved := pagedStep{ids: "cdab", want: "abcd", wantText: wantText}
		playPages(t, fields, pagedStep{ids: "ab", want: "ab"}, moved, moved, pagedStep{ids: "cd", want: "cd"})
	}
	playPages(t, `, "pagination": {"type": "link", "next": "false"}`, pagedStep{ids: "ab", want: "ab"}, pagedStep{ids: "cdab", want: "cd"})
}

// A page that fails changes nothing. The next poll continues with it, and begins again after the third failure.
func TestFailedPageIsContinued(t *testing.T) {
	t.Parallel()
	fails := pagedStep{ids: "bcdef", failing: 3, want: "a", wantText: "page 3: "}
	got := playPages(t, byLink, pagedStep{ids: "a", want: "a"}, fails, fails, fails, fails, pagedStep{ids: "bcdef", want: "abcdef"})
	if want := []int{1, 1, 2, 3, 3, 3, 1, 2, 3, 3}; !slices.Equal(got, want) {
		t.Errorf("the pages %v were requested; want %v", got, want)
	}
}

// An error with the status 200 in place of the second page removes nothing, and the usual ends of a list are accepted.
func TestErrorIsNoEndOfTheList(t *testing.T) {
	t.Parallel()
	const (
		byNumber = `, "pagination": {"type": "page", "param": "page"}`
		byToken  = `, "pagination": {"type": "cursor", "param": "page", "next": "data.next"}`
		token    = `"code": 0, "next": "2"`
		limited  = `{"code": 429, "data": null}`
	)
	rig := newRig(t)
	for name, c := range map[string]struct{ fields, first, second, wantText string }{
		"token":                {byToken, token, limited, "data.code is 429"},
		"link":                 {byLink, `"n": 1`, limited, "data.code is 429"},
		"number":               {byNumber, `"code": 0, "total": 3`, limited, "data.code is 429"},
		"zero-values":          {byToken, token, `{"code": 429, "data": null, "next": "", "has_more": false}`, "data.code is 429"},
		"empty-list":           {byToken, token, `{"code": 429, "data": []}`, "data.code is 429"},
		"total":                {`, "pagination": {"type": "page", "param": "page", "next": "page * 2 < data.total"}`, `"total": 3`, `{"code": 429, "data": [], "total": 0}`, "data.code is 429"},
		"default":              {byToken + `, "items": "data.data ?? []"`, token, `{"code": 429}`, "data.code is 429"},
		"nested":               {byToken, token, `{"meta": {"success": false}, "data": null}`, "data.meta.success is false"},
		"words":                {byToken, token, `{"meta": {"status": "RATE_LIMITED"}, "data": []}`, `data.meta.status is "RATE_LIMITED"`},
		"message":              {byToken, token, `{"message": "slow down", "data": null}`, `data.message is "slow down"`},
		"flag-unknown-code":    {byNumber, `"code": 0, "has_more": true`, `{"code": 40001, "data": null, "has_more": false}`, "data.code is 40001"},
		"flag-not-found":       {byNumber, `"code": 0, "has_more": true`, `{"code": 404, "data": null}`, ""},
		"flag-empty-list":      {byNumber, `"code": 0, "has_more": true`, `{"code": 1002, "data": []}`, ""},
		"token-own-code":       {byToken, token, `{"code": 1002, "success": false, "msg": "no more data", "data": []}`, ""},
		"token-no-list":        {byToken, token, `{"code": 1002, "data": null}`, "data.code is 1002"},
		"token-message":        {byToken, token, `{"message": "No results", "data": []}`, ""},
		"inexact-total":        {byNumber, `"code": 0, "total": 3`, `{"code": 1002, "data": []}`, ""},
		"flag":                 {byNumber, `"has_more": true`, `{"data": null}`, "data.has_more of the page before"},
		"page-count":           {byNumber, `"total_pages": 2`, `{"data": null}`, "data.total_pages of the page before"},
		"other-code":           {byToken + `, "items": "data.code == 404 ? [] : data.data"`, token, limited, "data.code is 429"},
		"nil-slice":            {byToken, token, `{"code": 0, "data": null}`, ""},
		"nil-slice-link":       {byLink, `"n": 1`, `{"data": null}`, ""},
		"flag-withdrawn":       {byNumber, `"has_more": true`, `{"data": null, "has_more": false}`, ""},
		"other-message":        {byToken, token + `, "msg": "1 found"`, `{"code": 0, "msg": "none", "data": null, "at": 7}`, ""},
		"after-the-last":       {byNumber, `"code": 0, "has_more": false`, `{"code": 404, "data": null}`, ""},
		"nothing-claimed":      {byNumber, `"code": 0`, `{"code": 404, "data": []}`, ""},
		"nothing-claimed-null": {byNumber, `"code": 0`, `{"code": 404, "data": null}`, ""},
		"total-reached":        {byNumber, `"code": 0, "total": 2`, `{"code": 404, "data": null}`, ""},
		"code-overruled":       {byToken + `, "items": "data?.code == 404 ? [] : data.data"`, token, `{"code": 404, "msg": "none"}`, ""},
		"flag-overruled":       {byNumber + `, "items": "data.data ?? []"`, `"has_more": true`, `{"data": null}`, ""},
	} {
		s := serve(t, list("a=1", "b=1"))
		h := rig.startSource(name, s.spec(t, `, "max_removal": 1`))
		h.pollOnce(t)
		s.setHandler(func(w http.ResponseWriter, r *http.Request) {
			if r.FormValue("page") == "2" {
				fmt.Fprint(w, c.second)
				return
			}
			if c.fields == byLink {
				w.Header().Set("Link", "<?page=2>; rel=next")
			}
			fmt.Fprint(w, "{"+c.first+", "+list("a=1", "c=1")[1:])
		})
		h = rig.startSource(name, s.spec(t, `, "max_removal": 1`+c.fields))
		for range 2 * maxAttempts {
			h.pollOnce(t)
		}
		want := "a=1 c=1"
		if c.wantText != "" {
			want = "a=1 b=1 c=1"
		}
		rig.expect(name, want, name, c.wantText)
		s.setHandler(respondWith(list()))
		rig.startSource(name, s.spec(t, `, "max_removal": 1`)).pollOnce(t)
	}
}

// A server that refuses a burst with the status 200 is asked for the same page again.
func TestErrorPageIsContinued(t *testing.T) {
	rig, s := newRig(t), serve(t, "")
	l := &pagedList{ids: "abcdef"}
	s.setHandler(func(w http.ResponseWriter, r *http.Request) {
		if r.FormValue("page") == "3" {
			s.setHandler(l.serveList)
			fmt.Fprint(w, `{"code": 429, "data": null}`)
			return
		}
		l.serveList(w, r)
	})
	h := rig.startSource("s", s.spec(t, byLink))
	h.pollOnce(t)
	rig.expect("refused", "", "s", "page 3: ")
	h.pollOnce(t)
	rig.expect("continued", "a=1 b=1 c=1 d=1 e=1 f=1", "s", "")
	if want := []int{1, 2, 3}; !slices.Equal(l.requested, want) {
		t.Errorf("the pages %v were served; want %v", l.requested, want)
	}
}

// The backoff grows only while the same page fails, so a long list is read at the rate that a quota allows.
func TestProgressEndsTheBackoff(t *testing.T) {
	rig, s := newRig(t), serve(t, "")
	h := rig.startSource("s", s.spec(t, byLink))
	for _, step := range []struct{ failing, attempts int }{{2, 1}, {2, 2}, {3, 1}, {4, 1}} {
		s.setHandler((&pagedList{ids: "abcdefgh", failing: step.failing}).serveList)
		if h.pollOnce(t); rig.shown["s"].Attempts != step.attempts {
			t.Errorf("at page %d, %d failures are counted; want %d", step.failing, rig.shown["s"].Attempts, step.attempts)
		}
	}
}

func TestPaginationMistakes(t *testing.T) {
	for fields, want := range map[string]string{
		`"items": "filter(data.all, .on)", "pagination": {"type": "page", "param": "p"}`: "would end the list",
		`"query": {"after": "${cursor}"}`:                                                "which a source lacks",
	} {
		err := newRunner(kindenv.Offline(), "websocket").Check([]byte(`{"url": "https://a.example", "kind": "websocket", ` + fields + "}"))
		if !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%s: got %v; want %s", fields, err, want)
		}
	}
}

// A list with more pages than one poll reads takes several, and only its end can remove a resource.
func TestNextPollContinuesALongList(t *testing.T) {
	long.SkipUnlessLong(t)
	t.Parallel()
	const lastPage = 10_001
	rig, s := newRig(t), serve(t, `{"data": [{"id": "a", "url": "wss://x.example/1"}]}`)
	h := rig.startSource("s", s.spec(t, `, "max_removal": 1`+byLink))
	h.pollOnce(t)
	s.setHandler(func(w http.ResponseWriter, r *http.Request) {
		page, _ := strconv.Atoi(cmp.Or(r.FormValue("page"), "1"))
		if page < lastPage {
			w.Header().Set("Link", fmt.Sprintf("<?page=%d>; rel=next", page+1))
		}
		entry := map[int]string{1: `{"id": "b", "url": "wss://x.example/1"}`, lastPage: `{"id": "c", "url": "wss://x.example/1"}`}[page]
		fmt.Fprintf(w, `{"data": [%s]}`, entry)
	})
	for i, step := range []struct{ want, wantText string }{
		{"a=1 b=1", "the next poll continues"}, {"a=1 b=1 c=1", ""}, {"a=1 b=1 c=1", "the next poll continues"}, {"b=1 c=1", ""},
	} {
		h.pollOnce(t)
		rig.expect(fmt.Sprint("poll ", i), step.want, "s", step.wantText)
	}
}
