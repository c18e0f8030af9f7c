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

	"github.com/drm-cluster/drm/test/redistest"
)

// A stream of redis has all messages in order, no longer than it may be, over one connection, and a channel's
// subscribers hear them. While the server takes none, the sink says why and tries again.
func TestRedis(t *testing.T) {
	server := redistest.Start(t)
	conn, err := redis.Dial("tcp", server.Addr)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	set := local(Options{})
	url := `"url": "redis://` + server.Addr + `", "retry": {"max": "100ms"}`
	var mended sync.Once
	stream := set.Open(readSpec(t, `{"type": "redis", "stream": "feed.{id}", `+url+`}`), func(err error) {
		if err != nil && strings.Contains(err.Error(), "WRONGTYPE") {
			mended.Do(func() { _, _ = conn.Do("DEL", "feed.feed") })
		}
	})
	defer stream.Close()
	if _, err := conn.Do("SET", "feed.feed", "x"); err != nil {
		t.Fatal(err)
	}
	if err := stream.Send(t.Context(), sample(250)); err != nil {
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
	if err := listener.Subscribe("feed"); err != nil {
		t.Fatal(err)
	}
	listener.Receive()
	channel := set.Open(readSpec(t, `{"type": "redis", "channel": "feed", "format": "raw", `+url+`}`), ignore)
	defer channel.Close()
	if err := channel.Send(t.Context(), sample(1)); err != nil {
		t.Fatal(err)
	}
	if m, ok := listener.ReceiveWithTimeout(patience).(redis.Message); !ok || string(m.Data) != "m0" {
		t.Errorf("heard %v", m)
	}
	if n := set.lines.Len(); n != 1 {
		t.Errorf("%d connections", n)
	}
}

// A server that hangs is given up on after the timeout, and asked again; with the end of ctx at once.
func TestRedisHangs(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t)
	s := local(Options{}).Open(readSpec(t, `{"type": "redis", "url": "redis://`+server.Addr+`", "stream": "a", "timeout": "100ms"}`), ignore)
	defer s.Close()
	if err := s.Send(t.Context(), sample(1)); err != nil {
		t.Fatal(err)
	}
	server.Stop()
	ctx, cancel := context.WithTimeoutCause(t.Context(), 500*time.Millisecond, errors.New("moved"))
	defer cancel()
	if err := s.Send(ctx, sample(1)); err == nil || err.Error() != "moved" {
		t.Errorf("Send returned %v", err)
	}
}

// Who gives up on a slow server early has a connection of his own: the others go on waiting for their answers.
func TestRedisImpatienceIsNotShared(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t)
	set := local(Options{})
	patient := openRedis(t, set, server.Addr, `"stream": "a"`, func(err error) {
		if err != nil {
			t.Error(err)
		}
	})
	late := 0
	hasty := openRedis(t, set, server.Addr, `"stream": "b", "timeout": "100ms"`, func(err error) {
		if err != nil {
			late++
		}
		if late >= 2 {
			server.Cont()
		}
	})
	send(t, hasty, sample(1))
	server.Stop()
	var sending sync.WaitGroup
	for _, s := range []Sink{patient, hasty} {
		sending.Go(func() { send(t, s, sample(2)[1:]) })
	}
	sending.Wait()
}

// relay is a name for a server: it may lead to another one day, and a test hears what is said.
type relay struct {
	net.Listener
	leads atomic.Value    // string; where the next connections go
	heard func(to []byte) // is told what comes from clients before the server is
	told  chan struct{}   // answers pass when it is closed; nil: always
	calls atomic.Int64
}

func relayTo(t *testing.T, addr string) *relay {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	r := &relay{Listener: l, heard: func([]byte) {}}
	r.leads.Store(addr)
	return r
}

// run passes on until the test ends.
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
			to, err := net.Dial("tcp", r.leads.Load().(string))
			if err != nil {
				t.Error(err)
				return
			}
			passing.Go(func() {
				defer to.Close()
				_, _ = io.Copy(to, io.TeeReader(from, ear(r.heard)))
			})
			passing.Go(func() {
				defer from.Close()
				if r.told != nil {
					<-r.told
				}
				_, _ = io.Copy(from, to)
			})
		}
	})
}

type ear func([]byte)

func (e ear) Write(b []byte) (int, error) { e(b); return len(b), nil }

func openRedis(t *testing.T, set *Set, addr, fields string, trouble func(error)) Sink {
	t.Helper()
	s := set.Open(readSpec(t, `{"type": "redis", "url": "redis://`+addr+`", "retry": {"initial": "10ms", "max": "50ms"}, `+fields+`}`), trouble)
	t.Cleanup(s.Close)
	return s
}

// Many resources send over one connection without waiting for each other's answers: all batches arrive before the first
// is answered. One that is let go meanwhile costs the others nothing.
func TestRedisFarAway(t *testing.T) {
	const senders = 10
	server := redistest.Start(t)
	r := relayTo(t, server.Addr)
	r.told = make(chan struct{})
	leaving, leave := context.WithCancel(t.Context())
	var commands []byte
	r.heard = func(b []byte) {
		if commands = append(commands, b...); bytes.Count(commands, []byte("EXEC")) == senders {
			leave()
		}
	}
	r.run(t)
	set := local(Options{})
	var sending sync.WaitGroup
	for i := range senders {
		s := openRedis(t, set, r.Addr().String(), fmt.Sprintf(`"stream": "feed%d"`, i), func(err error) {
			if err != nil {
				t.Error(err)
			}
		})
		sending.Go(func() {
			if i > 0 {
				if err := s.Send(t.Context(), sample(3)); err != nil {
					t.Error(err)
				}
				return
			}
			if err := s.Send(leaving, sample(3)); !errors.Is(err, context.Canceled) {
				t.Errorf("who left: %v", err)
			}
			close(r.told)
		})
	}
	sending.Wait()
	for i := range senders {
		if n, err := redis.Int(server.Do("XLEN", fmt.Sprint("feed", i)), nil); n != 3 {
			t.Errorf("stream %d has %d entries (%v)", i, n, err)
		}
	}
	if n := r.calls.Load(); n != 1 {
		t.Errorf("%d connections", n)
	}
}

// A master that has become a replica keeps its connections. The sink leaves it, and finds the new one by the same name.
func TestRedisFailover(t *testing.T) {
	before, after := redistest.Start(t), redistest.Start(t)
	r := relayTo(t, before.Addr)
	r.run(t)
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	var told []string
	s := openRedis(t, local(Options{}), r.Addr().String(), `"stream": "feed"`, func(err error) {
		if err != nil {
			told = append(told, err.Error())
		}
	})
	if err := s.Send(ctx, sample(1)); err != nil {
		t.Fatal(err)
	}
	before.Follow(after)
	r.leads.Store(after.Addr)
	if err := s.Send(ctx, sample(2)[1:]); err != nil {
		t.Fatal(err)
	}
	if len(told) != 1 || !strings.Contains(told[0], "READONLY") {
		t.Errorf("told %q", told)
	}
	if n, err := redis.Int(after.Do("XLEN", "feed"), nil); n != 1 {
		t.Errorf("the new master has %d entries (%v)", n, err)
	}
}

// Nothing is sent when the right to do so has ended while connecting.
func TestRedisEndsWhileConnecting(t *testing.T) {
	server := redistest.Start(t)
	r := relayTo(t, server.Addr)
	ctx := &late{Context: t.Context()}
	r.heard = func(b []byte) {
		if bytes.Contains(b, []byte("SELECT")) {
			ctx.over.Store(true)
		}
	}
	r.run(t)
	s := openRedis(t, local(Options{}), r.Addr().String()+"/1", `"stream": "feed"`, ignore)
	if err := s.Send(ctx, sample(1)); !errors.Is(err, context.Canceled) {
		t.Errorf("Send returned %v", err)
	}
	if info := fmt.Sprintf("%s", server.Do("INFO", "commandstats")); strings.Contains(info, "xadd") {
		t.Error("it was sent")
	}
}

func TestRedisChannelOfAFullServer(t *testing.T) {
	server := redistest.Start(t, "--maxmemory", "1")
	ctx, cancel := context.WithCancelCause(t.Context())
	defer cancel(nil)
	s := local(Options{}).Open(readSpec(t, `{"type": "redis", "channel": "c", "url": "`+server.URL()+`"}`), cancel)
	defer s.Close()
	_ = s.Send(ctx, sample(3))
	if stats := fmt.Sprintf("%s", server.Do("INFO", "commandstats")); !strings.Contains(stats, "publish:calls=3,") {
		t.Errorf("not published: %v", context.Cause(ctx))
	}
}
