//go:build e2e

package sink

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/gomodule/redigo/redis"

	"github.com/drm-cluster/drm/internal/testing/redistest"
)

// A Redis stream receives all messages in order over one connection. A channel's subscribers
// receive them too. While the server rejects messages, the sink reports the error and retries.
func TestRedis(t *testing.T) {
	server := redistest.Start(t)
	conn, err := redis.Dial("tcp", server.Addr)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	set := newLocalSet(Options{})
	url := `"url": "redis://` + server.Addr + `", "retry": {"max": "100ms"}`
	var fixed sync.Once
	stream := set.open(readSpec(t, `{"type": "redis", "stream": "feed.{id}", `+url+`}`), func(err error) {
		if err != nil && strings.Contains(err.Error(), "WRONGTYPE") {
			fixed.Do(func() { _, _ = conn.Do("DEL", "feed.feed") })
		}
	})
	defer stream.Close()
	if _, err := conn.Do("SET", "feed.feed", "x"); err != nil {
		t.Fatal(err)
	}
	if err := deliver(t.Context(), stream, sampleMessages(250)); err != nil {
		t.Fatal(err)
	}
	entries, err := redis.Values(conn.Do("XRANGE", "feed.feed", "-", "+"))
	if err != nil || len(entries) != 250 {
		t.Fatalf("%d entries (%v)", len(entries), err)
	}
	last, _ := redis.Values(entries[249], nil)
	fields, _ := redis.StringMap(last[1], nil)
	if fields["id"] != "drm/websocket/feed/7-250" || fields["epoch"] != "7" || !strings.Contains(fields["data"], `"data":"m249"`) {
		t.Errorf("the last has %v", fields)
	}
	listener := redis.PubSubConn{Conn: conn}
	if err := listener.Subscribe("feed.m0"); err != nil {
		t.Fatal(err)
	}
	listener.Receive()
	channel := set.open(readSpec(t, `{"type": "redis", "channel": "feed.${data}", "format": "raw", `+url+`}`), ignore)
	defer channel.Close()
	if err := deliver(t.Context(), channel, sampleMessages(1)); err != nil {
		t.Fatal(err)
	}
	if m, ok := listener.ReceiveWithTimeout(testTimeout).(redis.Message); !ok || string(m.Data) != "m0" {
		t.Errorf("heard %v", m)
	}
	if n := set.redisConns.Len(); n != 1 {
		t.Errorf("%d connections", n)
	}
}

// An attempt against a hanging server times out and is retried. It ends immediately when ctx ends.
func TestRedisHangs(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t)
	s := newLocalSet(Options{}).open(readSpec(t, `{"type": "redis", "url": "redis://`+server.Addr+`", "stream": "a", "timeout": "100ms"}`), ignore)
	defer s.Close()
	if err := deliver(t.Context(), s, sampleMessages(1)); err != nil {
		t.Fatal(err)
	}
	server.Stop()
	ctx, cancel := context.WithTimeoutCause(t.Context(), 500*time.Millisecond, errors.New("moved"))
	defer cancel()
	if err := deliver(ctx, s, sampleMessages(1)); err == nil || err.Error() != "moved" {
		t.Errorf("deliver returned %v", err)
	}
}

// A sink with a shorter timeout has its own connection, so its timeout does not fail the other sinks.
func TestRedisTimeoutIsNotShared(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t)
	set := newLocalSet(Options{})
	patient := openRedis(t, set, server.Addr, `"stream": "a"`, func(err error) {
		if err != nil {
			t.Error(err)
		}
	})
	late := 0
	shortTimeout := openRedis(t, set, server.Addr, `"stream": "b", "timeout": "100ms"`, func(err error) {
		if err != nil {
			late++
		}
		if late >= 2 {
			server.Cont()
		}
	})
	send(t, shortTimeout, sampleMessages(1))
	server.Stop()
	var sending sync.WaitGroup
	for _, s := range []Sink{patient, shortTimeout} {
		sending.Go(func() { send(t, s, sampleMessages(2)[1:]) })
	}
	sending.Wait()
}

// relay is a TCP proxy whose upstream can be changed and whose traffic a test can observe.
type relay struct {
	net.Listener
	upstream  atomic.Value    // string; the address that new connections are forwarded to
	onRequest func(to []byte) // called with client data before it is forwarded
	replyGate chan struct{}   // if not nil, replies are held until it is closed
	calls     atomic.Int64
}

func relayTo(t *testing.T, addr string) *relay {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	r := &relay{Listener: l, onRequest: func([]byte) {}}
	r.upstream.Store(addr)
	return r
}

// run forwards connections until the test ends.
func (r *relay) run(t *testing.T) {
	var passing sync.WaitGroup
	t.Cleanup(passing.Wait)
	t.Cleanup(func() { _ = r.Close() })
	passing.Go(func() {
		for {
			from, err := r.Accept()
			if err != nil {
				return
			}
			r.calls.Add(1)
			to, err := net.Dial("tcp", r.upstream.Load().(string))
			if err != nil {
				t.Error(err)
				return
			}
			passing.Go(func() {
				defer to.Close()
				_, _ = io.Copy(to, io.TeeReader(from, writerFunc(r.onRequest)))
			})
			passing.Go(func() {
				defer from.Close()
				if r.replyGate != nil {
					<-r.replyGate
				}
				_, _ = io.Copy(from, to)
			})
		}
	})
}

type writerFunc func([]byte)

func (e writerFunc) Write(b []byte) (int, error) { e(b); return len(b), nil }

func openRedis(t *testing.T, set *Set, addr, fields string, trouble func(error)) Sink {
	t.Helper()
	s := set.open(readSpec(t, `{"type": "redis", "url": "redis://`+addr+`", "retry": {"initial": "10ms", "max": "50ms"}, `+fields+`}`), trouble)
	t.Cleanup(s.Close)
	return s
}

// Resources pipeline over one connection: all batches arrive before the first reply. Canceling one resource does not
// affect the others.
func TestRedisPipelinesBatches(t *testing.T) {
	const senders = 10
	server := redistest.Start(t)
	r := relayTo(t, server.Addr)
	r.replyGate = make(chan struct{})
	leaving, leave := context.WithCancel(t.Context())
	var commands []byte
	r.onRequest = func(b []byte) {
		if bytes.Contains(b, []byte("HELLO")) { // the Dialer asks on a connection of its own whether this is a cluster
			return
		}
		if commands = append(commands, b...); bytes.Count(commands, []byte("EXEC")) == senders {
			leave()
		}
	}
	r.run(t)
	set := newLocalSet(Options{})
	var sending sync.WaitGroup
	for i := range senders {
		s := openRedis(t, set, r.Addr().String(), fmt.Sprintf(`"stream": "feed%d"`, i), func(err error) {
			if err != nil {
				t.Error(err)
			}
		})
		sending.Go(func() {
			if i > 0 {
				if err := deliver(t.Context(), s, sampleMessages(3)); err != nil {
					t.Error(err)
				}
				return
			}
			if err := deliver(leaving, s, sampleMessages(3)); !errors.Is(err, context.Canceled) {
				t.Errorf("who left: %v", err)
			}
			close(r.replyGate)
		})
	}
	sending.Wait()
	for i := range senders {
		if n, err := redis.Int(server.Do("XLEN", fmt.Sprint("feed", i)), nil); n != 3 {
			t.Errorf("stream %d has %d entries (%v)", i, n, err)
		}
	}
	if n := r.calls.Load(); n > 2 {
		t.Errorf("%d connections, want one besides that for HELLO", n)
	}
}

// A master that was demoted to a replica keeps its connections open. The sink disconnects and finds the new master
// under the same name.
func TestRedisFailover(t *testing.T) {
	before, after := redistest.Start(t), redistest.Start(t)
	r := relayTo(t, before.Addr)
	r.run(t)
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	defer cancel()
	var reported []string
	s := openRedis(t, newLocalSet(Options{}), r.Addr().String(), `"stream": "feed"`, func(err error) {
		if err != nil {
			reported = append(reported, err.Error())
		}
	})
	if err := deliver(ctx, s, sampleMessages(1)); err != nil {
		t.Fatal(err)
	}
	before.Follow(after)
	r.upstream.Store(after.Addr)
	if err := deliver(ctx, s, sampleMessages(2)[1:]); err != nil {
		t.Fatal(err)
	}
	if len(reported) != 1 || !strings.Contains(reported[0], "READONLY") {
		t.Errorf("told %q", reported)
	}
	if n, err := redis.Int(after.Do("XLEN", "feed"), nil); n != 1 {
		t.Errorf("the new master has %d entries (%v)", n, err)
	}
}

// Nothing is sent if the claim ended while connecting.
func TestRedisEndsWhileConnecting(t *testing.T) {
	server := redistest.Start(t)
	r := relayTo(t, server.Addr)
	ctx := &lateExpiryContext{Context: t.Context()}
	r.onRequest = func(b []byte) {
		if bytes.Contains(b, []byte("SELECT")) {
			ctx.over.Store(true)
		}
	}
	r.run(t)
	s := openRedis(t, newLocalSet(Options{}), r.Addr().String()+"/1", `"stream": "feed"`, ignore)
	if err := deliver(ctx, s, sampleMessages(1)); !errors.Is(err, context.Canceled) {
		t.Errorf("deliver returned %v", err)
	}
	if info := fmt.Sprintf("%s", server.Do("INFO", "commandstats")); strings.Contains(info, "xadd") {
		t.Error("it was sent")
	}
}

func TestRedisChannelOfAFullServer(t *testing.T) {
	server := redistest.Start(t, "--maxmemory", "1")
	ctx, cancel := context.WithCancelCause(t.Context())
	defer cancel(nil)
	s := newLocalSet(Options{}).open(readSpec(t, `{"type": "redis", "channel": "c", "url": "`+server.URL()+`"}`), cancel)
	defer s.Close()
	_ = deliver(ctx, s, sampleMessages(3))
	if stats := fmt.Sprintf("%s", server.Do("INFO", "commandstats")); !strings.Contains(stats, "publish:calls=3,") {
		t.Errorf("not published: %v", context.Cause(ctx))
	}
}

func TestRedisTrimsOnlyWithMaxLen(t *testing.T) {
	server := redistest.Start(t)
	server.Do("EVAL", `for n = 1, 1001000 do redis.call('XADD', 's', '*', 'n', 1) end`, 0)
	for _, step := range []struct {
		fields   string
		min, max int64
	}{{"", 1_001_001, 1_001_001}, {`, "max_len": 1000000`, 1_000_000, 1_000_200}} {
		s := newLocalSet(Options{}).open(readSpec(t, `{"type": "redis", "stream": "s", "url": "`+server.URL()+`"`+step.fields+`}`), func(error) {})
		send(t, s, sampleMessages(1))
		s.Close()
		if n := server.Do("XLEN", "s").(int64); n < step.min || n > step.max {
			t.Errorf("with %q, the stream has %d entries; want %d to %d", step.fields, n, step.min, step.max)
		}
	}
}
