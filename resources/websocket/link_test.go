package websocket

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"syscall"
	"testing"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/test/long"
)

// linked returns a link whose handshake is over, and its other end.
func linked(ctx context.Context, t *testing.T) (*link, net.Conn) {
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
	l := bind(ctx, conn, newDialSlots(), 0, nil)
	t.Cleanup(l.release)
	l.await = func() error { return l.SetReadDeadline(time.Now().Add(patience)) }
	other, err := listener.Accept()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = other.Close() })
	_ = other.SetDeadline(time.Now().Add(patience))
	return l, other
}

// What the kernel still has to send goes out after an orderly end, and after no other.
func TestUnsentBytes(t *testing.T) {
	for name, test := range map[string]struct {
		end  func(*link, context.CancelCauseFunc)
		sent bool
	}{
		"moved":  {func(_ *link, end context.CancelCauseFunc) { end(cluster.ErrMoving) }, true},
		"closed": {func(l *link, _ context.CancelCauseFunc) { _ = l.Close() }, true},
		"fenced": {func(_ *link, end context.CancelCauseFunc) { end(cluster.ErrTrustEnded) }, false},
		"killed": {func(l *link, _ context.CancelCauseFunc) { _ = l.Conn.Close() }, false}, // as the kernel does it
	} {
		ctx, end := context.WithCancelCause(t.Context())
		l, other := linked(ctx, t)
		written, chunk := 0, make([]byte, 1<<20)
		for n := 1; n > 0 || written == 0; written += n { // until the kernel takes no more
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

// With no time to wait, a link gives all that had come when it woke, and then doesn't ask the system again.
func TestReadingInNoTime(t *testing.T) {
	long.Once(t, func() error {
		l, other := linked(t.Context(), t)
		l.brief, l.short = noTime, true
		_, _ = io.WriteString(other, "pong")
		if err := l.idle(); err != nil {
			return err
		}
		got := make([]byte, 4)
		if _, err := io.ReadFull(l, got); err != nil {
			return fmt.Errorf("read %q: %w", got, err)
		}
		_, _ = io.WriteString(other, "more")
		if n, err := l.Read(got); !isTimeout(err) {
			return fmt.Errorf("read on, and got %q", got[:n])
		}
		return nil
	})
}

// The answer to a handshake is read at once, however little is asked for, and what came with it is not waited for.
func TestWhatCameWithTheAnswer(t *testing.T) {
	l, other := linked(t.Context(), t)
	await := l.await
	l.await = nil
	_, _ = io.WriteString(other, "answer, greeting")
	_ = other.Close()
	if _, err := io.ReadFull(l, make([]byte, len("answer, "))); err != nil || string(l.ahead) != "greeting" {
		t.Fatalf("read ahead %q, %v", l.ahead, err)
	}
	l.await = await
	if err := l.idle(); err != nil {
		t.Fatalf("waited for more: %v", err)
	}
	if rest, err := io.ReadAll(l); string(rest) != "greeting" || err != nil {
		t.Errorf("then came %q, %v", rest, err)
	}
}
