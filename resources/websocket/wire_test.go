package websocket

import (
	"io"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/gorilla/websocket"

	"github.com/drm-cluster/drm/internal/base/limit"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/resources/internal/pipeline"
)

// No data is lost or added if messages arrive in parts with pauses.
func TestPausesBetweenAndWithinMessages(t *testing.T) {
	t.Parallel()
	url := serveWebsocket(t, func(conn *websocket.Conn, _ *http.Request) {
		raw := conn.NetConn()
		for _, part := range []string{"\x81\x01a", "\x81", "\x02", "b", "b", "\x01\x01c", "\x89\x00", "\x80\x01c", "\x82\x00", "\x81\x01d"} {
			_, _ = raw.Write([]byte(part))
			elapse(30 * time.Millisecond)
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
	h.awaitState(control.StateConnected)
	if n := h.count.Received(); n != 5 {
		t.Errorf("%d messages counted, want 5", n)
	}
}

// A wireConn reads ahead only while data arrives faster than its caller's buffer takes it, and then holds no buffer.
// While its caller is slow, it is not caught up.
func TestReadingAhead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		conn, server := newMemoryConns(t)
		c := &wireConn{fencedConn: newFencedConn(t.Context(), t.Context(), nil, conn, 0, false), socket: conn, feed: &pipeline.Feed{}, getDeadline: func(time.Time) time.Time { return time.Time{} }}
		defer c.release()
		opened := time.Now()
		c.watermark = pipeline.NewWatermark(opened)
		sent := strings.Repeat("0123456789", 300)
		go func() {
			time.Sleep(time.Second)
			_, _ = io.WriteString(server, sent)
		}()
		got := make([]byte, len(sent))
		for at := 0; at < len(got); at += 100 {
			if _, err := io.ReadFull(c, got[at:at+100]); err != nil {
				t.Fatal(err)
			}
			if want := at > 0 && at < len(got)-100; (c.chunk != nil) != want {
				t.Fatalf("after %d bytes a buffer is held: %t, want %t", at+100, c.chunk != nil, want)
			}
			time.Sleep(time.Second) // a blocked sink
		}
		if from := c.watermark.FindGapStart(); string(got) != sent || !from.Equal(opened) {
			t.Errorf("read %.30q…, caught up at %s; want the text, and %s", got, from, opened)
		}
	})
}

// An overloaded node waits longer for a pong, but still detects a dead connection.
func TestOverloadExtendsTheReadDeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		conn, server := newMemoryConns(t)
		began := time.Now()
		ctx := limit.NewCPU(func() uint64 { return uint64(time.Since(began)) }).Bind(t.Context())
		c := &wireConn{fencedConn: newFencedConn(ctx, ctx, nil, conn, 0, false), socket: conn, feed: &pipeline.Feed{}, getDeadline: func(began time.Time) time.Time { return began.Add(time.Second) }}
		defer c.release()
		defer time.AfterFunc(30*time.Second, func() { _, _ = io.WriteString(server, "x") }).Stop()
		if _, err := c.Read(make([]byte, 2)); err != nil {
			t.Fatalf("want the late byte, got %v", err)
		}
		if _, err := c.Read(make([]byte, 2)); !isTimeout(err) || time.Since(began).Round(time.Second) != 91*time.Second {
			t.Errorf("want a timeout after 91 s, got %v after %v", err, time.Since(began))
		}
	})
}
