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

// openBehindNAT starts a natServer, and returns it with a Client that connects to it.
func openBehindNAT(t *testing.T, fields string) (*natServer, *Client) {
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
	c := open(t, natURL, fields, egress.Network{})
	for _, tr := range []*transport{c.pool.fetches, c.pool.streams, c.pool.calls, c.pool.reused, c.pool.http2} {
		create := tr.create
		tr.create = func() *http.Transport {
			created := create()
			created.DialTLSContext = s.dialTLS
			return created
		}
		tr.Transport = tr.create()
	}
	return s, c
}

const natURL = "https://127.0.0.1:1"

// caller is one of the ways in which drm makes requests.
type caller struct {
	fields string
	call   func(ctx context.Context, c *Client, url string) error
}

// callWithin makes a request for a path of a natServer, and reads the whole response.
func (c caller) callWithin(t *testing.T, timeout time.Duration, client *Client, path string) error {
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	defer cancel()
	return errors.Join(c.call(ctx, client, natURL+path), ctx.Err())
}

func postTo(ctx context.Context, c *Client, url string) error {
	_, err := c.Post(ctx, Message{Fill: fillWith(url), Body: []byte("hello")})
	return err
}

func fetchWith(finite bool) func(context.Context, *Client, string) error {
	return func(ctx context.Context, c *Client, url string) error {
		resp, err := c.Fetch(ctx, Request{Method: http.MethodGet, URL: url, Finite: finite})
		if err != nil {
			return err
		}
		defer resp.Body.Close()
		_, err = io.ReadAll(resp.Body)
		return err
	}
}

// runWithEachCaller runs test in virtual time for each caller, which has just made a request on a connection.
func runWithEachCaller(t *testing.T, test func(*testing.T, caller, *natServer, *Client)) {
	for name, c := range map[string]caller{
		"fresh":           {`, "connection": "fresh"`, postTo},
		"reuse":           {`, "connection": "reuse"`, postTo},
		"expect_continue": {`, "connection": "expect_continue"`, postTo},
		"poll":            {"", fetchWith(true)},
		"stream":          {"", fetchWith(false)},
		"probe": {"", func(ctx context.Context, client *Client, url string) error {
			_, err := client.Query(ctx, http.MethodGet, url, nil)
			return err
		}},
		"token": {"", func(ctx context.Context, client *Client, url string) error {
			_, err := (&oauth2{TokenURL: url}).requestToken(ctx, client, "secret")
			return err
		}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s, client := openBehindNAT(t, c.fields)
				if err := c.callWithin(t, time.Hour, client, "/"); err != nil {
					t.Fatal(err)
				}
				test(t, c, s, client)
				time.Sleep(time.Hour) // the bubble must end without a goroutine of a retired connection
			})
		})
	}
}

// After a timeout, however short, the next request avoids the dead connection. That also holds for its successor.
func TestTimeoutRetiresHTTP2Conn(t *testing.T) {
	runWithEachCaller(t, func(t *testing.T, c caller, s *natServer, client *Client) {
		for range 2 {
			s.forgetConns()
			if err := c.callWithin(t, maxSilence/10, client, "/"); !errors.Is(err, context.DeadlineExceeded) {
				t.Fatalf("a request on the dead connection ended with %v; want a timeout", err)
			}
			if err := c.callWithin(t, maxSilence/10, client, "/"); err != nil {
				t.Fatalf("the request after a timeout failed: %v", err)
			}
		}
	})
}

func TestTimeoutInBodyRetiresHTTP2Conn(t *testing.T) {
	runWithEachCaller(t, func(t *testing.T, c caller, s *natServer, client *Client) {
		time.AfterFunc(maxSilence/20, s.forgetConns)
		_ = c.callWithin(t, maxSilence/10, client, "/stall")
		if err := c.callWithin(t, maxSilence/10, client, "/"); err != nil {
			t.Errorf("the request after a timeout failed: %v", err)
		}
	})
}

// A dead connection takes requests only for maxSilence, even if none has timed out yet.
func TestSilenceRetiresHTTP2Conn(t *testing.T) {
	runWithEachCaller(t, func(t *testing.T, c caller, s *natServer, client *Client) {
		s.forgetConns()
		var first sync.WaitGroup
		defer first.Wait()
		first.Go(func() { _ = c.callWithin(t, time.Minute, client, "/") })
		time.Sleep(maxSilence + 1)
		if err := c.callWithin(t, time.Minute, client, "/"); err != nil {
			t.Errorf("the request after the silence failed: %v", err)
		}
	})
}

func TestRetiredHTTP2ConnFinishesItsRequests(t *testing.T) {
	runWithEachCaller(t, func(t *testing.T, c caller, _ *natServer, client *Client) {
		var impatient sync.WaitGroup
		defer impatient.Wait()
		impatient.Go(func() { _ = c.callWithin(t, 2*maxSilence, client, "/slow") })
		if err := c.callWithin(t, time.Hour, client, "/slow"); err != nil {
			t.Errorf("a slow request failed when another timed out: %v", err)
		}
	})
}

func TestSlowRequestKeepsBusyHTTP2Conn(t *testing.T) {
	runWithEachCaller(t, func(t *testing.T, c caller, s *natServer, client *Client) {
		var slow sync.WaitGroup
		defer slow.Wait()
		slow.Go(func() { _ = c.callWithin(t, time.Hour, client, "/slow") })
		for range 10 {
			time.Sleep(maxSilence / 3)
			if err := c.callWithin(t, time.Hour, client, "/"); err != nil {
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
		s, c := openBehindNAT(t, "")
		time.AfterFunc(time.Second, s.forgetConns)
		began := time.Now()
		err := caller{call: fetchWith(false)}.callWithin(t, time.Hour, c, "/stall")
		if took := time.Since(began); err == nil || took != 35*time.Second {
			t.Errorf("the stream ended with %v after %v; want an error after 35s", err, took)
		}
	})
}
