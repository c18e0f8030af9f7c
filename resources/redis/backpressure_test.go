//go:build e2e

package redis

import (
	"bytes"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/testing/redistest"
	"github.com/drm-cluster/drm/metrics"
	"github.com/drm-cluster/drm/resources/internal/sink"
)

// gatedStdout is a standard output whose writes can be blocked.
type gatedStdout struct {
	node  *node
	gates chan chan struct{} // one for each blocked write
	open  chan struct{}
	once  sync.Once
}

// release lets everything through from now on.
func (v *gatedStdout) release() { v.once.Do(func() { close(v.open) }) }

// blockStdout makes the node's output block until the test releases it.
func blockStdout(n *node) *gatedStdout {
	v := &gatedStdout{node: n, gates: make(chan chan struct{}), open: make(chan struct{})}
	n.runner = n.newRunner(n.runner.env.Batcher, func(b []byte) {
		gate := make(chan struct{})
		select {
		case v.gates <- gate:
			select {
			case <-gate:
			case <-v.open:
			}
		case <-v.open:
		}
		n.write(b)
	})
	n.t.Cleanup(v.release) // otherwise a test that fails early would block forever
	return v
}

// A slow sink does not block others on the connection. The oldest or newest messages are dropped, counted and reported
// as a gap.
func TestSlowSinkDrops(t *testing.T) {
	t.Parallel()
	s := redistest.Start(t)
	n := newNode(t, nil)
	v := blockStdout(n)
	spec := `{"url": "` + s.URL() + `", "channels": ["%s"], "buffer": {"max_messages": 3, "on_full": "%s"}}`
	oldest := n.hold("oldest", fmt.Sprintf(spec, "o", sink.FullDropOldest)).awaitConnected()
	newest := n.hold("newest", fmt.Sprintf(spec, "n", sink.FullDropNewest)).awaitConnected()
	s.Do("PUBLISH", "o", "first")
	receive(t, v.gates, "nothing is written")
	for i := range 10 { // "first" is in flight and counts against the limit
		s.Do("PUBLISH", "o", fmt.Sprint(i))
		s.Do("PUBLISH", "n", fmt.Sprint(i))
	}
	s.WaitFor("drop", func() bool { return n.count.Dropped()[metrics.DropBufferFull] == 8+7 })
	oldest.awaitError(control.StateSinkBlocked, "too slow")
	v.release()
	oldest.awaitConnected()
	oldest.expectData("first")
	from, to := oldest.expectGap("8 dropped")
	if from.IsZero() || to.Before(from) {
		t.Errorf("the gap goes from %s to %s", from, to)
	}
	oldest.expectData("8")
	oldest.expectData("9")
	for i := range 3 {
		newest.expectData(fmt.Sprint(i))
	}
	newest.expectGap("7 dropped")
	s.Do("PUBLISH", "o", "last")
	oldest.expectData("last")
}

// The buffer is also limited in bytes.
func TestSlowSinkBytes(t *testing.T) {
	t.Parallel()
	s := redistest.Start(t)
	n := newNode(t, nil)
	v := blockStdout(n)
	h := n.hold("x", `{"url": "`+s.URL()+`", "channels": ["c"], "max_payload": "1KiB", "buffer": {"max_bytes": "3KiB"}}`).awaitConnected()
	long := func(i int) string { return fmt.Sprint(i, strings.Repeat("x", 1000)) }
	s.Do("PUBLISH", "c", long(0))
	receive(t, v.gates, "nothing is written")
	for i := range 9 {
		s.Do("PUBLISH", "c", long(i+1))
	}
	s.WaitFor("drop", func() bool { return n.count.Dropped()[metrics.DropBufferFull] == 7 })
	v.release()
	h.expectData(long(0))
	h.expectGap("7 dropped")
	h.expectData(long(8))
	h.expectData(long(9))
}

// With its own connection, a resource can apply backpressure to the server. The server disconnects when its output
// buffer overflows. The resource reports a gap that starts before the disconnect, and continues.
func TestSlowSinkBlocks(t *testing.T) {
	t.Parallel()
	s := redistest.Start(t, "--client-output-buffer-limit", "pubsub 1mb 1mb 1")
	n := newNode(t, nil)
	v := blockStdout(n)
	own := n.hold("own", `{"url": "`+s.URL()+`", "channels": ["c"], "share_connection": false, `+fastReconnect+`,
		"buffer": {"max_messages": 2, "on_full": "block"}, "ping": {"interval": "100ms", "timeout": "20s"}}`).awaitConnected()
	n.hold("shares", `{"url": "`+s.URL()+`", "channels": ["other"], `+fastReconnect+`, "ping": {"interval": "100ms", "timeout": "20s"}}`).awaitConnected()
	if got := countSubscribers(s); got != 2 {
		t.Errorf("%d connections subscribe, want 2", got)
	}
	s.Do("PUBLISH", "c", "0")
	receive(t, v.gates, "nothing is written")
	for i := 1; i < 3; i++ { // one more may be unread at the disconnect, and then falls in the gap
		s.Do("PUBLISH", "c", fmt.Sprint(i))
	}
	own.awaitError(control.StateSinkBlocked, "on_full")
	payload := string(bytes.Repeat([]byte("x"), 256<<10))
	for countSubscribers(s) == 2 { // the kernel's buffers fill first
		s.Do("PUBLISH", "c", payload)
	}
	cut := time.Now()
	v.release()
	for i := range 3 {
		own.expectData(fmt.Sprint(i))
	}
	for {
		e := own.nextEvent()
		if e["data"] == payload {
			continue
		}
		if e["type"] != "drm.redis.gap" {
			t.Fatalf("got %.200v, want a gap", e)
		}
		from, err := time.Parse(time.RFC3339Nano, fmt.Sprint(e["data"].(map[string]any)["from"]))
		if err != nil || from.After(cut) {
			t.Errorf("the server hung up by %s, and the gap is %v (%v)", cut, e["data"], err)
		}
		break
	}
	own.awaitConnected()
	s.Do("PUBLISH", "c", "last")
	own.expectData("last")
}
