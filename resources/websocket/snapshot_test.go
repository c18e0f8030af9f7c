package websocket

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/gorilla/websocket"

	"github.com/drm-cluster/drm/internal/control"
)

// snapshotServer serves a websocket at /socket, and everything else with another handler.
type snapshotServer struct {
	host string
	port string
}

// serveSnapshots starts a snapshotServer. Both handlers get the number of their call, from 1.
func serveSnapshots(t *testing.T, socket func(n int, conn *websocket.Conn), other func(n int, w http.ResponseWriter, r *http.Request)) snapshotServer {
	var sockets, others atomic.Int32
	server, _ := url.Parse(serve(t, func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/socket" {
			other(int(others.Add(1)), w, r)
			return
		}
		upgradeHandler(t, func(conn *websocket.Conn, _ *http.Request) { socket(int(sockets.Add(1)), conn) })(w, r)
	}))
	return snapshotServer{server.Host, server.Port()}
}

// spec returns a spec with the given fields, in which HOST stands for the server.
func (s snapshotServer) spec(fields string) string {
	return `{"network": {"allow_http": true, "ports": [` + s.port + `]}, "reconnect": {"initial": "100ms", "max": "100ms"}, ` +
		strings.ReplaceAll(fields, "HOST", s.host) + `}`
}

const (
	socketURL     = `"url": "ws://HOST/socket", `
	snapshotField = `"subscribe_http": [{"url": "http://HOST/state", "method": "GET", "deliver": true}]`
)

// awaitSignal waits for the test to signal, or to end.
func awaitSignal(t *testing.T, signal <-chan struct{}) {
	select {
	case <-signal:
	case <-t.Context().Done():
	}
}

// startWithState runs a spec that stores a position.
func startWithState(t *testing.T, spec string) *testRun {
	s := newMemoryState(t)
	return launch(t, setup{fields: spec, batcher: s.batcher, claim: s.claim("n1", "", time.Time{})})
}

// expectStream checks the data of the next events. "gap" stands for a gap.
func (h *testRun) expectStream(want ...string) {
	h.t.Helper()
	for i := range want {
		event, got := h.nextEvent(), "gap"
		if event["type"] == "drm.websocket.message" {
			data, _ := json.Marshal(event["data"])
			got = string(data)
		}
		if got != want[i] {
			h.t.Fatalf("event %d is %s (%v), want the events %s", i+1, got, event["data"], want)
		}
	}
}

// The snapshot is requested after the last subscription, and stands between the gap and the messages that have arrived
// since the first one. It is shaped like a message.
func TestSnapshotHasItsPlace(t *testing.T) {
	t.Parallel()
	subscribed, hangUp := make(chan struct{}, 2), make(chan struct{})
	server := serveSnapshots(t, func(n int, conn *websocket.Conn) {
		for i := range 2 {
			_, _, _ = conn.ReadMessage()
			writeTexts(conn, fmt.Sprintf(`{"list": [{"v": "live %d.%d"}]}`, n, i))
		}
		if subscribed <- struct{}{}; n == 1 {
			awaitSignal(t, hangUp)
			return
		}
		_ = readUntilClosed(conn)
	}, func(n int, w http.ResponseWriter, r *http.Request) {
		select {
		case <-subscribed:
		case <-r.Context().Done():
		}
		fmt.Fprintf(w, "\uFEFF"+`{"list": [{"v": "state %d"}, {"v": "hidden"}]}`, n)
	})
	h := start(t, "", server.spec(socketURL+snapshotField+`, "subscribe": ["a", "b"], "send_rate": "20/s",
		"items": "data.list", "filter": "data.v != 'hidden'", "transform": "[data.v]"`))
	h.expectStream(`["state 1"]`, `["live 1.0"]`, `["live 1.1"]`)
	close(hangUp)
	h.expectStream("gap", `["state 2"]`, `["live 2.0"]`, `["live 2.1"]`)
}

// Nothing of a connection is delivered unless its snapshot is.
func TestFailedSnapshotIsAFailedConnect(t *testing.T) {
	t.Parallel()
	for problem, fail := range map[string]http.HandlerFunc{
		"503":                    func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusServiceUnavailable) },
		"409":                    func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusConflict) },
		"raise max_message_size": func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, strings.Repeat(" ", 200<<10+1)) },
		"unexpected EOF": func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Length", "9")
			fmt.Fprint(w, "[")
		},
	} {
		server := serveSnapshots(t, func(n int, conn *websocket.Conn) {
			writeTexts(conn, fmt.Sprint(n))
			_ = readUntilClosed(conn)
		}, func(n int, w http.ResponseWriter, r *http.Request) {
			if n == 1 {
				fail(w, r)
				return
			}
			fmt.Fprint(w, "[", strings.Repeat(" ", 2*maxResponseSize), "]")
		})
		h := start(t, "", server.spec(socketURL+snapshotField+`, "max_message_size": "200KiB"`))
		h.awaitError(control.StateBackingOff, problem)
		h.expectStream("[]", "2")
	}
}

func TestSnapshotHasTheCredentialsOfTheSocket(t *testing.T) {
	t.Parallel()
	const (
		login   = `"auth": {"type": "login", "url": "http://HOST/token", "token": "data.access_token", "body": "a=b"}`
		bearer  = `"auth": {"type": "bearer", "token": "fixed"}, "headers": {"x-key": "${secret:key}"}, "secrets": {"key": "k"}`
		request = `"subscribe_http": [{"url": "http://HOST/state", "method": "GET", "deliver": true, `
	)
	for fields, want := range map[string]string{
		socketURL + login + ", " + snapshotField:                                                          `"Bearer token-1;"`,
		socketURL + bearer + ", " + snapshotField:                                                         `"Bearer fixed;k"`,
		socketURL + bearer + ", " + request + `"headers": {"X-KEY": "own"}}]`:                             `"Bearer fixed;own"`,
		socketURL + bearer + ", " + request + `"auth": {"type": "none"}}]`:                                `";"`,
		`"url_from": {"url": "http://HOST/url", "extract": "data.url", ` + bearer + `}, ` + snapshotField: `"Bearer fixed;k"`,
		`"url_from": {"url": "http://HOST/url", "extract": "data.url", ` + login + `}, ` + snapshotField:  `"Bearer token-1;"`,
	} {
		server := serveSnapshots(t, func(_ int, conn *websocket.Conn) { _ = readUntilClosed(conn) }, func(n int, w http.ResponseWriter, r *http.Request) {
			if r.URL.Path == "/state" {
				fmt.Fprintf(w, `"%s;%s"`, r.Header.Get("Authorization"), r.Header.Get("X-Key"))
				return
			}
			fmt.Fprintf(w, `{"access_token": "token-%d", "expires_in": 3600, "url": "ws://%s/socket"}`, n, r.Host)
		})
		start(t, "", server.spec(fields)).expectStream(want)
	}
}

// A resumed connection gets a snapshot too, with a gap before it unless the server shows that it has resumed.
func TestSnapshotOfAResumedConnection(t *testing.T) {
	t.Parallel()
	var earlier []string // enough to show that the positions are consecutive
	for n := 1; n <= 30; n++ {
		earlier = append(earlier, fmt.Sprintf(`{"n":%d}`, n))
	}
	for first, want := range map[string][]string{
		`{"n":31}`: {`{"state":2}`, `{"n":31}`},
		`{"n":39}`: {"gap", `{"state":2}`, `{"n":39}`},
		"":         {"gap", `{"state":2}`},
	} {
		hangUp := make(chan struct{})
		server := serveSnapshots(t, func(n int, conn *websocket.Conn) {
			if n == 1 {
				writeTexts(conn, earlier...)
				awaitSignal(t, hangUp)
				return
			}
			writeTexts(conn, strings.Fields(first)...)
			_ = readUntilClosed(conn)
		}, func(n int, w http.ResponseWriter, _ *http.Request) { fmt.Fprintf(w, `{"state":%d}`, n) })
		h := startWithState(t, server.spec(`"url": "ws://HOST/socket?n=${resume.n ?? ''}", "resume": {"capture": {"n": "data.n"}}, `+snapshotField))
		h.expectStream(append([]string{`{"state":1}`}, earlier...)...)
		close(hangUp)
		h.expectStream(want...)
	}
}

// A backfill is requested with the cursor, which outlasts failures of the request until resume.invalid_when matches.
func TestBackfillFromTheCursor(t *testing.T) {
	t.Parallel()
	statuses, hangUp := []int{200, 503, 503, 503, 503, 200, 410, 200}, make(chan struct{})
	server := serveSnapshots(t, func(n int, conn *websocket.Conn) {
		if statuses[n-1] == http.StatusOK {
			writeTexts(conn, fmt.Sprintf(`{"n":%d}`, n))
		}
		if statuses[n-1] == http.StatusOK && n < len(statuses) {
			awaitSignal(t, hangUp)
			return
		}
		_ = readUntilClosed(conn)
	}, func(n int, w http.ResponseWriter, r *http.Request) {
		w.WriteHeader(statuses[n-1])
		fmt.Fprintf(w, `{"since":%q}`, r.FormValue("since"))
	})
	h := startWithState(t, server.spec(socketURL+`"resume": {"capture": {"n": "data.n"}, "invalid_when": "status == 410"},
		"subscribe_http": [{"url": "http://HOST/events?since=${resume.n ?? ''}", "method": "GET", "deliver": true}]`))
	h.expectStream(`{"since":""}`, `{"n":1}`)
	hangUp <- struct{}{}
	h.expectStream("gap", `{"since":"1"}`, `{"n":6}`)
	hangUp <- struct{}{}
	h.expectStream("gap", `{"since":""}`, `{"n":8}`)
}

func TestSnapshotFollowsAnEndedSubscription(t *testing.T) {
	t.Parallel()
	server := serveSnapshots(t, func(n int, conn *websocket.Conn) {
		if _, _, _ = conn.ReadMessage(); n == 1 {
			writeTexts(conn, `"ended"`)
		}
		_ = readUntilClosed(conn)
	}, func(n int, w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, n) })
	h := start(t, "", server.spec(socketURL+snapshotField+`, "subscribe": ["a"], "control": [{"when": "data == 'ended'", "do": "resubscribe"}]`))
	h.expectStream("1", `"ended"`, "gap", "2")
}

// A sink that rejects a message gets later ones as probes, and may then accept the rejected one last.
func TestSnapshotFollowsMessagesOutOfOrder(t *testing.T) {
	t.Parallel()
	var isRepaired atomic.Bool
	var snapshots atomic.Int32
	accepted := make(chan string, 10)
	server := serveSnapshots(t, func(n int, conn *websocket.Conn) {
		if n == 1 {
			writeTexts(conn, `"open"`, `"locked"`)
		}
		_ = readUntilClosed(conn)
	}, func(_ int, w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/state" {
			fmt.Fprint(w, snapshots.Add(1))
			return
		}
		body, _ := io.ReadAll(r.Body)
		if isRepaired.CompareAndSwap(false, string(body) == `"locked"`); string(body) == `"open"` && !isRepaired.Load() {
			w.WriteHeader(http.StatusBadRequest)
			return
		}
		accepted <- string(body)
	})
	start(t, "", server.spec(socketURL+snapshotField+`, "emit_gaps": false, "sink": {"type": "http", "url": "http://HOST/sink", "format": "raw"}`))
	for _, want := range []string{"1", `"locked"`, `"open"`, "2"} {
		if got := receive(t, accepted, "the sink lacks "+want); got != want {
			t.Fatalf("the sink has accepted %s, want %s", got, want)
		}
	}
}

// A message that arrives during the handshake doesn't move the start of the backfill beyond the hole.
func TestBackfillBeginsAtTheLastConnection(t *testing.T) {
	t.Parallel()
	hangUp := make(chan struct{})
	server := serveSnapshots(t, func(n int, conn *websocket.Conn) {
		if writeTexts(conn, fmt.Sprintf(`{"n":%d}`, 10*n), `{"subscribed":true}`); n == 1 {
			awaitSignal(t, hangUp)
			return
		}
		_ = readUntilClosed(conn)
	}, func(_ int, w http.ResponseWriter, r *http.Request) {
		fmt.Fprintf(w, `{"since":%q}`, r.FormValue("since"))
	})
	h := startWithState(t, server.spec(socketURL+`"resume": {"capture": {"n": "data.n"}}, "handshake": [{"expect": "data.subscribed == true"}],
		"subscribe_http": [{"url": "http://HOST/events?since=${resume.n ?? ''}", "method": "GET", "deliver": true}], "emit_gaps": false`))
	h.expectStream(`{"n":10}`, `{"since":""}`)
	close(hangUp)
	h.expectStream(`{"n":20}`, `{"since":"10"}`)
}
