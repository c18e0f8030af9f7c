package httpclient

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/drm-cluster/drm/resources/internal/egress"
	"github.com/drm-cluster/drm/resources/internal/fence"
)

// natServer is an HTTP/2 server in memory, behind a NAT that can forget its connections. The path /slow takes a minute,
// and /stall does so after its headers.
type natServer struct {
	closing   sync.Once
	accepted  chan net.Conn
	dials     atomic.Int64
	forgotten atomic.Int64 // connections up to this number pass no more bytes
}

func (s *natServer) Addr() net.Addr { return &net.TCPAddr{} }
func (s *natServer) Close() error   { s.closing.Do(func() { close(s.accepted) }); return nil }

func (s *natServer) Accept() (net.Conn, error) {
	if conn, ok := <-s.accepted; ok {
		return conn, nil
	}
	return nil, net.ErrClosed
}

func (s *natServer) forgetConns() { s.forgotten.Store(s.dials.Load()) }

func (s *natServer) dialTLS(ctx context.Context, _, _ string) (net.Conn, error) {
	client, inside := net.Pipe()
	outside, server := net.Pipe()
	number := s.dials.Add(1)
	relay := func(from, to net.Conn) {
		defer to.Close()
		for b := make([]byte, 64<<10); ; {
			n, err := from.Read(b)
			if err != nil {
				return
			}
			if number > s.forgotten.Load() {
				_, _ = to.Write(b[:n])
			}
		}
	}
	go relay(inside, outside)
	go relay(outside, inside)
	s.accepted <- server
	conn := tls.Client(&socket{Conn: client}, &tls.Config{InsecureSkipVerify: true, NextProtos: []string{"h2"}})
	return conn, conn.HandshakeContext(ctx)
}

// openBehindNAT starts a natServer, and returns it with a Poster that connects to it.
func openBehindNAT(t *testing.T, fields string) (*natServer, *Poster) {
	t.Helper()
	s := &natServer{accepted: make(chan net.Conn)}
	web := &httptest.Server{Listener: s, EnableHTTP2: true, Config: &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body)
		if r.URL.Path == "/stall" {
			w.(http.Flusher).Flush()
		}
		if r.URL.Path != "/" {
			_ = fence.Wait(r.Context(), time.Minute)
		}
		_, _ = io.WriteString(w, `{"access_token": "t"}`)
	})}}
	web.StartTLS()
	t.Cleanup(web.Close)
	p := open(t, natURL, fields, egress.Network{})
	for _, tr := range []*transport{p.pool.fetches, p.pool.streams, p.pool.calls, p.pool.reused, p.pool.http2} {
		create := tr.create
		tr.create = func() *http.Transport {
			created := create()
			created.DialTLSContext = s.dialTLS
			return created
		}
		tr.Transport = tr.create()
	}
	return s, p
}

const natURL = "https://127.0.0.1:1"

// caller is one of the ways in which drm makes requests.
type caller struct {
	fields string
	call   func(ctx context.Context, p *Poster, url string) error
}

// callWithin makes a request for a path of a natServer, and reads the whole response.
func (c caller) callWithin(t *testing.T, timeout time.Duration, p *Poster, path string) error {
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	defer cancel()
	return errors.Join(c.call(ctx, p, natURL+path), ctx.Err())
}

func postTo(ctx context.Context, p *Poster, url string) error {
	_, err := p.Post(ctx, Message{Fill: fillWith(url), Body: []byte("hello")})
	return err
}

func fetchWith(finite bool) func(context.Context, *Poster, string) error {
	return func(ctx context.Context, p *Poster, url string) error {
		resp, err := p.Fetch(ctx, Request{Method: http.MethodGet, URL: url, Finite: finite})
		if err != nil {
			return err
		}
		defer resp.Body.Close()
		_, err = io.ReadAll(resp.Body)
		return err
	}
}

// runWithEachCaller runs test in virtual time for each caller, which has just made a request on a connection.
func runWithEachCaller(t *testing.T, test func(*testing.T, caller, *natServer, *Poster)) {
	for name, c := range map[string]caller{
		"fresh":           {`, "connection": "fresh"`, postTo},
		"reuse":           {`, "connection": "reuse"`, postTo},
		"expect_continue": {`, "connection": "expect_continue"`, postTo},
		"poll":            {"", fetchWith(true)},
		"stream":          {"", fetchWith(false)},
		"probe": {"", func(ctx context.Context, p *Poster, url string) error {
			_, err := p.Ask(ctx, http.MethodGet, url, nil)
			return err
		}},
		"token": {"", func(ctx context.Context, p *Poster, url string) error {
			_, err := (&oauth2{TokenURL: url}).requestToken(ctx, p, "secret")
			return err
		}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s, p := openBehindNAT(t, c.fields)
				if err := c.callWithin(t, time.Hour, p, "/"); err != nil {
					t.Fatal(err)
				}
				test(t, c, s, p)
				time.Sleep(time.Hour) // the bubble must end without a goroutine of a retired connection
			})
		})
	}
}

// After a timeout, however short, the next request avoids the dead connection. That also holds for its successor.
func TestTimeoutRetiresHTTP2Conn(t *testing.T) {
	runWithEachCaller(t, func(t *testing.T, c caller, s *natServer, p *Poster) {
		for range 2 {
			s.forgetConns()
			if err := c.callWithin(t, maxSilence/10, p, "/"); !errors.Is(err, context.DeadlineExceeded) {
				t.Fatalf("a request on the dead connection ended with %v; want a timeout", err)
			}
			if err := c.callWithin(t, maxSilence/10, p, "/"); err != nil {
				t.Fatalf("the request after a timeout failed: %v", err)
			}
		}
	})
}

func TestTimeoutInBodyRetiresHTTP2Conn(t *testing.T) {
	runWithEachCaller(t, func(t *testing.T, c caller, s *natServer, p *Poster) {
		time.AfterFunc(maxSilence/20, s.forgetConns)
		_ = c.callWithin(t, maxSilence/10, p, "/stall")
		if err := c.callWithin(t, maxSilence/10, p, "/"); err != nil {
			t.Errorf("the request after a timeout failed: %v", err)
		}
	})
}

// A dead connection takes requests only for maxSilence, even if none has timed out yet.
func TestSilenceRetiresHTTP2Conn(t *testing.T) {
	runWithEachCaller(t, func(t *testing.T, c caller, s *natServer, p *Poster) {
		s.forgetConns()
		var first sync.WaitGroup
		defer first.Wait()
		first.Go(func() { _ = c.callWithin(t, time.Minute, p, "/") })
		time.Sleep(maxSilence + 1)
		if err := c.callWithin(t, time.Minute, p, "/"); err != nil {
			t.Errorf("the request after the silence failed: %v", err)
		}
	})
}

func TestRetiredHTTP2ConnFinishesItsRequests(t *testing.T) {
	runWithEachCaller(t, func(t *testing.T, c caller, _ *natServer, p *Poster) {
		var impatient sync.WaitGroup
		defer impatient.Wait()
		impatient.Go(func() { _ = c.callWithin(t, 2*maxSilence, p, "/slow") })
		if err := c.callWithin(t, time.Hour, p, "/slow"); err != nil {
			t.Errorf("a slow request failed when another timed out: %v", err)
		}
	})
}

func TestSlowRequestKeepsBusyHTTP2Conn(t *testing.T) {
	runWithEachCaller(t, func(t *testing.T, c caller, s *natServer, p *Poster) {
		var slow sync.WaitGroup
		defer slow.Wait()
		slow.Go(func() { _ = c.callWithin(t, time.Hour, p, "/slow") })
		for range 10 {
			time.Sleep(maxSilence / 3)
			if err := c.callWithin(t, time.Hour, p, "/"); err != nil {
				t.Error(err)
			}
		}
		if n := s.dials.Load(); n != 1 {
			t.Errorf("%d connections; want 1", n)
		}
	})
}

// An open stream keeps its connection from being idle, so only a ping shows that the connection is dead.
func TestPingEndsStreamOnDeadHTTP2Conn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, p := openBehindNAT(t, "")
		time.AfterFunc(time.Second, s.forgetConns)
		began := time.Now()
		err := caller{call: fetchWith(false)}.callWithin(t, time.Hour, p, "/stall")
		if took := time.Since(began); err == nil || took != 35*time.Second {
			t.Errorf("the stream ended with %v after %v; want an error after 35s", err, took)
		}
	})
}
