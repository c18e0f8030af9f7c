package sink

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/footprint"
	"github.com/drm-cluster/drm/internal/base/limit"
	"github.com/drm-cluster/drm/internal/base/timeouts"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/testing/wait"
	"github.com/drm-cluster/drm/metrics"
)

// gatedStdout is a standard output that blocks until it is opened. It is also the Owner of the Buffer that feeds it.
type gatedStdout struct {
	idleOwner
	begun, open chan struct{}
	first       sync.Once

	mu      sync.Mutex
	lines   []string
	dropped map[string]int
	trouble []error
	sent    atomic.Uint64
	last    cluster.Condition
	buffer  Buffer
}

func newGatedStdout(t *testing.T, to string, spec BufferSpec) *gatedStdout {
	t.Helper()
	v := &gatedStdout{begun: make(chan struct{}), open: make(chan struct{}), dropped: map[string]int{}}
	v.buffer.Open(NewSet(Options{Stdout: v, Publish: failToPublish}), readSpec(t, to), &spec, cluster.Claim{Held: t.Context()}, newIdleCache(), v)
	v.buffer.Show(cluster.Condition{State: control.StateConnected})
	return v
}

func (v *gatedStdout) Write(b []byte) (int, error) {
	v.first.Do(func() { close(v.begun) })
	<-v.open
	v.mu.Lock()
	defer v.mu.Unlock()
	for line := range strings.Lines(string(b)) {
		var e struct {
			ID, Type, Drmseq string
			Data             any
		}
		if err := json.Unmarshal([]byte(line), &e); err != nil {
			return 0, err
		}
		if gap, ok := e.Data.(map[string]any); ok {
			e.Data = gap["reason"]
		}
		v.lines = append(v.lines, fmt.Sprintf("%s %s %s", e.Drmseq, strings.TrimPrefix(e.Type, "drm.test."), e.Data))
	}
	return len(b), nil
}

func (v *gatedStdout) Origin() Message              { return Message{Source: "drm/test/x", Epoch: 7, Node: "n1"} }
func (v *gatedStdout) Missed(Gap) bool              { return true }
func (v *gatedStdout) Dropped(reason string, n int) { v.dropped[reason] += n }
func (v *gatedStdout) Sent(seq uint64)              { v.sent.Store(seq) }
func (v *gatedStdout) Overflowed(error)             { v.Dropped(metrics.DropBufferFull, 1) }
func (v *gatedStdout) Discarded(n int)              { v.Dropped(metrics.DropStopped, n) }

func (v *gatedStdout) Report(c cluster.Condition) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.trouble, v.last = append(v.trouble, c.Err), c
}

// Dropped messages leave a gap message and skipped sequence numbers. Gaps from Note always fit. A full buffer is
// reported once, until there is room again.
func TestFullBufferReportsAGap(t *testing.T) {
	for policy, want := range map[string][]string{
		FullDropOldest: {"1 message m0", "7 gap cut off; the sink is too slow: 5 dropped (buffer.on_full)", "8 message m6", "9 message m7", "10 message end"},
		FullDropNewest: {"1 message m0", "2 message m1", "3 message m2", "9 gap cut off; the sink is too slow: 5 dropped (buffer.on_full)", "10 message end"},
	} {
		v := newGatedStdout(t, `{"type": "stdout"}`, BufferSpec{MaxMessages: 3, MaxBytes: 100, OnFull: policy})
		full := 0
		push := func(s string) {
			if err := v.buffer.Push(t.Context(), textItem(s)); errors.Is(err, ErrFull) {
				full++
			} else if err != nil {
				t.Error(err)
			}
		}
		push("m0")
		<-v.begun
		for i := range 7 {
			if i == 4 {
				v.buffer.Note(Gap{Reason: "cut off"})
			}
			push(fmt.Sprint("m", i+1))
		}
		if left := map[string]int{FullDropOldest: 0, FullDropNewest: 5}[policy]; full != left || v.dropped[metrics.DropBufferFull] != 5 {
			t.Errorf("%s: %d left out, %v dropped; want %d and 5", policy, full, v.dropped, left)
		}
		close(v.open)
		v.buffer.deliveryWG.Wait()
		push("end")
		v.buffer.Close(nil)
		if !slices.Equal(v.lines, want) {
			t.Errorf("%s: the sink got %q, want %q", policy, v.lines, want)
		}
		if !slices.EqualFunc(v.trouble, []error{nil, ErrFull, nil}, errors.Is) {
			t.Errorf("%s: reported %v", policy, v.trouble)
		}
	}
}

// An empty buffer accepts an oversized message, which would otherwise block forever. A closed buffer drops and counts
// every message.
func TestEmptyBufferAcceptsAnOversizedMessage(t *testing.T) {
	v := newGatedStdout(t, `{"type": "stdout"}`, BufferSpec{MaxMessages: 3, MaxBytes: 10, OnFull: FullBlock})
	close(v.open)
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	defer cancel()
	for range 3 {
		if err := v.buffer.Push(ctx, textItem(strings.Repeat("x", 11))); err != nil {
			t.Fatal(err)
		}
	}
	v.buffer.Close(nil)
	if err := v.buffer.Push(ctx, textItem("late")); err == nil || v.dropped[metrics.DropStopped] != 1 || len(v.lines) != 3 {
		t.Errorf("after the end: error %v, %v dropped; before it %d lines", err, v.dropped, len(v.lines))
	}
}

// isLingering reports whether the buffer is waiting for a batch to fill.
func (v *gatedStdout) isLingering() bool {
	v.buffer.mu.Lock()
	defer v.buffer.mu.Unlock()
	return v.buffer.batchReady != nil
}

// The linger ends early when a batch is complete or the buffer is over half full.
func TestLingerEndsWithAFullBatch(t *testing.T) {
	for batch, room := range map[int]int{5: 1000, 100: 8} {
		v := newGatedStdout(t, fmt.Sprintf(`{"type": "stdout", "batch": {"max": %d, "linger": "1m"}}`, batch), BufferSpec{MaxMessages: room, MaxBytes: 100})
		close(v.open)
		for i := range 5 {
			if err := v.buffer.Push(t.Context(), textItem("x")); err != nil {
				t.Fatal(err)
			}
			for i == 0 && !v.isLingering() { // wait until the linger has started
				runtime.Gosched()
			}
		}
		select {
		case <-v.begun:
		case <-time.After(testTimeout):
			t.Fatalf("nothing is sent of 5, with batches of %d and room for %d", batch, room)
		}
		v.buffer.Close(nil)
	}
}

// A batch is not split, however large it is.
func TestLargeBatchesStayWhole(t *testing.T) {
	v := newGatedStdout(t, `{"type": "stdout", "batch": {"max": 500, "linger": "1m"}}`, BufferSpec{MaxMessages: 2000, MaxBytes: 2000})
	close(v.open)
	for range 500 {
		if err := v.buffer.Push(t.Context(), textItem("x")); err != nil {
			t.Fatal(err)
		}
	}
	done := make(chan struct{})
	go func() {
		v.buffer.deliveryWG.Wait()
		close(done)
	}()
	select {
	case <-done:
	case <-time.After(testTimeout):
		t.Error("some are still waited with")
	}
	v.buffer.Close(nil)
	<-done
}

// The owner is notified after each batch. When a run ends, only the remaining messages count as dropped, and only they
// need a replay.
func TestOwnerIsNotifiedOfEachBatch(t *testing.T) {
	t.Cleanup(timeouts.Unstretch(timeouts.SinkFlush))
	v := newGatedStdout(t, `{"type": "stdout", "batch": {"max": 1}}`, BufferSpec{MaxMessages: 10, MaxBytes: 100})
	for i := range 4 {
		if err := v.buffer.Push(t.Context(), textItem("x")); err != nil {
			t.Fatal(err)
		}
		if i == 0 {
			<-v.begun
		}
	}
	v.open <- struct{}{}
	v.open <- struct{}{}
	wait.Until(t, "Sent is called for two messages", func() bool { return v.sent.Load() >= 2 })
	v.buffer.Close(nil)
	close(v.open)
	if n := v.dropped[metrics.DropStopped]; v.sent.Load() != 2 || n != 2 {
		t.Errorf("%d were sent and %d dropped", v.sent.Load(), n)
	}
}

// A stop loses no message whose delivery only waits for its turn at the CPU, however long that takes.
func TestStopWaitsForTheTurnOfItsDelivery(t *testing.T) {
	const others, cost = 200, 5 * time.Millisecond // twice timeouts.SinkFlush
	t.Cleanup(timeouts.Unstretch(timeouts.SinkFlush))
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	node := limit.NewCPU(nil).Bind(t.Context())
	var isClosed atomic.Bool
	var running, congested sync.WaitGroup
	congested.Add(others)
	for range others {
		running.Go(func() {
			congested.Done()
			for limit.PaceStep(node); !isClosed.Load(); limit.PaceStep(node) {
				for began := time.Now(); time.Since(began) < cost; {
					continue
				}
			}
		})
	}
	congested.Wait()
	v := &gatedStdout{dropped: map[string]int{}}
	set := NewSet(Options{Stdout: io.Discard})
	v.buffer.Open(set, readSpec(t, `{"type": "stdout"}`), &BufferSpec{MaxMessages: 10, MaxBytes: 100}, cluster.Claim{Held: node}, newIdleCache(), v)
	if err := v.buffer.Push(t.Context(), textItem("x")); err != nil {
		t.Error(err)
	}
	v.buffer.Close(nil)
	isClosed.Store(true)
	if running.Wait(); v.sent.Load() != 1 {
		t.Errorf("want the message delivered, got %d sent and %v dropped", v.sent.Load(), v.dropped)
	}
}

// The gap of a source that can wait stays queued until the next Flush, or the end of the run.
func TestWaitingGapIsDeliveredAtTheEnd(t *testing.T) {
	v := &gatedStdout{begun: make(chan struct{}), open: make(chan struct{})}
	close(v.open)
	v.buffer.Open(NewSet(Options{Stdout: v}), readSpec(t, `{"type": "stdout"}`), nil, cluster.Claim{Held: t.Context()}, newIdleCache(), v)
	v.buffer.Note(Gap{To: time.Now(), Reason: "away"})
	v.buffer.Close(nil)
	if want := []string{"1 gap away"}; !slices.Equal(v.lines, want) {
		t.Errorf("after the end the sink has %q, want %q", v.lines, want)
	}
}

// When a run ends, messages that linger or wait for room are flushed immediately, so the run is complete up to its end.
func TestQueueIsFlushedAtTheEnd(t *testing.T) {
	for _, room := range []int{2, 10} {
		synctest.Test(t, func(t *testing.T) {
			v := newGatedStdout(t, `{"type": "stdout", "batch": {"linger": "1m"}}`, BufferSpec{MaxMessages: room, MaxBytes: 100, OnFull: FullBlock})
			run, end := context.WithTimeout(t.Context(), time.Second)
			defer end()
			for range 3 {
				if err := v.buffer.Push(run, textItem("x")); err != nil {
					t.Error(err)
				}
			}
			synctest.Wait()
			close(v.open)
			receivedAt := time.Now()
			v.buffer.Close(&receivedAt)
			if len(v.lines) != 3 || len(v.dropped) != 0 || !v.last.Complete.Equal(receivedAt) || time.Since(receivedAt) != 0 {
				t.Errorf("%q came after %s, %v dropped; complete until %s, want %s", v.lines, time.Since(receivedAt), v.dropped, v.last.Complete, receivedAt)
			}
		})
	}
}

// If the sink does not accept the queue within the flush timeout, the next run's gap starts at the oldest dropped
// message. A sink whose last attempt failed gets no time to flush.
func TestUnflushedMessagesAreReportedAsAGap(t *testing.T) {
	for to, want := range map[string]time.Duration{
		`{"type": "stdout"}`: 500 * time.Millisecond, // the sink blocks
		`{"type": "event", "topic": "t", "retry": {"initial": "5m", "max": "5m", "jitter": "none"}}`: 0,
	} {
		synctest.Test(t, func(t *testing.T) {
			v := newGatedStdout(t, to, BufferSpec{MaxMessages: 10, MaxBytes: 100, OnFull: FullBlock})
			defer close(v.open)
			oldest := time.Now()
			for range 3 {
				if err := v.buffer.Push(t.Context(), textItem("x")); err != nil {
					t.Error(err)
				}
				time.Sleep(time.Second)
			}
			receivedAt := time.Now()
			v.buffer.Close(&receivedAt)
			if took := time.Since(receivedAt); took != want || v.dropped[metrics.DropStopped] != 3 || !v.last.Complete.Equal(oldest) {
				t.Errorf("%s: closed after %s, %v dropped; complete until %s, want %s", to, took, v.dropped, v.last.Complete, oldest)
			}
		})
	}
}

// Nothing is sent once the claim is no longer held.
func TestNothingIsSentOnceTheClaimIsLost(t *testing.T) {
	v := &gatedStdout{begun: make(chan struct{}), open: make(chan struct{}), dropped: map[string]int{}}
	close(v.open)
	v.buffer.Open(NewSet(Options{Stdout: v}), readSpec(t, `{"type": "stdout"}`), &BufferSpec{MaxMessages: 9}, cluster.Claim{Held: expiredContext{t.Context()}}, newIdleCache(), v)
	if err := v.buffer.Push(t.Context(), textItem("")); err != nil {
		t.Error(err)
	}
	v.buffer.Close(nil)
	if len(v.lines) != 0 || v.dropped[metrics.DropStopped] != 1 {
		t.Errorf("%q came, and %v dropped", v.lines, v.dropped)
	}
}

// expiredContext simulates the context of a paused process: Err is set, but Done is not closed yet.
type expiredContext struct{ context.Context }

func (expiredContext) Err() error { return cluster.ErrTrustEnded }

// Messages that wait for longer than MaxWait show in the status before any attempt has failed, because the next holder
// must know after a crash that its gap begins earlier.
func TestWaitingMessagesAreReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		v := newGatedStdout(t, `{"type": "stdout", "batch": {"linger": "10s"}}`, BufferSpec{MaxMessages: 10, MaxBytes: 100})
		defer v.buffer.Close(nil)
		if err := v.buffer.Push(t.Context(), textItem("x")); err != nil {
			t.Fatal(err)
		}
		expectState := func(want string) {
			t.Helper()
			synctest.Wait()
			v.mu.Lock()
			defer v.mu.Unlock()
			if v.last.State != want {
				t.Errorf("the state is %s (%v), want %s", v.last.State, v.last.Err, want)
			}
		}
		time.Sleep(v.buffer.MaxWait() - time.Millisecond)
		expectState(control.StateConnected)
		time.Sleep(time.Millisecond)
		expectState(control.StateSinkBlocked)
		close(v.open)
		expectState(control.StateConnected)
	})
}

// Messages that wait on a node without CPU time are blamed on the sink only if they still wait afterwards.
func TestLackOfCPUIsNotBlamedOnTheSink(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		v, began := openWithBudget(t, footprint.NewBudget(testBudget), FullBlock, brokenTargets["hangs"]), time.Now()
		v.buffer.held = limit.NewCPU(func() uint64 { return uint64(min(time.Since(began), time.Minute)) }).Bind(t.Context())
		v.pushMessages(t.Context(), 1)
		for _, want := range []string{control.StateConnected, control.StateSinkBlocked} {
			time.Sleep(40 * time.Second)
			v.mu.Lock()
			if v.last.State != want {
				t.Errorf("after %v, want the state %s, got %+v", time.Since(began), want, v.last)
			}
			v.mu.Unlock()
		}
	})
}
