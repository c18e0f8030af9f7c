package websocket

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/gorilla/websocket"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/timeouts"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/testing/clocked"
	"github.com/drm-cluster/drm/internal/testing/wait"
	"github.com/drm-cluster/drm/metrics"
	"github.com/drm-cluster/drm/resources/internal/egress"
	"github.com/drm-cluster/drm/resources/internal/kindenv"
)

func cancelledContext(t *testing.T) (context.Context, context.CancelFunc) {
	t.Helper()
	return context.WithCancel(t.Context())
}

// The cause of a run's end determines how its connection is closed, and Run returns within 100 ms.
func TestCausesOfEnd(t *testing.T) {
	for _, test := range []struct {
		cause error
		code  int // 0 means no close frame
	}{
		{cluster.ErrMoving, 4000},
		{cluster.ErrLeaving, 4000},
		{cluster.ErrChanged, 4000},
		{cluster.ErrUnwanted, 1001},
		{cluster.ErrTrustEnded, 0},
		{cluster.ErrClaimLost, 0},
	} {
		t.Run(test.cause.Error(), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				closed := make(chan error, 1)
				dial := serveInMemory(t, func(conn *websocket.Conn, _ *http.Request) { closed <- readUntilClosed(conn) })
				h := startInMemory(t, dial, `, "close_on_handover": 4000`, nil)
				h.awaitState(control.StateConnected)
				err := h.stopPromptly(test.cause)
				if !errors.Is(err, test.cause) {
					t.Errorf("Run returned %v, want %v", err, test.cause)
				}
				err = receive(t, closed, "the connection stayed open")
				if test.code == 0 && websocket.IsCloseError(err, allCodes...) || test.code != 0 && !websocket.IsCloseError(err, test.code) {
					t.Errorf("the server saw %v, want code %d", err, test.code)
				}
			})
		})
	}
}

var allCodes = []int{1000, 1001, 1002, 1003, 1005, 1007, 1008, 1009, 1010, 1011, 4000}

// A run stops just as promptly during the handshake and during the backoff.
func TestEndWhileNotConnected(t *testing.T) {
	t.Run("handshake", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			client, server := newMemoryConns(t)
			dial := func(context.Context, egress.Network, string, string) (net.Conn, error) { return client, nil }
			h := startInMemory(t, dial, "", nil)
			if _, err := server.Read(make([]byte, 1)); err != nil { // the client now waits for the response
				t.Fatal(err)
			}
			_ = h.stopPromptly(cluster.ErrMoving)
		})
	})
	t.Run("backoff", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			dial := func(context.Context, egress.Network, string, string) (net.Conn, error) {
				return nil, errors.New("connection refused")
			}
			h := startInMemory(t, dial, `, "reconnect": {"initial": "1m", "jitter": "none"}`, nil)
			h.awaitState(control.StateBackingOff)
			synctest.Wait()
			_ = h.stopPromptly(cluster.ErrMoving)
		})
	})
}

// countingProxy starts a TCP proxy that counts the bytes from the client to the server.
func countingProxy(t *testing.T, to string) (address string, bytes *atomic.Int64) {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	bytes = new(atomic.Int64)
	done := make(chan struct{})
	go func() {
		defer close(done)
		client, err := listener.Accept()
		if err != nil {
			return
		}
		defer client.Close()
		server, err := net.Dial("tcp", to)
		if err != nil {
			t.Error(err)
			return
		}
		back := make(chan struct{})
		go func() {
			defer close(back)
			_, _ = io.Copy(client, server)
		}()
		buffer := make([]byte, 1024)
		for err == nil {
			var n int
			n, err = client.Read(buffer)
			bytes.Add(int64(n))
			_, _ = server.Write(buffer[:n])
		}
		_ = server.Close()
		<-back
	}()
	t.Cleanup(func() {
		_ = listener.Close()
		<-done
	})
	return listener.Addr().String(), bytes
}

// Once ctx.Err is set, no pong, ping, close frame or event is sent, even if Done is not closed yet.
func TestNothingIsSentOnceFenced(t *testing.T) {
	wake := make(chan struct{})
	url := serveWebsocket(t, func(conn *websocket.Conn, _ *http.Request) {
		<-wake
		_ = conn.WriteMessage(websocket.TextMessage, []byte("late"))
		_ = conn.WriteControl(websocket.PingMessage, []byte("late"), noDeadline)
		_ = conn.WriteControl(websocket.CloseMessage, nil, noDeadline)
		_ = readUntilClosed(conn)
	})
	var host string
	_, _ = fmt.Sscanf(url, "ws://%s", &host)
	address, bytes := countingProxy(t, host[:len(host)-len("/feed?token=hush")])
	trust := new(clocked.Context)
	h := startWith(t, "ws://"+address, quickPing, nil, func(own context.Context) context.Context {
		trust.Context = own
		return trust
	})
	h.awaitState(control.StateConnected)
	trust.Over.Store(true)
	before := bytes.Load()
	close(wake)
	if err := h.awaitExit(); err == nil {
		t.Error("Run returned nil")
	}
	if sent := bytes.Load() - before; sent != 0 {
		t.Errorf("%d bytes were sent after the end", sent)
	}
	if len(h.lines) != 0 {
		t.Errorf("the sink got %v", <-h.lines)
	}
	if n := h.count.Dropped()[metrics.DropStopped]; n != 1 {
		t.Errorf("%d counted as dropped, want the one that came late", n)
	}
}

// A panic while reading a message closes the connection and ends the run. The caller of Run recovers it.
func TestPanicEndsTheConnection(t *testing.T) {
	closed := make(chan struct{})
	url := serveWebsocket(t, func(conn *websocket.Conn, _ *http.Request) {
		defer close(closed)
		_ = conn.WriteMessage(websocket.TextMessage, []byte("x"))
		_ = readUntilClosed(conn)
	})
	c := newConfig()
	c.Log = slog.New(slog.NewTextHandler(writerFunc(func(line []byte) {
		if bytes.Contains(line, []byte("messages lost")) { // the filter fails
			panic("flaky")
		}
	}), nil))
	runner := New(kindenv.New(c))
	panicked := make(chan any, 1)
	go func() {
		defer func() { panicked <- recover() }()
		_ = runner.Run(t.Context(), cluster.Claim{
			Key: cluster.Key{Kind: Kind, ID: "feed"}, Spec: json.RawMessage(`{"url": "` + url + `", "filter": "int(data) > 0"}`), Epoch: 77,
			Held: t.Context(), Report: func(cluster.Condition) {},
		})
	}()
	if p := fmt.Sprint(receive(t, panicked, "Run goes on")); !strings.HasPrefix(p, "flaky") {
		t.Errorf("got %s", p)
	}
	receive(t, closed, "the connection is open")
}

// completeUntil returns the time up to which a finished run had delivered every message.
func (h *testRun) completeUntil() time.Time {
	h.t.Helper()
	_ = h.awaitExit()
	var last cluster.Condition
	for len(h.conditions) > 0 {
		last = <-h.conditions
	}
	if last.Complete == nil {
		h.t.Fatal("the run has not reported its complete time")
	}
	return *last.Complete
}

// A run that stops cleanly flushes its lingering batch and reports up to when it is complete. If the sink is blocked,
// that is the oldest undelivered message.
func TestMoveReportsEveryLoss(t *testing.T) {
	url := serveWebsocket(t, func(conn *websocket.Conn, _ *http.Request) {
		writeTexts(conn, `{"n":1}`, `{"n":2}`)
		_ = readUntilClosed(conn)
	})
	begun := time.Now()
	h := start(t, url, `, "sink": {"type": "stdout", "batch": {"linger": "30s"}}`)
	wait.Until(t, "two messages", func() bool { return h.count.Received() == 2 })
	h.stop(cluster.ErrMoving)
	if until := h.completeUntil(); until.Before(begun) || len(h.lines) != 2 {
		t.Errorf("%d of 2 messages came, and it is complete until %s; it began at %s", len(h.lines), until, begun)
	}

	t.Cleanup(timeouts.Unstretch(timeouts.SinkFlush))
	begun = time.Now()
	var full *testRun
	stdout, open := blockedStdout(&full)
	defer open()
	full = startWith(t, url, "", stdout, nil)
	wait.Until(t, "two messages", func() bool { return full.count.Received() == 2 })
	received := time.Now()
	full.stop(cluster.ErrMoving)
	if until := full.completeUntil(); until.Before(begun) || until.After(received) {
		t.Errorf("complete until %s, though the messages between %s and %s are lost", until, begun, received)
	}
}

// If a resource moves while disconnected, its gap starts at the loss of the last connection, or is unbounded if it
// never connected.
func TestMoveWhileNotConnected(t *testing.T) {
	listening := serveWebsocket(t, func(conn *websocket.Conn, _ *http.Request) { writeTexts(conn, "a") })
	lost := start(t, listening, `, "reconnect": {"initial": "1m", "jitter": "none"}`)
	lost.awaitState(control.StateBackingOff)
	since := time.Now()
	lost.stop(cluster.ErrMoving)
	if until := lost.completeUntil(); until.IsZero() || until.After(since) {
		t.Errorf("complete until %s, though the connection was lost by %s", until, since)
	}
	never := start(t, "ws://127.0.0.1:1", "")
	never.awaitState(control.StateBackingOff)
	never.stop(cluster.ErrMoving)
	if until := never.completeUntil(); !until.IsZero() {
		t.Errorf("complete until %s, though there never was a connection", until)
	}
}

// newTestLogger returns a logger and a channel of its decoded lines.
func newTestLogger(t *testing.T) (*slog.Logger, <-chan map[string]any) {
	lines := make(chan map[string]any, 100)
	return slog.New(slog.NewJSONHandler(writerFunc(func(b []byte) {
		line := map[string]any{}
		if err := json.Unmarshal(b, &line); err != nil || strings.Contains(string(b), "hush") {
			t.Errorf("logged %s: %v", b, err)
		}
		lines <- line
	}), nil)), lines
}

// Log lines have drm's standard keys and no secrets from the URL. A planned renewal is not a warning.
func TestLog(t *testing.T) {
	t.Parallel()
	lives := make(chan struct{})
	url := serveWebsocket(t, func(conn *websocket.Conn, _ *http.Request) {
		select {
		case <-lives: // the first connection is renewed
			_ = conn.WriteMessage(websocket.CloseMessage, websocket.FormatCloseMessage(1011, "tired"))
		default:
			close(lives)
			_ = readUntilClosed(conn)
		}
	})
	log, lines := newTestLogger(t)
	runner := New(kindenv.New(newConfig()))
	runner.env.Log = log
	ctx, stop := context.WithCancelCause(t.Context())
	done := make(chan struct{})
	go func() {
		defer close(done)
		_ = runner.Run(ctx, cluster.Claim{
			Key: cluster.Key{Kind: Kind, ID: "feed"}, Spec: json.RawMessage(`{"url": "` + url + `", "max_lifetime": "1s"}`), Epoch: 77,
			Held: ctx, Report: func(cluster.Condition) {},
		})
	}()
	for _, want := range []struct {
		level, message string
		err            any
	}{
		{"INFO", "connected", nil},
		{"INFO", "connection renewed", nil},
		{"INFO", "connected", nil},
		{"WARN", "connection lost", `closed by the server with code 1011 "tired"`},
	} {
		line := receive(t, lines, "no line")
		if line["level"] != want.level || line["msg"] != want.message || line["kind"] != Kind || line["resource"] != "feed" || line["epoch"] != 77.0 || line["err"] != want.err {
			t.Errorf("logged %v, want %q with kind, resource, epoch and err %v", line, want.message, want.err)
		}
	}
	stop(nil)
	<-done
}

// An error of ping.pong on a data message is not logged, so a connection's single warning remains available for a real
// expression error.
func TestPongFailsOnData(t *testing.T) {
	url := serveWebsocket(t, func(conn *websocket.Conn, _ *http.Request) {
		writeTexts(conn, "text", `{"n": 1}`)
		_ = readUntilClosed(conn)
	})
	log, lines := newTestLogger(t)
	launch(t, setup{url: url, log: log, fields: `, "ping": {"type": "message", "message": "ping", "pong": "data.type == 'pong'"},
		"control": [{"when": "data startsWith 'bye'", "do": "reconnect"}]`})
	line := receive(t, lines, "no line")
	for line["level"] != "WARN" {
		line = receive(t, lines, "no warning")
	}
	if err, _ := line["err"].(string); !strings.HasPrefix(err, "evaluate control[0].when: ") {
		t.Errorf("warned of %v", line)
	}
}
