package httpclient

import (
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"

	"github.com/drm-cluster/drm/resources/internal/egress"
)

// A request that BeforeWrite withholds doesn't reach the server, on a new connection or a kept one, and leaves the
// next request unharmed.
func TestWithheldRequestIsNotWritten(t *testing.T) {
	for _, mode := range []string{Fresh, Reuse, ExpectContinue} {
		for _, http2 := range []bool{false, true} {
			for _, body := range []string{"", "hello"} {
				t.Run(fmt.Sprint(mode, http2, body), func(t *testing.T) { checkWithheldRequests(t, mode, http2, body) })
			}
		}
	}
}

func checkWithheldRequests(t *testing.T, mode string, http2 bool, body string) {
	var requests, writes atomic.Int64
	s := httptest.NewUnstartedServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		requests.Add(1)
		_, _ = io.Copy(io.Discard, r.Body)
	}))
	s.EnableHTTP2 = http2
	s.StartTLS()
	c := open(t, s.URL, `, "tls": {"insecure_skip_verify": true}, "connection": "`+mode+`"`, egress.Network{})
	for _, want := range []error{net.ErrClosed, nil, net.ErrClosed, nil} {
		_, err := c.Post(t.Context(), Message{Body: []byte(body), BeforeWrite: func() (func(), error) {
			if want != nil {
				return nil, want
			}
			return func() { writes.Add(1) }, nil
		}})
		if failed, ok := errors.AsType[*Error](err); !errors.Is(err, want) || ok && failed.Sent {
			t.Errorf("got %#v; want %v, and nothing in doubt", err, want)
		}
	}
	if s.Close(); requests.Load() != 2 || writes.Load() != 2 {
		t.Errorf("%d requests arrived, and %d were announced; want the 2 that were permitted", requests.Load(), writes.Load())
	}
}

// A connection that the server gives up during BeforeWrite leaves nothing in doubt.
func TestConnectionEndsBeforeThePermission(t *testing.T) {
	closed := make(chan struct{})
	url := acceptOne(t, func(conn net.Conn) {
		defer close(closed)
		_, _ = io.WriteString(conn, "HTTP/1.1 408 Request Timeout\r\n\r\n")
		_, _ = io.Copy(io.Discard, conn)
	})
	_, err := open(t, url, "", egress.Network{}).Post(t.Context(), Message{Body: []byte("hello"), BeforeWrite: func() (func(), error) {
		<-closed
		return func() {}, nil
	}})
	if failed, ok := errors.AsType[*Error](err); !ok || failed.Sent {
		t.Errorf("got %#v; want an unsent request", err)
	}
}
