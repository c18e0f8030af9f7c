package sink

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/timeouts"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/testing/clocked"
	"github.com/drm-cluster/drm/metrics"
)

// slowFeed is an Owner whose Buffer sends lone messages. Of gatedStdout it uses only the Owner.
type slowFeed struct {
	gatedStdout
	held    *clocked.Context
	settled chan uint64 // if unbuffered, Sent blocks
}

const rawStdout = `{"type": "stdout", "format": "raw"}`

func openSlowFeed(t *testing.T, set *Set, to string) *slowFeed {
	t.Helper()
	f := &slowFeed{held: &clocked.Context{Context: t.Context()}, settled: make(chan uint64, 100)}
	f.dropped = map[string]int{}
	limits := &BufferSpec{MaxMessages: minGroupedMessages, MaxBytes: minGroupedBytes, OnFull: FullDropNewest}
	f.buffer.Open(set, readSpec(t, to), limits, cluster.Claim{Held: f.held}, newIdleCache(), f)
	f.buffer.Show(cluster.Condition{State: control.StateConnected})
	return f
}

func (f *slowFeed) Sent(seq uint64) { f.sent.Store(seq); f.settled <- seq }
func (f *slowFeed) MayBlock() bool  { return cap(f.settled) == 0 }

func (f *slowFeed) push(messages ...string) {
	for _, m := range messages {
		item := textItem(m)
		item.Since = time.Unix(1, 0)
		_ = f.buffer.Push(f.held, item) // a failure shows in f.dropped
	}
}

func (f *slowFeed) expectStatus(t *testing.T, state string, settled uint64) {
	t.Helper()
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.last.State != state || f.sent.Load() != settled {
		t.Errorf("the feed is %s with %d settled, want %s with %d", f.last.State, f.sent.Load(), state, settled)
	}
}

func (f *slowFeed) awaitSettled(t *testing.T, seq uint64) {
	t.Helper()
	for f.sent.Load() < seq {
		select {
		case <-f.settled:
		case <-time.After(testTimeout):
			t.Fatalf("%d messages are settled, want %d", f.sent.Load(), seq)
		}
	}
}

// steppedStdout is a standard output whose writes wait for the test.
type steppedStdout struct {
	room   chan int // the number of bytes that the next write may take
	mu     sync.Mutex
	writes []string
}

func (s *steppedStdout) Write(b []byte) (n int, err error) {
	if room, limited := <-s.room; limited && room < len(b) {
		b, err = b[:room], errors.New("disk full")
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.writes = append(s.writes, strings.ReplaceAll(string(b), "\n", ";"))
	return len(b), err
}

// expectWrites lets all further writes pass, and compares all writes.
func (s *steppedStdout) expectWrites(t *testing.T, want ...string) {
	t.Helper()
	close(s.room)
	time.Sleep(time.Second)
	s.mu.Lock()
	defer s.mu.Unlock()
	if !slices.Equal(s.writes, want) {
		t.Errorf("the writes are %.20q, want %.20q", s.writes, want)
	}
}

// playBlockedWrite calls play in virtual time with three feeds, while the write of a's message a1 is blocked.
func playBlockedWrite(t *testing.T, play func(t *testing.T, out *steppedStdout, a, b, c *slowFeed)) {
	synctest.Test(t, func(t *testing.T) {
		out := &steppedStdout{room: make(chan int)}
		set := NewSet(Options{Stdout: out})
		a := openSlowFeed(t, set, rawStdout)
		a.push("a1")
		synctest.Wait()
		play(t, out, a, openSlowFeed(t, set, rawStdout), openSlowFeed(t, set, rawStdout))
	})
}

func TestSlowFeedsShareAWriteInOrder(t *testing.T) {
	playBlockedWrite(t, func(t *testing.T, out *steppedStdout, _, b, c *slowFeed) {
		b.push("b1", "b2", "b3")
		c.push("c1")
		out.expectWrites(t, "a1;", "b1;c1;", "b2;b3;")
		b.expectStatus(t, control.StateConnected, 3)
		c.expectStatus(t, control.StateConnected, 1)
	})
}

// flushShared pushes messages to a new feed without limits, as a poll does, and returns the result of its Flush.
func flushShared(held context.Context, t *testing.T, set *Set, messages ...string) (*slowFeed, chan error) {
	f, flushed := &slowFeed{held: &clocked.Context{Context: held}, settled: make(chan uint64, 100)}, make(chan error, 1)
	f.dropped = map[string]int{}
	f.buffer.Open(set, readSpec(t, rawStdout), nil, cluster.Claim{Held: f.held}, newIdleCache(), f)
	f.push(messages...)
	f.buffer.ShareWrite()
	go func() { flushed <- f.buffer.Flush() }()
	synctest.Wait()
	return f, flushed
}

// Flush returns only when the message is written, also after a broken write, or when the claim has ended.
func TestPollsShareAWrite(t *testing.T) {
	playBlockedWrite(t, func(t *testing.T, out *steppedStdout, a, _, _ *slowFeed) {
		held, endClaim := context.WithCancel(t.Context())
		b, flushedB := flushShared(t.Context(), t, a.buffer.Sink.set, "b1")
		c, flushedC := flushShared(t.Context(), t, a.buffer.Sink.set, "c1")
		d, flushedD := flushShared(held, t, a.buffer.Sink.set, "d1")
		time.Sleep(lagLimit)
		synctest.Wait()
		b.expectStatus(t, control.StateSinkBlocked, 0)
		endClaim()
		if err := <-flushedD; !errors.Is(err, context.Canceled) || d.sent.Load() != 0 {
			t.Errorf("after the end of the claim, Flush returned %v with %d settled", err, d.sent.Load())
		}
		out.room <- len("a1;")
		out.room <- len("b1;c")
		if err := <-flushedB; err != nil || b.sent.Load() != 1 {
			t.Errorf("Flush returned %v with %d settled, want 1", err, b.sent.Load())
		}
		if synctest.Wait(); len(flushedC) > 0 {
			t.Error("Flush returned after half of the message")
		}
		out.expectWrites(t, "a1;", "b1;c", ";c1;")
		if err := <-flushedC; err != nil || c.sent.Load() != 1 {
			t.Errorf("Flush returned %v with %d settled, want 1", err, c.sent.Load())
		}
	})
}

func TestBatchOfOneIsNotShared(t *testing.T) {
	playBlockedWrite(t, func(t *testing.T, out *steppedStdout, a, _, c *slowFeed) {
		openSlowFeed(t, a.buffer.Sink.set, `{"type": "stdout", "format": "raw", "batch": {"max": 1}}`).push("b1")
		c.push("c1")
		out.expectWrites(t, "a1;", "b1;", "c1;")
	})
}

func TestSharedWriteIsBounded(t *testing.T) {
	playBlockedWrite(t, func(t *testing.T, out *steppedStdout, _, b, c *slowFeed) {
		large := strings.Repeat("b", maxGroupBytes)
		b.push(large)
		c.push(slices.Repeat([]string{"c"}, minGroupedMessages+1)...)
		out.expectWrites(t, "a1;", large+";", "c;", strings.Repeat("c;", minGroupedMessages-1)+`{"type":"drm.test.gap","source":"drm/test/x",`+
			`"from":"1970-01-01T00:00:01Z","to":"2000-01-01T00:00:00Z","reason":"the sink is too slow: 1 dropped (buffer.on_full)"};`)
	})
}

func TestSharedWriteIsFenced(t *testing.T) {
	playBlockedWrite(t, func(t *testing.T, out *steppedStdout, _, b, c *slowFeed) {
		b.push("b1")
		c.push("c1")
		b.held.Over.Store(true)
		out.expectWrites(t, "a1;", "c1;")
		b.buffer.Close(nil)
		if b.dropped[metrics.DropStopped] != 1 || b.sent.Load() != 0 {
			t.Errorf("dropped %v and settled %d, want one message dropped as stopped", b.dropped, b.sent.Load())
		}
	})
}

func TestBrokenSharedWriteIsCompleted(t *testing.T) {
	playBlockedWrite(t, func(t *testing.T, out *steppedStdout, _, b, c *slowFeed) {
		b.push("b1")
		c.push("c1", "c2")
		out.room <- len("a1;")
		out.room <- len("b1;c")
		synctest.Wait()
		c.expectStatus(t, control.StateConnected, 0)
		out.expectWrites(t, "a1;", "b1;c", ";c1;c2;")
		c.expectStatus(t, control.StateConnected, 2)
	})
}

// A blocked write shows in the status of each feed that waits for it. A feed that stops meanwhile leaves its message to
// the next run's gap.
func TestBlockedSharedWriteIsReported(t *testing.T) {
	playBlockedWrite(t, func(t *testing.T, out *steppedStdout, a, b, _ *slowFeed) {
		b.push("b1")
		time.Sleep(lagLimit)
		synctest.Wait()
		a.expectStatus(t, control.StateSinkBlocked, 0)
		b.expectStatus(t, control.StateSinkBlocked, 0)
		began := time.Now()
		b.buffer.Close(&began)
		if took := time.Since(began); took != timeouts.SinkFlush.Duration() || b.dropped[metrics.DropStopped] != 1 || b.last.Complete.Unix() != 1 {
			t.Errorf("Close took %s, dropped %v, and is complete until %s; want %s, and a gap for one message", took, b.dropped, b.last.Complete, timeouts.SinkFlush.Duration())
		}
		if queued := len(b.buffer.Sink.set.stdout.group.queue); queued > 0 {
			t.Errorf("the group keeps %d messages of a feed that has stopped, want none", queued)
		}
		out.expectWrites(t, "a1;")
		a.expectStatus(t, control.StateConnected, 1)
	})
}

func TestBlockedAcknowledgementDelaysNoOtherFeed(t *testing.T) {
	playBlockedWrite(t, func(t *testing.T, out *steppedStdout, _, b, c *slowFeed) {
		b.settled = make(chan uint64)
		b.push("b1")
		c.push("c1")
		out.expectWrites(t, "a1;", "b1;", "c1;")
		c.expectStatus(t, control.StateConnected, 1)
		<-b.settled
	})
}
