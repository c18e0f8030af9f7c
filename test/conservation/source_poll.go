//go:build linux

package conservation

import (
	"fmt"
	"net/http"
	"strconv"
	"sync"
)

// The number of items that a poll with dedupe lists.
const (
	wideWindow   = 4500 // all of a burst, and less than half of dedupe.max
	narrowWindow = 10   // fewer than the messages of an outage
)

// openCursorPoll lists the items after the client's cursor, and responds 410 if it no longer has them all.
func openCursorPoll(s *stage, f *feed) {
	addPoll(s, f, func(w http.ResponseWriter, r *http.Request) {
		state := f.journal.read()
		next := state.oldest
		if cursor := r.FormValue("after"); cursor != "" {
			var session int
			_, err := fmt.Sscanf(cursor, "s%d-%d", &session, &next)
			if err != nil || session != state.session || next < state.oldest {
				http.Error(w, "the cursor has expired", http.StatusGone)
				return
			}
		}
		page := limitPage(r, state.messages[next:])
		f.writeItems(w, page, fmt.Sprintf("s%d-%d", state.session, next+len(page)))
	})
	f.set(object{"cursor": object{"param": "after", "extract": "data.cursor", "invalid_when": "status == 410"}})
	f.listPosition = func(m message) []string { return []string{fmt.Sprintf(`"s0-%d"`, m.number)} }
}

// openConfirmedPoll lists the items that no request has confirmed. Like Telegram's getUpdates, it takes a cursor as the
// confirmation of all items before it. A restart loses nothing.
func openConfirmedPoll(s *stage, f *feed) {
	var mu sync.Mutex
	confirmed := 0
	f.survivesRestarts = true
	addPoll(s, f, func(w http.ResponseWriter, r *http.Request) {
		mu.Lock()
		after, _ := strconv.Atoi(r.FormValue("after"))
		confirmed = max(confirmed, after)
		messages := f.journal.read().messages[confirmed:]
		mu.Unlock()
		f.writeItems(w, limitPage(r, messages), "")
	})
	f.set(object{"cursor": object{"param": "after", "extract": "last(items)?.n"}})
	f.listPosition = func(m message) []string { return []string{fmt.Sprintf(`"cursor":"%d"`, m.number)} }
}

// openPagedPoll is openConfirmedPoll with a spec that sends its cursor as a page token too.
func openPagedPoll(s *stage, f *feed) {
	openConfirmedPoll(s, f)
	f.set(object{"pagination": object{"type": "cursor", "param": "after", "next": "last(items)?.n"}})
}

// openDedupePoll lists a window of the newest items. A restart loses none of them, but the window slides meanwhile.
func openDedupePoll(s *stage, f *feed) {
	window := wideWindow
	if s.fault.slidesWindow {
		window = narrowWindow
	}
	f.survivesRestarts = true
	f.listPosition = func(m message) []string { return []string{fmt.Sprintf(`"etag":"\"%d\""`, m.number), `"overlaps":true`} }
	addPoll(s, f, func(w http.ResponseWriter, r *http.Request) {
		f.journal.keepNewest(window)
		state := f.journal.read()
		tag := fmt.Sprintf(`"%d"`, len(state.messages))
		w.Header().Set("ETag", tag)
		if r.Header.Get("If-None-Match") == tag {
			w.WriteHeader(http.StatusNotModified)
			return
		}
		f.writeItems(w, state.messages[state.oldest:], "")
	})
}

// limitPage returns as many leading messages as the request's parameter "limit" allows, or all if it has none.
func limitPage(r *http.Request, messages []message) []message {
	if limit, err := strconv.Atoi(r.FormValue("limit")); err == nil {
		return messages[:min(limit, len(messages))]
	}
	return messages
}

// addPoll routes the feed's URL to handler.
func addPoll(s *stage, f *feed, handler http.HandlerFunc) {
	s.web.Handle("/"+f.id, handler)
	f.set(object{
		"url": "http://" + s.web.address + "/" + f.id, "emit": "items", "items": "data.items", "id": "data.n", "timeout": "5m",
		"interval": "200ms", "min_interval": "100ms", "backoff": object{"max": "300ms"},
	})
}

func (f *feed) writeItems(w http.ResponseWriter, messages []message, cursor string) {
	w.Header().Set("Content-Type", "application/json")
	fmt.Fprint(w, encodeJSON(object{"items": f.makePayloads(messages), "cursor": cursor}))
}
