package websocket

import (
	"fmt"
	"net"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/gorilla/websocket"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/metrics"
)

var noDeadline time.Time

const quickPing = `, "ping": {"interval": "100ms", "timeout": "100ms"}`

// A server that never reads, and so never pongs, is detected within the ping interval and timeout.
func TestNeverPongs(t *testing.T) {
	done := make(chan struct{})
	url := serveWebsocket(t, func(*websocket.Conn, *http.Request) { <-done })
	t.Cleanup(func() { close(done) })
	h := start(t, url, quickPing)
	h.awaitState(control.StateConnected)
	h.awaitError(control.StateSilent, "ping.timeout")
}

// A server that answers pings but sends no messages stays connected beyond the ping interval and timeout.
func TestPongsKeepItOpen(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		pings := make(chan struct{}, 100)
		dial := serveInMemory(t, func(conn *websocket.Conn, _ *http.Request) {
			answer := conn.PingHandler()
			conn.SetPingHandler(func(s string) error {
				pings <- struct{}{}
				return answer(s)
			})
			_ = readUntilClosed(conn)
		})
		h := startInMemory(t, dial, quickPing, nil)
		h.awaitState(control.StateConnected)
		for range 12 { // more than a second in total
			receive(t, pings, "no ping")
		}
		if len(h.conditions) > 0 {
			t.Errorf("reported %v, want it to stay connected", <-h.conditions)
		}
	})
}

// ping.timeout begins when the ping leaves, which may be late on a node that lacks CPU time.
func TestLatePingIsNoSilence(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dial := serveInMemory(t, func(conn *websocket.Conn, _ *http.Request) {
			conn.SetPingHandler(func(string) error { return nil })
			_ = readUntilClosed(conn)
		})
		h := startInMemory(t, dial, `, "ping": {"interval": "20s", "timeout": "10s"}`, nil)
		h.awaitState(control.StateConnected)
		synctest.Wait()
		began := time.Now()
		for _, sock := range h.runner.sockets {
			sock.live.Load().pings.timer.Reset(65 * time.Second)
		}
		time.Sleep(74 * time.Second)
		if len(h.conditions) > 0 {
			t.Fatalf("reported %v before the ping had its timeout", <-h.conditions)
		}
		if h.awaitError(control.StateSilent, "ping.timeout"); time.Since(began) != 75*time.Second {
			t.Errorf("silent after %s, want 75 s", time.Since(began))
		}
	})
}

// Pings of type message are sent as messages, and their pongs do not reach the sink.
func TestMessagePings(t *testing.T) {
	t.Parallel()
	url := serveWebsocket(t, func(conn *websocket.Conn, _ *http.Request) {
		for i := 0; ; i++ {
			_, got, err := conn.ReadMessage()
			if err != nil {
				return
			}
			if string(got) != "ping" {
				t.Errorf("got %q", got)
			}
			_ = conn.WriteMessage(websocket.TextMessage, []byte("pong"))
			if i == 4 {
				_ = conn.WriteMessage(websocket.TextMessage, []byte("data"))
			}
		}
	})
	h := start(t, url, `, "ping": {"type": "message", "message": "ping", "pong": "data == 'pong'", "interval": "100ms", "timeout": "5m"}`)
	if got := h.nextEvent()["data"]; got != "data" {
		t.Errorf("got %v", got)
	}
}

// idle_timeout requires messages, even if pings are answered.
func TestIdleTimeout(t *testing.T) {
	t.Parallel()
	url := serveWebsocket(t, func(conn *websocket.Conn, _ *http.Request) { _ = readUntilClosed(conn) })
	h := start(t, url, `, "ping": {"interval": "100ms", "timeout": "10s"}, "idle_timeout": "500ms"`)
	h.awaitError(control.StateSilent, "idle_timeout")
}

// Pongs do not reset idle_timeout, even if they are messages and all differ.
func TestIdleTimeoutWithMessagePongs(t *testing.T) {
	t.Parallel()
	for pong, is := range map[string]string{`pong`: `data == 'pong'`, `{"type":"pong","at":%d}`: `data.type == 'pong'`} {
		t.Run(pong, func(t *testing.T) {
			url := serveWebsocket(t, func(conn *websocket.Conn, _ *http.Request) {
				for i := 0; ; i++ {
					if _, _, err := conn.ReadMessage(); err != nil {
						return
					}
					writeTexts(conn, strings.Replace(pong, "%d", fmt.Sprint(i), 1))
				}
			})
			h := start(t, url, `, "idle_timeout": "500ms", "ping": {"type": "message", "message": "ping", "pong": "`+is+`", "interval": "100ms", "timeout": "10s"}`)
			h.awaitError(control.StateSilent, "idle_timeout")
			if n := h.count.Received(); n > 0 {
				t.Errorf("%d pongs counted as received", n)
			}
		})
	}
}

// Time blocked on the sink does not count as silence: idle_timeout starts when reading resumes.
func TestStalledSinkIsNoSilence(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		more := make(chan struct{})
		dial := serveInMemory(t, func(conn *websocket.Conn, _ *http.Request) {
			writeTexts(conn, "a", "b", "c") // one at the sink, one in the buffer, one in the reader
			select {
			case <-more:
			case <-t.Context().Done():
			}
			writeTexts(conn, "e")
			_ = readUntilClosed(conn)
		})
		var h *testRun
		stdout, open := blockedStdout(&h)
		defer open()
		h = startInMemory(t, dial, `, "idle_timeout": "500ms", "buffer": {"max_messages": 2}`, stdout)
		h.awaitState(control.StateSinkBlocked)
		time.Sleep(600 * time.Millisecond)
		open()
		for range 3 {
			h.nextEvent()
		}
		time.Sleep(450 * time.Millisecond) // most of idle_timeout
		close(more)
		if e := h.nextEvent(); e["data"] != "e" {
			t.Errorf("then came %v, want the message e", e)
		}
	})
}

// max_lifetime reconnects immediately, with the code from close_on_handover, and reports no error.
func TestMaxLifetime(t *testing.T) {
	t.Parallel()
	closed := make(chan error, 100)
	url := serveWebsocket(t, func(conn *websocket.Conn, _ *http.Request) { closed <- readUntilClosed(conn) })
	h := start(t, url, `, "max_lifetime": "150ms", "close_on_handover": 4000,
		"reconnect": {"initial": "150ms", "multiplier": 10, "max": "1h", "jitter": "none"}`)
	for range 4 { // with a backoff, the fourth would take 16 s
		for c := (cluster.Condition{}); c.State != control.StateConnected; {
			if c = receive(t, h.conditions, "not renewed"); c.Err != nil {
				t.Errorf("%s with %v", c.State, c.Err)
			}
		}
		if err := receive(t, closed, "not renewed"); !websocket.IsCloseError(err, 4000) {
			t.Errorf("closed with %v, want 4000", err)
		}
	}
}

// handshake_timeout applies to a server that accepts the connection but never responds.
func TestSilentHandshake(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	h := start(t, "ws://"+listener.Addr().String(), `, "handshake_timeout": "100ms"`)
	h.awaitError(control.StateBackingOff, "handshake_timeout")
	if n := h.count.Connects()[metrics.ConnectFailed]; n < 1 {
		t.Error("the attempt was not counted")
	}
}
