//go:build linux

package conservation

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"sort"
	"strconv"
	"sync"
	"time"

	"github.com/gorilla/websocket"
)

// openPlainWebsocket serves only the messages that are produced while a client is connected.
func openPlainWebsocket(s *stage, f *feed) {
	addWebsocket(s, f, "", func(w http.ResponseWriter, r *http.Request) {
		serveWebsocket(w, r, f.journal, wsScript{next: f.countSent(), encode: encodeEach(func(m message) any { return f.makePayload(m) })})
	})
}

// openSubscribedWebsocket is a plain websocket that answers a subscription at once, but acts on it only after a delay.
func openSubscribedWebsocket(s *stage, f *feed) {
	const delay = 300 * time.Millisecond
	addWebsocket(s, f, "", func(w http.ResponseWriter, r *http.Request) {
		begins := time.Now().Add(delay)
		serveWebsocket(w, r, f.journal, wsScript{
			awaitsClient: true, greeting: object{"subscribed": true}, next: f.countSent(),
			encode: encodeEach(func(m message) any {
				if m.earliest.Before(begins) {
					return nil
				}
				return f.makePayload(m)
			}),
		})
	})
	f.set(object{"subscribe": []object{{"op": "subscribe"}}, "filter": "data.n != nil"})
}

// openBatchingWebsocket is a plain websocket that sends up to ten items in each message.
func openBatchingWebsocket(s *stage, f *feed) {
	addWebsocket(s, f, "", func(w http.ResponseWriter, r *http.Request) {
		serveWebsocket(w, r, f.journal, wsScript{next: f.countSent(), encode: func(messages []message) (batches []any) {
			for batch := range slices.Chunk(messages, 10) {
				batches = append(batches, object{"items": f.makePayloads(batch)})
			}
			return batches
		}})
	})
	f.set(object{"items": "data.items", "id": "data.n"})
}

// openSparseWebsocket has timestamps as its cursor, so a client can't see a jump in them. It replays only recent
// messages, and begins with the oldest of those if the cursor is older.
func openSparseWebsocket(s *stage, f *feed) {
	const maxAge = time.Second
	makeCursor := func(m message) int64 { return m.earliest.UnixMilli()*1000 + 2*int64(m.number) }
	addWebsocket(s, f, "?cursor=${resume.cursor ?? ''}", func(w http.ResponseWriter, r *http.Request) {
		messages, oldest := f.journal.read().messages, time.Now().Add(-maxAge-transitTime)
		next := len(messages)
		if cursor, err := strconv.ParseInt(r.FormValue("cursor"), 10, 64); err == nil {
			next = sort.Search(next, func(i int) bool { return makeCursor(messages[i]) > cursor && messages[i].earliest.After(oldest) })
		}
		serveWebsocket(w, r, f.journal, wsScript{next: next, encode: encodeEach(func(m message) any {
			p := f.makePayload(m)
			p.Seq = makeCursor(m)
			return p
		})})
	})
	f.set(object{"resume": object{"capture": object{"cursor": "data.seq"}, "max_age": maxAge.String()}})
	f.listPosition = func(m message) []string { return []string{fmt.Sprint(makeCursor(m))} }
}

// openResumedWebsocket greets with a session id, and replays the messages after the client's sequence number. A client
// with an unknown session gets the current one from its oldest message, and a client without a session gets no replay.
func openResumedWebsocket(s *stage, f *feed) {
	const query = "?session=${resume.session ?? ''}&after=${resume.seq ?? 0}"
	addWebsocket(s, f, query, func(w http.ResponseWriter, r *http.Request) {
		state := f.journal.read()
		session, next := fmt.Sprint("session-", state.session), state.oldest
		switch r.FormValue("session") {
		case "":
			next = len(state.messages)
		case session:
			after, _ := strconv.Atoi(r.FormValue("after"))
			next = state.findPosition(after)
		}
		serveWebsocket(w, r, f.journal, wsScript{greeting: object{"session": session}, next: next, encode: encodeEach(func(m message) any {
			p := f.makePayload(m)
			p.Seq = int64(m.number - state.base)
			return p
		})})
	})
	f.listPosition = func(m message) []string { return []string{fmt.Sprintf(`"seq":%d,`, m.number)} }
	f.set(object{
		"handshake": []object{{"expect": "data.session != nil"}},
		"resume":    object{"capture": object{"session": "data.session", "seq": "data.seq"}, "max_age": "1h"},
	})
}

// openAckedWebsocket begins each connection with the messages that are not acknowledged.
func openAckedWebsocket(s *stage, f *feed) {
	addWebsocket(s, f, "", func(w http.ResponseWriter, r *http.Request) {
		state := f.journal.read()
		resend := f.journal.listUnacknowledged()
		serveWebsocket(w, r, f.journal, wsScript{next: state.oldest, encode: encodeEach(func(m message) any {
			if m.number <= len(state.messages) && !resend[m.number] {
				return nil
			}
			return f.makePayload(m)
		})})
	})
	f.set(object{"id": "data.n", "reply": []object{{"when": "data.n != nil", "send": object{"ack": "${data.n}"}, "after": "sink"}}})
	f.listAtSource = f.journal.listUnacknowledged
}

// addWebsocket routes the feed's URL to handler. The timeouts are long, so that only a fault closes a connection.
func addWebsocket(s *stage, f *feed, query string, handler http.HandlerFunc) {
	s.web.Handle("/"+f.id, handler)
	f.set(object{
		"url": "ws://" + s.web.address + "/" + f.id + query, "reconnect": quickReconnect, "max_message_size": "2MiB",
		"ping": object{"timeout": "1h"}, "handshake_timeout": "5m", "write_timeout": "5m",
	})
}

// wsScript says what a server sends on one connection.
type wsScript struct {
	awaitsClient bool                  // nothing is sent before the client's first message
	greeting     object                // nil for none
	next         int                   // the index of the first message of the journal
	encode       func([]message) []any // returns the values to send
}

// encodeEach returns a wsScript.encode for a function that returns the value of one message, or nil to skip it.
func encodeEach(encode func(message) any) func([]message) []any {
	return func(messages []message) (values []any) {
		for _, m := range messages {
			if value := encode(m); value != nil {
				values = append(values, value)
			}
		}
		return values
	}
}

// serveWebsocket follows a script. Whatever else the client sends counts as an acknowledgement.
func serveWebsocket(w http.ResponseWriter, r *http.Request, j *journal, script wsScript) {
	conn, err := new(websocket.Upgrader).Upgrade(w, r, nil)
	if err != nil {
		return
	}
	var reader sync.WaitGroup
	defer reader.Wait()
	ctx, cancel := context.WithCancel(r.Context())
	defer cancel()
	context.AfterFunc(ctx, func() { _ = conn.Close() })
	if script.awaitsClient && conn.ReadJSON(&object{}) != nil {
		return
	}
	reader.Go(func() {
		defer cancel()
		for reply := (struct{ Ack int }{}); conn.ReadJSON(&reply) == nil; {
			j.acknowledge(reply.Ack)
		}
	})
	if script.greeting != nil && conn.WriteJSON(script.greeting) != nil {
		return
	}
	j.follow(ctx, script.next, func(messages []message) error {
		for _, value := range script.encode(messages) {
			if err := conn.WriteMessage(websocket.TextMessage, []byte(encodeJSON(value))); err != nil {
				return err
			}
		}
		return nil
	})
}
