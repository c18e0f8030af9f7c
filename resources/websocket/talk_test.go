package websocket

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/gorilla/websocket"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/resources"
	"github.com/drm-cluster/drm/test/long"
)

// hear returns the next message, as JSON has it.
func hear(t *testing.T, conn *websocket.Conn) map[string]any {
	var m map[string]any
	_, data, err := conn.ReadMessage()
	if err != nil {
		return nil
	}
	if err := json.Unmarshal(data, &m); err != nil {
		t.Errorf("heard %q: %v", data, err)
	}
	return m
}

func say(conn *websocket.Conn, texts ...string) {
	for _, text := range texts {
		_ = conn.WriteMessage(websocket.TextMessage, []byte(text))
	}
}

const steps = `, "secrets": {"token": "hush"}, "reconnect": {"initial": "100ms"}, "handshake": [
	{"expect": "data.type == 'hello'", "timeout": "200ms"},
	{"send": {"type": "auth", "token": "${secret:token}"}},
	{"expect": "data.type == 'ok'", "fatal": "data.type == 'invalid'", "timeout": "200ms"}], "subscribe": [{"type": "subscribe"}]`

// patient is for steps that are all answered, however busy the machine is.
func patient(steps string) string { return strings.ReplaceAll(steps, `"200ms"`, `"5m"`) }

// The handshake goes by its steps: what they expect is consumed, other messages reach the sink, subscriptions come
// last, and only then is it connected.
func TestHandshakeSteps(t *testing.T) {
	said := make(chan any, 10)
	proceed := make(chan struct{})
	url := accept(t, func(conn *websocket.Conn, _ *http.Request) {
		say(conn, `{"type":"early"}`, `{"type":"hello"}`)
		said <- hear(t, conn)["token"]
		<-proceed
		say(conn, `"no object"`, `{"type":"ok"}`)
		said <- hear(t, conn)["type"]
		say(conn, `{"type":"data"}`)
		_ = readUntilClosed(conn)
	})
	h := start(t, url, patient(steps))
	if got := receive(t, said, "no authentication"); got != "hush" {
		t.Errorf("authenticated with %v", got)
	}
	for len(h.conditions) > 0 {
		if c := <-h.conditions; c.State != resources.StateConnecting {
			t.Errorf("%s during the handshake", c.State)
		}
	}
	close(proceed)
	h.until(resources.StateConnected)
	if got := receive(t, said, "no subscription"); got != "subscribe" {
		t.Errorf("subscribed with %v", got)
	}
	for _, want := range []string{`map[type:early]`, `no object`, `map[type:data]`} {
		if got := fmt.Sprint(h.event()["data"]); got != want {
			t.Errorf("the sink got %s, want %s", got, want)
		}
	}
}

// A server that never answers, or says all in another order than expected, is left after the step's timeout, and called
// again only after the usual pause.
func TestHandshakeThatFails(t *testing.T) {
	long.Only(t)
	t.Parallel()
	for name, test := range map[string]struct{ first, trouble string }{
		"never answers": {"", "handshake[0]: nothing that it expects has come within 200ms"},
		"wrong order":   {`{"type":"ok"}`, "handshake[0]: nothing that it expects"},
		"other sort":    {`[1]`, "its expression failed: "},
	} {
		t.Run(name, func(t *testing.T) {
			url := accept(t, func(conn *websocket.Conn, _ *http.Request) {
				if test.first != "" {
					say(conn, test.first)
				}
				_ = readUntilClosed(conn)
			})
			h := start(t, url, steps)
			for i := range 3 {
				c := h.until(resources.StateBackingOff)
				if c.Attempts != i+1 || c.Err == nil {
					t.Errorf("attempt %d counts as %d, with error %v", i+1, c.Attempts, c.Err)
				}
			}
			eventually(t, test.trouble, func() bool { // a busy machine may take too long for an answer, too
				return strings.Contains(h.until(resources.StateBackingOff).Err.Error(), test.trouble)
			})
		})
	}
}

// An answer that the spec calls fatal ends the run for good: there is no hot loop of refused credentials.
func TestFatalAnswer(t *testing.T) {
	dials := make(chan struct{}, 100)
	url := accept(t, func(conn *websocket.Conn, _ *http.Request) {
		dials <- struct{}{}
		say(conn, `{"type":"hello"}`)
		_ = hear(t, conn)
		say(conn, `{"type":"invalid"}`)
		_ = readUntilClosed(conn)
	})
	h := start(t, url, patient(steps))
	if err := h.ended(); !cluster.IsPermanent(err) {
		t.Errorf("Run returned %v, want a permanent error", err)
	}
	if len(dials) != 1 {
		t.Errorf("%d dials", len(dials))
	}
}

// Messages are answered and obeyed.
func TestReplyAndControl(t *testing.T) {
	said := make(chan string, 100)
	closed := make(chan error, 100)
	turn := make(chan string, 100)
	url := accept(t, func(conn *websocket.Conn, _ *http.Request) {
		_, first, _ := conn.ReadMessage()
		said <- string(first)
		for {
			say(conn, `{"envelope":"e1"}`)
			_, ack, err := conn.ReadMessage()
			if err != nil {
				return
			}
			said <- string(ack)
			say(conn, <-turn)
			_, again, err := conn.ReadMessage()
			if err != nil {
				closed <- err
				return
			}
			said <- string(again)
		}
	})
	h := start(t, url, `, "subscribe": ["all"], "reconnect": {"initial": "100ms"}, "close_on_handover": 4000,
		"reply": {"when": "data.envelope != nil", "send": "{\"ack\":\"${data.envelope}\"}"},
		"control": [{"when": "data.do == 'reconnect'", "do": "reconnect"}, {"when": "data.do == 'resubscribe'", "do": "resubscribe"},
			{"when": "data.do == 'new'", "do": "new_session"}, {"when": "data.do == 'stop'", "do": "fatal"}]`)
	expect := func(texts ...string) {
		t.Helper()
		for _, text := range texts {
			if got := receive(t, said, "nothing was said"); got != text {
				t.Errorf("the server heard %q, want %q", got, text)
			}
		}
	}
	expect("all", `{"ack":"e1"}`)
	turn <- `{"do":"resubscribe"}`
	expect("all", `{"ack":"e1"}`)
	turn <- `{"do":"reconnect"}`
	if err := receive(t, closed, "still open"); !websocket.IsCloseError(err, 4000) {
		t.Errorf("reconnecting closed with %v, want 4000", err)
	}
	h.troubled(resources.StateBackingOff, "control[0]")
	expect("all", `{"ack":"e1"}`)
	turn <- `{"do":"new"}`
	if err := receive(t, closed, "still open"); !websocket.IsCloseError(err, 1000) {
		t.Errorf("a new session closed with %v, want 1000", err)
	}
	expect("all", `{"ack":"e1"}`)
	turn <- `{"do":"stop"}`
	if err := h.ended(); !cluster.IsPermanent(err) {
		t.Errorf("Run returned %v, want a permanent error", err)
	}
}

// A condition that fails on a message of another sort is no condition met, and nothing more: the connection stays and
// later messages are answered.
func TestConditionsThatFail(t *testing.T) {
	said := make(chan string, 1)
	url := accept(t, func(conn *websocket.Conn, _ *http.Request) {
		say(conn, `"text"`, `{"n":1}`, `{"a":{"b":1},"c":{"d":0}}`)
		_, ack, _ := conn.ReadMessage()
		said <- string(ack)
		_ = readUntilClosed(conn)
	})
	h := start(t, url, `, "reply": {"when": "data.a.b == 1", "send": "ack"}, "control": [{"when": "data.c.d == 1", "do": "fatal"}]`)
	if got := receive(t, said, "no answer"); got != "ack" {
		t.Errorf("answered with %s", got)
	}
	for range 3 {
		h.event()
	}
}

// Messages keep to send_rate, whatever makes them be sent.
func TestSendRate(t *testing.T) {
	t.Parallel()
	heard := make(chan bool, 10)
	url := accept(t, func(conn *websocket.Conn, _ *http.Request) {
		for {
			if _, _, err := conn.ReadMessage(); err != nil {
				return
			}
			heard <- true
		}
	})
	begun := time.Now()
	start(t, url, `, "send_rate": "10/s", "subscribe": ["a", "b", "c", "d"]`)
	for range 4 {
		receive(t, heard, "nothing")
	}
	if took := time.Since(begun); took < 300*time.Millisecond {
		t.Errorf("four messages within %s, at 10/s", took)
	}
}
