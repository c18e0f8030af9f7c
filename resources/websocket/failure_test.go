package websocket

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/gorilla/websocket"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/resources/internal/pipeline"
)

// Each close code gets the retry policy that RFC 6455 and common practice suggest. The spec's lists take precedence.
func TestPaceOfCloseCodes(t *testing.T) {
	s := defaults()
	s.CloseCodes.Fatal = []int{4004, 1011}
	for code, want := range map[int]pipeline.Retry{
		1000: pipeline.RetryBackoff, 1001: pipeline.RetryBackoff, 1005: pipeline.RetryBackoff, 1006: pipeline.RetryBackoff, 1014: pipeline.RetryBackoff, 4000: pipeline.RetryBackoff,
		1002: pipeline.RetryMax, 1003: pipeline.RetryMax, 1007: pipeline.RetryMax, 1009: pipeline.RetryMax, 1010: pipeline.RetryMax,
		1008: pipeline.RetrySlow, 1012: pipeline.RetryBackoff, 1013: pipeline.RetrySlow,
		4004: pipeline.RetryNever, 1011: pipeline.RetryNever,
	} {
		if got := s.closePolicy(code); got != want {
			t.Errorf("code %d: pace %d, want %d", code, got, want)
		}
	}
}

// A server that closes immediately is always retried with a delay, and each attempt is reported.
func TestClosesAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := startInMemory(t, serveInMemory(t, func(*websocket.Conn, *http.Request) {}),
			`, "reconnect": {"initial": "100ms", "max": "200ms", "jitter": "none"}`, nil)
		begun := time.Now()
		for range 8 {
			h.awaitState(control.StateConnected)
			h.awaitState(control.StateBackingOff)
		}
		if took, want := time.Since(begun), 1300*time.Millisecond; took < want {
			t.Errorf("seven more attempts took %s, want at least %s", took, want)
		}
	})
}

// A resource waits for the connect_limit, reports that, and frees its share when its connection ends.
func TestWaitsForTheConnectLimit(t *testing.T) {
	t.Parallel()
	url := serveWebsocket(t, func(*websocket.Conn, *http.Request) {})
	h := start(t, url, `, "reconnect": {"initial": "100ms"}, "connect_limit": {"rate": "1/s", "burst": 1, "max_connections": 1}`)
	for range 2 {
		h.awaitState(control.StateWaiting)
		h.awaitState(control.StateConnected)
	}
}

// A fatal close code ends the run permanently; other codes do not.
func TestFatalCloseCode(t *testing.T) {
	url := serveWebsocket(t, func(conn *websocket.Conn, _ *http.Request) {
		_ = conn.WriteControl(websocket.CloseMessage, websocket.FormatCloseMessage(4004, "bad token"), noDeadline)
		_ = readUntilClosed(conn)
	})
	h := start(t, url, `, "close_codes": {"fatal": [4004]}`)
	if err := h.awaitExit(); !cluster.IsPermanent(err) {
		t.Errorf("Run returned %v, want a permanent error", err)
	}
	h = start(t, url, "")
	h.awaitError(control.StateBackingOff, `code 4004 "bad token"`)
}

// Every close from the server is reported and answered, with the same code or as a protocol violation. The codes that a
// spec may list are exactly those that the library accepts.
func TestServerCloseCodes(t *testing.T) {
	tests := map[string]struct {
		wantText string
		answer   int
	}{
		"":             {"closed by the server without a code", 1005},
		"x":            {"closed by the server without a code", 1005}, // half a code, which the library treats as none
		"\x03\xe8\xff": {"invalid utf8", 1002},
	}
	for _, code := range []int{1000, 1001, 1002, 1003, 1004, 1005, 1006, 1007, 1008, 1009, 1010, 1011, 1012, 1013, 1014, 1015, 1016, 2999, 3000, 4004, 4999, 5000} {
		test := tests[""]
		test.wantText, test.answer = fmt.Sprintf(`closed by the server with code %d "why"`, code), code
		if !canReceive(code) || code == 1005 {
			test.wantText, test.answer = fmt.Sprintf("bad close code %d", code), 1002
		}
		tests[string([]byte{byte(code >> 8), byte(code)})+"why"] = test
	}
	for payload, test := range tests {
		answer := make(chan error, 1)
		url := serveWebsocket(t, func(conn *websocket.Conn, _ *http.Request) {
			_, _ = conn.NetConn().Write(append([]byte{0x88, byte(len(payload))}, payload...))
			answer <- readUntilClosed(conn)
		})
		h := start(t, url, `, "reconnect": {"initial": "1m", "jitter": "none"}`)
		state := control.StateBackingOff
		if test.answer == unauthorized {
			state = control.StateAuthFailed
		}
		if c := h.awaitState(state); !strings.Contains(c.Err.Error(), test.wantText) {
			t.Errorf("closed with %q: %v, want %s", payload, c.Err, test.wantText)
		}
		if err := receive(t, answer, "no answer"); !websocket.IsCloseError(err, test.answer) {
			t.Errorf("closed with %q: answered with %v, want %d", payload, err, test.answer)
		}
	}
}

// A connection that ends without a close frame is reported as such, both during a read and while idle.
func TestEndWithoutACloseFrame(t *testing.T) {
	for _, after := range []time.Duration{0, 50 * time.Millisecond} {
		url := serveWebsocket(t, func(*websocket.Conn, *http.Request) { elapse(after) })
		start(t, url, `, "reconnect": {"initial": "1m"}`).awaitError(control.StateBackingOff, "the server closed it without a close frame")
	}
}
