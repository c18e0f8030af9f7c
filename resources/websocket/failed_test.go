package websocket

import (
	"fmt"
	"net/http"
	"strconv"
	"testing"
	"time"

	"github.com/gorilla/websocket"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/testing/wait"
)

// The stored cursor stays before failed messages, also if filter works on the heartbeats between them.
func TestResumeStaysBeforeFailedMessages(t *testing.T) {
	t.Parallel()
	asked := make(chan string, 10)
	url := serveWebsocket(t, func(conn *websocket.Conn, r *http.Request) {
		asked <- r.FormValue("after")
		after, _ := strconv.Atoi(r.FormValue("after"))
		for i, text := range []string{`"n": 1`, `"m": 1`, `"ping": true`, `"m": 1`, `"ping": true`, `"m": 1`}[after:] {
			_ = conn.WriteMessage(websocket.TextMessage, fmt.Appendf(nil, `{"seq": %d, %s}`, after+i+1, text))
		}
		_ = readUntilClosed(conn)
	})
	s := newStateFixture(t)
	run := func(change, transform string) *testRun {
		return launch(t, setup{
			url: url + "&after=${resume.seq ?? 0}", batcher: s.batcher, claim: s.claim("n1", change, time.Now()),
			fields: `, "resume": {"capture": {"seq": "data.seq"}}, "filter": "data.ping == nil", "transform": "` + transform + `"`,
		})
	}
	h := run(cluster.ChangeNew, "data.n + 1")
	receive(t, asked, "no connection")
	h.nextEvent()
	h.nextEvent() // the first gap
	h.stop(cluster.ErrMoving)
	_ = h.awaitExit()
	run(cluster.ChangeHandOff, "data")
	if got := receive(t, asked, "no connection"); got != "1" {
		t.Errorf("the next run resumes after %s, want 1", got)
	}
}

// The acknowledgement of an excluded message, which may be cumulative, waits while the message before it has failed.
func TestAcknowledgementsStayBeforeFailedMessages(t *testing.T) {
	t.Parallel()
	replies := make(chan string, 10)
	url := serveWebsocket(t, func(conn *websocket.Conn, _ *http.Request) {
		for _, text := range []string{`{"id": 1, "n": 1}`, `{"id": 2}`, `{"id": 3, "skip": true}`, `{"id": 4}`} {
			_ = conn.WriteMessage(websocket.TextMessage, []byte(text))
		}
		defer close(replies)
		for {
			_, data, err := conn.ReadMessage()
			if err != nil {
				return
			}
			replies <- string(data)
		}
	})
	h := start(t, url, `, "filter": "data.skip == nil", "transform": "data.n + 1",
		"reply": {"when": "true", "send": "ack ${data.id}", "after": "sink"}`)
	got := receive(t, replies, "no acknowledgement")
	wait.UntilState(t, "four messages", func() (bool, string) { return h.count.Received() == 4, "" })
	h.stop(cluster.ErrMoving)
	_ = h.awaitExit()
	for reply := range replies {
		got += ", " + reply
	}
	if got != "ack 1" {
		t.Errorf("the server got %s, want only ack 1", got)
	}
}
