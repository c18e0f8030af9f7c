//go:build linux

package conservation

import (
	"crypto/sha256"
	"fmt"
	"net/http"
	"strconv"
	"sync"
)

// openPlainEventStream serves events without ids, and only those that are produced while a client is connected.
func openPlainEventStream(s *stage, f *feed) { addEventStream(s, f, nil) }

// openNumberedEventStream serves events whose ids count from 1 in each session.
func openNumberedEventStream(s *stage, f *feed) {
	addEventStream(s, f, func(m message, state journalState) string { return strconv.Itoa(m.number - state.base) })
}

// openUnorderedEventStream serves events whose ids look random, so that a client can't see a jump in them.
func openUnorderedEventStream(s *stage, f *feed) {
	addEventStream(s, f, func(m message, _ journalState) string {
		return fmt.Sprintf("e%.8x", sha256.Sum256([]byte(strconv.Itoa(m.number))))
	})
}

// addEventStream serves the feed's journal as server-sent events. makeID is nil for events without ids. The server
// replays the events after Last-Event-ID, or all that it has if it hasn't sent that id in this session.
func addEventStream(s *stage, f *feed, makeID func(message, journalState) string) {
	type sentID struct {
		session int
		id      string
	}
	if makeID != nil {
		f.listPosition = func(m message) []string { return []string{fmt.Sprintf(`"event_id":%q`, makeID(m, f.journal.read()))} }
	}
	var numbers sync.Map // the number of the message with each sentID
	s.web.HandleFunc("/"+f.id, func(w http.ResponseWriter, r *http.Request) {
		state := f.journal.read()
		next := len(state.messages)
		if last := r.Header.Get("Last-Event-ID"); last != "" {
			found, _ := numbers.Load(sentID{state.session, last})
			number, _ := found.(int)
			next = max(number, state.oldest)
		}
		w.Header().Set("Content-Type", "text/event-stream")
		f.journal.follow(r.Context(), next, func(messages []message) error {
			for _, m := range messages {
				if makeID != nil {
					id := makeID(m, state)
					numbers.Store(sentID{state.session, id}, m.number)
					fmt.Fprintf(w, "id: %s\n", id)
				}
				fmt.Fprintf(w, "data: %s\n\n", encodeJSON(f.makePayload(m)))
			}
			return http.NewResponseController(w).Flush()
		})
	})
	f.set(object{
		"url": "http://" + s.web.address + "/" + f.id, "stream": "sse", "timeout": "1h", "reconnect": quickReconnect,
	})
}
