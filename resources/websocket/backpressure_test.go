package websocket

import (
	"bytes"
	"fmt"
	"net/http"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/gorilla/websocket"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/metrics"
)

// blockedStdout returns a standard output that blocks until open is called.
func blockedStdout(h **testRun) (stdout writerFunc, open func()) {
	closed := make(chan struct{})
	return func(b []byte) {
		<-closed
		(*h).handleLine(b)
	}, sync.OnceFunc(func() { close(closed) })
}

// flood returns a handler that sends one message and, on a signal from more, n-1 others and a ping. It signals ponged
// when the ping is answered.
func flood(n int, more <-chan struct{}, ponged chan<- struct{}) func(*websocket.Conn, *http.Request) {
	return func(conn *websocket.Conn, _ *http.Request) {
		conn.SetPongHandler(func(string) error {
			ponged <- struct{}{}
			return nil
		})
		for i := range n {
			if i == 1 {
				<-more
			}
			_ = conn.WriteMessage(websocket.TextMessage, fmt.Append(nil, "m", i))
		}
		_ = conn.WriteControl(websocket.PingMessage, nil, noDeadline)
		_ = readUntilClosed(conn)
	}
}

func closedChan() <-chan struct{} {
	c := make(chan struct{})
	close(c)
	return c
}

// While the sink is blocked, pings are answered and messages are buffered. They then arrive in order.
func TestSlowSinkDoesNotStopPongs(t *testing.T) {
	ponged := make(chan struct{}, 1)
	url := serveWebsocket(t, flood(100, closedChan(), ponged))
	var h *testRun
	stdout, open := blockedStdout(&h)
	defer open()
	h = startWith(t, url, "", stdout, nil)
	receive(t, ponged, "the ping was not answered while the sink was slow")
	open()
	for i := range 100 {
		if got := h.nextEvent()["data"]; got != fmt.Sprint("m", i) {
			t.Fatalf("event %d is %v", i, got)
		}
	}
}

// Ten messages meet a buffer for three, while the sink is blocked on the first. Dropped messages leave a gap in their
// place.
func TestFullBuffer(t *testing.T) {
	for policy, test := range map[string]struct {
		state string
		drops int
		then  []string
	}{
		"block":       {control.StateSinkBlocked, 0, []string{"m0", "m1", "m2", "m3", "m4", "m5", "m6", "m7", "m8", "m9"}},
		"drop_newest": {"", 7, []string{"m0", "m1", "m2", "7 dropped"}},
		"drop_oldest": {"", 7, []string{"m0", "7 dropped", "m8", "m9"}},
		"disconnect":  {control.StateBackingOff, 1, []string{"m0", "m1", "m2"}},
	} {
		t.Run(policy, func(t *testing.T) {
			ponged := make(chan struct{}, 10)
			taken := make(chan struct{})
			first := sync.OnceFunc(func() { close(taken) })
			url := serveWebsocket(t, flood(10, taken, ponged))
			var h *testRun
			stdout, open := blockedStdout(&h)
			defer open()
			fields := `, "buffer": {"max_messages": 3, "on_full": "` + policy + `"}, "reconnect": {"initial": "1m"}`
			h = startWith(t, url, fields, func(b []byte) {
				first()
				stdout(b)
			}, nil)
			if test.state != "" {
				h.awaitState(test.state)
			} else {
				receive(t, ponged, "the ping was not answered")
			}
			if n := h.count.Dropped()[metrics.DropBufferFull]; n != test.drops {
				t.Errorf("%d dropped, want %d", n, test.drops)
			}
			open()
			if test.state == control.StateSinkBlocked {
				h.awaitState(control.StateConnected)
			}
			for _, want := range test.then {
				if got := fmt.Sprint(h.nextEvent()["data"]); got != want && !strings.Contains(got, "too slow: "+want) {
					t.Errorf("event is %v, want %s", got, want)
				}
			}
		})
	}
}

// A burst of 50,000 messages meets a blocked sink. With drop_oldest, pings are still answered, memory stays within the
// buffer's limits, and the loss is reported.
func TestBurstWhileSinkIsBlocked(t *testing.T) {
	const burst, size = 50_000, 1 << 10
	before := heapSize()
	ponged := make(chan struct{}, 1)
	url := serveWebsocket(t, func(conn *websocket.Conn, _ *http.Request) {
		conn.SetPongHandler(func(string) error { ponged <- struct{}{}; return nil })
		go func() {
			payload := bytes.Repeat([]byte("x"), size)
			for i := range burst {
				_ = conn.WriteMessage(websocket.TextMessage, payload)
				if i%10_000 == 9_999 {
					_ = conn.WriteControl(websocket.PingMessage, nil, noDeadline)
				}
			}
		}()
		_ = readUntilClosed(conn)
	})
	var h *testRun
	stdout, open := blockedStdout(&h)
	defer open()
	h = startWith(t, url, `, "buffer": {"max_messages": 1000, "on_full": "drop_oldest"}`, stdout, nil)
	for range burst / 10_000 {
		receive(t, ponged, "a ping was not answered while the sink stood still")
	}
	if grown := heapSize() - before; grown > burst*size/5 {
		t.Errorf("%d MiB more are in use", grown>>20)
	}
	h.awaitError(control.StateSinkBlocked, "too slow")
	open()
	h.awaitState(control.StateConnected)
	for i := 1; i <= burst; {
		e := h.nextEvent()
		seq, _ := strconv.Atoi(e["drmseq"].(string))
		if e["type"] != "drm.websocket.gap" && seq != i {
			t.Fatalf("message %d comes where %d is due", seq, i)
		}
		i = seq + 1
	}
	if n := h.count.Dropped()[metrics.DropBufferFull]; n != burst-1000 {
		t.Errorf("%d dropped, want all but 1000", n)
	}
}

func heapSize() int {
	runtime.GC()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return int(m.HeapAlloc)
}

// Time blocked on a full buffer does not count against the timeout of a handshake step.
func TestBlockedIsNotLate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dial := serveInMemory(t, func(conn *websocket.Conn, _ *http.Request) {
			writeTexts(conn, "m0", "m1")
			time.Sleep(100 * time.Millisecond) // so that "ok" is not read together with m1
			writeTexts(conn, "ok")
			_ = readUntilClosed(conn)
		})
		var h *testRun
		stdout, open := blockedStdout(&h)
		defer open()
		h = startInMemory(t, dial, `, "buffer": {"max_messages": 1}, "handshake": [{"expect": "data == 'ok'", "timeout": "300ms"}]`, stdout)
		time.Sleep(time.Second) // the sink's time for one message
		if n := h.count.Received(); n != 2 {
			t.Errorf("%d messages were read while the sink was blocked, want 2", n)
		}
		open()
		for c := (cluster.Condition{}); c.State != control.StateConnected; {
			if c = receive(t, h.conditions, "neither connected nor in trouble"); c.State == control.StateBackingOff {
				t.Fatalf("%s with %v, want %s", c.State, c.Err, control.StateConnected)
			}
		}
	})
}

// Nor does a connection count as dead if the reader was blocked for longer than ping.timeout in the middle of a
// message.
func TestBlockedIsNotSilent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		large := strings.Repeat("m", 1<<20)
		dial := serveInMemory(t, func(conn *websocket.Conn, _ *http.Request) {
			writeTexts(conn, "m0", "m1", large, "m3") // the start of large is read together with m1
			_ = readUntilClosed(conn)
		})
		var h *testRun
		stdout, open := blockedStdout(&h)
		defer open()
		h = startInMemory(t, dial, `, "buffer": {"max_messages": 1}, "ping": {"interval": "100ms", "timeout": "1s"}`, stdout)
		h.awaitState(control.StateSinkBlocked)
		time.Sleep(1300 * time.Millisecond) // the sink's time for one message, longer than the ping interval plus timeout
		open()
		for i, want := range []string{"m0", "m1", large, "m3"} {
			if got := h.nextEvent()["data"]; got != want {
				t.Fatalf("event %d is %.20v, want %.20s", i, got, want)
			}
		}
		if n := h.count.Connects()[metrics.ConnectOK]; n != 1 {
			t.Errorf("connected %d times, want once", n)
		}
	})
}

// A run stops promptly even if its sink hangs forever, and the buffered messages are counted as dropped.
func TestEndWhileSinkHangs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ponged := make(chan struct{}, 1)
		var h *testRun
		stdout, open := blockedStdout(&h)
		defer open()
		h = startInMemory(t, serveInMemory(t, flood(50, closedChan(), ponged)), "", stdout)
		receive(t, ponged, "the ping was not answered")
		_ = h.stopPromptly(cluster.ErrTrustEnded)
		if n := h.count.Dropped()[metrics.DropStopped]; n != 50 {
			t.Errorf("%d counted as dropped, want 50", n)
		}
	})
}

// A server disconnects while the reader is blocked on a full buffer. Its earlier messages are still delivered, and the
// gap starts before the disconnect.
func TestServerHangsUpWhileBlocked(t *testing.T) {
	t.Parallel()
	long := strings.Repeat("m", 40<<10) // some of it stays in the kernel's buffer
	again, blocked, cut := make(chan struct{}), make(chan struct{}), make(chan time.Time, 1)
	url := serveWebsocket(t, func(conn *websocket.Conn, _ *http.Request) {
		select {
		case <-again:
			_ = readUntilClosed(conn)
		default:
			close(again)
			writeTexts(conn, "m0", "m1", long)
			<-blocked
			_ = conn.Close()
			cut <- time.Now()
		}
	})
	var h *testRun
	stdout, open := blockedStdout(&h)
	defer open()
	h = startWith(t, url, `, "buffer": {"max_messages": 1}, "ping": {"interval": "100ms", "timeout": "10s"}, "reconnect": {"initial": "100ms"}`, stdout, nil)
	h.awaitState(control.StateSinkBlocked)
	close(blocked)
	gone := receive(t, cut, "the server does not hang up")
	elapse(readAfterWriteErrorTimeout + 400*time.Millisecond) // pings fail meanwhile
	open()
	for i, want := range []string{"m0", "m1", long} {
		if got := h.nextEvent()["data"]; got != want {
			t.Fatalf("event %d is %.20v", i, got)
		}
	}
	gap, _ := h.nextEvent()["data"].(map[string]any)
	if from, err := time.Parse(time.RFC3339Nano, fmt.Sprint(gap["from"])); gap["from"] != nil && (err != nil || from.After(gone)) || gap["to"] == nil {
		t.Errorf("the server hung up by %s, and the gap is %v (%v)", gone.UTC(), gap, err)
	}
}
