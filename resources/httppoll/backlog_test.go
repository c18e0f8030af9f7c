package httppoll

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

	"github.com/drm-cluster/drm/metrics"
)

// queue is a server of numbered items, and a receiver that rejects those in bad, or all while it is broken.
type queue struct {
	mu                sync.Mutex
	produced, removed int
	pageSize          int
	confirms          bool // a request removes the items before its cursor
	consumes          bool // a response removes its items
	bad, onError      string
	broken            bool
	accepted          []string
}

func (q *queue) listItems(w http.ResponseWriter, r *http.Request) {
	q.mu.Lock()
	defer q.mu.Unlock()
	after, _ := strconv.Atoi(cmp.Or(r.FormValue("token"), r.FormValue("after")))
	after = max(after, q.removed)
	items := []int{}
	for n := after + 1; n <= min(q.produced, after+q.pageSize); n++ {
		items = append(items, n)
	}
	switch {
	case q.confirms:
		q.removed = after
	case q.consumes:
		q.removed = after + len(items)
	}
	w.Header().Set("ETag", fmt.Sprintf(`"%d-%d"`, after, len(items)))
	if r.Header.Get("If-None-Match") == w.Header().Get("ETag") {
		w.WriteHeader(http.StatusNotModified)
		return
	}
	_ = json.NewEncoder(w).Encode(items)
}

func (q *queue) receiveEvent(w http.ResponseWriter, r *http.Request) {
	q.mu.Lock()
	defer q.mu.Unlock()
	var e struct{ Data json.RawMessage }
	switch err := json.NewDecoder(r.Body).Decode(&e); {
	case err != nil || q.broken || slices.Contains(strings.Fields(q.bad), string(e.Data)):
		http.Error(w, "no such customer", http.StatusUnprocessableEntity)
	case r.Header.Get("drm-gap") != "":
		q.accepted = append(q.accepted, "gap")
	default:
		q.accepted = append(q.accepted, string(e.Data))
	}
}

// playScript polls q with a spec that has the given fields. It returns the accepted events, and the number of messages
// that count as lost by a stop.
//
// A script has these steps: a number of new items, POLL, BREAK and FIX for the sink, WAIT for stuckAfter, and EDIT or
// CRASH for a new run with a sink that works. RETARGET is an edit of the sink.
func (q *queue) playScript(t *testing.T, fields, script string) (accepted string, lost int) {
	rig := newRig(t)
	spec := serve(t, q.listItems).spec(t, fields+fmt.Sprintf(`, "sink": {"type": "http", "url": %q, "on_error": %q}`,
		serve(t, q.receiveEvent).URL, cmp.Or(q.onError, "block")))
	h := rig.startPoller("a", spec)
	for step := range strings.FieldsSeq(script) {
		switch step {
		case "POLL":
			if err := pollOnce(h); err != nil {
				t.Fatal(err)
			}
		case "WAIT":
			h.store.backlog.heldSince = h.store.backlog.heldSince.Add(-stuckAfter)
		case "RETARGET":
			spec = strings.Replace(spec, `"on_error"`, `"method": "PUT", "on_error"`, 1)
			fallthrough
		case "EDIT":
			h.close()
			h = rig.startPoller("a", spec)
		case "CRASH":
			h.feed.CloseBuffer(nil)
			h = rig.startPoller("a", spec)
		}
		added, _ := strconv.Atoi(step)
		q.mu.Lock()
		q.produced += added
		q.broken = step == "BREAK" || q.broken && step != "FIX" && step != "EDIT" && step != "CRASH"
		q.mu.Unlock()
	}
	h.close()
	return strings.Join(q.accepted, " "), rig.count.Dropped()[metrics.DropStopped]
}

func TestRejectedMessagesOfPolls(t *testing.T) {
	const (
		items  = `, "emit": "items", "id": "data"`
		cursor = `, "cursor": {"param": "after", "extract": "last(data)"}`
		tokens = `, "pagination": {"type": "cursor", "param": "token", "next": "last(data)"}`
		// Both send the cursor as the page token.
		cursorPages      = cursor + `, "pagination": {"type": "cursor", "param": "after", "next": "last(data)"}`
		placeholderPages = `, "query": {"after": "${next ?? cursor}"}, "cursor": {"extract": "last(data)"}, "pagination": {"type": "cursor", "next": "last(data)"}`
		failsOn2         = `, "transform": "data == 2 ? data.x : data"`
	)
	pass := func(responses int) string { return strings.Repeat(" POLL WAIT WAIT POLL", responses) }
	for name, c := range map[string]struct {
		queue          *queue
		fields, script string
		want           string
		lost           int // by a stop
	}{
		"an edit": {&queue{pageSize: 9, confirms: true}, items + cursor, "1 POLL BREAK 1 POLL POLL 2 POLL WAIT POLL POLL EDIT POLL", "1 2 3 4", 0},
		"bodies": {
			&queue{pageSize: 9, confirms: true}, `, "emit": "always", "filter": "len(data) > 0"` + cursor, "BREAK 2 POLL 1 POLL POLL EDIT POLL",
			"[1,2,3]", 0,
		},
		"a later item":                    {&queue{pageSize: 9, bad: "2"}, items + cursor, "2 POLL POLL 1 POLL EDIT 1 POLL", "1 3 gap 4", 0},
		"the end of a full page":          {&queue{pageSize: 2, bad: "2"}, items + cursor, "4 POLL POLL WAIT POLL", "1 3 gap 4", 0},
		"pages of one":                    {&queue{pageSize: 1, bad: "1"}, items + cursor, "2 POLL POLL WAIT POLL", "2 gap", 0},
		"only one item is passed":         {&queue{pageSize: 1, confirms: true}, items + cursor, "BREAK 3 POLL POLL WAIT POLL POLL WAIT POLL EDIT POLL POLL", "gap 2 3", 1},
		"passed, and a crash":             {&queue{pageSize: 9, confirms: true}, items + cursor, "BREAK 1 POLL POLL WAIT POLL CRASH 1 POLL EDIT POLL", "gap 2", 1},
		"passed, but still there":         {&queue{pageSize: 9}, items + cursor, "BREAK 1 POLL POLL WAIT POLL EDIT POLL", "1", 0},
		"dropped items hold nothing back": {&queue{pageSize: 2, onError: "drop"}, items + cursor, "BREAK 4 POLL POLL FIX 1 POLL", "gap 5", 0},
		"listed only once":                {&queue{pageSize: 9, consumes: true}, items, "BREAK 2 POLL EDIT 1 POLL EDIT POLL", "gap 3", 2},
		"listed again":                    {&queue{pageSize: 9}, items, "BREAK 2 POLL EDIT 1 POLL", "1 2 3", 0},
		"an earlier body":                 {&queue{pageSize: 9}, "", "BREAK 1 POLL 1 POLL EDIT POLL", "gap [1,2]", 1},

		"the cursor is the page token": {&queue{pageSize: 2, confirms: true}, items + cursorPages, "BREAK 5 POLL POLL WAIT POLL EDIT POLL", "1 2 3 4 5", 0},
		"the same with placeholders":   {&queue{pageSize: 2, confirms: true}, items + placeholderPages, "BREAK 5 POLL POLL EDIT POLL", "1 2 3 4 5", 0},
		"the end of a later page":      {&queue{pageSize: 2, bad: "4"}, items + cursorPages, "7 POLL POLL WAIT POLL", "1 2 3 5 gap 6 7", 0},
		"a later item on a later page": {&queue{pageSize: 2, bad: "3"}, items + cursorPages, "3 POLL POLL 2 POLL", "1 2 4 gap 5", 0},
		"a page token that confirms":   {&queue{pageSize: 2, confirms: true}, items + cursor + tokens, "BREAK 3 POLL CRASH 3 POLL EDIT POLL", "gap 4 5 6", 3},
		"a page token that doesn't":    {&queue{pageSize: 2}, items + cursor + tokens, "BREAK 5 POLL EDIT 1 POLL", "1 2 3 4 5 6", 0},
		"pages that are listed once":   {&queue{pageSize: 2, consumes: true}, items + tokens, "BREAK 3 POLL EDIT 1 POLL", "gap 4", 3},
		"listed again on a later page": {&queue{pageSize: 2}, items + tokens, "3 POLL BREAK 2 POLL EDIT 1 POLL", "1 2 3 4 5 6", 0},
		"the gap of a dropped item":    {&queue{pageSize: 9, confirms: true}, items + cursor + failsOn2, "1 POLL BREAK 1 POLL POLL EDIT 1 POLL", "1 gap 3", 0},

		"two bad bodies":               {&queue{pageSize: 1, bad: "[2] [3]"}, cursor, "4 POLL POLL" + pass(2), "[1] [4] gap", 0},
		"ten bad responses":            {&queue{pageSize: 1, bad: "2 3 4 5 6 7 8 9 10 11", confirms: true}, items + cursor, "12 POLL POLL" + pass(10), "1 12 gap", 0},
		"the first two are bad":        {&queue{pageSize: 1, bad: "1 2"}, items + cursor, "3 POLL" + pass(2), "3 gap", 0},
		"whole bad pages":              {&queue{pageSize: 2, bad: "3 4 5 6"}, items + cursorPages, "7 POLL" + pass(2), "1 2 7 gap", 0},
		"a page that fills up":         {&queue{pageSize: 2, bad: "2 3"}, items + cursor, "1 POLL 1 POLL POLL 2" + pass(1), "1 4 gap", 0},
		"bad pages and a crash":        {&queue{pageSize: 3, bad: "2 3 4 5 6"}, items + cursor, "7 POLL" + pass(1) + " CRASH POLL" + pass(2), "1 7 gap", 0},
		"passed pages are still there": {&queue{pageSize: 1}, items + cursor, "1 POLL BREAK 3 POLL" + pass(3) + " EDIT POLL POLL POLL", "1 2 3 4", 0},
		"passed pages are gone":        {&queue{pageSize: 1, confirms: true}, items + cursor, "1 POLL BREAK 3 POLL" + pass(2) + " EDIT POLL", "1 gap 4", 2},
		"a sink that breaks":           {&queue{pageSize: 2, confirms: true}, items + cursor, "1 POLL BREAK 4 POLL" + pass(2) + " FIX 1 POLL", "1 2 3 4 5 6", 0},
		"a new sink that is broken":    {&queue{pageSize: 2, confirms: true}, items + cursor, "1 POLL RETARGET BREAK 2 POLL" + pass(9) + " EDIT POLL", "1 2 3", 0},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			if got, lost := c.queue.playScript(t, c.fields, c.script); got != c.want || lost != c.lost {
				t.Errorf("the sink has %s, and %d count as lost; want %s and %d", got, lost, c.want, c.lost)
			}
		})
	}
}
