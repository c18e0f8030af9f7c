package footprint

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"runtime"
	"slices"
	"sync"
	"testing"
	"testing/iotest"
	"testing/synctest"
	"time"
)

// turns records when responses of 10 MiB are admitted, in virtual time.
type turns struct {
	bodies Bodies
	polls  sync.WaitGroup
	got    []*string
}

// start adds a response that takes work to handle, and then waits for its sink in the given steps.
func (p *turns) start(ctx context.Context, work time.Duration, waits ...time.Duration) {
	result, began := new(string), time.Now()
	r := &Reservation{Bodies: &p.bodies}
	p.got = append(p.got, result)
	p.polls.Go(func() {
		err := r.Acquire(ctx, 10<<20, func(error) {})
		if *result = time.Since(began).String(); err != nil {
			*result += " (stopped)"
			return
		}
		defer r.Release()
		time.Sleep(work)
		for _, d := range waits {
			_ = r.AwaitSink(func() error { time.Sleep(d); return nil })
		}
	})
	synctest.Wait()
}

func (p *turns) expect(t *testing.T, want ...string) {
	t.Helper()
	p.polls.Wait()
	for i, got := range p.got {
		if *got != want[i] {
			t.Errorf("response %d waited for %s; want %s", i, *got, want[i])
		}
	}
	if n := len(p.bodies.holders) + len(p.bodies.waiters); n > 0 {
		t.Errorf("%d reservations remain; want none", n)
	}
}

func TestLargeBodiesTakeTurns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var p turns
		stopped, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		for _, ctx := range []context.Context{t.Context(), stopped, t.Context(), t.Context()} {
			p.start(ctx, 40*time.Second)
		}
		p.expect(t, "0s", "1s (stopped)", "40s", "1m20s")
	})
}

// A response that waits for its sink delays the others for a second, or for five if it waits often.
func TestWaitForTheSinkPassesTheTurnOn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var p turns
		p.start(t.Context(), 0, time.Hour)
		p.start(t.Context(), 0, slices.Repeat([]time.Duration{maxWait / 2}, 100)...)
		p.start(t.Context(), 0)
		p.expect(t, "0s", "1s", "6s")
	})
}

// awaitTurn returns a callback for Spool that has room for anything.
func awaitTurn(ctx context.Context, r *Reservation, size int) func(int, bool) error {
	return func(_ int, needsTurn bool) error {
		if !needsTurn {
			return nil
		}
		return r.Acquire(ctx, size, func(error) {})
	}
}

// Downloads without a turn go on until they have used up the spare memory, and all arrive whole.
func TestSpoolWaitsBeyondTheSpareMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const size, spare = 2 << 20, 3 << 20
		var bodies Bodies
		var polls sync.WaitGroup
		holder := &Reservation{Bodies: &bodies}
		_ = holder.Acquire(t.Context(), bodyBudget, func(error) {})
		for range 5 {
			polls.Go(func() {
				r := &Reservation{Bodies: &bodies, Spare: spare}
				defer r.Release()
				await := awaitTurn(t.Context(), r, size)
				if _, length, err := r.Spool(t.Context(), io.LimitReader(rand.Reader, size), size, await); length != size || err != nil {
					t.Errorf("want %d bytes, got %d and %v", size, length, err)
				}
				_ = await(size, true)
			})
			synctest.Wait()
		}
		if got := bodies.spooled.Load(); got < spare || got > spare+2*chunkSize {
			t.Errorf("want about %d bytes in memory, got %d", spare, got)
		}
		holder.Release()
		if polls.Wait(); bodies.spooled.Load() != 0 {
			t.Errorf("want no bytes in the end, got %d", bodies.spooled.Load())
		}
	})
}

// The server of a paused download may give up, so a high max_body must not send it to the end of the queue.
func TestPausedDownloadIsRankedByItsLength(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const size, maxSize = 2 << 20, 256 << 20
		var bodies Bodies
		holder, later := &Reservation{Bodies: &bodies}, &Reservation{Bodies: &bodies}
		_ = holder.Acquire(t.Context(), bodyBudget, func(error) {})
		paused := &Reservation{Bodies: &bodies, Spare: 1}
		go func() {
			_, _, _ = paused.Spool(t.Context(), io.LimitReader(rand.Reader, size), maxSize, awaitTurn(t.Context(), paused, maxSize))
		}()
		synctest.Wait()
		go func() { _ = later.Acquire(t.Context(), size, func(error) {}) }()
		synctest.Wait()
		holder.Release()
		if synctest.Wait(); !paused.hasTurn() {
			t.Error("want the paused download to get the next turn, but it still waits")
		}
	})
}

// A poll that has had a large response waits before its next request, and then delays others only briefly, however
// slow its server is.
func TestKnownLargeResponseWaitsBeforeItsRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var p turns
		r, began := &Reservation{Bodies: &p.bodies}, time.Now()
		_ = r.Acquire(t.Context(), 10<<20, func(error) {})
		r.Release()
		p.start(t.Context(), time.Minute)
		if err := r.AwaitRoom(t.Context(), func(error) {}); err != nil || time.Since(began) != time.Minute {
			t.Errorf("want room after a minute, got %v after %s", err, time.Since(began))
		}
		p.start(t.Context(), 0)
		p.expect(t, "0s", "100ms")
	})
}

// A response without a turn is read at once, whole, and into little memory.
func TestSpoolWithoutATurn(t *testing.T) {
	var bodies Bodies
	_ = (&Reservation{Bodies: &bodies}).Acquire(t.Context(), bodyBudget, func(error) {})
	var body []byte
	for i := 0; len(body) < 10<<20; i++ {
		body = fmt.Appendf(body, `{"id": %d, "state": "delivered"},`, i)
	}
	measureHeap := func() int {
		var stats runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&stats)
		return int(stats.HeapAlloc)
	}
	before := measureHeap()
	from := io.MultiReader(bytes.NewReader(body), iotest.ErrReader(io.ErrUnexpectedEOF))
	spooled, length, err := (&Reservation{Bodies: &bodies}).Spool(t.Context(), from, len(body), func(int, bool) error { return nil })
	if used := measureHeap() - before; used > len(body)/2 {
		t.Errorf("want less than half of %d bytes in memory, got %d", len(body), used)
	}
	if got, _ := io.ReadAll(spooled); !bytes.Equal(got, body) || length != len(body) || !errors.Is(err, io.ErrUnexpectedEOF) {
		t.Errorf("want the %d bytes and the reader's error, got %d of %d and %v", len(body), len(got), length, err)
	}
}
