package websocket

import (
	"context"
	"errors"
	"io"
	"net"
	"syscall"
	"testing"
	"time"

	"github.com/drm-cluster/drm/cluster"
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
	l := newFencedConn(ctx, nil, conn, 0)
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
