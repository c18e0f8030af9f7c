package websocket

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/gorilla/websocket"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/resources"
)

// Every close code leads to the pace that RFC 6455 and common use suggest; the spec's own lists come first.
func TestPaceOfCloseCodes(t *testing.T) {
	s := defaults()
	s.CloseCodes.Fatal = []int{4004, 1011}
	for code, want := range map[int]pace{
		1000: paceBackoff, 1001: paceBackoff, 1005: paceBackoff, 1006: paceBackoff, 1014: paceBackoff, 4000: paceBackoff,
		1002: paceMax, 1003: paceMax, 1007: paceMax, 1009: paceMax, 1010: paceMax,
		1008: paceSlow, 1012: paceBackoff, 1013: paceSlow,
		4004: paceNever, 1011: paceNever,
	} {
		if got := s.pace(code); got != want {
			t.Errorf("code %d: pace %d, want %d", code, got, want)
		}
	}
}

// A server that closes at once is never called without a wait, and each attempt is reported.
func TestClosesAtOnce(t *testing.T) {
	t.Parallel()
	opened := make(chan bool, 100)
	url := accept(t, func(*websocket.Conn, *http.Request) { opened <- true })
	begun := time.Now()
	h := start(t, url, `, "reconnect": {"initial": "100ms", "max": "200ms"}`)
	receive(t, opened, "no attempt")
	for range 7 {
		h.until(resources.StateConnected)
		h.until(resources.StateBackingOff)
		receive(t, opened, "no further attempt")
	}
	if took := time.Since(begun); took < 100*time.Millisecond { // the seven waits add up to less once in 300,000 runs
		t.Errorf("seven more attempts took %s", took)
	}
}

// A resource waits for its turn by connect_limit, says so, and makes room when its connection is over.
func TestWaitsForItsTurn(t *testing.T) {
	t.Parallel()
	url := accept(t, func(*websocket.Conn, *http.Request) {})
	h := start(t, url, `, "reconnect": {"initial": "100ms"}, "connect_limit": {"rate": "1/s", "burst": 1, "max_connections": 1}`)
	for range 2 {
		h.until(resources.StateWaiting)
		h.until(resources.StateConnected)
	}
}

func closedAfter(worked time.Duration) *ended {
	why := end(paceBackoff, "closed")
	why.worked = worked
	return why
}

// A fatal close code ends the run for good; others do not.
func TestFatalCloseCode(t *testing.T) {
	url := accept(t, func(conn *websocket.Conn, _ *http.Request) {
		_ = conn.WriteControl(websocket.CloseMessage, websocket.FormatCloseMessage(4004, "bad token"), noDeadline)
		_ = readUntilClosed(conn)
	})
	h := start(t, url, `, "close_codes": {"fatal": [4004]}`)
	if err := h.ended(); !cluster.IsPermanent(err) {
		t.Errorf("Run returned %v, want a permanent error", err)
	}
	h = start(t, url, "")
	h.troubled(resources.StateBackingOff, `code 4004 "bad token"`)
}

// Whatever a server closes with is told, and answered: with the same code, or as a violation of the protocol. Those
// codes that a spec may name are the ones that come through.
func TestWhatServersCloseWith(t *testing.T) {
	tests := map[string]struct {
		says   string
		answer int
	}{
		"":             {"closed by the server without a code", 1005},
		"x":            {"closed by the server without a code", 1005}, // half a code: the library takes it for none
		"\x03\xe8\xff": {"invalid utf8", 1002},
	}
	for _, code := range []int{1000, 1001, 1002, 1003, 1004, 1005, 1006, 1007, 1008, 1009, 1010, 1011, 1012, 1013, 1014, 1015, 1016, 2999, 3000, 4004, 4999, 5000} {
		test := tests[""]
		test.says, test.answer = fmt.Sprintf(`closed by the server with code %d "why"`, code), code
		if !canReceive(code) || code == 1005 {
			test.says, test.answer = fmt.Sprintf("bad close code %d", code), 1002
		}
		tests[string([]byte{byte(code >> 8), byte(code)})+"why"] = test
	}
	for payload, test := range tests {
		answer := make(chan error, 1)
		url := accept(t, func(conn *websocket.Conn, _ *http.Request) {
			_, _ = conn.NetConn().Write(append([]byte{0x88, byte(len(payload))}, payload...))
			answer <- readUntilClosed(conn)
		})
		h := start(t, url, `, "reconnect": {"initial": "1m", "jitter": "none"}`)
		if c := h.until(resources.StateBackingOff); !strings.Contains(c.Err.Error(), test.says) {
			t.Errorf("closed with %q: %v, want %s", payload, c.Err, test.says)
		}
		if err := receive(t, answer, "no answer"); !websocket.IsCloseError(err, test.answer) {
			t.Errorf("closed with %q: answered with %v, want %d", payload, err, test.answer)
		}
	}
}

// A connection that ends without a close frame is told as that, whether we were about to read or had been waiting for
// long.
func TestEndWithoutAWord(t *testing.T) {
	for _, after := range []time.Duration{0, 5 * moment} {
		url := accept(t, func(*websocket.Conn, *http.Request) { elapse(after) })
		start(t, url, `, "reconnect": {"initial": "1m"}`).troubled(resources.StateBackingOff, "the server has closed it without saying why")
	}
}
