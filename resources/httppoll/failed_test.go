package httppoll

import (
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"testing"
)

// playEdits polls a server with one run for each element of rules, and returns the messages that the sink gets, without
// gaps. Before each of a run's four polls, a held cursor has waited for ten times stuckAfter.
func playEdits(t *testing.T, answer http.HandlerFunc, fields string, rules ...string) string {
	rig, s := newRig(t), serve(t, answer)
	for _, rule := range rules {
		h := rig.startPoller("a", s.spec(t, fields+rule))
		for range 4 {
			if b := &h.store.backlog; !b.heldSince.IsZero() {
				b.heldSince = b.heldSince.Add(-10 * stuckAfter)
			}
			if err := pollOnce(h); err != nil {
				t.Fatal(err)
			}
		}
		h.close()
	}
	var got []string
	for _, message := range rig.takeOutput() {
		if _, data, _ := strings.Cut(message, "="); !strings.HasPrefix(message, "gap-") {
			got = append(got, data)
		}
	}
	return strings.Join(got, " ")
}

func TestFailedMessagesOfPolls(t *testing.T) {
	const (
		items  = `, "emit": "items", "id": "data"`
		cursor = `, "cursor": {"param": "after", "extract": "last(data)"}`
		pages  = `, "pagination": {"type": "cursor", "param": "after", "next": "last(data)"}`
		typo   = `, "transform": "data.x"`
	)
	for name, c := range map[string]struct {
		queue  *queue
		fields string
		rules  []string
		want   string
	}{
		"a cursor":          {&queue{produced: 5, pageSize: 2}, items + cursor, []string{typo, ""}, "1 2 3 4 5"},
		"one that confirms": {&queue{produced: 5, pageSize: 2, confirms: true}, items + cursor, []string{typo, typo, ""}, "1 2 3 4 5"},
		"pages":             {&queue{produced: 5, pageSize: 2, confirms: true}, items + cursor + pages, []string{typo, ""}, "1 2 3 4 5"},
		"bodies":            {&queue{produced: 3, pageSize: 2}, cursor, []string{typo, `, "filter": "len(data) > 0"`}, "[1,2] [3]"},
		"an ETag":           {&queue{produced: 2, pageSize: 2}, "", []string{typo, `, "transform": "data"`}, "[1,2]"},
		"an edited filter": {
			&queue{produced: 12, pageSize: 2, confirms: true}, items + cursor, []string{"", `, "filter": "data.x"`, ""}, "1 2 3 4 5 6 7 8 9 10 11 12",
		},
		"a bad item is passed": {
			&queue{produced: 3, pageSize: 1}, items + cursor, []string{`, "transform": "data == 1 ? data.x : data"`, ""}, "2 3",
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			if got := playEdits(t, c.queue.listItems, c.fields, c.rules...); got != c.want {
				t.Errorf("the sink has %s, want %s", got, c.want)
			}
		})
	}
}

// An event stream resumes before the failed events that no good one has followed, and no earlier than the read before.
func TestFailedEventsOfAStream(t *testing.T) {
	const oddOnes = `, "transform": "data % 2 == 1 ? data : data.x"`
	for name, c := range map[string]struct {
		rules []string
		want  string
	}{
		"a typo":                   {[]string{"", `, "transform": "data.x"`}, "8"},
		"a typo in items":          {[]string{"", `, "emit": "items", "items": "data.x"`}, "8"},
		"a bad event in each read": {[]string{oddOnes}, "6"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			rig, s := newRig(t), serve(t, func(w http.ResponseWriter, r *http.Request) {
				last, _ := strconv.Atoi(r.Header.Get("Last-Event-ID"))
				sendEvents(fmt.Sprintf("id: %d\ndata: %[1]d\n\nid: %d\ndata: %[2]d\n\n", last+1, last+2))(w, r)
			})
			for _, rule := range c.rules {
				h := rig.startPoller("a", s.spec(t, rule))
				for range 4 {
					_ = pollOnce(h) // the end of a stream may count as a failure
				}
				h.close()
			}
			if got := rig.startPoller("a", s.spec(t, "")).store.record.EventID; got != c.want {
				t.Errorf("the next run resumes after %q, want %s", got, c.want)
			}
		})
	}
}
