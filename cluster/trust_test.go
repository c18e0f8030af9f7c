package cluster

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"testing"
	"time"
)

const second = Instant(time.Second)

func trustOf(t *testing.T, sentAt Instant) (*lease, timing) {
	t.Helper()
	tm := newTiming(8*time.Second, time.Second, time.Second) // window 4.92 s, stop budget 1 s
	return newLease(t.Context(), TermID(7).Lease(1), sentAt, tm.window), tm
}

func TestTrustIsAnchoredAtTheRequest(t *testing.T) {
	l, tm := trustOf(t, 0)
	l.onRenewal(Ack{Lease: l.id, SentAt: second, TTL: 8 * time.Second}, 3*second+second/2, tm)
	if !l.isTrusted(4*second+second*9/10, tm.stop) || l.isTrusted(5*second, tm.stop) {
		t.Errorf("trust ends at %v, want 5.92 s after the start less the stop budget", time.Duration(l.deadline()))
	}
}

func TestTrustIsLostForGood(t *testing.T) {
	for name, lose := range map[string]func(*lease, timing){
		"an answer after the deadline": func(l *lease, tm timing) {
			l.onRenewal(Ack{SentAt: 3 * second, TTL: 8 * time.Second}, 5*second, tm)
		},
		"a lease that is gone": func(l *lease, tm timing) { l.onRenewal(Ack{SentAt: second, TTL: 0}, second, tm) },
		"a revoke":             func(l *lease, _ timing) { l.lose(errRetired) },
	} {
		t.Run(name, func(t *testing.T) {
			l, tm := trustOf(t, 0)
			lose(l, tm)
			l.onRenewal(Ack{SentAt: 4 * second, TTL: 8 * time.Second}, 4*second, tm)
			if l.isTrusted(4*second, tm.stop) {
				t.Error("an answer revived the lease")
			}
			if l.ctx.Err() == nil || context.Cause(l.ctx) == nil {
				t.Error("runners on the lease were not cancelled")
			}
		})
	}
}

// An older response that arrives late never shortens trust.
func TestTrustTakesTheLatestRequest(t *testing.T) {
	l, tm := trustOf(t, 0)
	l.onRenewal(Ack{SentAt: 2 * second, TTL: 8 * time.Second}, 2*second, tm)
	l.onRenewal(Ack{SentAt: second, TTL: 8 * time.Second}, 2*second, tm)
	if want := (2 * second).Add(tm.window); l.deadline() != want {
		t.Errorf("trust ends at %v, want %v", l.deadline(), want)
	}
}

func TestLeaseIDsEncodeTheirTerm(t *testing.T) {
	id := TermID(1<<47 - 1).Lease(65535)
	if id < 0 || id.Term() != 1<<47-1 {
		t.Errorf("lease %s is of term %x", id, uint64(id.Term()))
	}
	var back LeaseID
	text, err := id.MarshalText()
	if err = errors.Join(err, back.UnmarshalText(text)); err != nil || back != id {
		t.Errorf("%s came back as %s: %v", id, back, err)
	}
}

// A process that resumes finds its context cancelled before any timer has fired.
func TestHeldContextChecksTheClock(t *testing.T) {
	l, tm := trustOf(t, 0)
	now := second
	ctx, cancel := context.WithCancelCause(l.ctx)
	defer cancel(nil)
	held := heldOn(ctx, l, tm, &now)
	if err := held.Err(); err != nil {
		t.Fatalf("with trust left: %v", err)
	}
	ended := make(chan struct{})
	context.AfterFunc(held, func() { close(ended) })
	now = 100 * second // the machine was suspended
	if held.Err() == nil || !errors.Is(context.Cause(held), ErrTrustEnded) {
		t.Errorf("after the deadline: %v because of %v", held.Err(), context.Cause(held))
	}
	<-ended
}

// A runner that returns because its lease is lost, before its own context is cancelled, does not count as done.
func TestRunOnALostLeaseCountsAsCancelled(t *testing.T) {
	l := newLease(t.Context(), 1, 0, time.Second)
	r := heldOn(t.Context(), l, timing{}, new(Instant)).run
	if err := r.cause(); err != nil {
		t.Errorf("it ended by itself, and the cause is %v", err)
	}
	l.lose(ErrTrustEnded)
	if err := r.cause(); !errors.Is(err, ErrTrustEnded) {
		t.Errorf("the cause is %v", err)
	}
}

func TestTimingKeepsItsBounds(t *testing.T) {
	for _, ttl := range []time.Duration{0, time.Second, 5 * time.Second, 8 * time.Second, 30 * time.Second, time.Hour} {
		for _, election := range []time.Duration{100 * time.Millisecond, time.Second, 5 * time.Second} {
			for _, stop := range []time.Duration{200 * time.Millisecond, time.Second} {
				tm := newTiming(ttl, election, stop)
				switch {
				case tm.ttl < ttl || tm.ttl%time.Second != 0:
					t.Errorf("ttl %v: became %v", ttl, tm.ttl)
				case tm.margin < 2*election+stop:
					t.Errorf("%+v: the margin is below two elections and the stop budget", tm)
				case new(lease).latestAnchor(0, tm).Add(tm.window) > Instant(tm.ttl*99/100):
					t.Errorf("%+v: a deposed leader's acks are trusted for longer than the TTL that its successor grants", tm)
				case tm.window < stop+minTrust:
					t.Errorf("%+v: no time is left to run", tm)
				case tm.livenessTimeout+tm.window > deletionCooldown(&peer{TTL: Duration(tm.ttl)})*99/100:
					t.Errorf("%+v: a node that sees nothing acts for longer than others wait", tm)
				}
			}
		}
	}
}

func TestTimingDefaults(t *testing.T) {
	tm := newTiming(8*time.Second, time.Second, time.Second)
	if tm.ttl != 8*time.Second || tm.margin != 3*time.Second || tm.renewInterval != 500*time.Millisecond {
		t.Errorf("defaults are %+v, want TTL 8 s, margin 3 s, a renewal each 0.5 s", tm)
	}
	if window := TrustWindow(8*time.Second, time.Second, time.Second); window != 3920*time.Millisecond || RenewEvery(8*time.Second) != tm.renewInterval {
		t.Errorf("runners go on for %v after a renewal, which is sent each %v", window, RenewEvery(8*time.Second))
	}
}

// Renewals slow down only with trust that no election needs.
func TestRenewalsGrowWithTheTTL(t *testing.T) {
	for _, c := range []struct{ ttl, election, want time.Duration }{
		{16 * time.Second, time.Second, 500 * time.Millisecond},
		{30 * time.Second, time.Second, 900 * time.Millisecond},
		{time.Hour, time.Second, 900 * time.Millisecond},
		{8 * time.Second, 10 * time.Second, 500 * time.Millisecond},
	} {
		if got := newTiming(c.ttl, c.election, time.Second).renewInterval; got != c.want {
			t.Errorf("TTL %v, election timeout %v: a renewal each %v, want %v", c.ttl, c.election, got, c.want)
		}
	}
}

// A TTL longer than requested indicates a long election timeout, and the margin must grow accordingly.
func TestTimingFollowsALongerGrant(t *testing.T) {
	tm := newTiming(8*time.Second, time.Second, time.Second)
	if got, again := tm.forGranted(8 * time.Second); again || got != tm {
		t.Errorf("granted the requested TTL: %+v, request again %v", got, again)
	}
	got, again := tm.forGranted(15 * time.Second) // etcd with --election-timeout=10000
	if !again || got.election != 10*time.Second || got.ttl <= 15*time.Second {
		t.Errorf("granted 15 s for 8 s: %+v, ask again %v; want a longer TTL for an election of 10 s", got, again)
	}
	if last, again := got.forGranted(got.ttl); again || last != got {
		t.Errorf("granted the longer TTL: %+v, ask again %v", last, again)
	}
}

// A report to the supervisor has a bounded length. It covers every lease that may have keys, and few others.
func TestSpansCoverAll(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	for range 200 {
		numbers := []int{0}
		for range rng.IntN(200) {
			numbers = append(numbers, rng.IntN(1000))
		}
		numbers = append(numbers, 60_000) // far from the others
		most := 2 + rng.IntN(60)
		report := LeaseReport{Term: 7, Live: toSpans(slices.Clone(numbers), most)}
		ids := report.Leases()
		if len(report.Live) > most || ids[0] != report.Term.Lease(0) || !slices.IsSorted(ids) || len(ids) > 1001 {
			t.Fatalf("%d spans of %d for %d numbers, %d leases", len(report.Live), most, len(numbers), len(ids))
		}
		for _, n := range numbers {
			if !slices.Contains(ids, report.Term.Lease(n)) {
				t.Fatalf("lease %d is not in %v", n, report.Live)
			}
		}
	}
}

// Fence checks the clock through derived and detached contexts, even before anything has cancelled them.
func TestTheFenceIsFoundThroughDerivedContexts(t *testing.T) {
	tm := newTiming(8*time.Second, time.Second, time.Second)
	l := newLease(t.Context(), 1, 0, tm.window)
	now := Instant(0)
	right := heldOn(l.ctx, l, tm, &now)
	limited, cancel := context.WithTimeout(right, time.Hour)
	defer cancel()
	for name, ctx := range map[string]context.Context{"with a limit": limited, "detached": context.WithoutCancel(limited)} {
		now = 0
		if err := Fence(ctx); err != nil {
			t.Fatalf("%s, while the lease is trusted: %v", name, err)
		}
	}
	now = Instant(tm.window)
	for name, ctx := range map[string]context.Context{"with a limit": limited, "detached": context.WithoutCancel(limited)} {
		if err := Fence(ctx); !errors.Is(err, ErrTrustEnded) {
			t.Errorf("%s, after it was paused: %v, want %v", name, err, ErrTrustEnded)
		}
	}
	if err := Fence(t.Context()); err != nil {
		t.Errorf("a context without a run is fenced: %v", err)
	}
}

// heldOn returns Claim.Held of a run on l, with a clock that the test sets.
func heldOn(ctx context.Context, l *lease, tm timing, now *Instant) *heldContext {
	r := &run{lease: l, term: &term{timing: tm, cfg: &Config{Clock: func() Instant { return *now }}}}
	r.ctx, r.held = heldContext{ctx, r}, heldContext{ctx, r}
	return &r.held
}
