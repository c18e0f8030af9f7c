package websocket

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/gorilla/websocket"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/resources/internal/egress"
)

// newOpenConn returns a fencedConn that is past its handshake, and its peer.
func newOpenConn(ctx context.Context, t *testing.T) (*fencedConn, net.Conn) {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	conn, err := net.Dial("tcp", listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	l := newFencedConn(ctx, t.Context(), nil, conn, 0, false)
	t.Cleanup(l.release)
	other, err := listener.Accept()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = other.Close() })
	_ = other.SetDeadline(time.Now().Add(testTimeout))
	return l, other
}

// The kernel transmits unsent bytes only after an orderly close.
func TestUnsentBytes(t *testing.T) {
	for name, test := range map[string]struct {
		end  func(*fencedConn, context.CancelCauseFunc)
		sent bool
	}{
		"moved":  {func(_ *fencedConn, end context.CancelCauseFunc) { end(cluster.ErrMoving) }, true},
		"closed": {func(l *fencedConn, _ context.CancelCauseFunc) { _ = l.Close() }, true},
		"fenced": {func(_ *fencedConn, end context.CancelCauseFunc) { end(cluster.ErrTrustEnded) }, false},
		// close the socket as the kernel would
		"killed": {func(l *fencedConn, _ context.CancelCauseFunc) { _ = l.Conn.Close() }, false},
	} {
		ctx, end := context.WithCancelCause(t.Context())
		l, other := newOpenConn(ctx, t)
		written, chunk := 0, make([]byte, 1<<20)
		for n := 1; n > 0 || written == 0; written += n { // until the send buffer is full
			_ = l.SetWriteDeadline(time.Now().Add(20 * time.Millisecond))
			n, _ = l.Write(chunk)
		}
		test.end(l, end)
		l.release()
		came, err := io.Copy(io.Discard, other)
		if test.sent != (came == int64(written)) || test.sent == errors.Is(err, syscall.ECONNRESET) {
			t.Errorf("%s: %d of %d bytes came, then %v", name, came, written, err)
		}
		end(nil)
	}
}

// slowConn delays each write, as a starved process or a full send buffer does.
type slowConn struct {
	net.Conn
	delay time.Duration
}

func (c slowConn) Write(b []byte) (int, error) {
	time.Sleep(c.delay)
	return c.Conn.Write(b)
}

// The server gets the close frame of a hand-off also from a busy node, but not after the claim has ended.
func TestCloseFrameOfHandOff(t *testing.T) {
	errRevoked := errors.New("the lease no longer exists")
	for name, test := range map[string]struct {
		delay time.Duration // of each write
		end   func(*testRun, *session)
		code  int
	}{
		"write after the stop": {0, func(h *testRun, s *session) {
			s.transport.mu.Lock() // delays shutdown
			defer s.transport.mu.Unlock()
			h.stop(cluster.ErrMoving)
			_ = s.conn.WriteMessage(websocket.TextMessage, []byte("reply"))
		}, 4000},
		"slow write": {200 * time.Millisecond, func(h *testRun, _ *session) { h.stop(cluster.ErrMoving) }, 4000},
		"claim lost during the write": {20 * time.Millisecond, func(h *testRun, _ *session) {
			h.stop(cluster.ErrMoving)
			synctest.Wait()
			h.lose(cluster.ErrClaimLost)
		}, websocket.CloseAbnormalClosure},
		"lease revoked": {0, func(h *testRun, _ *session) { h.lose(errRevoked) }, websocket.CloseAbnormalClosure},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				closed := make(chan error, 1)
				dial := serveInMemory(t, func(conn *websocket.Conn, _ *http.Request) { closed <- readUntilClosed(conn) })
				h := startInMemory(t, func(ctx context.Context, n egress.Network, network, addr string) (net.Conn, error) {
					conn, err := dial(ctx, n, network, addr)
					return slowConn{conn, test.delay}, err
				}, `, "close_on_handover": 4000`, nil)
				h.awaitState(control.StateConnected)
				synctest.Wait()
				test.end(h, h.runner.sockets["feed"].live.Load())
				if err := receive(t, closed, "the connection stayed open"); !websocket.IsCloseError(err, test.code) {
					t.Errorf("the server saw %v, want code %d", err, test.code)
				}
			})
		})
	}
}
