//go:build linux && e2e

package conservation

import (
	"context"
	"fmt"
	"net/http"
	"strconv"
	"sync"

	"github.com/gorilla/websocket"
)

// openPlainWebsocket serves only the messages that are produced while a client is connected.
func openPlainWebsocket(s *stage, f *feed) {
	addWebsocket(s, f, "", func(w http.ResponseWriter, r *http.Request) {
		serveWebsocket(w, r, f.journal, nil, len(f.journal.read().messages), func(m message) any { return newPayload(m) })
	})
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
		serveWebsocket(w, r, f.journal, object{"session": session}, next, func(m message) any {
			p := newPayload(m)
			p.Seq = m.number - state.base
			return p
		})
	})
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
		serveWebsocket(w, r, f.journal, nil, state.oldest, func(m message) any {
			if m.number <= len(state.messages) && !resend[m.number] {
				return nil
			}
			return newPayload(m)
		})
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

// serveWebsocket sends the greeting, unless it is nil, and then the journal from the index next on. encode returns the
// value to send for a message, or nil to skip it. Whatever the client sends counts as an acknowledgement.
func serveWebsocket(w http.ResponseWriter, r *http.Request, j *journal, greeting object, next int, encode func(message) any) {
	conn, err := new(websocket.Upgrader).Upgrade(w, r, nil)
	if err != nil {
		return
	}
	var reader sync.WaitGroup
	defer reader.Wait()
	ctx, cancel := context.WithCancel(r.Context())
	defer cancel()
	context.AfterFunc(ctx, func() { _ = conn.Close() })
	reader.Go(func() {
		defer cancel()
		for reply := (struct{ Ack int }{}); conn.ReadJSON(&reply) == nil; {
			j.acknowledge(reply.Ack)
		}
	})
	if greeting != nil && conn.WriteJSON(greeting) != nil {
		return
	}
	j.follow(ctx, next, func(messages []message) error {
		for _, m := range messages {
			if value := encode(m); value != nil {
				if err := conn.WriteMessage(websocket.TextMessage, []byte(encodeJSON(value))); err != nil {
					return err
				}
			}
		}
		return nil
	})
}
