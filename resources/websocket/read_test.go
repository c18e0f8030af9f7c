package websocket

import (
	"compress/flate"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"reflect"
	"runtime"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/gorilla/websocket"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/testing/wait"
	"github.com/drm-cluster/drm/metrics"
	"github.com/drm-cluster/drm/resources/internal/kindenv"
	"github.com/drm-cluster/drm/resources/internal/pipeline"
)

// Text, JSON, binary and fragmented messages arrive in order, in envelopes with epoch, sequence number and node.
func TestMessagesBecomeEvents(t *testing.T) {
	done := make(chan struct{})
	url := serveWebsocket(t, func(conn *websocket.Conn, r *http.Request) {
		if got := r.Header.Get("drm-fence"); got != "77" {
			t.Errorf("handshake carries drm-fence %q, want the epoch", got)
		}
		if got := r.Header.Get("X-Key"); got != "k1" {
			t.Errorf("handshake carries X-Key %q", got)
		}
		for _, want := range []string{"first", "second"} {
			if _, got, err := conn.ReadMessage(); err != nil || string(got) != want {
				t.Errorf("subscribed with %q, %v; want %q", got, err, want)
			}
		}
		_ = conn.WriteMessage(websocket.TextMessage, []byte("plain <text>"))
		_ = conn.WriteMessage(websocket.TextMessage, []byte(`{"price": 12.50}`))
		_ = conn.WriteMessage(websocket.BinaryMessage, []byte("bin"))
		w, _ := conn.NextWriter(websocket.TextMessage)
		for range 5000 { // more than one frame: the writer's buffer is 4 KiB
			_, _ = io.WriteString(w, "part")
			_ = conn.WriteControl(websocket.PingMessage, nil, noDeadline)
		}
		_ = w.Close()
		close(done)
		_ = readUntilClosed(conn)
	})
	t.Setenv("FEED_KEY", "k1")
	h := start(t, url, `, "subscribe": ["first", "second"], "headers": {"X-Key": {"from_env": "FEED_KEY"}}`)
	for i, want := range []struct{ field, value, content string }{
		{"data", "plain <text>", "text/plain; charset=utf-8"},
		{"data", "map[price:12.5]", "application/json"},
		{"data_base64", "Ymlu", "application/octet-stream"},
		{"data", strings.Repeat("part", 5000), "text/plain; charset=utf-8"},
	} {
		e := h.nextEvent()
		if got := fmt.Sprint(e[want.field]); got != want.value || e["datacontenttype"] != want.content {
			t.Errorf("event %d: %s %.80q of %v, want %.80q of %s", i, want.field, got, e["datacontenttype"], want.value, want.content)
		}
		seq := fmt.Sprint(i + 1)
		if e["drmepoch"] != "77" || e["drmseq"] != seq || e["drmnode"] != "n1" || e["id"] != "77-"+seq || e["source"] != "drm/websocket/feed" {
			t.Errorf("event %d has %v", i, e)
		}
	}
	receive(t, done, "the server did not finish")
}

// A message that can't be accepted is replaced by a gap, gets no acknowledgement, and costs no other message.
func TestSkippedMessageCostsNoOthers(t *testing.T) {
	large := `{"n":2,"fill":"` + strings.Repeat("x", 50_000) + `"}` // many frames, unless it is compressed
	for name, c := range map[string]struct{ fields, message, reason, metric string }{
		"in fragments":  {`, "max_message_size": "1KiB"`, large, "more than 1024 bytes", metrics.DropTooBig},
		"compressed":    {`, "compression": true, "max_decompressed_size": "2KiB"`, large, "more than 2048 bytes", metrics.DropTooBig},
		"invalid UTF-8": {"", "{\"n\":2,\"t\":\"caf\xe9\"}", "not valid UTF-8", metrics.DropInvalidUTF8},
	} {
		t.Run(name, func(t *testing.T) {
			acks := make(chan string, 10)
			url := serveWebsocket(t, func(conn *websocket.Conn, _ *http.Request) {
				writeTexts(conn, `{"n":1}`)
				if w, err := conn.NextWriter(websocket.TextMessage); err == nil {
					for part := range slices.Chunk([]byte(c.message), 1000) {
						_, _ = w.Write(part)
					}
					_ = w.Close()
				}
				writeTexts(conn, `{"n":3}`)
				for ack := readJSON(t, conn); ack != nil; ack = readJSON(t, conn) {
					acks <- fmt.Sprint(ack["ack"])
				}
			})
			h := start(t, url, c.fields+`, "reply": {"when": "true", "send": {"ack": "${data.n}"}, "after": "sink"}`)
			for _, want := range []string{"map[n:1]", c.reason, "map[n:3]"} {
				if e := h.nextEvent(); !strings.Contains(fmt.Sprint(e["data"]), want) {
					t.Fatalf("received %.200v; want %s", e, want)
				}
			}
			if first, second := receive(t, acks, "no ack"), receive(t, acks, "no second ack"); first != "1" || second != "3" {
				t.Errorf("acknowledged %s and %s, want 1 and 3", first, second)
			}
			if n := h.count.Dropped()[c.metric]; n != 1 {
				t.Errorf("%d messages counted as %s, want 1", n, c.metric)
			}
		})
	}
}

// The loss shows before an oversized message has ended, and the server isn't idle while it sends the rest.
func TestSlowOversizedMessage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		h := startInMemory(t, serveInMemory(t, func(conn *websocket.Conn, _ *http.Request) {
			w, err := conn.NextWriter(websocket.TextMessage)
			for i := 0; i < 10 && err == nil; i++ {
				_, err = w.Write(make([]byte, 20_000))
				time.Sleep(time.Second)
			}
			if err == nil && w.Close() == nil {
				writeTexts(conn, `{"n":1}`)
				_ = readUntilClosed(conn)
			}
		}), `, "max_message_size": "1KiB", "idle_timeout": "3s"`, nil)
		time.Sleep(11 * time.Second)
		if got, want := h.describeOutput(began), "[0s,0s] 1"; got != want {
			t.Errorf("the sink got %s, want %s", got, want)
		}
	})
}

// With resume, the server would resend an oversized message forever, so it is skipped and reported as a gap.
func TestTooBigToResume(t *testing.T) {
	url := serveWebsocket(t, func(conn *websocket.Conn, _ *http.Request) {
		writeTexts(conn, `{"seq":1}`, `{"seq":2,"fill":"`+strings.Repeat("x", 2000)+`"}`, `{"seq":3}`)
		_ = readUntilClosed(conn)
	})
	s := newStateFixture(t)
	h := launch(t, setup{
		url: url, fields: `, "max_message_size": "1KiB", "resume": {"capture": {"seq": "data.seq"}, "send": "${resume.seq}"}`,
		batcher: s.batcher, claim: s.claim("n1", cluster.ChangeNew, time.Time{}),
	})
	for _, want := range []string{"map[seq:1]", "more than 1024 bytes was skipped", "map[seq:3]"} {
		if e := h.nextEvent(); !strings.Contains(fmt.Sprint(e["data"]), want) {
			t.Errorf("received %v; want %s", e, want)
		}
	}
}

func TestSkippedMessagesLeaveNothingBehind(t *testing.T) {
	const count = 100_000
	sent := make(chan struct{}, 1)
	url := serveWebsocket(t, func(conn *websocket.Conn, _ *http.Request) {
		conn.SetPongHandler(func(string) error { sent <- struct{}{}; return nil })
		_, _ = conn.NetConn().Write([]byte(strings.Repeat("\x81\x02no", count)))
		_ = conn.WriteControl(websocket.PingMessage, nil, noDeadline)
		_ = readUntilClosed(conn)
	})
	s := newStateFixture(t)
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	h := launch(t, setup{
		url: url, fields: `, "max_message_size": "1B", "emit_gaps": false, "resume": {"capture": {"seq": "data.seq"}, "send": "${resume.seq}"}`,
		batcher: s.batcher, claim: s.claim("n1", cluster.ChangeNew, time.Time{}),
	})
	wait.Until(t, "all messages are read", func() bool {
		for len(h.conditions) > 0 {
			<-h.conditions
		}
		return len(sent) > 0
	})
	runtime.ReadMemStats(&after)
	if got := h.count.Dropped()[metrics.DropTooBig]; got != count || after.StackInuse > before.StackInuse+8<<20 {
		t.Errorf("want %d skipped messages and small stacks, got %d and %d MiB", count, got, after.StackInuse>>20)
	}
}

// A list that waits for the sink is not kept parsed, and is still answered afterwards.
func TestLargeMessageWaitsUnparsed(t *testing.T) {
	const rows = 8000
	replies := make(chan string, 1)
	message := `{"rows":[` + strings.Repeat(`{"a":{"b":{"c":{}}}},`, rows-1) + `"last"]}`
	url := serveWebsocket(t, func(conn *websocket.Conn, _ *http.Request) {
		writeTexts(conn, message)
		_, reply, _ := conn.ReadMessage()
		replies <- string(reply)
		_ = readUntilClosed(conn)
	})
	measureHeap := func() int {
		var stats runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&stats)
		return int(stats.HeapAlloc)
	}
	var h *testRun
	stdout, open := blockedStdout(&h)
	defer open()
	before := measureHeap()
	h = startWith(t, url, `, "items": "data.rows", "buffer": {"max_messages": 10},
		"reply": {"when": "len(data.rows) > 1", "send": "${last(data.rows)}", "after": "read"}`, stdout, nil)
	h.awaitState(control.StateSinkBlocked)
	if kept, most := measureHeap()-before, 3<<20; kept > most { // the test's own channels take 2 MiB
		t.Errorf("want at most %d bytes kept for a message of %d, got %d", most, len(message), kept)
	}
	open()
	if got := receive(t, replies, "no reply came"); got != "last" {
		t.Errorf("want the reply last, got %q", got)
	}
}

// A message that expands from about 200 KiB to 200 MiB is skipped at max_decompressed_size, without allocating its full
// size.
func TestCompressedBomb(t *testing.T) {
	url := serveWebsocket(t, func(conn *websocket.Conn, _ *http.Request) {
		conn.EnableWriteCompression(true)
		_ = conn.SetCompressionLevel(flate.BestCompression)
		w, _ := conn.NextWriter(websocket.BinaryMessage)
		zeros := make([]byte, 1<<20)
		for range 200 {
			if _, err := w.Write(zeros); err != nil {
				break
			}
		}
		_ = w.Close()
		writeTexts(conn, "next")
		_ = readUntilClosed(conn)
	})
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	h := start(t, url, `, "compression": true, "max_decompressed_size": "2MiB"`)
	for _, want := range []string{"max_decompressed_size", "next"} {
		if e := h.nextEvent(); !strings.Contains(fmt.Sprint(e["data"]), want) {
			t.Fatalf("received %v; want %s", e, want)
		}
	}
	runtime.ReadMemStats(&after)
	if grown := (after.TotalAlloc - before.TotalAlloc) >> 20; grown > 50 {
		t.Errorf("%d MiB allocated for a limit of 2 MiB", grown)
	}
}

// A compressed message within the limits is delivered.
func TestCompression(t *testing.T) {
	url := serveWebsocket(t, func(conn *websocket.Conn, _ *http.Request) {
		_ = conn.WriteMessage(websocket.TextMessage, []byte(strings.Repeat("again ", 1000)))
		_ = readUntilClosed(conn)
	})
	h := start(t, url, `, "compression": true`)
	if got := h.nextEvent()["data"]; got != strings.Repeat("again ", 1000) {
		t.Errorf("got %.80q", got)
	}
}

// Invalid UTF-8 text is delivered as bytes if the spec allows it.
func TestInvalidUTF8(t *testing.T) {
	url := serveWebsocket(t, func(conn *websocket.Conn, _ *http.Request) {
		_ = conn.WriteMessage(websocket.TextMessage, []byte("a\xffb"))
		_ = readUntilClosed(conn)
	})
	h := start(t, url, `, "validate_utf8": false`)
	if got := h.nextEvent()["data_base64"]; got != "Yf9i" {
		t.Errorf("got data_base64 %v", got)
	}
}

// Frames that violate the protocol end only the connection. The test writes them as raw bytes.
func TestProtocolViolations(t *testing.T) {
	long := binary.BigEndian.AppendUint16([]byte{0x89, 126}, 126)
	for name, frame := range map[string][]byte{
		"reserved bit":                 {0x91, 0},
		"masked by the server":         {0x81, 0x81, 1, 2, 3, 4, 'a'},
		"ping of 126 bytes":            append(long, make([]byte, 126)...),
		"fragmented ping":              {0x09, 0},
		"continuation of nothing":      {0x80, 0},
		"text within a fragmented one": {0x01, 1, 'a', 0x81, 1, 'b'},
		"close frame of one byte":      {0x88, 1, 3},
		"close frame with bad UTF-8":   {0x88, 3, 3, 0xe8, 0xff},
		"close code out of range":      {0x88, 2, 0x03, 0xed},
		"cut within a frame":           {0x81, 5, 'a'},
	} {
		t.Run(name, func(t *testing.T) {
			url := serveWebsocket(t, func(conn *websocket.Conn, _ *http.Request) { _, _ = conn.NetConn().Write(frame) })
			h := start(t, url, `, "reconnect": {"initial": "1m"}`)
			if c := h.awaitState(control.StateBackingOff); c.Err == nil {
				t.Error("no error is reported")
			}
		})
	}
}

// The sink gets the messages that pass filter, converted by transform and with the ID from id. A message on which
// filter fails is counted and replaced by a gap, and one without an ID gets a generated one.
func TestFilterTransformID(t *testing.T) {
	url := serveWebsocket(t, func(conn *websocket.Conn, _ *http.Request) {
		writeTexts(conn, `{"n":1,"id":"a"}`, `{"n":5,"id":7}`, `"other"`, `{"n":6}`, `{"n":9,"id":"b","of":{"x":"t"}}`)
		_ = readUntilClosed(conn)
	})
	h := start(t, url, `, "filter": "data.n > 4", "transform": "data.n == 9 ? data.of.x : {'double': data.n * 2}", "id": "data.id"`)
	for _, want := range []string{"7 map[double:10]", "gap-77-2 map[from:", "77-3 map[double:12]", "b t"} {
		e := h.nextEvent()
		if got := fmt.Sprint(e["id"], " ", e["data"]); !strings.HasPrefix(got, want) {
			t.Errorf("the sink got %s, want %s", got, want)
		}
	}
	if n := h.count.Dropped()[metrics.DropExpression]; n != 1 {
		t.Errorf("%d counted as dropped, want the one that is no object", n)
	}
	h.awaitState(control.StateConnected)
	h.awaitError(control.StateConnected, "lost a message: evaluate filter")
}

// If the receiver responds 400 to every message, none is dropped, and the resource reports that.
func TestSinkRefusalIsReported(t *testing.T) {
	t.Parallel()
	to := serveHTTP(t, func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusBadRequest) })
	h := start(t, serveWebsocket(t, func(conn *websocket.Conn, _ *http.Request) {
		writeTexts(conn, `{"n":1}`)
		_ = readUntilClosed(conn)
	}), `, "sink": {"type": "http", "url": "`+to+`"}`)
	h.awaitState(control.StateConnected)
	h.awaitError(control.StateSinkBlocked, "the sink rejects every message: call "+to+": the receiver responded 400 Bad Request")
}

// A message of 100,000 fragments with 125-byte pings between them arrives as one message, and each ping is answered
// with its payload.
func TestManyFragments(t *testing.T) {
	const fragments, every = 100_000, 10_000
	pongs := make(chan string, fragments/every)
	payload := fmt.Sprintf("%0125d", 7)
	url := serveWebsocket(t, func(conn *websocket.Conn, _ *http.Request) {
		conn.SetPongHandler(func(got string) error { pongs <- got; return nil })
		raw := conn.NetConn()
		var frames []byte
		for i := range fragments {
			first, last := byte(0x00), byte(0x00)
			if i == 0 {
				first = 0x01 // text
			}
			if i == fragments-1 {
				last = 0x80
			}
			frames = append(frames, first|last, 1, 'x')
			if i%every == 0 && i < fragments-1 {
				frames = append(append(frames, 0x89, 125), payload...)
			}
		}
		_, _ = raw.Write(frames)
		_ = readUntilClosed(conn)
	})
	h := start(t, url, "")
	if data, _ := h.nextEvent()["data"].(string); len(data) != fragments {
		t.Errorf("received %d bytes, want %d", len(data), fragments)
	}
	for range fragments / every {
		if got := receive(t, pongs, "a ping was not answered"); got != payload {
			t.Fatalf("answered with %q", got)
		}
	}
}

// The renewals of a thousand connections that were opened together are spread over a tenth of max_lifetime.
func TestRenewalsAreSpread(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := defaults()
		s.Ping.Type, s.MaxLifetime = pingNone, cluster.Duration(time.Hour)
		began := time.Now()
		renewed := make(chan time.Duration, 1000)
		for range 1000 {
			session := &session{socket: &socket{spec: &s}}
			alarm := startAlarm(t.Context(), session.chooseLifetime(), func() time.Duration { renewed <- time.Since(began); return 0 })
			defer alarm.stop()
		}
		var at []time.Duration
		for range 1000 {
			at = append(at, <-renewed)
		}
		slices.Sort(at)
		if at[0] < 54*time.Minute || at[999] > time.Hour || at[999]-at[0] < 5*time.Minute {
			t.Errorf("renewed between %s and %s", at[0], at[999])
		}
		for i := range at[100:] {
			if at[i+100]-at[i] < 10*time.Second {
				t.Fatalf("a hundred renewals within %s", at[i+100]-at[i])
			}
		}
	})
}

// Thousands of connections that the server closes immediately leak neither descriptors nor, as TestMain checks,
// goroutines. Each counts as a failure, so the retry delays, which the test skips, grow to half a minute on average and
// stay there until a connection is stable.
func TestThousandsOfConnections(t *testing.T) {
	const many = 2000 // also tested with ten thousand
	url := serveWebsocket(t, func(*websocket.Conn, *http.Request) {})
	runner := New(kindenv.New(newConfig()))
	h, err := runner.newSocket(t.Context(), cluster.Claim{
		Key:    cluster.Key{Kind: Kind, ID: "feed"},
		Spec:   json.RawMessage(`{"url": "` + url + `", "emit_gaps": false}`),
		Held:   t.Context(),
		Report: func(cluster.Condition) {},
	})
	if err != nil {
		t.Fatal(err)
	}
	defer h.feed.Close(nil)
	defer h.shutdown()
	before := countDescriptors(t)
	var pauses time.Duration
	for range many {
		pauses += h.runConnection().NextDelay(&h.connector.Backoff)
	}
	if after := countDescriptors(t); after > before+20 {
		t.Errorf("%d descriptors after %d connections, %d before", after, many, before)
	}
	if mean := pauses / many; mean < 25*time.Second || mean > 35*time.Second || h.connector.Backoff.Failures != many {
		t.Errorf("%d failures counted, with pauses of %s on average", h.connector.Backoff.Failures, mean)
	}
	if pause := (&pipeline.Failure{Uptime: time.Minute}).NextDelay(&h.connector.Backoff); pause > time.Second {
		t.Errorf("waits %s after a stable minute, want at most 1s", pause)
	}
}

func countDescriptors(t *testing.T) int {
	t.Helper()
	open, err := os.ReadDir("/proc/self/fd")
	if err != nil {
		t.Skip("this system does not list descriptors in /proc")
	}
	return len(open)
}

// Every expression that sees a message after the handshake gets its members.
func TestParsedMembers(t *testing.T) {
	for fields, want := range map[string][]string{
		`"filter": "data.a", "transform": "data.b", "id": "data.c"`:                                                     {"a", "b", "c"},
		`"items": "data.a", "transform": "data"`:                                                                        {"a"},
		`"ping": {"type": "message", "message": "p", "pong": "data.a", "interval_from": "data.b"}`:                      {"a", "b"},
		`"control": [{"when": "data.a", "do": "fatal"}], "resume": {"capture": {"n": "data.b"}, "send": "${resume.n}"}`: {"a", "b"},
		`"filter": "data.a", "transform": "[data]"`:                                                                     nil,
		`"reply": {"when": "data.a", "send": "${data.b}"}`:                                                              nil,
	} {
		s, err := readSpec([]byte(`{"url": "wss://feed.example.com/", ` + fields + `}`))
		if err != nil || !reflect.DeepEqual(s.members, want) {
			t.Errorf("%s: got %#v and error %v, want %#v", fields, s.members, err, want)
		}
	}
}
