package post

import (
	"bufio"
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httptrace"
	"runtime"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/drm-cluster/drm/internal/limit"
	"github.com/drm-cluster/drm/resources"
)

// A server may answer before it has the whole body. What was sent is then the caller's again, who may write something
// else into its memory: that is never sent.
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
	answer, err := open(t, "http://"+l.Addr().String(), "", resources.Network{}).Post(t.Context(), Message{ID: "m1", Body: body})
	if err != nil || answer.Status != http.StatusRequestEntityTooLarge {
		t.Errorf("%+v, %v", answer, err)
	}
	copy(body, bytes.Repeat([]byte("b"), len(body)))
	if rest := <-came; bytes.IndexByte(rest, 'b') >= 0 {
		t.Errorf("some of %d bytes that came were written after the answer", len(rest))
	}
}

// Who has many requests to make to a host that takes no more for now doesn't keep others from their first.
func TestOneOfManyWaits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &connLimiter{}
		limiter := func() *connLimiter { return c }
		c.enqueue(limit.NewWaiter(slotRequest{n: maxConns}))
		var order []string
		enter := func(name string, p *Poster, ctx context.Context) {
			go func() {
				if p.enter(ctx) == nil {
					order = append(order, name)
				}
			}()
			synctest.Wait()
		}
		many, one := &Poster{limiter: limiter, next: make(chan struct{}, 1)}, &Poster{limiter: limiter, next: make(chan struct{}, 1)}
		ctx, cancel := context.WithCancel(t.Context())
		enter("given up", many, ctx)
		cancel()
		for range 3 {
			enter("many", many, t.Context())
		}
		enter("one", one, t.Context())
		for range 4 {
			c.release(1)
			synctest.Wait()
		}
		if got := strings.Join(order, " "); got != "many one many many" {
			t.Errorf("they enter as %s", got)
		}
	})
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
			p := open(t, s.URL, `, "tls": {"insecure_skip_verify": true}, "connection": "`+mode+`"`, resources.Network{})
			for _, body := range []string{"", "hello"} {
				for _, ctx := range []context.Context{t.Context(), delayUntilClosed(t.Context())} {
					_, err := p.Post(ctx, Message{Body: []byte(body)})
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
