package websocket

import (
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/gorilla/websocket"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/control"
)

// awaitProblem returns the first condition that has an error.
func (h *testRun) awaitProblem() cluster.Condition {
	h.t.Helper()
	for {
		if c := receive(h.t, h.conditions, "got no error, want one"); c.Err != nil {
			return c
		}
	}
}

// A retry on an open connection is no failed attempt to connect. The cluster would move the feed for Attempts, and the
// next holder would wait for NextTry.
func TestOpenConnectionReportsNoAttempts(t *testing.T) {
	url := serveWebsocket(t, func(conn *websocket.Conn, _ *http.Request) {
		writeTexts(conn, `{"error":"no such symbol"}`)
		_ = readUntilClosed(conn)
	})
	api := serveHTTP(t, func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusBadGateway) })
	for name, fields := range map[string]string{
		"resubscribe": `, "subscribe": ["all"], "control": [{"when": "data.error != nil", "do": "resubscribe"}]`,
		"keepalive":   `, "network": {"allow_http": true}, "keepalive_http": {"url": "` + api + `", "interval": "100ms"}`,
	} {
		t.Run(name, func(t *testing.T) {
			if c := start(t, url, fields).awaitProblem(); c.State != control.StateConnected || c.Attempts != 0 || !c.NextTry.IsZero() {
				t.Errorf("got %+v, want connected without Attempts and NextTry", c)
			}
		})
	}
}

// A refused login that matches a resubscribe rule doesn't make the resource connected.
func TestResubscribeDuringHandshake(t *testing.T) {
	url := serveWebsocket(t, func(conn *websocket.Conn, _ *http.Request) { writeTexts(conn, `{"error":"try later"}`) })
	h := start(t, url, `, "handshake": [{"expect": "data.ok == true"}], "control": [{"when": "data.error != nil", "do": "resubscribe"}]`)
	if c := h.awaitProblem(); c.State != control.StateBackingOff || !strings.Contains(c.Err.Error(), "try later") {
		t.Errorf("got %+v, want backing_off with the server's message", c)
	}
}

// A server may say in the handshake that it has dropped the subscriptions of the session that is being resumed.
func TestResubscribeBeforeResume(t *testing.T) {
	asked := make(chan any, 100)
	url := serveWebsocket(t, func(conn *websocket.Conn, _ *http.Request) {
		writeTexts(conn, `{"hello": true, "dropped": true}`)
		op := readJSON(t, conn)["op"]
		if asked <- op; op == "resume" {
			asked <- readJSON(t, conn)["op"]
			_ = readUntilClosed(conn)
		}
		writeTexts(conn, `{"session": "s1"}`)
	})
	s := newMemoryState(t)
	launch(t, setup{url: url, batcher: s.batcher, claim: s.claim("n1", "", time.Time{}), fields: `,
		"handshake": [{"expect": "data.hello == true"}], "subscribe": [{"op": "subscribe"}], "reconnect": {"initial": "100ms"},
		"resume": {"capture": {"session": "data.session"}, "send": {"op": "resume"}}, "control": [{"when": "data.dropped == true", "do": "resubscribe"}]`})
	for _, want := range []string{"subscribe", "resume", "subscribe"} {
		if got := receive(t, asked, "got no message, want "+want); got != want {
			t.Fatalf("got %v, want %s", got, want)
		}
	}
}

// Every action quotes the server's reason without secrets, wherever the message has it.
func TestControlQuotesTheReason(t *testing.T) {
	for shape, message := range map[string]string{
		"member":  `{"type":"disconnect","reason":"too busy for opensesame"}`,
		"graphql": `{"type":"error","payload":[{"message":"too busy for opensesame"}],"token":"issued"}`,
		"phoenix": `["1","1","room","phx_reply",{"response":{"reason":"too busy for opensesame","token":"issued"}}]`,
	} {
		url := serveWebsocket(t, func(conn *websocket.Conn, _ *http.Request) {
			writeTexts(conn, message)
			_ = readUntilClosed(conn)
		})
		for _, do := range []string{doReconnect, doResubscribe, doNewSession, doNewToken, doFatal} {
			t.Run(shape+"/"+do, func(t *testing.T) {
				h := start(t, url, `, "secrets": {"key": "opensesame"}, "control": [{"when": "true", "do": "`+do+`"}]`)
				var err error
				if do == doFatal {
					err = h.awaitExit()
				} else {
					err = h.awaitProblem().Err
				}
				if got := err.Error(); !strings.Contains(got, "too busy for xxxxx") || strings.Contains(got, "issued") {
					t.Errorf("got %q, want the server's reason with its secrets masked", got)
				}
			})
		}
	}
}
