package main

import (
	"net/http"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/gorilla/websocket"

	"github.com/drm-cluster/drm/cluster"
)

// The feed sends messages, logs connections with their epochs, and shuts down cleanly while a client is connected.
func TestFeedCommand(t *testing.T) {
	t.Parallel()
	feed := startProcess(t, newDRMCmd(nil, "feed", "--listen", "127.0.0.1:0"))
	url := strings.TrimSuffix(feed.awaitLine(t, `^serving (ws://127\.0\.0\.1:\d+/NAME)$`)[1], "NAME")
	dial := func(id, epoch string) *websocket.Conn {
		t.Helper()
		conn, _, err := websocket.DefaultDialer.Dial(url+id, http.Header{cluster.FenceHeader: {epoch}})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = conn.Close() })
		feed.awaitLine(t, `  `+id+`  opened  \(epoch `+epoch+`\)$`)
		return conn
	}
	first := dial("ticker", "7")
	_ = first.SetReadDeadline(time.Now().Add(testTimeout))
	if _, message, err := first.ReadMessage(); err != nil || !strings.HasPrefix(string(message), `{"tick":"`) {
		t.Errorf("received %s, %v", message, err)
	}
	_ = first.Close()
	feed.awaitLine(t, `  ticker  closed  \(epoch 7\)$`)
	dial("other", "8")
	if err := feed.Process.Signal(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	if code := feed.awaitExitCode(t); code != exitOK {
		t.Errorf("exit code %d", code)
	}
}
