package webhook

import (
	"bufio"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/net/http2"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/test/certtest"
	"github.com/drm-cluster/drm/test/clocked"
	"github.com/drm-cluster/drm/test/long"
)

// bodies are those that a request may have: an empty one is one.
var bodies = map[string]string{"with a body": `{"a":1}`, "empty": ""}

// idempotencyHeaders are headers that make net/http think that a request may be sent again.
var idempotencyHeaders = map[string]string{
	"no key": "", "Idempotency-Key": `, "headers": {"Idempotency-Key": "k"}`, "X-Idempotency-Key": `, "headers": {"x-idempotency-key": "k"}`,
}

// A kept connection that ends is no reason to send a request again that the receiver may have, whatever its method and
// headers. With expect_continue, a receiver that hangs up before it asks for the body gets the event on a new one.
func TestKeptConnectionDies(t *testing.T) {
	const taken, asked = "HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n", "HTTP/1.1 100 Continue\r\n\r\n"
	readHead := func(_ *rawServer, from *bufio.Reader, _ net.Conn) { _, _ = http.ReadRequest(from) }
	readAll := func(r *rawServer, from *bufio.Reader, conn net.Conn) {
		_, _ = from.Peek(1)
		_, _ = io.WriteString(conn, asked)
		_ = r.readPost(from)
	}
	for name, test := range map[string]struct {
		fields       string
		second       func(r *rawServer, from *bufio.Reader, conn net.Conn)
		want         verdict
		posts, conns int64
	}{
		"expect_continue, before the body": {`"expect_continue"`, readHead, delivered, 2, 2},
		"expect_continue, after the body":  {`"expect_continue"`, readAll, inDoubt, 2, 1},
		"reuse":                            {`"reuse"`, readHead, inDoubt, 1, 1},
		"reuse, without a body":            {`"reuse", "method": "GET"`, readHead, inDoubt, 1, 1},
	} {
		for key, fields := range idempotencyHeaders {
			long.Once(t, func() error { // a busy machine may let the connection expire
				r := newRawServer(t, func(r *rawServer, conn net.Conn) {
					from, first := bufio.NewReader(conn), r.conns.Load() == 1
					readAll(r, from, conn)
					_, _ = io.WriteString(conn, taken)
					if first {
						test.second(r, from, conn)
					}
				})
				s := senderTo(t, r.url, fields+`, "connection": `+test.fields)
				s.attempt(t.Context(), orderEvent(), 1, 41).expect(t, delivered, "")
				if o := s.attempt(t.Context(), orderEvent(), 2, 41); o.verdict != test.want || r.posts.Load() != test.posts || r.conns.Load() != test.conns {
					return fmt.Errorf("%s, %s: verdict %d, %d requests on %d connections; want %d", name, key, o.verdict, r.posts.Load(), r.conns.Load(), test.want)
				}
				return nil
			})
		}
	}
}

// A connection is kept for no longer than any receiver keeps it, so that this is rare.
func TestConnectionsAreNotKeptLong(t *testing.T) {
	t.Parallel()
	long.AtBest(t, 5*time.Second, func() time.Duration {
		closed := make(chan time.Duration, 1)
		r := newRawServer(t, func(r *rawServer, conn net.Conn) {
			if r.readPost(bufio.NewReader(conn)) == nil {
				_, _ = io.WriteString(conn, "HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n")
				begin := time.Now()
				readUntilClosed(conn)
				closed <- time.Since(begin)
			}
		})
		senderTo(t, r.url, `, "connection": "reuse"`).try(t.Context()).expect(t, delivered, "")
		select {
		case kept := <-closed:
			return kept
		case <-time.After(testTimeout):
			t.Fatal("it is kept for ever")
			return 0
		}
	})
}

// newHTTP2Server is an HTTP/2 server that answers each request as respond does, and counts them.
func newHTTP2Server(t *testing.T, respond func(f *http2.Framer, stream uint32, n int64)) (url, ca string, requests *atomic.Int64) {
	t.Helper()
	a := certtest.New(t, t.TempDir())
	a.Leaf("hooks.example")
	config := a.Server("hooks.example")
	config.ClientAuth, config.NextProtos = tls.NoClientCert, []string{"h2"}
	requests = new(atomic.Int64)
	r := newRawServer(t, func(_ *rawServer, plain net.Conn) {
		conn := tls.Server(plain, config)
		if _, err := io.ReadFull(conn, make([]byte, len(http2.ClientPreface))); err != nil {
			return
		}
		f := http2.NewFramer(conn, conn)
		err := f.WriteSettings()
		for err == nil {
			var frame http2.Frame
			frame, err = f.ReadFrame()
			switch frame := frame.(type) {
			case *http2.SettingsFrame:
				if !frame.IsAck() {
					err = f.WriteSettingsAck()
				}
			case interface{ StreamEnded() bool }: // HEADERS or DATA
				if frame.StreamEnded() {
					respond(f, frame.(http2.Frame).Header().StreamID, requests.Add(1))
				}
			}
		}
	})
	return strings.Replace(r.url, "http:", "https:", 1), a.Cert("ca"), requests
}

// With HTTP/2 a server may say that it has not looked at a request: then it is sent again. No other error says so.
func TestHTTP2Once(t *testing.T) {
	t.Parallel()
	goAway := func(f *http2.Framer, _ uint32) { _ = f.WriteGoAway(0, http2.ErrCodeNo, nil) }
	resets := func(code http2.ErrCode) func(*http2.Framer, uint32) {
		return func(f *http2.Framer, stream uint32) { _ = f.WriteRSTStream(stream, code) }
	}
	for name, test := range map[string]struct {
		first func(f *http2.Framer, stream uint32)
		want  verdict
		heads int64 // complete requests
	}{
		"GOAWAY": {goAway, delivered, 2},
		"GOAWAY after it": {func(f *http2.Framer, stream uint32) {
			_ = f.WriteGoAway(stream, http2.ErrCodeNo, nil)
			write204(f, stream)
		}, delivered, 1},
		"REFUSED_STREAM": {resets(http2.ErrCodeRefusedStream), delivered, 2},
		"PROTOCOL_ERROR": {resets(http2.ErrCodeProtocol), inDoubt, 1},
		"INTERNAL_ERROR": {resets(http2.ErrCodeInternal), inDoubt, 1},
		"CANCEL":         {resets(http2.ErrCodeCancel), inDoubt, 1},
	} {
		for kind, data := range bodies {
			url, ca, requests := newHTTP2Server(t, func(f *http2.Framer, stream uint32, n int64) {
				if n == 1 {
					test.first(f, stream)
				} else {
					write204(f, stream)
				}
			})
			s := senderTo(t, url, `, "payload": "raw", "tls": {"ca_file": "`+ca+`", "server_name": "hooks.example"}, "headers": {"Idempotency-Key": "k"}`)
			e := orderEvent()
			e.Data = []byte(data)
			s.attempt(t.Context(), e, 1, 41).expect(t, test.want, "")
			if n := requests.Load(); n != test.heads {
				t.Errorf("%s, %s: %d requests", name, kind, n)
			}
		}
	}
}

// write204 answers a request with 204.
func write204(f *http2.Framer, stream uint32) {
	_ = f.WriteHeaders(http2.HeadersFrameParam{StreamID: stream, BlockFragment: []byte{0x89}, EndHeaders: true, EndStream: true})
}

// A server that refuses whatever it is sent is left alone after a few times; nothing is in doubt.
func TestHTTP2RefusesAll(t *testing.T) {
	url, ca, requests := newHTTP2Server(t, func(f *http2.Framer, stream uint32, _ int64) {
		_ = f.WriteRSTStream(stream, http2.ErrCodeRefusedStream)
	})
	s := senderTo(t, url, `, "tls": {"ca_file": "`+ca+`", "server_name": "hooks.example"}`)
	s.try(t.Context()).expect(t, notSent, "before it looked at the request")
	if n := requests.Load(); n > 10 {
		t.Errorf("%d requests", n)
	}
}

// Once trust is over by the clock no request is completed, also when that was noticed nowhere; and before it was begun,
// none is.
func TestTrustEndsByTheClock(t *testing.T) {
	ctx := &clocked.Context{Context: t.Context()}
	a := certtest.New(t, t.TempDir())
	a.Leaf("hooks.example")
	config := a.Server("hooks.example")
	config.ClientAuth = tls.NoClientCert
	config.GetConfigForClient = func(*tls.ClientHelloInfo) (*tls.Config, error) {
		ctx.Over.Store(true) // while the sender waits for the handshake
		return config, nil
	}
	r := newRawServer(t, func(_ *rawServer, plain net.Conn) {
		req, err := http.ReadRequest(bufio.NewReader(tls.Server(plain, config)))
		if err != nil {
			return
		}
		if body, err := io.ReadAll(req.Body); len(body) > 0 || err == nil {
			t.Errorf("the body %q arrived, %v", body, err)
		}
	})
	s := senderTo(t, strings.Replace(r.url, "http:", "https:", 1), `, "tls": {"ca_file": "`+a.Cert("ca")+`", "server_name": "hooks.example"}`)
	s.try(ctx).expect(t, notSent, cluster.ErrTrustEnded.Error())
	s.try(ctx).expect(t, notSent, cluster.ErrTrustEnded.Error())
	if r.conns.Load() != 1 {
		t.Errorf("%d connections", r.conns.Load())
	}

	later := &clocked.Context{Context: t.Context()}
	r = newRawServer(t, func(_ *rawServer, conn net.Conn) {
		req, err := http.ReadRequest(bufio.NewReader(conn))
		if err != nil {
			return
		}
		later.Over.Store(true) // before the sender has leave to send the body
		_, _ = io.WriteString(conn, "HTTP/1.1 100 Continue\r\n\r\n")
		if body, err := io.ReadAll(req.Body); len(body) > 0 || err == nil {
			t.Errorf("the body %q arrived after leave was given, %v", body, err)
		}
	})
	senderTo(t, r.url, `, "connection": "expect_continue"`).try(later).expect(t, notSent, cluster.ErrTrustEnded.Error())
}

// When the right to hold ends while the receiver takes its time, the attempt returns at once, and says why.
func TestTrustEndsWhileWaiting(t *testing.T) {
	t.Parallel()
	ctx, end := context.WithCancelCause(t.Context())
	r := newRawServer(t, readThen(func(conn net.Conn) {
		end(cluster.ErrClaimLost)
		readUntilClosed(conn)
	}))
	o := senderTo(t, r.url, `, "timeout": "5m"`).try(ctx)
	if o.expect(t, inDoubt, ""); !errors.Is(o.err, cluster.ErrClaimLost) {
		t.Error(o.err)
	}
}

// With expect_continue, a connection that ends before the receiver has asked for the body leaves nothing in doubt.
func TestEveryConnectionIsDropped(t *testing.T) {
	r := newRawServer(t, func(_ *rawServer, c net.Conn) { _ = c.Close() })
	senderTo(t, r.url, `, "connection": "expect_continue"`).try(t.Context()).expect(t, notSent, "")
}

// The default of connection depends on whether a doubt would wait for an operator.
func TestConnectionDefaults(t *testing.T) {
	for fields, want := range map[string]string{
		``: "fresh", `, "delivery": "once"`: "fresh", `, "delivery": "at_least_once"`: "reuse",
		`, "delivery": "at_least_once", "connection": "fresh"`: "fresh",
	} {
		if got := specWith(t, fields).Connection; got != want {
			t.Errorf("%s: connection is %q; want %q", fields, got, want)
		}
	}
}

// The reason for a doubt after a hang-up names the two remedies; that after a timeout doesn't.
func TestHangUpNamesRemedies(t *testing.T) {
	for timeout, then := range map[string]func(net.Conn){"1m": resetConn, "1s": readUntilClosed} {
		b := newLaneFixture(t, sequential)
		ref := b.startReady()[0]
		b.finish(ref, senderTo(t, newRawServer(t, readThen(then)).url, `, "timeout": "`+timeout+`"`).try(t.Context()))
		_, e := b.entry(ref)
		if named := strings.Contains(e.Reason, "expect_continue") && strings.Contains(e.Reason, "in_doubt: probe"); named != (timeout == "1m") {
			t.Errorf("with timeout %s the reason is %q", timeout, e.Reason)
		}
	}
}
