//go:build e2e

package kinds_test

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/drm-cluster/drm"
	"github.com/drm-cluster/drm/internal/testing/dnstest"
	"github.com/drm-cluster/drm/internal/testing/natstest"
	"github.com/drm-cluster/drm/internal/testing/redistest"
	"github.com/drm-cluster/drm/internal/testing/wait"
	"github.com/drm-cluster/drm/kinds"
)

// Kinds and sinks connect at their first attempt, although each lookup takes as long as their connect timeout.
func TestDeadNameServer(t *testing.T) {
	answers := map[string][]string{}
	addName := func(url string) string {
		name := fmt.Sprintf("host%d.example", len(answers))
		answers[name] = []string{dnstest.NoResponse, "127.0.0.1"}
		return strings.Replace(url, "127.0.0.1", name, 1)
	}
	redis, nats := redistest.Start(t), natstest.Start(t)
	sentinel := redistest.StartSentinel(t, "main", redis)
	redis.Do("RPUSH", "direct", "1")
	redis.Do("RPUSH", "watched", "1")
	var posts atomic.Int32
	receiver := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { posts.Add(1) }))
	t.Cleanup(receiver.Close)
	feed, toReceiver := serveFeed(t, "1"), `"sink": {"type": "http", "url": "`+receiver.URL+`"}`
	specs := map[string]string{
		"websocket/feed":     `"url": "` + addName(feed) + `", "handshake_timeout": "5s", ` + toReceiver,
		"redis/direct":       `"url": "` + addName(redis.URL()) + `", "mode": "list", "list": {"key": "direct"}, ` + toReceiver,
		"redis/watched":      `"url": "redis://", "sentinel": {"master": "main", "addrs": ["` + addName(sentinel.Addr) + `"]}, "mode": "list", "list": {"key": "watched"}, ` + toReceiver,
		"webhook/hook":       `"url": "` + addName(receiver.URL) + `", "topics": ["t"], "start": "oldest"`,
		"websocket/to-event": `"url": "` + feed + `", "sink": {"type": "event", "topic": "t"}`,
		"websocket/to-redis": `"url": "` + feed + `", "sink": {"type": "redis", "url": "` + addName(redis.URL()) + `", "stream": "out"}`,
		"websocket/to-nats":  `"url": "` + feed + `", "sink": {"type": "nats", "url": "` + addName(nats.URL) + `", "subject": "out"}`,
	}
	dnstest.Start(t, answers)
	timedOut, found := context.WithCancel(t.Context())
	defer found()
	log := slog.NewTextHandler(textWatcher{"within 5s", found}, nil)
	node := runNode(t, drm.Options{Prefix: "/dns/" + rand.Text() + "/", Log: slog.New(log)}, kinds.Options{})
	for key, fields := range specs {
		kind, id, _ := strings.Cut(key, "/")
		if err := node.Put(t.Context(), kind, id, json.RawMessage("{"+fields+"}")); err != nil {
			t.Fatal(err)
		}
	}
	wait.UntilState(t, "4 POSTs, 1 stream entry and 1 NATS client", func() (bool, string) {
		entries := redis.Do("XLEN", "out")
		return posts.Load() >= 4 && entries != int64(0) && nats.Clients() > 0, fmt.Sprint(posts.Load(), entries, nats.Clients())
	})
	if timedOut.Err() != nil {
		t.Error("an attempt has failed after 5 s, want no timeout")
	}
}

// textWatcher is an io.Writer that calls found for each write that contains text.
type textWatcher struct {
	text  string
	found func()
}

func (w textWatcher) Write(line []byte) (int, error) {
	if strings.Contains(string(line), w.text) {
		w.found()
	}
	return len(line), nil
}
