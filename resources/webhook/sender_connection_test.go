package webhook

import (
	"bufio"
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/net/http2"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/testing/certtest"
	"github.com/drm-cluster/drm/internal/testing/clocked"
	"github.com/drm-cluster/drm/internal/testing/dnstest"
	"github.com/drm-cluster/drm/internal/testing/long"
	"github.com/drm-cluster/drm/resources/internal/egress"
)

// A failure to connect leaves no doubt: nothing was sent, and the event may be retried in every mode.
func TestNoConnection(t *testing.T) {
	long.SkipUnlessLong(t)
	dnstest.Start(t, map[string][]string{"mute.example": {dnstest.NoResponse}})
	silent := newRawServer(t, func(_ *rawServer, conn net.Conn) { readUntilClosed(conn) })
	plain := newRawServer(t, func(_ *rawServer, conn net.Conn) {
		_, _ = io.WriteString(conn, "HTTP/1.1 400 Bad Request\r\n\r\n")
		readUntilClosed(conn)
	})
	tlsURL := func(r *rawServer) string { return strings.Replace(r.url, "http:", "https:", 1) }
	for _, test := range []struct{ url, within, wantText string }{
		{"http://127.0.0.1:1", "1m", "connection refused"},
		{"http://nowhere.example:8080", "1m", "no such host"},
		{tlsURL(silent), "1s", "no connection within 1s (connect_timeout)"},
		{tlsURL(plain), "1m", "does the server speak TLS on that port?"},
	} {
		o := senderTo(t, test.url, `, "connect_timeout": "`+test.within+`", "timeout": "5m"`).try(t.Context())
		o.expect(t, notSent, test.wantText)
	}
	o := senderTo(t, tlsURL(silent), `, "connect_timeout": "1m", "timeout": "200ms"`).try(t.Context())
	o.expect(t, notSent, "no answer within 200ms (timeout)")
	o = senderTo(t, "http://mute.example:8080", `, "connect_timeout": "1s", "timeout": "2s"`).try(t.Context())
	o.expect(t, notSent, "DNS lookup: no answer within 2s (timeout)")
}

// Certificate problems are detected before anything is sent, and the error names the field to fix.
func TestCertificates(t *testing.T) {
	t.Parallel()
	a := certtest.New(t, t.TempDir())
	a.Leaf("hooks.example")
	a.LeafUntil("late.example", time.Now().Add(-time.Minute))
	a.Leaf("client")
	serve := func(name string, strict bool) string {
		config := a.Server(name)
		if !strict {
			config.ClientAuth = tls.NoClientCert
		}
		r := newRawServer(t, func(r *rawServer, conn net.Conn) {
			respondRaw("HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n", "")(r, tls.Server(conn, config))
		})
		return strings.Replace(r.url, "http:", "https:", 1)
	}
	ca := `, "tls": {"ca_file": "` + a.Cert("ca") + `", "server_name": `
	for _, test := range []struct{ url, fields, wantText string }{
		// Loading the system's certificates can take seconds with the race detector.
		{serve("hooks.example", false), `, "connect_timeout": "1m", "timeout": "5m"`, "certificate signed by unknown authority; see tls.ca_file"},
		{serve("hooks.example", false), ca + `"other.example"}`, "not other.example; see url and tls.server_name"},
		{serve("late.example", false), ca + `"late.example"}`, "certificate has expired"},
		{serve("hooks.example", false), `, "tls": {"ca_file": "/nowhere"}`, "read tls.ca_file: open /nowhere"},
	} {
		senderTo(t, test.url, test.fields).try(t.Context()).expect(t, notSent, test.wantText)
	}
	senderTo(t, serve("hooks.example", false), ca+`"hooks.example"}`).try(t.Context()).expect(t, delivered, "")
	client := ca + `"hooks.example", "cert_file": "` + a.Cert("client") + `", "key_file": "` + a.Key("client") + `"}`
	senderTo(t, serve("hooks.example", true), client).try(t.Context()).expect(t, delivered, "")
	// With TLS 1.3, a client learns that it needs a certificate only after the handshake, but before it sends a body.
	senderTo(t, serve("hooks.example", true), ca+`"hooks.example"}`).try(t.Context()).expect(t, notSent, "certificate required; see tls.cert_file")
}

// The guard checks the resolved address at each dial, so DNS rebinding gains nothing. All addresses here are loopback.
// Package egress tests the other blocked addresses without dialing.
func TestGuard(t *testing.T) {
	dnstest.Start(t, map[string][]string{"turns.example": {"127.0.0.1", "127.0.0.2"}})
	r := newRawServer(t, func(r *rawServer, conn net.Conn) {
		respondRaw("HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: 0\r\n\r\n", "")(r, conn)
	})
	_, port, _ := net.SplitHostPort(strings.TrimPrefix(r.url, "http://"))
	s := senderTo(t, "http://turns.example:"+port, "")
	s.try(t.Context()).expect(t, delivered, "")
	o := s.try(t.Context())
	if o.expect(t, notSent, "excluded by the resource's own spec"); !egress.IsBlocked(o.err) {
		t.Errorf("%v", o.err)
	}
}

// The strictest guard blocks every spelling of a local address.
func TestObfuscatedAddresses(t *testing.T) {
	dnstest.Start(t, nil)
	for _, host := range []string{"127.0.0.1", "2130706433", "0x7f.1", "0177.0.0.1", "[::ffff:127.0.0.1]", "[::1]", "localhost", "0.0.0.0", "127.1"} {
		spec, err := parseSpec([]byte(`{"url": "http://` + host + `:1/", ` + topics + `, "network": {"allow_http": true}}`))
		if err != nil {
			t.Errorf("%s: %v", host, err)
			continue
		}
		o := openSender(t, spec, &egress.Guard{}).try(t.Context())
		var unknown *net.DNSError
		if o.effect != notSent || !egress.IsBlocked(o.err) && !errors.As(o.err, &unknown) {
			t.Errorf("%s: %d, %v", host, o.effect, o.err)
		}
	}
}

// bodies are the request bodies to test with, including an empty one.
var bodies = map[string]string{"with a body": `{"a":1}`, "empty": ""}

// idempotencyHeaders are spec fields with headers that make net/http consider a request safe to resend.
var idempotencyHeaders = map[string]string{
	"no key": "", "Idempotency-Key": `, "headers": {"Idempotency-Key": "k"}`, "X-Idempotency-Key": `, "headers": {"x-idempotency-key": "k"}`,
}

// A request that the receiver may have is not resent when a reused connection closes, whatever its method and headers.
// With expect_continue, a receiver that closes before it asks for the body gets the event on a new connection.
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
		want         effect
		posts, conns int64
	}{
		"expect_continue, before the body": {`"expect_continue"`, readHead, delivered, 2, 2},
		"expect_continue, after the body":  {`"expect_continue"`, readAll, inDoubt, 2, 1},
		"reuse":                            {`"reuse"`, readHead, inDoubt, 1, 1},
		"reuse, without a body":            {`"reuse", "method": "GET"`, readHead, inDoubt, 1, 1},
	} {
		for key, fields := range idempotencyHeaders {
			synctest.Test(t, func(t *testing.T) { // the clock stops while a goroutine waits for a socket, so no connection expires
				r := newRawServer(t, func(r *rawServer, conn net.Conn) {
					from, first := bufio.NewReader(conn), r.conns.Load() == 1
					readAll(r, from, conn)
					_, _ = io.WriteString(conn, taken)
					if first {
						test.second(r, from, conn)
					}
				})
				s := senderTo(t, r.url, fields+`, "timeout": "5m", "connection": `+test.fields)
				s.attempt(t.Context(), orderEvent(), 1, 41, nil).expect(t, delivered, "")
				if o := s.attempt(t.Context(), orderEvent(), 2, 41, nil); o.effect != test.want || r.posts.Load() != test.posts || r.conns.Load() != test.conns {
					t.Errorf("%s, %s: verdict %d, %d requests on %d connections; want %d", name, key, o.effect, r.posts.Load(), r.conns.Load(), test.want)
				}
			})
		}
	}
}

// newHTTP2Server starts an HTTP/2 server that calls respond for each complete request, and counts the requests.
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

// A request is resent if an HTTP/2 server declares that it has not processed it. No other error allows that.
func TestHTTP2Once(t *testing.T) {
	t.Parallel()
	goAway := func(f *http2.Framer, _ uint32) { _ = f.WriteGoAway(0, http2.ErrCodeNo, nil) }
	resets := func(code http2.ErrCode) func(*http2.Framer, uint32) {
		return func(f *http2.Framer, stream uint32) { _ = f.WriteRSTStream(stream, code) }
	}
	for name, test := range map[string]struct {
		first func(f *http2.Framer, stream uint32)
		want  effect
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
			s.attempt(t.Context(), e, 1, 41, nil).expect(t, test.want, "")
			if n := requests.Load(); n != test.heads {
				t.Errorf("%s, %s: %d requests", name, kind, n)
			}
		}
	}
}

// After HTTP_1_1_REQUIRED, the server is offered only HTTP/1.1. The request is repeated unless it may have been processed.
func TestHTTP1Required(t *testing.T) {
	t.Parallel()
	const code = http2.ErrCodeHTTP11Required
	for name, test := range map[string]struct {
		refuse func(f *http2.Framer) error
		want   effect
	}{
		"RST_STREAM":              {func(f *http2.Framer) error { return f.WriteRSTStream(1, code) }, delivered},
		"GOAWAY":                  {func(f *http2.Framer) error { return f.WriteGoAway(0, code, nil) }, delivered},
		"GOAWAY after the stream": {func(f *http2.Framer) error { return f.WriteGoAway(1, code, nil) }, inDoubt},
	} {
		t.Run(name, func(t *testing.T) {
			server := httptest.NewUnstartedServer(http.HandlerFunc(respondStatus(http.StatusOK)))
			server.TLS = &tls.Config{NextProtos: []string{"h2", "http/1.1"}}
			server.Config.TLSNextProto = map[string]func(*http.Server, *tls.Conn, http.Handler){"h2": func(_ *http.Server, conn *tls.Conn, _ http.Handler) {
				_, _ = io.CopyN(io.Discard, conn, int64(len(http2.ClientPreface)))
				f := http2.NewFramer(conn, conn)
				for err := f.WriteSettings(); err == nil; {
					var frame http2.Frame
					frame, err = f.ReadFrame()
					if data, ok := frame.(*http2.DataFrame); ok && data.StreamEnded() {
						err = errors.Join(test.refuse(f), conn.CloseWrite())
					}
				}
			}}
			server.StartTLS()
			t.Cleanup(server.Close)
			s := senderTo(t, server.URL, `, "tls": {"insecure_skip_verify": true}`)
			s.try(t.Context()).expect(t, test.want, "")
			s.try(t.Context()).expect(t, delivered, "")
		})
	}
}

// A request of up to 16 KiB is one TLS record, so a server may renegotiate as soon as it has read the headers.
func TestRequestIsOneRecord(t *testing.T) {
	t.Parallel()
	a := certtest.New(t, t.TempDir())
	a.Leaf("hooks.example")
	config, e := a.Server("hooks.example"), orderEvent()
	config.ClientAuth, e.Data = tls.NoClientCert, []byte(`"`+strings.Repeat("x", 15_000)+`"`)
	r := newRawServer(t, func(_ *rawServer, plain net.Conn) {
		conn := tls.Server(plain, config)
		if n, err := conn.Read(make([]byte, 32<<10)); n < len(e.Data) { // a read returns at most one record
			t.Errorf("the first record has %d bytes, %v; want the whole request", n, err)
		}
		_, _ = io.WriteString(conn, "HTTP/1.1 204 No Content\r\n\r\n")
		readUntilClosed(conn)
	})
	s := senderTo(t, strings.Replace(r.url, "http:", "https:", 1), `, "tls": {"ca_file": "`+a.Cert("ca")+`"}`)
	s.attempt(t.Context(), e, 1, 41, nil).expect(t, delivered, "")
}

// write204 responds with status 204.
func write204(f *http2.Framer, stream uint32) {
	_ = f.WriteHeaders(http2.HeadersFrameParam{StreamID: stream, BlockFragment: []byte{0x89}, EndHeaders: true, EndStream: true})
}

// A server that refuses every stream gets only a few requests, and nothing is in doubt.
func TestHTTP2RefusesAll(t *testing.T) {
	url, ca, requests := newHTTP2Server(t, func(f *http2.Framer, stream uint32, _ int64) {
		_ = f.WriteRSTStream(stream, http2.ErrCodeRefusedStream)
	})
	s := senderTo(t, url, `, "tls": {"ca_file": "`+ca+`", "server_name": "hooks.example"}`)
	s.try(t.Context()).expect(t, notSent, "before it processed the request")
	if n := requests.Load(); n > 10 {
		t.Errorf("%d requests", n)
	}
}

// After the trust deadline no request is started or completed, even if no timer has fired yet.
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
		later.Over.Store(true) // before the sender gets 100 Continue
		_, _ = io.WriteString(conn, "HTTP/1.1 100 Continue\r\n\r\n")
		if body, err := io.ReadAll(req.Body); len(body) > 0 || err == nil {
			t.Errorf("the body %q arrived after leave was given, %v", body, err)
		}
	})
	senderTo(t, r.url, `, "connection": "expect_continue"`).try(later).expect(t, notSent, cluster.ErrTrustEnded.Error())
}

// If the claim is lost while the receiver is slow, the attempt returns immediately with that cause.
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

// sendDuringDeploys sends many events, each until it is accepted, and calls deploy repeatedly meanwhile. It checks that
// no event is in doubt and each arrives once. came returns the number of requests for each event.
func sendDuringDeploys(t *testing.T, s *sender, deploy func(), came func() map[string]int) {
	t.Helper()
	const many, every = 600, 100
	var next atomic.Int64
	var sending sync.WaitGroup
	for range 8 {
		sending.Go(func() {
			for n := next.Add(1); n <= many && !t.Failed(); n = next.Add(1) {
				if n%every == 0 {
					deploy()
				}
				e := orderEvent()
				e.ID = eventID(int(n))
				o := outcome{effect: notSent}
				for tries := 1; o.effect != delivered; tries++ {
					if o = s.attempt(t.Context(), e, tries, 41, nil); o.effect == inDoubt || o.effect == refused || tries > 20 {
						t.Errorf("%s: verdict %d after %d attempts: %v", e.ID, o.effect, tries, o.err)
						return
					}
				}
			}
		})
	}
	sending.Wait()
	got := came()
	for n := range many {
		if id := eventID(n + 1); got[id] != 1 && !t.Failed() {
			t.Errorf("%s came %d times", id, got[id])
		}
	}
}

// chanListener is a listener that accepts connections from a channel.
type chanListener struct {
	net.Listener
	conns  chan net.Conn
	closed chan struct{}
	once   sync.Once
}

func (d *chanListener) Accept() (net.Conn, error) {
	select {
	case c := <-d.conns:
		return c, nil
	case <-d.closed:
		return nil, net.ErrClosed
	}
}

func (d *chanListener) Close() error {
	d.once.Do(func() { close(d.closed) })
	return nil
}

// With expect_continue, a rolling deploy of a Go server leaves nothing in doubt, although Shutdown may drop a request
// that it has just read.
func TestARollingDeploy(t *testing.T) {
	t.Parallel()
	rec := newReceiver(t, respondStatus(http.StatusNoContent))
	front, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	var mu sync.Mutex
	var now *chanListener
	var running sync.WaitGroup
	var server *http.Server
	deploy := func() {
		mu.Lock()
		defer mu.Unlock()
		old := server
		d := &chanListener{Listener: front, conns: make(chan net.Conn), closed: make(chan struct{})}
		instance := &http.Server{Handler: rec.Config.Handler}
		now, server = d, instance
		running.Go(func() { _ = instance.Serve(d) })
		if old != nil {
			running.Go(func() { _ = old.Shutdown(context.WithoutCancel(t.Context())) })
		}
	}
	deploy()
	running.Go(func() {
		for {
			c, err := front.Accept()
			if err != nil {
				return
			}
			for taken := false; !taken; {
				mu.Lock()
				d := now
				mu.Unlock()
				select {
				case d.conns <- c:
					taken = true
				case <-d.closed:
				}
			}
		}
	})
	t.Cleanup(func() {
		_ = front.Close()
		_ = server.Close()
		running.Wait()
	})
	sendDuringDeploys(t, senderTo(t, "http://"+front.Addr().String(), `, "connection": "expect_continue"`), deploy, rec.counts)
}
