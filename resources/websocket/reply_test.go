package websocket

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/gorilla/websocket"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/resources"
)

// ackTest runs a resource between a server and an HTTP sink, both of which the test drives.
type ackTest struct {
	*held
	conn     *websocket.Conn
	conns    chan *websocket.Conn
	replies  chan string   // that the server got, then the error that ended the connection
	requests chan chan int // of the sink, each waiting for its status
}

const ackAndPong = `, "reply": [{"when": "data.id != nil", "send": "${data.id}"}, {"when": "data.ping != nil", "send": "pong"}],
	"filter": "data.ping == nil"`

func startAckTest(t *testing.T, fields string) *ackTest {
	t.Helper()
	a := &ackTest{conns: make(chan *websocket.Conn, 10), replies: make(chan string, 10_000), requests: make(chan chan int, 100)}
	url := accept(t, func(conn *websocket.Conn, _ *http.Request) {
		a.conns <- conn
		for {
			_, text, err := conn.ReadMessage()
			if err != nil {
				a.replies <- err.Error()
				return
			}
			a.replies <- string(text)
		}
	})
	if !strings.Contains(fields, `"sink":`) {
		to := desk(t, func(w http.ResponseWriter, r *http.Request) {
			_, _ = io.Copy(io.Discard, r.Body)
			status := make(chan int, 1)
			a.requests <- status
			select {
			case code := <-status:
				w.WriteHeader(code)
			case <-t.Context().Done():
			}
		})
		fields += `, "sink": {"type": "http", "url": "` + to + `", "network": {"allow_http": true}}`
	}
	a.held = start(t, url, `, "emit_gaps": false, "reconnect": {"initial": "100ms"}`+fields)
	a.conn = receive(t, a.conns, "not connected")
	return a
}

func (a *ackTest) nextRequest() chan<- int {
	return receive(a.t, a.requests, "the sink was not called")
}

func (a *ackTest) expectReplies(replies ...string) {
	a.t.Helper()
	for _, want := range replies {
		if got := receive(a.t, a.replies, "no reply "+want); got != want {
			a.t.Fatalf("the server got %s, want %s", got, want)
		}
	}
}

// sendUnanswered sends messages and a heartbeat, whose reply must be the next one.
func (a *ackTest) sendUnanswered(messages ...string) {
	a.t.Helper()
	say(a.conn, append(messages, `{"ping":1}`)...)
	a.expectReplies("pong")
}

func TestAckWaitsForAllItems(t *testing.T) {
	a := startAckTest(t, ackAndPong+`, "items": "data.list"`)
	a.sendUnanswered(`{"id":1,"list":[{},{}]}`)
	a.nextRequest() <- 200
	second := a.nextRequest()
	a.sendUnanswered()
	say(a.conn, `{"id":2,"list":[]}`)
	a.expectReplies("2")
	second <- 200
	a.expectReplies("1")
}

func TestAckAfterSinkKeepsOrder(t *testing.T) {
	a := startAckTest(t, strings.Replace(ackAndPong, `"send"`, `"after": "sink", "send"`, 1)+`, "items": "data.in.list", "send_rate": "100/s"`)
	a.sendUnanswered(`{"id":1,"in":{"list":[{}]}}`, `{"id":"items fails"}`, `{"id":2,"in":{"list":[]}}`)
	a.nextRequest() <- 200
	a.expectReplies("1", "2")
}

func TestNoAckForLostMessages(t *testing.T) {
	for policy, kept := range map[string]string{"drop_oldest": "4", "drop_newest": "2"} {
		t.Run(policy, func(t *testing.T) {
			a := startAckTest(t, ackAndPong+`, "buffer": {"max_messages": 2, "on_full": "`+policy+`"}`)
			say(a.conn, `{"id":1}`)
			first := a.nextRequest()
			a.sendUnanswered(`{"id":2}`, `{"id":3}`, `{"id":4}`)
			first <- 400
			a.nextRequest() <- 200
			a.expectReplies(kept)
			a.sendUnanswered(`{"id":5}`)
			a.nextRequest() <- 200
			a.expectReplies("5")
		})
	}
}

func TestAckStaysOnItsConnection(t *testing.T) {
	a := startAckTest(t, ackAndPong)
	a.sendUnanswered(`{"id":1}`)
	_ = a.conn.Close()
	receive(t, a.replies, "not closed")
	a.conn = receive(t, a.conns, "not connected again")
	a.sendUnanswered(`{"id":2}`)
	a.nextRequest() <- 200
	a.nextRequest() <- 200
	a.expectReplies("2")
}

func TestAckBurstThenReconnect(t *testing.T) {
	a := startAckTest(t, ackAndPong+`, "sink": {"type": "stdout"}, "buffer": {"max_messages": 8}, "control": [{"when": "data.id == 1999", "do": "reconnect"}]`)
	for i := range 2000 {
		say(a.conn, fmt.Sprintf(`{"id":%d}`, i))
	}
	for i := range 2000 {
		a.expectReplies(fmt.Sprint(i))
	}
}

func TestAckDuringPlannedStop(t *testing.T) {
	a := startAckTest(t, ackAndPong+`, "close_on_handover": 4000, "send_rate": "100/s", "sink": {"type": "stdout", "batch": {"linger": "30s"}}`)
	a.sendUnanswered(`{"id":1}`, `{"id":2}`)
	a.stop(cluster.ErrMoving)
	a.expectReplies("1", "2", "websocket: close 4000")
}

func TestNoAckForMessagesDroppedByAMove(t *testing.T) {
	t.Parallel()
	a := startAckTest(t, ackAndPong+`, "close_on_handover": 4000, "buffer": {"max_messages": 1}`)
	say(a.conn, `{"id":1}`, `{"id":2}`)
	a.until(resources.StateSinkBlocked)
	a.stop(cluster.ErrMoving)
	a.expectReplies("websocket: close 4000")
}

func TestGraceEndsWithTheClaim(t *testing.T) {
	held, lose := context.WithCancel(t.Context())
	ctx, stop := context.WithCancelCause(held)
	conn, _ := linked(t.Context(), t)
	l := &link{Conn: conn, ctx: ctx, grace: &grace{held: held}}
	stop(cluster.ErrMoving)
	if _, err := l.Write([]byte("ack")); err != nil {
		t.Error(err)
	}
	lose()
	if _, err := l.Write([]byte("ack")); err == nil {
		t.Error("written without the claim")
	}
}

func TestHeartbeatRepliesAreRecognized(t *testing.T) {
	for send, want := range map[string]string{
		`"3"`:                      afterRead,
		`{"pong": "${data.ping}"}`: afterRead,
		`{"id": "${data.id}", "method": "public/respond-heartbeat"}`: afterRead,
		`{"op": 1, "d": "${resume.seq}"}`:                            afterRead,
		`{"op": 2, "d": "${resume.seq}"}`:                            afterAuto,
		`"ACK"`:                                                      afterAuto,
		`{"sponge": "${data.pong}"}`:                                 afterAuto,
		`"pong", "after": "sink"`:                                    afterSink,
	} {
		s, err := readSpec([]byte(`{"url": "wss://x.example/", "resume": {"capture": {"seq": "data.s"}},
			"ping": {"type": "message", "message": {"op": 1, "d": "${resume.seq}"}}, "reply": {"when": "true", "send": ` + send + `}}`))
		if err != nil || s.Reply[0].After != want {
			t.Errorf("%s is sent after %s (%v), want %s", send, s.Reply[0].After, err, want)
		}
	}
	a := startAckTest(t, `, "reply": {"when": "data.ping != nil", "send": "pong"}, "buffer": {"max_messages": 1, "on_full": "drop_newest"}`)
	a.sendUnanswered() // the sink has not taken this heartbeat
	a.sendUnanswered() // the buffer has dropped this one
}

func TestDataWithTheGreeting(t *testing.T) {
	for _, test := range []struct{ step, items, messages, want string }{
		{`"data.id == 0"`, "", `{"id":1} {"id":0} {"id":2}`, "1 2"},
		{`"data.id == 0", "deliver": true`, "", `{"id":0} {"id":1}`, "0 1"},
		{`"data.id == 0"`, "data", `{"id":0} {"id":1}`, "1"},
		{`"data.id == 0"`, "data.list ?? [data]", `{"id":0} {"id":1}`, "1"},
		{`"data.id != nil"`, "data.list", `{"id":0,"list":[{"id":1}]} {"list":[{"id":2}]}`, "1 2"},
		{`"data[0].id != nil"`, "data", `[{"id":0},{"id":1}] [{"id":2}]`, "1 2"},
		{`"any(data, .id == 0)"`, "data", `[{"id":1},{"id":0},{"id":2}]`, "1 2"},
	} {
		url := serve(t, func(w http.ResponseWriter, r *http.Request) {
			frames := []byte("\r\n") // in one packet with the answer to the handshake
			for m := range strings.FieldsSeq(test.messages) {
				frames = append(append(frames, 0x81, byte(len(m))), m...)
			}
			conn := handshake(t, w, r, string(frames))
			defer conn.Close()
			_, _ = io.Copy(io.Discard, conn)
		})
		h := start(t, url, `, "id": "data.id", "items": "`+test.items+`", "handshake": [{"expect": `+test.step+`}]`)
		if got := h.ids(len(strings.Fields(test.want))); got != test.want {
			t.Errorf("%+v: the sink got %s", test, got)
		}
	}
}
