package footprint

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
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
func (p *turns) start(ctx context.Context, sink string, work time.Duration, waits ...time.Duration) {
	result, began := new(string), time.Now()
	r := &Reservation{Bodies: &p.bodies, Server: "server", Sink: sink}
	p.got = append(p.got, result)
	p.polls.Go(func() {
		err := r.Acquire(ctx, 10<<20, 30*time.Second, func() {})
		if *result = time.Since(began).String(); err != nil {
			*result += fmt.Sprintf(" (stalled: %t)", errors.Is(err, ErrStalled))
			return
		}
		defer r.Release()
		time.Sleep(work)
		for _, d := range waits {
			_ = r.Await(sink, func() error { time.Sleep(d); return nil })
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
			p.start(ctx, "a", 40*time.Second)
		}
		p.expect(t, "0s", "1s (stalled: false)", "40s", "1m20s")
	})
}

// A blocked or slow sink keeps two responses in memory, and delays other sinks only briefly.
func TestStalledBodiesHoldBackOnlyTheirSink(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var p turns
		p.start(t.Context(), "blocked", 0, 3*time.Second, time.Hour)
		p.start(t.Context(), "blocked", 0, time.Hour)
		p.start(t.Context(), "blocked", 0, time.Hour)
		p.start(t.Context(), "healthy", time.Second)
		p.expect(t, "0s", "5s", "30s (stalled: true)", "10s")
	})
}
