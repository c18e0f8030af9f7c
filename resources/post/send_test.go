package post

import (
	"bufio"
	"bytes"
	"context"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"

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
		c := &crowd{}
		limiter := func() *crowd { return c }
		c.ask(&wait{n: maxConns, come: make(chan struct{}, 1)})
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
			c.leave(1)
			synctest.Wait()
		}
		if got := strings.Join(order, " "); got != "many one many many" {
			t.Errorf("they enter as %s", got)
		}
	})
}
