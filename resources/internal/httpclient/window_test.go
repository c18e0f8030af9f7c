package httpclient

import (
	"context"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/drm-cluster/drm/resources/internal/egress"
)

// openFlood returns a Client with a single HTTP/2 connection to a server whose responses never end, and the number of
// bytes that the server has written. Call it inside synctest.
func openFlood(t *testing.T) (*Client, *atomic.Int64) {
	var written atomic.Int64
	s := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		for chunk := make([]byte, 16<<10); ; written.Add(int64(len(chunk))) {
			if _, err := w.Write(chunk); err != nil {
				return
			}
		}
	}))
	client, server := net.Pipe()
	l := &pipeListener{Listener: s.Listener, conns: make(chan net.Conn, 1)}
	l.conns <- server
	s.Listener, s.EnableHTTP2 = l, true
	s.StartTLS()
	t.Cleanup(func() { _ = client.Close(); s.Close() })
	c := open(t, s.URL, "", egress.Network{})
	dial := func(ctx context.Context, _, addr string) (net.Conn, error) {
		d := &dialer{TLS: egress.TLS{InsecureSkipVerify: true}}
		return d.startTLS(ctx, &socket{Conn: client}, addr)
	}
	c.pool.streams.DialTLSContext, c.pool.fetches.DialTLSContext = dial, dial
	return c, &written
}

// openBody returns the body of a response when the server has written as much as it may.
func openBody(t *testing.T, c *Client, finite bool) io.Reader {
	resp, err := c.Fetch(t.Context(), Request{Method: http.MethodGet, URL: c.target.Description.Outline(), Finite: finite})
	if err != nil {
		t.Fatal(err)
	}
	synctest.Wait()
	return resp.Body
}

func TestBlockedStreamsBufferLittleAndStallNoOther(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const blocked = 20
		c, written := openFlood(t)
		for range blocked {
			openBody(t, c, false)
		}
		if got := written.Load() / blocked; got > 256<<10 {
			t.Errorf("the server wrote %d bytes to each blocked stream, want at most 256 KiB", got)
		}
		if n, err := io.CopyN(io.Discard, openBody(t, c, false), 4*streamWindow); err != nil {
			t.Errorf("another stream ended after %d bytes: %v", n, err)
		}
	})
}

func TestFiniteResponseHasALargeWindow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, written := openFlood(t)
		if openBody(t, c, true); written.Load() < 2<<20 {
			t.Errorf("the server wrote %d bytes ahead, want at least 2 MiB", written.Load())
		}
	})
}
