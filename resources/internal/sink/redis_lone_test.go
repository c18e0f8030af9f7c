//go:build e2e

package sink

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/drm-cluster/drm/internal/testing/redistest"
)

// Each message of a shared write has its own reply, and is sent again if Redis has refused it or the connection is lost.
func TestRedisLoneMessages(t *testing.T) {
	server, set := redistest.Start(t), newLocalSet(Options{})
	var feeds []*slowFeed
	for _, stream := range []string{"good", "refused", "fenced"} {
		f := openSlowFeed(t, set, fmt.Sprintf(`{"type": "redis", "url": %q, "stream": %q, "format": "raw", "retry": {"initial": "10ms"}}`, server.URL(), stream))
		defer f.buffer.Close(nil)
		f.push("1")
		f.buffer.deliveryWG.Wait()
		feeds = append(feeds, f)
	}
	good, refused, fenced := feeds[0], feeds[1], feeds[2]
	server.Do("SET", "refused", "no stream")
	conn := good.buffer.Sink.target.(*redisTarget).conn.Value
	conn.sendLock <- struct{}{}
	for _, f := range slices.Backward(feeds) {
		if f.push("2"); f.buffer.lone == nil {
			t.Error("a message has got a delivery, want it in the group")
		}
	}
	fenced.held.Over.Store(true)
	<-conn.sendLock
	good.awaitSettled(t, 2)
	server.Do("DEL", "refused")
	refused.awaitSettled(t, 2)
	server.Do("CLIENT", "KILL", "TYPE", "normal")
	good.push("3", "4")
	good.awaitSettled(t, 4)
	for stream, want := range map[string]string{"good": "1 2 3 4", "refused": "2", "fenced": "1"} {
		if got := strings.Join(readField(t, server, stream, "data"), " "); got != want {
			t.Errorf("the stream %s has %q, want %q", stream, got, want)
		}
	}
}

// Each message of a shared write goes to the stream of its own feed.
func TestRedisSharedWriteKeepsStreamsApart(t *testing.T) {
	server, set := redistest.Start(t), newLocalSet(Options{})
	feeds := map[string]*slowFeed{}
	for _, stream := range []string{"a", "b", "c"} {
		f := openSlowFeed(t, set, fmt.Sprintf(`{"type": "redis", "url": %q, "stream": %q, "format": "raw"}`, server.URL(), stream))
		defer f.buffer.Close(nil)
		f.push(stream + "1")
		f.buffer.deliveryWG.Wait()
		feeds[stream] = f
	}
	group := &feeds["a"].buffer.Sink.target.(*redisTarget).conn.Value.group
	group.running = true // so that all messages are queued before the write
	for stream, f := range feeds {
		f.push(stream + "2")
	}
	group.flush()
	for stream, f := range feeds {
		f.awaitSettled(t, 2)
		if got, want := strings.Join(readField(t, server, stream, "data"), " "), stream+"1 "+stream+"2"; got != want {
			t.Errorf("the stream %s has %q, want %q", stream, got, want)
		}
	}
}
