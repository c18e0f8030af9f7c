package webhook

import (
	"context"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/drm-cluster/drm/test/certtest"
	"github.com/drm-cluster/drm/test/servertest"
)

// sendDuringDeploys sends many events while a receiver is deployed anew again and again, each until it is taken, and checks that
// none is in doubt and each has come once. came returns how often which has.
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
				o := outcome{verdict: notSent}
				for tries := 1; o.verdict != delivered; tries++ {
					if o = s.attempt(t.Context(), e, tries, 41); o.verdict == inDoubt || o.verdict == refused || tries > 20 {
						t.Errorf("%s: verdict %d after %d attempts: %v", e.ID, o.verdict, tries, o.err)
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

// chanListener is a listener whose connections are handed to it.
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

// With expect_continue, a rolling deploy of a Go server leaves nothing in doubt, although Shutdown may drop a request that
// it has just read.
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

// nginx closes a connection after so many requests, and all of them, in its own time, when it is told to read its
// configuration again. Nothing of that is left in doubt.
func TestNginxBeforeAReceiver(t *testing.T) {
	t.Parallel()
	for _, protocol := range []string{"", "http2"} {
		t.Run("with "+protocol, func(t *testing.T) {
			rec := newReceiver(t, respondStatus(http.StatusNoContent))
			a := certtest.New(t, t.TempDir())
			a.Leaf("hooks.example")
			nginx := servertest.StartNginx(t, servertest.NginxConfig{
				Backend: rec.URL, Cert: a.Cert("hooks.example"), Key: a.Key("hooks.example"),
				HTTP2: protocol == "http2", Directives: "keepalive_requests 7;",
			})
			s := senderTo(t, "https://"+nginx.Address, `, "tls": {"ca_file": "`+a.Cert("ca")+`", "server_name": "hooks.example"}`)
			for s.try(t.Context()).verdict != delivered { // it is starting
				if t.Context().Err() != nil {
					t.Fatal("nginx does not start")
				}
			}
			sendDuringDeploys(t, s, nginx.Reload, rec.counts)
			if last, _ := rec.last(t); !strings.HasPrefix(last.Proto, "HTTP/1") {
				t.Errorf("nginx passes on %s", last.Proto)
			}
		})
	}
}
