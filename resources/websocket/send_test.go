package websocket

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/gorilla/websocket"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/timeouts"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/resources/internal/egress"
)

// Send writes text or binary messages on the current connection under the run's epoch, alongside pings and
// subscriptions. Without a connection it sends nothing and returns the reason.
func TestSend(t *testing.T) {
	received := make(chan string, 1000)
	hangUp := make(chan struct{})
	url := serveWebsocket(t, func(conn *websocket.Conn, _ *http.Request) {
		go func() {
			<-hangUp
			_ = conn.Close()
		}()
		for {
			kind, data, err := conn.ReadMessage()
			if err != nil {
				return
			}
			if string(data) != "ping" {
				received <- string(rune('0'+kind)) + string(data)
			}
		}
	})
	h := start(t, url, `, "reconnect": {"initial": "1h", "max": "1h"}, "ping": {"type": "message", "message": "ping", "interval": "100ms", "timeout": "20s"}`)
	h.awaitState(control.StateConnected)
	send := func(binary bool) (int64, error) { return h.runner.Send(t.Context(), "feed", []byte("x"), binary) }
	for _, binary := range []bool{false, true} {
		epoch, err := send(binary)
		if err != nil || epoch != 77 {
			t.Errorf("sent under epoch %d, %v", epoch, err)
		}
		if got, want := receive(t, received, "nothing came"), map[bool]string{false: "1x", true: "2x"}[binary]; got != want {
			t.Errorf("received %s, want %s", got, want)
		}
	}
	const many = 100
	errs := make(chan error, many)
	for range many {
		go func() {
			_, err := send(false)
			errs <- err
		}()
	}
	for range many {
		if err := receive(t, errs, "Send did not return"); err != nil {
			t.Error(err)
		}
		receive(t, received, "a message was lost")
	}
	close(hangUp)
	h.awaitState(control.StateBackingOff)
	if _, err := send(false); !errors.Is(err, ErrNotConnected) {
		t.Errorf("without a connection: %v", err)
	}
	if _, err := h.runner.Send(t.Context(), "other", nil, false); !errors.Is(err, ErrNotHeld) {
		t.Errorf("of a resource held elsewhere: %v", err)
	}
	h.stop(cluster.ErrMoving)
	_ = h.awaitExit()
	if _, err := send(false); !errors.Is(err, ErrNotHeld) {
		t.Errorf("after it has moved: %v", err)
	}
}

// A message that send_rate cannot admit in time is refused immediately.
func TestSendWithinItsRate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dial := serveInMemory(t, func(conn *websocket.Conn, _ *http.Request) { _ = readUntilClosed(conn) })
		h := startInMemory(t, dial, `, "send_rate": "1/h"`, nil)
		h.awaitState(control.StateConnected)
		if _, err := h.runner.Send(t.Context(), "feed", []byte("x"), false); err != nil {
			t.Error(err)
		}
		began := time.Now()
		if _, err := h.runner.Send(t.Context(), "feed", []byte("x"), false); !errors.Is(err, ErrBusy) {
			t.Errorf("the second message of an hour: %v, want %v", err, ErrBusy)
		}
		if took := time.Since(began); took != 0 {
			t.Errorf("refused after %s, want no wait", took)
		}
	})
}

// The connection is read while subscriptions wait for send_rate: a ping is answered long before the last one is sent,
// and messages reach the sink. A gap precedes them.
func TestReadsWhileSubscribing(t *testing.T) {
	t.Parallel()
	const many = 12
	var dials, ponged atomic.Int32
	url := serveWebsocket(t, func(conn *websocket.Conn, _ *http.Request) {
		if dials.Add(1) == 1 {
			return
		}
		conn.SetPongHandler(func(string) error { ponged.Add(1); return nil })
		for i := range many {
			if _, _, err := conn.ReadMessage(); err != nil {
				t.Errorf("subscription %d: %v", i, err)
			}
			if i == 0 {
				_ = conn.WriteControl(websocket.PingMessage, nil, noDeadline)
			}
			writeTexts(conn, fmt.Sprint(i))
		}
		if ponged.Load() == 0 {
			t.Error("no pong before the last subscription")
		}
		_ = readUntilClosed(conn)
	})
	h := start(t, url, `, "reconnect": {"initial": "100ms"}, "send_rate": "20/s", "subscribe": [`+strings.Repeat(`"x",`, many-1)+`"x"]`)
	if e := h.nextEvent(); e["type"] != "drm.websocket.gap" {
		t.Errorf("the first event is %v, want a gap", e)
	}
	for h.nextEvent()["data"] != float64(many-1) {
	}
}

// Replies that cannot be sent in time do not accumulate without bound.
func TestAnswersPileUp(t *testing.T) {
	url := serveWebsocket(t, func(conn *websocket.Conn, _ *http.Request) {
		for range maxQueuedSends + 2 {
			writeTexts(conn, "x")
		}
		_ = readUntilClosed(conn)
	})
	h := start(t, url, `, "send_rate": "1/h", "reply": {"when": "data == 'x'", "send": "y"}, "buffer": {"max_messages": 10000}`)
	h.awaitError(control.StateBackingOff, "raise send_rate")
}

// A fatal close code is recognized even while subscriptions are still being sent.
func TestFatalCodeWhileWriting(t *testing.T) {
	t.Parallel()
	for name, fields := range map[string]string{
		"few":     `, "subscribe": ["a", "b", "c"]`,
		"many":    `, "subscribe": [` + strings.Repeat(`"${repeat('x', 30000)}",`, 200) + `"x"]`, // more than the kernel buffers
		"by rate": `, "send_rate": "50/s", "subscribe": ["a", "b", "c", "d", "e"]`,
	} {
		t.Run(name, func(t *testing.T) {
			var dials atomic.Int32
			url := serveWebsocket(t, func(conn *websocket.Conn, _ *http.Request) {
				dials.Add(1)
				_, _, _ = conn.ReadMessage()
				_ = conn.WriteControl(websocket.CloseMessage, websocket.FormatCloseMessage(4004, "bad token"), noDeadline)
			})
			h := start(t, url, fields+`, "close_codes": {"fatal": [4004]}, "reconnect": {"initial": "100ms", "max": "100ms"}`)
			if err := h.awaitExit(); !cluster.IsPermanent(err) || dials.Load() != 1 {
				t.Errorf("Run returned %v after %d dials, want a permanent error after one", err, dials.Load())
			}
		})
	}
}

// writeOnceConn fails each write after the first, as a connection does that the server has reset after the handshake.
type writeOnceConn struct {
	net.Conn
	written atomic.Bool
}

func (c *writeOnceConn) Write(b []byte) (int, error) {
	if c.written.Swap(true) {
		return 0, syscall.EPIPE
	}
	return c.Conn.Write(b)
}

// A fatal close code is recognized however long the session is busy between a failed write and its next read.
func TestFatalCodeLongAfterAFailedWrite(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var dials atomic.Int32
		dial := serveInMemory(t, func(conn *websocket.Conn, _ *http.Request) {
			if dials.Add(1) == 1 {
				time.Sleep(time.Second / 10) // the frame must not arrive together with the response
			}
			_ = conn.WriteControl(websocket.CloseMessage, websocket.FormatCloseMessage(4004, "bad token"), noDeadline)
		})
		h := startInMemory(t, func(ctx context.Context, n egress.Network, network, addr string) (net.Conn, error) {
			conn, err := dial(ctx, n, network, addr)
			return &writeOnceConn{Conn: conn}, err
		}, `, "send_rate": "10/m", "handshake": [{"send": "a"}, {"send": "b"}], "close_codes": {"fatal": [4004]}`, nil)
		if err := h.awaitExit(); !cluster.IsPermanent(err) || dials.Load() != 1 {
			t.Errorf("Run returned %v after %d dials, want a permanent error after one", err, dials.Load())
		}
	})
}

// A server that reads a large message slowly and pings meanwhile keeps its connection, because a pong may take up to
// write_timeout.
func TestPongBehindALargeMessage(t *testing.T) {
	t.Parallel()
	const size = 12 << 20 // more than the kernel buffers
	got := make(chan int, 1)
	ponged := make(chan struct{}, 1)
	url := serveWebsocket(t, func(conn *websocket.Conn, _ *http.Request) {
		conn.SetPongHandler(func(string) error { ponged <- struct{}{}; return nil })
		_, begin, err := conn.NextReader()
		if err != nil {
			return
		}
		elapse(200 * time.Millisecond) // until the writer blocks
		_ = conn.WriteControl(websocket.PingMessage, nil, noDeadline)
		elapse(1200 * time.Millisecond)
		n, part := 0, make([]byte, 1<<16)
		for err == nil {
			var read int
			read, err = begin.Read(part)
			n += read
		}
		got <- n
		_ = readUntilClosed(conn)
	})
	h := start(t, url, `, "write_timeout": "2m"`)
	h.awaitState(control.StateConnected)
	if _, err := h.runner.Send(t.Context(), "feed", make([]byte, size), true); err != nil {
		t.Error(err)
	}
	if n := receive(t, got, "the message did not arrive"); n != size {
		t.Errorf("%d bytes arrived", n)
	}
	receive(t, ponged, "no pong")
}

// A server that stops reading is reported with write_timeout, not as silent.
func TestWriteTimeout(t *testing.T) {
	t.Parallel()
	done := make(chan struct{})
	url := serveWebsocket(t, func(*websocket.Conn, *http.Request) { <-done })
	t.Cleanup(func() { close(done) })
	h := start(t, url, `, "write_timeout": "100ms"`)
	h.awaitState(control.StateConnected)
	if _, err := h.runner.Send(t.Context(), "feed", make([]byte, 12<<20), true); err == nil {
		t.Error("it was sent")
	}
	h.awaitError(control.StateBackingOff, "write_timeout")
}

// ackTest runs a resource between a server and an HTTP sink, both of which the test drives.
type ackTest struct {
	*testRun
	conn     *websocket.Conn
	conns    chan *websocket.Conn
	replies  chan string   // received by the server, followed by the error that ended the connection
	requests chan chan int // requests of the sink, each waiting for its status
}

const ackAndPong = `, "reply": [{"when": "data.id != nil", "send": "${data.id}"}, {"when": "data.ping != nil", "send": "pong"}],
	"filter": "data.ping == nil"`

func startAckTest(t *testing.T, fields string) *ackTest {
	t.Helper()
	a := &ackTest{conns: make(chan *websocket.Conn, 10), replies: make(chan string, 10_000), requests: make(chan chan int, 100)}
	url := serveWebsocket(t, func(conn *websocket.Conn, _ *http.Request) {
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
		to := serveHTTP(t, func(w http.ResponseWriter, r *http.Request) {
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
	a.testRun = start(t, url, `, "emit_gaps": false, "reconnect": {"initial": "100ms"}`+fields)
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
	writeTexts(a.conn, append(messages, `{"ping":1}`)...)
	a.expectReplies("pong")
}

func TestAckWaitsForAllItems(t *testing.T) {
	a := startAckTest(t, ackAndPong+`, "items": "data.list"`)
	a.sendUnanswered(`{"id":1,"list":[{},{}]}`)
	a.nextRequest() <- 200
	second := a.nextRequest()
	a.sendUnanswered()
	writeTexts(a.conn, `{"id":2,"list":[]}`)
	a.expectReplies("2")
	second <- 200
	a.expectReplies("1")
}

func TestAckAfterSinkKeepsOrder(t *testing.T) {
	a := startAckTest(t, strings.Replace(ackAndPong, `"send"`, `"after": "sink", "send"`, 1)+`, "items": "data.in.list", "send_rate": "100/s"`)
	a.sendUnanswered(`{"id":1,"in":{"list":[{}]}}`, `{"id":"items fails"}`, `{"id":2,"in":{"list":[]}}`)
	a.nextRequest() <- 200
	a.expectReplies("1")
	a.sendUnanswered(`{"id":3,"in":{"list":[{}]}}`) // only this one shows that items works
	a.nextRequest() <- 200
	a.expectReplies("2", "3")
}

func TestNoAckForLostMessages(t *testing.T) {
	for policy, kept := range map[string]string{"drop_oldest": "4", "drop_newest": "2"} {
		t.Run(policy, func(t *testing.T) {
			a := startAckTest(t, ackAndPong+`, "buffer": {"max_messages": 2, "on_full": "`+policy+`"}`)
			writeTexts(a.conn, `{"id":1}`)
			first := a.nextRequest()
			a.sendUnanswered(`{"id":2}`, `{"id":3}`, `{"id":4}`)
			first <- 400
			a.nextRequest() <- 200
			a.nextRequest() <- 400 // the first again
			a.expectReplies(kept)
			a.sendUnanswered(`{"id":5}`)
			a.nextRequest() <- 200
			a.expectReplies("5")
		})
	}
}

func TestNoAckAfterAFailedExpression(t *testing.T) {
	startAckTest(t, ackAndPong+`, "transform": "data.a.b"`).sendUnanswered(`{"id":1}`)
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
		writeTexts(a.conn, fmt.Sprintf(`{"id":%d}`, i))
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
	t.Cleanup(timeouts.Unstretch(timeouts.SinkFlush))
	a := startAckTest(t, ackAndPong+`, "close_on_handover": 4000, "buffer": {"max_messages": 1}`)
	writeTexts(a.conn, `{"id":1}`, `{"id":2}`)
	a.awaitState(control.StateSinkBlocked)
	a.stop(cluster.ErrMoving)
	a.expectReplies("websocket: close 4000")
}

func TestGraceEndsWithTheClaim(t *testing.T) {
	held, lose := context.WithCancel(t.Context())
	ctx, stop := context.WithCancelCause(held)
	conn, _ := newOpenConn(t.Context(), t)
	l := &fencedConn{Conn: conn, ctx: ctx, held: held}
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
	a.sendUnanswered() // the sink has not accepted this heartbeat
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
			frames := []byte("\r\n") // in one packet with the handshake response
			for m := range strings.FieldsSeq(test.messages) {
				frames = append(append(frames, 0x81, byte(len(m))), m...)
			}
			conn := writeHandshake(t, w, r, string(frames))
			defer conn.Close()
			_, _ = io.Copy(io.Discard, conn)
		})
		h := start(t, url, `, "id": "data.id", "items": "`+test.items+`", "handshake": [{"expect": `+test.step+`}]`)
		if got := h.nextIDs(len(strings.Fields(test.want))); got != test.want {
			t.Errorf("%+v: the sink got %s", test, got)
		}
	}
}
