package httpclient

import (
	"bufio"
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httptrace"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/drm-cluster/drm/resources/internal/egress"
)

// acceptOne runs handle on the first connection to the returned URL. The test waits for handle before it ends.
func acceptOne(t *testing.T, handle func(conn net.Conn)) string {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	var handling sync.WaitGroup
	handling.Go(func() {
		if conn, err := l.Accept(); err == nil {
			defer conn.Close()
			handle(conn)
		}
	})
	t.Cleanup(func() { _ = l.Close(); handling.Wait() })
	return "http://" + l.Addr().String()
}

// Each connection mode sends an ordinary request, and uses connections as the manual says.
func TestConnectionModes(t *testing.T) {
	for _, test := range []struct {
		mode, protocol string
		want           string
	}{
		{Fresh, "http", `3 connections, 0 resumed, close true, expect ""`},
		{Fresh, "https", `3 connections, 2 resumed, close true, expect ""`},
		{Fresh, "h2", `1 connections, 0 resumed, close false, expect ""`},
		{Reuse, "http", `1 connections, 0 resumed, close false, expect ""`},
		{Reuse, "https", `1 connections, 0 resumed, close false, expect ""`},
		{ExpectContinue, "http", `1 connections, 0 resumed, close false, expect "100-continue"`},
		{ExpectContinue, "https", `1 connections, 0 resumed, close false, expect "100-continue"`},
		{ExpectContinue, "h2", `1 connections, 0 resumed, close false, expect ""`},
	} {
		synctest.Test(t, func(t *testing.T) { // the clock stops while a goroutine waits for a socket, so no connection expires
			if got := describeConnections(t, test.mode, test.protocol); got != test.want {
				t.Errorf("%s over %s: %s; want %s", test.mode, test.protocol, got, test.want)
			}
		})
	}
}

// describeConnections posts three messages, and returns how the server saw them arrive.
func describeConnections(t *testing.T, mode, protocol string) string {
	t.Helper()
	var conns, resumed atomic.Int64
	var last atomic.Pointer[http.Request]
	s := httptest.NewUnstartedServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		if body, _ := io.ReadAll(r.Body); string(body) != "hello" || !strings.HasPrefix(r.UserAgent(), "drm/") {
			t.Errorf("%s over %s: body %q from %q", mode, protocol, body, r.UserAgent())
		}
		if last.Store(r); r.TLS != nil && r.TLS.DidResume {
			resumed.Add(1)
		}
	}))
	s.Config.ConnState = func(_ net.Conn, state http.ConnState) {
		if state == http.StateNew {
			conns.Add(1)
		}
	}
	s.EnableHTTP2 = protocol == "h2"
	if protocol == "http" {
		s.Start()
	} else {
		s.StartTLS()
	}
	t.Cleanup(s.Close)
	c := open(t, s.URL, `, "tls": {"insecure_skip_verify": true}, "connection": "`+mode+`"`, egress.Network{})
	for range 3 {
		if resp, err := c.postHello(t.Context()); err != nil || !resp.Accepted {
			t.Fatalf("%s over %s: %+v, %v", mode, protocol, resp, err)
		}
	}
	r := last.Load()
	return fmt.Sprintf("%d connections, %d resumed, close %t, expect %q", conns.Load(), resumed.Load(), r.Close, r.Header.Get("Expect"))
}

// Idle connections are closed sooner than any receiver closes them, so that a reused connection rarely dies.
func TestConnectionsAreNotKeptLong(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client, server := net.Pipe()
		defer server.Close()
		c := open(t, "http://127.0.0.1:1", `, "connection": "reuse"`, egress.Network{})
		c.pool.reused.DialContext = func(context.Context, string, string) (net.Conn, error) {
			s := &socket{Conn: client}
			return &http1Conn{Conn: s, socket: s}, nil
		}
		go func() {
			if req, err := http.ReadRequest(bufio.NewReader(server)); err == nil {
				_, _ = io.Copy(io.Discard, req.Body)
				_, _ = io.WriteString(server, "HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n")
			}
		}()
		if resp, err := c.postHello(t.Context()); err != nil || !resp.Accepted {
			t.Fatalf("got %+v, %v; want the message accepted", resp, err)
		}
		began := time.Now()
		_ = server.SetReadDeadline(began.Add(time.Hour))
		if _, err := server.Read(make([]byte, 1)); !errors.Is(err, io.EOF) || time.Since(began) != time.Second {
			t.Errorf("the idle connection ended with %v after %v; want EOF after 1s", err, time.Since(began))
		}
	})
}

// A receiver that answers first and reads afterwards gets the whole body, even one that no socket buffer holds.
func TestEarlyAnswerGetsTheWholeBody(t *testing.T) {
	body := bytes.Repeat([]byte("a"), 16<<20)
	for _, mode := range []string{Fresh, Reuse} {
		synctest.Test(t, func(t *testing.T) { // the clock stops while a goroutine waits for a socket, so maxLinger never passes
			read := make(chan int64, 1)
			url := acceptOne(t, func(conn net.Conn) {
				defer close(read)
				if req, err := http.ReadRequest(bufio.NewReader(conn)); err == nil {
					_, _ = io.WriteString(conn, "HTTP/1.1 204 No Content\r\nConnection: close\r\n\r\n")
					n, _ := io.Copy(io.Discard, req.Body)
					read <- n
				}
			})
			resp, err := open(t, url, `, "connection": "`+mode+`"`, egress.Network{}).Post(t.Context(), Message{Body: body})
			if n := <-read; err != nil || !resp.Accepted || n != int64(len(body)) {
				t.Errorf("%s: the receiver read %d of %d bytes: %v", mode, n, len(body), err)
			}
		})
	}
}

// pipeListener accepts in-memory connections, with which virtual time can pass. The embedded listener only provides the
// address.
type pipeListener struct {
	net.Listener
	conns chan net.Conn
	once  sync.Once
}

func (l *pipeListener) Accept() (net.Conn, error) {
	if conn, ok := <-l.conns; ok {
		return conn, nil
	}
	return nil, net.ErrClosed
}

func (l *pipeListener) Close() error {
	l.once.Do(func() { close(l.conns) })
	return l.Listener.Close()
}

// An HTTP/2 receiver that responds early gets the whole body too, although the rest waits for flow control.
func TestEarlyAnswerOverHTTP2(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const size = 8 << 20
		var read atomic.Int64
		s := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			w.WriteHeader(http.StatusNoContent)
			_ = http.NewResponseController(w).Flush()
			for err := error(nil); err == nil; time.Sleep(maxLinger / 40) { // steadily, but for longer than maxLinger in all
				var n int64
				n, err = io.CopyN(io.Discard, r.Body, 64<<10)
				read.Add(n)
			}
		}))
		client, server := net.Pipe()
		l := &pipeListener{Listener: s.Listener, conns: make(chan net.Conn, 1)}
		l.conns <- server
		s.Listener, s.EnableHTTP2 = l, true
		s.StartTLS()
		t.Cleanup(s.Close)
		c := open(t, s.URL, `, "connection": "reuse"`, egress.Network{})
		c.pool.reused.DialTLSContext = func(ctx context.Context, _, addr string) (net.Conn, error) {
			d := &dialer{TLS: egress.TLS{InsecureSkipVerify: true}}
			return d.startTLS(ctx, &socket{Conn: client}, addr)
		}
		if resp, err := c.Post(t.Context(), Message{Body: make([]byte, size)}); err != nil || !resp.Accepted || read.Load() != size {
			t.Errorf("got %+v, %v, and the receiver read %d bytes; want all %d accepted", resp, err, read.Load(), size)
		}
		time.Sleep(maxLinger) // lets the handler return
	})
}

// A 2xx accepts nothing if the body was not written: because the receiver hung up, or never asked for it.
func TestAnswerBeforeTheBodyIsAFailure(t *testing.T) {
	for mode, size := range map[string]int{Fresh: 16 << 20, Reuse: 16 << 20, ExpectContinue: 5} {
		url := acceptOne(t, func(conn net.Conn) {
			req, err := http.ReadRequest(bufio.NewReader(conn))
			if err != nil {
				return
			}
			_, _ = io.WriteString(conn, "HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n")
			if mode != ExpectContinue {
				return
			}
			if body, _ := io.ReadAll(req.Body); len(body) > 0 {
				t.Errorf("the body %q was sent after the answer, and would be sent again", body)
			}
		})
		resp, err := open(t, url, `, "connection": "`+mode+`"`, egress.Network{}).Post(t.Context(), Message{Body: make([]byte, size)})
		var failed *Error
		if !errors.As(err, &failed) || failed.Sent || !strings.Contains(err.Error(), "200 before the body was sent") {
			t.Errorf("%s: %+v, %#v", mode, resp, err)
		}
	}
}

// recordingConn counts the writes to a connection, and fails them with err.
type recordingConn struct {
	net.Conn
	writes []string
	err    error
}

func (c *recordingConn) Write(b []byte) (int, error) {
	c.writes = append(c.writes, string(b))
	return len(b), c.err
}

// However net/http splits a request, the headers leave together with the start of the body, and the request counts as
// written with its last byte, unless that write fails.
func FuzzRequestIsTrackedAcrossWrites(f *testing.F) {
	f.Add([]byte("hello"), uint8(1), false)
	f.Add([]byte("\r\n\r\n"), uint8(19), true)
	f.Add([]byte{}, uint8(200), false)
	f.Fuzz(func(t *testing.T, body []byte, step uint8, broken bool) {
		const head = "POST / HTTP/1.1\r\n\r\n"
		x, _, _ := newExchange(t.Context(), &request{method: http.MethodPost, body: body})
		defer x.end()
		raw := &recordingConn{}
		if broken {
			raw.err = syscall.EPIPE
		}
		s := &socket{Conn: raw}
		c := &http1Conn{Conn: s, socket: s}
		c.exchange.Store(x)
		for rest := append([]byte(head), body...); len(rest) > 0; {
			if p := x.snapshot(); p.sent || p.written {
				t.Fatalf("%+v with %d bytes to go", p, len(rest))
			}
			n, err := c.Write(rest[:min(len(rest), int(step)+1)])
			if err != nil {
				t.Fatalf("a write reports %v, which hides the response", err)
			}
			rest = rest[n:]
		}
		p := x.snapshot()
		if p.sent == broken || p.written == broken || len(raw.writes[0]) < len(head)+min(len(body), 1) ||
			!broken && strings.Join(raw.writes, "") != head+string(body) {
			t.Errorf("%+v after the writes %q", p, raw.writes)
		}
		if _, err := (&socket{Conn: raw}).Write(body); err != nil { // TLS and HTTP/2 write to the socket directly
			t.Errorf("the socket reports %v, which hides the response", err)
		}
	})
}

// After "Connection: close" the server closes first, so that its side, not ours, holds a port in TIME_WAIT.
func TestServerClosesFirst(t *testing.T) {
	for mode, want := range map[string]error{Fresh: nil, Reuse: io.ErrClosedPipe} {
		synctest.Test(t, func(t *testing.T) {
			x, _, _ := newExchange(t.Context(), &request{mode: mode})
			x.written, x.finished = true, true
			x.end()
			client, server := net.Pipe()
			defer server.Close()
			s := &socket{Conn: client}
			c := &http1Conn{Conn: s, socket: s}
			c.exchange.Store(x)
			_ = c.Close()
			if _, err := server.Write([]byte("x")); !errors.Is(err, want) {
				t.Errorf("%s: the server's write reports %v; want %v", mode, err, want)
			}
			if _, err := server.Read(make([]byte, 1)); !errors.Is(err, io.EOF) {
				t.Errorf("%s: a server that never closes reads %v", mode, err)
			}
		})
	}
}

// A success expression decides in place of the status. If it can't decide about a 2xx, the outcome is unclear.
func TestSuccess(t *testing.T) {
	for _, test := range []struct {
		success           string
		status            int
		body              string
		accepted, unclear bool
	}{
		{"", 200, `{"ok": false}`, true, false},
		{"", 302, "", false, false},
		{"data.ok == true", 200, `{"ok": true}`, true, false},
		{"data.ok == true", 200, `{"ok": false}`, false, false},
		{"data.ok == true", 200, `<html>`, false, true},
		{"data.ok == true", 502, `<html>`, false, false},
		{"status == 302 && headers.location startsWith '/done'", 302, "", true, false},
		{"body == 'ok'", 200, "ok", true, false},
		{"not (body contains 'error')", 200, strings.Repeat(" ", maxResponseBody) + "error", false, true},
	} {
		s := serve(t, func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Location", "/done")
			w.WriteHeader(test.status)
			_, _ = io.WriteString(w, test.body)
		})
		resp, err := open(t, s.URL, `, "success": "`+test.success+`"`, egress.Network{}).postHello(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		if resp.Accepted != test.accepted || (resp.Unclear != nil) != test.unclear {
			t.Errorf("%q on %d %.20q: accepted %t, unclear %v", test.success, test.status, test.body, resp.Accepted, resp.Unclear)
		}
	}
}

// After a 401 a message is resent immediately if there are new credentials, unless Once is set.
func TestUnauthorizedWithNewCredentials(t *testing.T) {
	for _, test := range []struct {
		next string
		once bool
		want string
	}{{"new", false, "Bearer old,Bearer new"}, {"old", false, "Bearer old"}, {"new", true, "Bearer old"}} {
		file := filepath.Join(t.TempDir(), "token")
		write := func(token string) {
			if err := os.WriteFile(file, []byte(token), 0o600); err != nil {
				t.Error(err)
			}
		}
		write("old")
		s := serve(t, func(w http.ResponseWriter, _ *http.Request) {
			write(test.next)
			w.WriteHeader(http.StatusUnauthorized)
		})
		c := open(t, s.URL, fmt.Sprintf(`, "auth": {"type": "bearer", "token": {"from_file": %q}}`, file), egress.Network{})
		if _, err := c.Post(t.Context(), Message{Body: []byte("a"), Once: test.once}); err != nil {
			t.Fatal(err)
		}
		if got := strings.Join(s.headerValues("Authorization"), ","); got != test.want {
			t.Errorf("%+v: sent with %s", test, got)
		}
	}
}

// A server may respond before it has the whole body. The caller may then reuse the body's memory, and the new contents
// are never sent.
func TestBodyIsTheCallersAgain(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	came := make(chan []byte, 1)
	go func() {
		defer close(came)
		conn, err := l.Accept()
		if err != nil {
			return
		}
		defer conn.Close()
		in := bufio.NewReader(conn)
		if _, err := http.ReadRequest(in); err != nil {
			return
		}
		_, _ = io.WriteString(conn, "HTTP/1.1 413 Request Entity Too Large\r\nContent-Length: 3\r\n\r\nno\n")
		rest, _ := io.ReadAll(in) // until the client hangs up
		came <- rest
	}()
	body := bytes.Repeat([]byte("a"), 8<<20)
	resp, err := open(t, "http://"+l.Addr().String(), "", egress.Network{}).Post(t.Context(), Message{ID: "m1", Body: body})
	if err != nil || resp.Status != http.StatusRequestEntityTooLarge {
		t.Errorf("%+v, %v", resp, err)
	}
	copy(body, bytes.Repeat([]byte("b"), len(body)))
	if rest := <-came; bytes.IndexByte(rest, 'b') >= 0 {
		t.Errorf("some of %d bytes that came were written after the answer", len(rest))
	}
}

// With TLS 1.3, a server refuses a client's certificate after the handshake. The alert may close the connection before
// net/http writes the request, or while it does. The error names the certificate and the request counts as not sent.
func TestRefusedCertificateIsReported(t *testing.T) {
	for _, h2 := range []bool{false, true} {
		s := httptest.NewUnstartedServer(http.NotFoundHandler())
		s.EnableHTTP2, s.TLS = h2, &tls.Config{ClientAuth: tls.RequireAnyClientCert}
		s.Config.ErrorLog = log.New(io.Discard, "", 0)
		s.StartTLS()
		t.Cleanup(s.Close)
		for _, mode := range []string{Fresh, Reuse, ExpectContinue} {
			c := open(t, s.URL, `, "tls": {"insecure_skip_verify": true}, "connection": "`+mode+`"`, egress.Network{})
			for _, body := range []string{"", "hello"} {
				for _, ctx := range []context.Context{t.Context(), delayUntilClosed(t.Context())} {
					_, err := c.Post(ctx, Message{Body: []byte(body)})
					var failed *Error
					if !errors.As(err, &failed) || failed.Sent || !strings.Contains(err.Error(), "certificate required; see tls.cert_file") {
						t.Errorf("HTTP/2 %t, %s, body %q: %#v: %v", h2, mode, body, err, err)
					}
				}
			}
		}
	}
}

// delayUntilClosed returns a context whose request waits until net/http has closed its connection.
func delayUntilClosed(ctx context.Context) context.Context {
	return httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{GotConn: func(info httptrace.GotConnInfo) {
		for info.Conn.SetWriteDeadline(time.Time{}) == nil {
			runtime.Gosched()
		}
	}})
}

// When net/http's reader has closed the TLS connection, its writer must not report that in place of the reader's error.
func TestWriteAfterCloseLeavesTheErrorToTheReader(t *testing.T) {
	x, _, _ := newExchange(t.Context(), &request{method: http.MethodPost, body: []byte("hello")})
	defer x.end()
	client, server := net.Pipe()
	defer server.Close()
	c := &http1Conn{Conn: tls.Client(client, &tls.Config{ServerName: "hooks.example"}), socket: &socket{Conn: client}}
	c.exchange.Store(x)
	_ = c.Close()
	if _, err := io.WriteString(c, "POST / HTTP/1.1\r\n\r\nhello"); err != nil {
		t.Errorf("a write reports %v, which hides the reader's error", err)
	}
	if p := x.snapshot(); p.sent || p.written || !p.stopped {
		t.Errorf("%+v after a write to a closed connection", p)
	}
}
