package websocket

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"runtime/debug"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/gorilla/websocket"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/resources"
	"github.com/drm-cluster/drm/sink"
	"github.com/drm-cluster/drm/test/certtest"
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
	l := newFencedConn(ctx, conn, newDialSlots(), 0, nil)
	t.Cleanup(l.release)
	l.setDeadline = func() error { return l.SetReadDeadline(time.Now().Add(testTimeout)) }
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

// With noWait, a fencedConn returns all data that had arrived when it woke, and then makes no further system call.
func TestReadingInNoTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		conn, other := newMemoryConns(t)
		l := newFencedConn(t.Context(), conn, newDialSlots(), 0, nil)
		defer l.release()
		l.setDeadline = func() error { return l.SetReadDeadline(time.Now().Add(testTimeout)) }
		l.pollTimeout, l.drained = noWait, true
		_, _ = io.WriteString(other, "pong")
		if err := l.awaitByte(); err != nil {
			t.Fatal(err)
		}
		got := make([]byte, 4)
		if n, err := io.ReadFull(l, got); err != nil || string(got) != "pong" {
			t.Fatalf("read %q, %v, want pong", got[:n], err)
		}
		_, _ = io.WriteString(other, "more")
		time.Sleep(2 * memoryLatency) // a read of conn would now succeed
		if n, err := l.Read(got); !isTimeout(err) {
			t.Errorf("read on and got %q, %v, want a timeout", got[:n], err)
		}
	})
}

// The handshake response is read in one call, however small the caller's buffer, and data that came with it needs no
// wait.
func TestDataAfterTheHandshakeResponse(t *testing.T) {
	l, other := newOpenConn(t.Context(), t)
	await := l.setDeadline
	l.setDeadline = nil
	_, _ = io.WriteString(other, "answer, greeting")
	_ = other.Close()
	if _, err := io.ReadFull(l, make([]byte, len("answer, "))); err != nil || string(l.ahead) != "greeting" {
		t.Fatalf("read ahead %q, %v", l.ahead, err)
	}
	l.setDeadline = await
	if err := l.awaitByte(); err != nil {
		t.Fatalf("waited for more: %v", err)
	}
	if rest, err := io.ReadAll(l); string(rest) != "greeting" || err != nil {
		t.Errorf("then came %q, %v", rest, err)
	}
}

// The tracker is at a boundary exactly after the handshake response and after the last frame of each message, however
// the input is split.
func TestFrames(t *testing.T) {
	text, ends := "", map[int]bool{}
	for _, part := range []string{
		"HTTP/1.1 101 Switching Protocols\r\nUpgrade: websocket\r\n\r\n",
		"\x81\x05hello",
		"\x82\x00",
		"\x89\x02??",
		"\x81\x7e\x01\x00" + strings.Repeat("x", 256),
		"\x81\x7f\x00\x00\x00\x00\x00\x01\x00\x01" + strings.Repeat("x", 65537),
		"\x01\x01a\x89\x01?\x00\x01b\x80\x00",
	} {
		text += part
		ends[len(text)] = true
	}
	for range 300 {
		var f frameTracker
		for at := 0; at < len(text); {
			n := min(1+rand.IntN(1<<rand.IntN(17)), len(text)-at)
			f.advance([]byte(text[at : at+n]))
			if at += n; f.atBoundary() != ends[at] {
				t.Fatalf("whole is %v after %d bytes", f.atBoundary(), at)
			}
		}
	}
}

// A slow connection goes idle and wakes between messages. No data is lost or added, even if messages arrive in parts
// with pauses.
func TestPausesBetweenAndWithinMessages(t *testing.T) {
	t.Parallel()
	url := serveWebsocket(t, func(conn *websocket.Conn, _ *http.Request) {
		raw := conn.NetConn()
		for _, part := range []string{"\x81\x01a", "\x81", "\x02", "b", "b", "\x01\x01c", "\x89\x00", "\x80\x01c", "\x82\x00", "\x81\x01d"} {
			_, _ = raw.Write([]byte(part))
			elapse(3 * idleDelay)
		}
		_ = readUntilClosed(conn)
	})
	h := start(t, url, "")
	for _, want := range []string{"a", "bb", "cc", "", "d"} {
		event := h.nextEvent()
		got, _ := event["data"].(string)
		if got != want {
			t.Fatalf("got %q, want %q in %v", got, want, event)
		}
	}
	h.awaitState(resources.StateConnected)
	if n := h.count.messages(); n != 5 {
		t.Errorf("%d messages counted, want 5", n)
	}
}

// BenchmarkIdle opens idle connections and reports the total process memory per connection as KiB/conn. The server runs
// in a separate process.
//
//	go test ./resources/websocket -run '^$' -bench Idle -benchtime 15000x
func BenchmarkIdle(b *testing.B) {
	b.Run("ws", func(b *testing.B) { benchmarkIdle(b, "ws", "", "") })
	b.Run("wss", func(b *testing.B) {
		dir := b.TempDir()
		a := certtest.New(b, dir)
		a.Leaf("feed.example")
		benchmarkIdle(b, "wss", filepath.Join(dir, "feed.example"), `, "tls": {"server_name": "feed.example", "ca_file": "`+a.Cert("ca")+`"}`)
	})
}

func benchmarkIdle(b *testing.B, scheme, leaf, fields string) {
	address := startIdleServer(b, leaf)
	sinks := sink.NewSet(sink.Options{Stdout: io.Discard})
	runner := New(Options{Sinks: sinks, Guard: &resources.Guard{AllowLoopback: true}})
	ctx, cancel := context.WithCancel(b.Context())
	defer cancel()
	var runs sync.WaitGroup
	before := residentKiB(b)
	dialling := make(chan struct{}, 64)
	connected := make(chan struct{}, b.N)
	for i := range b.N {
		dialling <- struct{}{}
		c := cluster.Claim{
			Key:   cluster.Key{Kind: Kind, ID: fmt.Sprint("idle-", i)},
			Spec:  json.RawMessage(`{"url": "` + scheme + `://` + address + `/"` + fields + `}`),
			Epoch: int64(i + 1),
			Node:  "n1",
			Held:  ctx,
			Report: func(c cluster.Condition) {
				if c.State == resources.StateConnected && c.Complete == nil { // only a run's final report sets Complete
					<-dialling
					connected <- struct{}{}
				}
			},
		}
		own, stop := context.WithCancelCause(ctx) // the cluster gives each run its own context
		defer stop(nil)
		runs.Go(func() { _ = runner.Run(own, c) })
	}
	for range b.N {
		<-connected
	}
	b.ReportMetric(float64(residentKiB(b)-before)/float64(b.N), "KiB/conn")
	cancel()
	runs.Wait()
}

func startIdleServer(b *testing.B, leaf string) string {
	b.Helper()
	child := exec.Command(os.Args[0])
	child.Env = append(os.Environ(), "DRM_TEST_IDLE_SERVER=1", "DRM_TEST_IDLE_LEAF="+leaf)
	stdin, err := child.StdinPipe()
	if err != nil {
		b.Fatal(err)
	}
	stdout, err := child.StdoutPipe()
	if err != nil {
		b.Fatal(err)
	}
	if err := child.Start(); err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() {
		_ = stdin.Close()
		_ = child.Wait()
	})
	address, err := bufio.NewReader(stdout).ReadString('\n')
	if err != nil {
		b.Fatal(err)
	}
	return strings.TrimSpace(address)
}

// residentKiB returns the process's resident memory after the garbage collector has released all it can.
func residentKiB(b *testing.B) int {
	b.Helper()
	for range 4 { // pools are emptied by the second collection, and each collection halves stacks
		debug.FreeOSMemory()
	}
	status, err := os.ReadFile("/proc/self/statm")
	if err != nil {
		b.Fatal(err)
	}
	var size, resident int
	if _, err := fmt.Sscan(string(status), &size, &resident); err != nil {
		b.Fatal(err)
	}
	return resident * os.Getpagesize() / 1024
}
