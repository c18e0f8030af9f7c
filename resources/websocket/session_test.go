package websocket

import (
	"bytes"
	"compress/gzip"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/gorilla/websocket"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/testing/long"
	"github.com/drm-cluster/drm/internal/testing/wait"
)

// readJSON returns the next message as parsed JSON.
func readJSON(t *testing.T, conn *websocket.Conn) map[string]any {
	var m map[string]any
	_, data, err := conn.ReadMessage()
	if err != nil {
		return nil
	}
	if err := json.Unmarshal(data, &m); err != nil {
		t.Errorf("received %q: %v", data, err)
	}
	return m
}

func writeTexts(conn *websocket.Conn, texts ...string) {
	for _, text := range texts {
		_ = conn.WriteMessage(websocket.TextMessage, []byte(text))
	}
}

const handshakeFields = `, "secrets": {"token": "hush"}, "reconnect": {"initial": "100ms"}, "handshake": [
	{"expect": "data.type == 'hello'", "timeout": "200ms"},
	{"send": {"type": "auth", "token": "${secret:token}"}},
	{"expect": "data.type == 'ok'", "fatal": "data.type == 'invalid'", "timeout": "200ms"}], "subscribe": [{"type": "subscribe"}]`

// withLongTimeouts raises the timeouts of steps that must not expire on a busy machine.
func withLongTimeouts(steps string) string { return strings.ReplaceAll(steps, `"200ms"`, `"5m"`) }

// The handshake follows its steps: expected messages are consumed, others reach the sink, subscriptions come last, and
// only then is the state connected.
func TestHandshakeSteps(t *testing.T) {
	results := make(chan any, 10)
	proceed := make(chan struct{})
	url := serveWebsocket(t, func(conn *websocket.Conn, _ *http.Request) {
		writeTexts(conn, `{"type":"early"}`, `{"type":"hello"}`)
		results <- readJSON(t, conn)["token"]
		<-proceed
		writeTexts(conn, `"no object"`, `{"type":"ok"}`)
		results <- readJSON(t, conn)["type"]
		writeTexts(conn, `{"type":"data"}`)
		_ = readUntilClosed(conn)
	})
	h := start(t, url, withLongTimeouts(handshakeFields))
	if got := receive(t, results, "no authentication"); got != "hush" {
		t.Errorf("authenticated with %v", got)
	}
	for len(h.conditions) > 0 {
		if c := <-h.conditions; c.State != control.StateConnecting {
			t.Errorf("%s during the handshake", c.State)
		}
	}
	close(proceed)
	h.awaitState(control.StateConnected)
	if got := receive(t, results, "no subscription"); got != "subscribe" {
		t.Errorf("subscribed with %v", got)
	}
	for _, want := range []string{`map[type:early]`, `no object`, `map[type:data]`} {
		if got := fmt.Sprint(h.nextEvent()["data"]); got != want {
			t.Errorf("the sink got %s, want %s", got, want)
		}
	}
}

// If a server never responds or responds out of order, the connection is closed after the step's timeout and retried
// with the usual backoff.
func TestHandshakeThatFails(t *testing.T) {
	long.SkipUnlessLong(t)
	t.Parallel()
	for name, test := range map[string]struct{ first, trouble string }{
		"never answers": {"", "handshake[0]: the expected message did not arrive within 200ms"},
		"wrong order":   {`{"type":"ok"}`, "handshake[0]: the expected message did not arrive"},
		"other sort":    {`[1]`, "its expression failed: "},
	} {
		t.Run(name, func(t *testing.T) {
			url := serveWebsocket(t, func(conn *websocket.Conn, _ *http.Request) {
				if test.first != "" {
					writeTexts(conn, test.first)
				}
				_ = readUntilClosed(conn)
			})
			h := start(t, url, handshakeFields)
			for i := range 3 {
				c := h.awaitState(control.StateBackingOff)
				if c.Attempts != i+1 || c.Err == nil {
					t.Errorf("attempt %d counts as %d, with error %v", i+1, c.Attempts, c.Err)
				}
			}
			wait.Until(t, test.trouble, func() bool { // on a busy machine, an answered step may time out too
				return strings.Contains(h.awaitState(control.StateBackingOff).Err.Error(), test.trouble)
			})
		})
	}
}

// A response that the spec marks as fatal ends the run permanently, so refused credentials cause no retry loop.
func TestFatalAnswer(t *testing.T) {
	dials := make(chan struct{}, 100)
	url := serveWebsocket(t, func(conn *websocket.Conn, _ *http.Request) {
		dials <- struct{}{}
		writeTexts(conn, `{"type":"hello"}`)
		_ = readJSON(t, conn)
		writeTexts(conn, `{"type":"invalid"}`)
		_ = readUntilClosed(conn)
	})
	h := start(t, url, withLongTimeouts(handshakeFields))
	if err := h.awaitExit(); !cluster.IsPermanent(err) {
		t.Errorf("Run returned %v, want a permanent error", err)
	}
	if len(dials) != 1 {
		t.Errorf("%d dials", len(dials))
	}
}

// Reply and control rules are applied to messages.
func TestReplyAndControl(t *testing.T) {
	results := make(chan string, 100)
	closed := make(chan error, 100)
	turn := make(chan string, 100)
	url := serveWebsocket(t, func(conn *websocket.Conn, _ *http.Request) {
		_, first, _ := conn.ReadMessage()
		results <- string(first)
		for {
			writeTexts(conn, `{"envelope":"e1"}`)
			_, ack, err := conn.ReadMessage()
			if err != nil {
				return
			}
			results <- string(ack)
			writeTexts(conn, <-turn)
			_, again, err := conn.ReadMessage()
			if err != nil {
				closed <- err
				return
			}
			results <- string(again)
		}
	})
	h := start(t, url, `, "subscribe": ["all"], "reconnect": {"initial": "100ms"}, "close_on_handover": 4000,
		"reply": {"when": "data.envelope != nil", "send": "{\"ack\":\"${data.envelope}\"}"},
		"control": [{"when": "data.do == 'reconnect'", "do": "reconnect"}, {"when": "data.do == 'resubscribe'", "do": "resubscribe"},
			{"when": "data.do == 'new'", "do": "new_session"}, {"when": "data.do == 'stop'", "do": "fatal"}]`)
	expect := func(texts ...string) {
		t.Helper()
		for _, text := range texts {
			if got := receive(t, results, "nothing was said"); got != text {
				t.Errorf("the server received %q, want %q", got, text)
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
	h.awaitError(control.StateBackingOff, "control[0]")
	expect("all", `{"ack":"e1"}`)
	turn <- `{"do":"new"}`
	if err := receive(t, closed, "still open"); !websocket.IsCloseError(err, 1000) {
		t.Errorf("a new session closed with %v, want 1000", err)
	}
	expect("all", `{"ack":"e1"}`)
	turn <- `{"do":"stop"}`
	if err := h.awaitExit(); !cluster.IsPermanent(err) {
		t.Errorf("Run returned %v, want a permanent error", err)
	}
}

// A condition that fails on another type of message counts as false. The connection stays open and later messages are
// answered.
func TestConditionsThatFail(t *testing.T) {
	results := make(chan string, 1)
	url := serveWebsocket(t, func(conn *websocket.Conn, _ *http.Request) {
		writeTexts(conn, `"text"`, `{"n":1}`, `{"a":{"b":1},"c":{"d":0}}`)
		_, ack, _ := conn.ReadMessage()
		results <- string(ack)
		_ = readUntilClosed(conn)
	})
	h := start(t, url, `, "reply": {"when": "data.a.b == 1", "send": "ack"}, "control": [{"when": "data.c.d == 1", "do": "fatal"}]`)
	if got := receive(t, results, "no answer"); got != "ack" {
		t.Errorf("answered with %s", got)
	}
	for range 3 {
		h.nextEvent()
	}
}

// send_rate applies to all outgoing messages, whatever triggers them.
func TestSendRate(t *testing.T) {
	t.Parallel()
	received := make(chan bool, 10)
	url := serveWebsocket(t, func(conn *websocket.Conn, _ *http.Request) {
		for {
			if _, _, err := conn.ReadMessage(); err != nil {
				return
			}
			received <- true
		}
	})
	begun := time.Now()
	start(t, url, `, "send_rate": "10/s", "subscribe": ["a", "b", "c", "d"]`)
	for range 4 {
		receive(t, received, "nothing")
	}
	if took := time.Since(begun); took < 300*time.Millisecond {
		t.Errorf("four messages within %s, at 10/s", took)
	}
}

// nextIDs returns the IDs of the next n events that are not gaps.
func (h *testRun) nextIDs(n int) string {
	h.t.Helper()
	var ids []string
	for len(ids) < n {
		if e := receive(h.t, h.lines, "no event"); e["type"] != "drm.websocket.gap" {
			ids = append(ids, fmt.Sprint(e["id"]))
		}
	}
	return strings.Join(ids, " ")
}

// The server's heartbeat is answered regardless of filter and transform.
func TestFilteredHeartbeatIsAnswered(t *testing.T) {
	for _, fields := range []string{`"filter": "data.params.price > 1"`, `"transform": "data.params.price"`} {
		answers := make(chan any, 1)
		url := serveWebsocket(t, func(conn *websocket.Conn, _ *http.Request) {
			writeTexts(conn, `{"method":"heartbeat"}`)
			answers <- readJSON(t, conn)["method"]
			_ = readUntilClosed(conn)
		})
		start(t, url, `, "reply": {"when": "data.method == 'heartbeat'", "send": {"method": "test"}}, `+fields)
		if got := receive(t, answers, "no answer"); got != "test" {
			t.Errorf("%s: answered %v", fields, got)
		}
	}
}

// The items of a message become separate events, each with its own ID and exact digits. A value that is not a list is
// one item.
func TestItems(t *testing.T) {
	url := serveWebsocket(t, func(conn *websocket.Conn, _ *http.Request) {
		writeTexts(conn, `[{"i":9007199254741115,"p":1.10},{"i":9007199254741117,"p":2.0}]`, `{"i":3}`, `[]`, `[{"i":4,"p":0.30}]`)
		_ = readUntilClosed(conn)
	})
	lines := make(chan string, 10)
	startWith(t, url, `, "items": "data", "id": "data.i", "filter": "data.p != nil"`, func(b []byte) {
		for line := range strings.Lines(string(b)) {
			lines <- line
		}
	}, nil)
	for _, want := range []string{`{"i":9007199254741115,"p":1.10}`, `{"i":9007199254741117,"p":2.0}`, `{"i":4,"p":0.30}`} {
		if got := receive(t, lines, "no event"); !strings.Contains(got, `"data":`+want) {
			t.Errorf("%s; want %s", got, want)
		}
	}
}

// Payloads that the service compressed itself, including its pings, are decompressed for expressions. Without
// expressions they are delivered unchanged.
func TestCompressedMessages(t *testing.T) {
	pongs := make(chan any, 2)
	url := serveWebsocket(t, func(conn *websocket.Conn, _ *http.Request) {
		for _, text := range []string{`{"ping":7}`, `{"tick":{"id":1}}`} {
			var b bytes.Buffer
			z := gzip.NewWriter(&b)
			_, _ = z.Write([]byte(text))
			_ = z.Close()
			_ = conn.WriteMessage(websocket.BinaryMessage, b.Bytes())
		}
		pongs <- readJSON(t, conn)["pong"]
		_ = readUntilClosed(conn)
	})
	h := start(t, url, `, "reply": {"when": "data.ping != nil", "send": {"pong": "${data.ping}"}}, "filter": "data.tick != nil", "id": "data.tick.id"`)
	if got := receive(t, pongs, "no pong"); got != 7.0 {
		t.Errorf("pong %v", got)
	}
	if got := h.nextIDs(1); got != "1" {
		t.Errorf("events %s", got)
	}
	raw := start(t, serveWebsocket(t, func(conn *websocket.Conn, _ *http.Request) {
		_ = conn.WriteMessage(websocket.BinaryMessage, append(gzipMagic, 1))
		_ = readUntilClosed(conn)
	}), "")
	if e := receive(t, raw.lines, "no event"); e["data_base64"] != base64.StdEncoding.EncodeToString(append(gzipMagic, 1)) {
		t.Errorf("without expressions it became %v", e)
	}
}

// A login is signed with a secret that events cannot reference, and a requested token is inserted into a message.
func TestSignedLogin(t *testing.T) {
	logins := make(chan map[string]any, 1)
	ws := serveWebsocket(t, func(conn *websocket.Conn, _ *http.Request) {
		logins <- readJSON(t, conn)
		_ = readUntilClosed(conn)
	})
	from := serveHTTP(t, func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, `{"result":{"token":"T1"}}`) })
	start(t, "", `{"url_from": {"url": "`+from+`", "extract": "'`+ws+`'"}, "network": {"allow_http": true, "ports": [`+portOf(from)+`, `+portOf(ws)+`]}, "secrets": {"key": "sk"},
		"subscribe": [{"at": "7", "sign": "${hmac_sha256(secret.key, '7GET/verify')}", "token": "${url_from.result.token}"}]}`)
	mac := hmac.New(sha256.New, []byte("sk"))
	mac.Write([]byte("7GET/verify"))
	login := receive(t, logins, "no login")
	if want := base64.StdEncoding.EncodeToString(mac.Sum(nil)); login["sign"] != want || login["token"] != "T1" {
		t.Errorf("%v; want it signed %s, with the token T1", login, want)
	}
	if _, err := readSpec([]byte(`{"url": "wss://x.example/", "secrets": {"key": "sk"}, "transform": "secret.key"}`)); err == nil {
		t.Error("an event may name a secret")
	}
}

// A refused subscription is resent after a backoff, and the status quotes the server's message.
func TestRefusedSubscriptionsPause(t *testing.T) {
	url := serveWebsocket(t, func(conn *websocket.Conn, _ *http.Request) {
		for readJSON(t, conn) != nil {
			writeTexts(conn, `{"type":"error","message":"authentication failure"}`)
		}
	})
	h := start(t, url, `, "subscribe": [{"type": "subscribe"}], "control": [{"when": "data.type == 'error'", "do": "resubscribe"}],
		"reconnect": {"initial": "10s", "jitter": "none"}`)
	c := h.awaitState(control.StateConnected)
	for c.Err == nil {
		c = h.awaitState(control.StateConnected)
	}
	if !strings.Contains(c.Err.Error(), "authentication failure") {
		t.Errorf("got the error %q, want the server's message", c.Err)
	}
}

// When a server requests a connection to another URL, the old one stays open until the new one is greeted, even if the
// greeting comes with the handshake response. No message is missed.
func TestNewConnectionOpensBeforeTheOldCloses(t *testing.T) {
	t.Parallel()
	first := make(chan *websocket.Conn, 1)
	url := ""
	begin := upgradeHandler(t, func(conn *websocket.Conn, _ *http.Request) {
		writeTexts(conn, `{"n":1}`, `{"next":"`+url+`&id=1"}`)
		first <- conn
		_ = readUntilClosed(conn)
	})
	url = serve(t, func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Query().Get("id") == "" {
			begin(w, r)
			return
		}
		writeTexts(<-first, `{"n":2}`)
		conn := writeHandshake(t, w, r, "\r\n\x81\x07"+`{"n":3}`)
		defer conn.Close()
		_, _ = io.Copy(io.Discard, conn)
	})
	s := newStateFixture(t)
	h := launch(t, setup{
		url: url, batcher: s.batcher, claim: s.claim("n1", cluster.ChangeNew, time.Time{}),
		fields: `, "resume": {"capture": {"url": "data.next"}, "url": "${resume.url}"}, "control": [{"when": "data.next != nil", "do": "reconnect"}],
		"filter": "data.n != nil", "id": "data.n"`,
	})
	for _, want := range []string{"1", "2", "3"} {
		if e := receive(t, h.lines, "no event"); e["id"] != want {
			t.Fatalf("%v came; want event %s", e, want)
		}
	}
}

// The server can set the ping interval.
func TestIntervalOfTheServer(t *testing.T) {
	received := make(chan map[string]any, 10)
	url := serveWebsocket(t, func(conn *websocket.Conn, _ *http.Request) {
		writeTexts(conn, `{"every":100}`)
		for m := readJSON(t, conn); m != nil; m = readJSON(t, conn) {
			received <- m
		}
	})
	start(t, url, `, "handshake": [{"expect": "data.every != nil"}],
		"ping": {"type": "message", "message": {"alive": true}, "interval": "1h", "interval_from": "data.every"}`)
	for range 2 {
		receive(t, received, "it is not asked")
	}
}

// With resume.unlimited, only new sessions count against connect_limit.rate.
func TestOnlyNewSessionsAreLimited(t *testing.T) {
	s := newStateFixture(t)
	asked := make(chan any, 10)
	url := serveWebsocket(t, func(conn *websocket.Conn, _ *http.Request) {
		asked <- readJSON(t, conn)["op"]
		writeTexts(conn, `{"session":"s1","s":1}`)
		_ = readUntilClosed(conn)
	})
	fields := strings.Replace(resumeFields, `"persist_every"`, `"unlimited": true, "persist_every"`, 1)
	first := launch(t, setup{url: url, fields: fields, batcher: s.batcher, claim: s.claim("n1", cluster.ChangeNew, time.Time{})})
	first.nextEvent()
	first.stop(cluster.ErrMoving)
	_ = first.awaitExit()
	launch(t, setup{url: url, fields: fields + `, "connect_limit": {"rate": "1/1h"}`, batcher: s.batcher, claim: s.claim("n2", cluster.ChangeNew, time.Time{})})
	for _, want := range []string{"identify", "resume"} {
		if got := receive(t, asked, "nothing asked"); got != want {
			t.Errorf("asked to %v, want %s", got, want)
		}
	}
}
