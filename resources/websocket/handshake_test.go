package websocket

import (
	"crypto/sha1"
	"encoding/base64"
	"errors"
	"fmt"
	"net"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/gorilla/websocket"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/testing/metertest"
	"github.com/drm-cluster/drm/metrics"
	"github.com/drm-cluster/drm/resources/internal/egress"
	"github.com/drm-cluster/drm/resources/internal/kindenv"
	"github.com/drm-cluster/drm/resources/internal/pipeline"
)

// Each handshake response leads to the right state, metric and retry delay.
func TestHandshakeAnswers(t *testing.T) {
	for _, test := range []struct {
		status      int
		header      [2]string
		state, text string
		result      string
		low, high   time.Duration // bounds of the retry delay
	}{
		{200, [2]string{}, control.StateBackingOff, "200 OK", metrics.ConnectRejected, 0, time.Second},
		{301, [2]string{"Location", "https://u:p@x.example/new?key=1"}, control.StateBackingOff, "to https://x.example/new;", metrics.ConnectRejected, 30 * time.Second, time.Minute},
		{401, [2]string{}, control.StateAuthFailed, "401", metrics.ConnectAuth, 5 * time.Second, 10 * time.Second},
		{403, [2]string{}, control.StateAuthFailed, "403", metrics.ConnectAuth, 5 * time.Second, 10 * time.Second},
		{404, [2]string{}, control.StateBackingOff, "404", metrics.ConnectRejected, 5 * time.Second, 10 * time.Second},
		{429, [2]string{"Retry-After", "120"}, control.StateBackingOff, "429", metrics.ConnectThrottled, 2 * time.Minute, 121 * time.Second},
		{503, [2]string{"Retry-After", "9999999"}, control.StateBackingOff, "503", metrics.ConnectThrottled, time.Hour, time.Hour + time.Second},
		{503, [2]string{"Retry-After", "soon"}, control.StateBackingOff, "503", metrics.ConnectThrottled, 0, time.Second},
		{500, [2]string{}, control.StateBackingOff, "500", metrics.ConnectRejected, 0, time.Second},
	} {
		t.Run(fmt.Sprint(test.status), func(t *testing.T) {
			url := serve(t, func(w http.ResponseWriter, _ *http.Request) {
				if test.header[0] != "" {
					w.Header().Set(test.header[0], test.header[1])
				}
				w.WriteHeader(test.status)
			})
			h := start(t, url, `, "reconnect": {"initial": "1s"}`)
			c := h.awaitState(test.state)
			if !strings.Contains(c.Err.Error(), test.text) || strings.Contains(c.Err.Error(), "u:p") || strings.Contains(c.Err.Error(), "key=1") {
				t.Errorf("error is %q, want %q", c.Err, test.text)
			}
			if h.count.Connects()[test.result] != 1 {
				t.Errorf("counted as %v, want %s", h.count.Connects(), test.result)
			}
			s := defaults()
			delays := s.Reconnect.Delays(0)
			var cause *pipeline.Failure
			if !errors.As(c.Err, &cause) {
				t.Fatalf("error is %T", c.Err)
			}
			if d := cause.NextDelay(&delays); d < test.low || d > test.high {
				t.Errorf("waits %s, want %s to %s", d, test.low, test.high)
			}
		})
	}
}

// A 101 that is not a valid WebSocket upgrade is rejected.
func TestWrongAccept(t *testing.T) {
	url := serve(t, func(w http.ResponseWriter, _ *http.Request) {
		conn, _, err := http.NewResponseController(w).Hijack()
		if err != nil {
			t.Error(err)
			return
		}
		defer conn.Close()
		fmt.Fprint(conn, "HTTP/1.1 101 Switching Protocols\r\nUpgrade: websocket\r\nConnection: Upgrade\r\nSec-WebSocket-Accept: AAAA\r\n\r\n")
	})
	h := start(t, url, "")
	h.awaitError(control.StateBackingOff, "Sec-WebSocket-Accept")
}

// A server need not echo client_no_context_takeover, which is only a hint (RFC 7692, section 7.1.1.2), but the library
// requires it. The resource reports an error that names the field, and reconnects without compression.
func TestCompressionNegotiation(t *testing.T) {
	plain := upgradeHandler(t, func(conn *websocket.Conn, _ *http.Request) {
		writeTexts(conn, "hi")
		_ = readUntilClosed(conn)
	})
	url := serve(t, func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Sec-Websocket-Extensions") == "" {
			plain(w, r)
			return
		}
		writeHandshake(t, w, r, "Sec-WebSocket-Extensions: permessage-deflate; server_no_context_takeover\r\n\r\n").Close()
	})
	h := start(t, url, `, "compression": true, "reconnect": {"initial": "100ms"}`)
	h.awaitError(control.StateBackingOff, "set compression to false")
	if e := h.nextEvent(); e["data"] != "hi" {
		t.Errorf("received %v", e)
	}
}

// If a server refuses the connection because it accepts no compression offer, the next attempt offers none.
func TestCompressionThatIsRefused(t *testing.T) {
	plain := upgradeHandler(t, func(conn *websocket.Conn, _ *http.Request) {
		writeTexts(conn, "hi")
		_ = readUntilClosed(conn)
	})
	url := serve(t, func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Sec-Websocket-Extensions") != "" {
			http.Error(w, "Invalid or unacceptable Sec-WebSocket-Extensions header", http.StatusBadRequest)
			return
		}
		plain(w, r)
	})
	h := start(t, url, `, "compression": true, "reconnect": {"initial": "100ms"}`)
	if e := h.nextEvent(); e["data"] != "hi" {
		t.Errorf("received %v", e)
	}
}

// A server that selects no offered subprotocol, or one that was not offered (RFC 6455, section 4.1), is rejected.
func TestSubprotocol(t *testing.T) {
	url := serve(t, func(w http.ResponseWriter, r *http.Request) {
		conn, err := (&websocket.Upgrader{}).Upgrade(w, r, http.Header{"Sec-Websocket-Protocol": {"v9"}})
		if err == nil {
			_ = readUntilClosed(conn)
			_ = conn.Close()
		}
	})
	start(t, url, "").awaitError(control.StateBackingOff, `selected "v9"`)
	url = serveWebsocket(t, func(conn *websocket.Conn, _ *http.Request) { _ = readUntilClosed(conn) })
	h := start(t, url, `, "subprotocols": ["v1"]`)
	h.awaitError(control.StateBackingOff, "subprotocols")
	h = start(t, url, `, "subprotocols": ["v1", "v2"]`)
	h.awaitState(control.StateConnected)
}

// Endless response headers do not use unbounded memory.
func TestEndlessHandshake(t *testing.T) {
	url := serve(t, func(w http.ResponseWriter, _ *http.Request) {
		conn, _, err := http.NewResponseController(w).Hijack()
		if err != nil {
			t.Error(err)
			return
		}
		defer conn.Close()
		_, err = fmt.Fprint(conn, "HTTP/1.1 101 Switching Protocols\r\n")
		for err == nil {
			_, err = fmt.Fprint(conn, "X: ", strings.Repeat("y", 1000), "\r\n")
		}
	})
	h := start(t, url, "")
	h.awaitError(control.StateBackingOff, "response is too large")
}

// Without the operator's flag, a spec cannot reach the local machine under any name.
func TestEgressGuard(t *testing.T) {
	for _, host := range []string{"127.0.0.1", "localhost", "[::1]", "0.0.0.0"} {
		count, c := metertest.New(), kindenv.Offline()
		c.Guard.Meter = count.Meter
		runner := New(kindenv.New(c))
		claim := cluster.Claim{Spec: []byte(`{"url": "ws://` + host + `:1/"}`)}
		got := make(chan error, 1)
		claim.Report = func(c cluster.Condition) {
			if c.State == control.StateBackingOff {
				got <- c.Err
			}
		}
		ctx, stop := cancelledContext(t)
		done := make(chan struct{})
		go func() {
			defer close(done)
			_ = runner.Run(ctx, claim)
		}()
		if err := receive(t, got, "not refused"); !egress.IsBlocked(err) || count.Sum("drm_egress_blocked_total") == 0 {
			t.Errorf("%s: %v, counted as %v", host, err, count.Counts("drm_egress_blocked_total", "reason"))
		}
		stop()
		<-done
	}
}

// A missing secret causes an error that names it, and no connection attempt.
func TestMissingSecret(t *testing.T) {
	url := serve(t, func(http.ResponseWriter, *http.Request) { t.Error("connected without the secret") })
	h := start(t, url, `, "headers": {"Authorization": {"from_env": "NOT_SET_ANYWHERE"}}`)
	h.awaitError(control.StateBackingOff, "NOT_SET_ANYWHERE is not set")
}

// On each connection, a challenge is answered with the value captured from it.
func TestChallenge(t *testing.T) {
	s := newStateFixture(t)
	answers := make(chan any, 10)
	var dials atomic.Int32
	url := serveWebsocket(t, func(conn *websocket.Conn, _ *http.Request) {
		writeTexts(conn, fmt.Sprintf(`{"type":"challenge","nonce":"n%d"}`, dials.Add(1)))
		answers <- readJSON(t, conn)["answer"]
	})
	launch(t, setup{url: url, batcher: s.batcher, claim: s.claim("n1", "", time.Time{}), fields: `, "reconnect": {"initial": "100ms"},
		"handshake": [{"expect": "data.type == 'challenge'"}, {"send": {"answer": "${resume.nonce}"}}], "resume": {"capture": {"nonce": "data.nonce"}}`})
	for _, want := range []string{"n1", "n2"} {
		if got := receive(t, answers, "no answer"); got != want {
			t.Errorf("answered %v, want %s", got, want)
		}
	}
}

// writeHandshake accepts a WebSocket and sends rest in the same write: further headers, the empty line and any frames.
func writeHandshake(t *testing.T, w http.ResponseWriter, r *http.Request, rest string) net.Conn {
	conn, _, err := http.NewResponseController(w).Hijack()
	if err != nil {
		t.Error(err)
		panic(http.ErrAbortHandler)
	}
	proof := sha1.Sum([]byte(r.Header.Get("Sec-Websocket-Key") + "258EAFA5-E914-47DA-95CA-C5AB0DC85B11"))
	fmt.Fprintf(conn, "HTTP/1.1 101 Switching Protocols\r\nUpgrade: websocket\r\nConnection: Upgrade\r\nSec-WebSocket-Accept: %s\r\n%s",
		base64.StdEncoding.EncodeToString(proof[:]), rest)
	return conn
}

func TestFailedHandshakeQuotesTheServer(t *testing.T) {
	for _, closes := range []bool{false, true} {
		url := serveWebsocket(t, func(conn *websocket.Conn, _ *http.Request) {
			for _, message := range []string{`{"op":"denied","why":"not sesame","access_token":"fresh-one"}`, "tick", "<bye/>"} {
				_ = conn.WriteMessage(websocket.TextMessage, []byte(message))
			}
			if !closes {
				_ = readUntilClosed(conn)
			}
		})
		h := start(t, url, `, "secrets": {"k": "sesame"}, "handshake": [{"expect": "data == 'welcome'", "timeout": "1s"}]`)
		h.awaitError(control.StateBackingOff, `the server sent 3 messages, first: {"op":"denied","why":"not xxxxx","access_token":"xxxxx"}, and last: <bye/>`)
	}
}
