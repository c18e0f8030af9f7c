package limit

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/drm-cluster/drm/internal/base/times"
)

var errLate = errors.New("late")

const timeout = 10 * time.Second

// fakeServer serves rate requests a second, oldest first, and each response takes latency to arrive. With a rate of 0
// it has no queue.
type fakeServer struct {
	rate    int
	latency time.Duration

	mu       sync.Mutex
	busyTill time.Time
	longest  time.Duration // of its queue
}

func (f *fakeServer) serve(ctx context.Context) error {
	f.mu.Lock()
	if f.rate > 0 {
		f.busyTill = times.Later(f.busyTill, time.Now()).Add(time.Second / time.Duration(f.rate))
	}
	queue := max(0, time.Until(f.busyTill))
	f.longest = max(f.longest, queue)
	f.mu.Unlock()
	return times.Sleep(ctx, queue+f.latency)
}

// try makes one attempt in its turn.
func try(ctx context.Context, s *Servers, server string, a Attempt, serve func(context.Context) error) error {
	a.Timeout = timeout
	turn, err := s.Await(ctx, server, a)
	if err != nil {
		return err
	}
	turn.Begin(ctx)
	limited := WithTimeout(turn.Bind(ctx), timeout, errLate)
	defer limited.Cancel()
	err = serve(limited)
	turn.End(err == nil)
	return err
}

// tryAll makes n attempts together on each node, and returns the number of each result and the time until the last.
func tryAll(t *testing.T, n int, a Attempt, serve func(context.Context) error, nodes ...*Servers) (results map[error]int, took time.Duration) {
	var mu sync.Mutex
	var all sync.WaitGroup
	results, began := map[error]int{}, time.Now()
	for _, s := range nodes {
		for range n {
			all.Go(func() {
				err := try(t.Context(), s, "server", a, serve)
				mu.Lock()
				defer mu.Unlock()
				results[err]++
			})
		}
		synctest.Wait() // the worst case: each node's first attempts are behind all those of the nodes before it
	}
	all.Wait()
	return results, time.Since(began)
}

func hang(ctx context.Context) error { return times.Sleep(ctx, time.Hour) }

// A slow server stays busy, and gets each attempt once, also from several nodes. At ten a second, the first attempts of
// three nodes are a whole timeout of work. Their windows grow before an answer shows that, and a few attempts time out.
func TestSlowServerIsNotOverrun(t *testing.T) {
	for _, test := range []struct{ rate, nodes, mayBeLate int }{{1, 1, 0}, {10, 3, 180}, {15, 3, 0}, {30, 1, 0}, {30, 3, 0}, {300, 20, 0}} {
		t.Run(fmt.Sprint(test), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				const each = 600
				f, nodes := &fakeServer{rate: test.rate}, make([]*Servers, test.nodes)
				for i := range nodes {
					nodes[i] = &Servers{}
				}
				results, took := tryAll(t, each, Attempt{}, f.serve, nodes...)
				if want := time.Duration(each*test.nodes/test.rate+1) * time.Second; results[nil] < each*test.nodes-test.mayBeLate || took > want {
					t.Errorf("want only successes within %s, except for %d, got %v after %s", want, test.mayBeLate, results, took)
				}
				first := time.Duration(initialSize*test.nodes) * time.Second / time.Duration(test.rate)
				if f.longest > max(2*first, timeout*3/2)+time.Duration(test.mayBeLate/test.rate)*time.Second {
					t.Errorf("want a queue of about one timeout, or twice that of the first attempts, got %s", f.longest)
				}
			})
		})
	}
}

// Attempts that begin together reach their server in any order. Those that it serves last are still in its queue, and
// don't time out.
func TestAttemptsArriveInAnyOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, f := &Servers{}, &fakeServer{rate: 1}
		var all sync.WaitGroup
		for i := range initialSize {
			all.Go(func() {
				err := try(t.Context(), s, "server", Attempt{}, func(ctx context.Context) error {
					time.Sleep(time.Duration(initialSize-i) * 2 * time.Millisecond) // reverses the order
					return f.serve(ctx)
				})
				if err != nil {
					t.Errorf("attempt %d: want a success, got %v", i, err)
				}
			})
			time.Sleep(time.Millisecond)
		}
		all.Wait()
	})
}

// Slow answers to later attempts don't put off the timeout of one that hangs.
func TestLaterAnswersExtendNoTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, f := &Servers{}, &fakeServer{latency: timeout * 3 / 4}
		time.AfterFunc(time.Second, func() { _ = try(t.Context(), s, "server", Attempt{}, f.serve) })
		if results, took := tryAll(t, 1, Attempt{}, hang, s); results[errLate] != 1 || took != timeout {
			t.Errorf("want a timeout after %s, got %v after %s", timeout, results, took)
		}
	})
}

// Where the nodes' first attempts are a timeout of work or more, some time out. That, or a stall, wastes a fixed number
// of attempts. The servers complete at least one attempt a second for each node, which is the documented limit.
func TestServerAtTheLimitDoesNotCollapse(t *testing.T) {
	for _, test := range []struct{ rate, nodes int }{{1, 1}, {2, 2}, {3, 3}, {5, 3}, {5, 5}, {10, 3}, {10, 10}, {30, 5}} {
		for _, stall := range []time.Duration{0, 3 * timeout} {
			t.Run(fmt.Sprint(test, stall), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) { retryUntilServed(t, test.rate, test.nodes, stall) })
			})
		}
	}
}

func retryUntilServed(t *testing.T, rate, nodes int, stall time.Duration) {
	const each = 1000
	f, began := &fakeServer{rate: rate, busyTill: time.Now().Add(stall)}, time.Now()
	ctx, cancel := context.WithTimeout(t.Context(), stall+time.Duration(nodes*each/rate)*time.Second*3/2)
	defer cancel()
	var all sync.WaitGroup
	for range nodes {
		s := &Servers{}
		for range each {
			all.Go(func() {
				for h := new(AttemptHistory); try(ctx, s, "server", Attempt{History: h}, f.serve) != nil && ctx.Err() == nil; {
					time.Sleep(time.Second)
				}
			})
		}
		synctest.Wait()
	}
	if all.Wait(); ctx.Err() != nil {
		t.Errorf("want all served with 1.5 times the necessary work, got no end after %s", time.Since(began))
	}
}

// A distant server needs a few round trips once. The next failover takes one, unless the server has failed since.
func TestDistantServerIsRemembered(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, f := &Servers{}, &fakeServer{latency: 300 * time.Millisecond}
		check := func(occasion string, roundTrips time.Duration) {
			t.Helper()
			if results, took := tryAll(t, 2000, Attempt{}, f.serve, s); results[nil] != 2000 || took != roundTrips*f.latency {
				t.Errorf("%s: want only successes after %d round trips, got %v after %s", occasion, roundTrips, results, took)
			}
		}
		check("start", 3)
		check("failover", 1)
		time.Sleep(time.Minute)
		_ = try(t.Context(), s, "server", Attempt{}, func(context.Context) error { return errors.ErrUnsupported })
		check("end of an outage", 3)
	})
}

// A near server is forgotten when it is idle, because a burst may find it slower.
func TestNearServerIsForgotten(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &Servers{}
		tryAll(t, 2000, Attempt{}, (&fakeServer{latency: time.Millisecond}).serve, s)
		if len(s.gates) > 0 {
			t.Errorf("want no window, got %d", len(s.gates))
		}
	})
}

// A server that drops packets delays no other, gets few attempts, and is reported to all waiters after two timeouts.
func TestDeadServer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &Servers{}
		time.AfterFunc(time.Second, func() {
			began := time.Now()
			if err := try(t.Context(), s, "other", Attempt{}, (&fakeServer{}).serve); err != nil || time.Since(began) > 0 {
				t.Errorf("want an immediate success at another server, got %v after %s", err, time.Since(began))
			}
		})
		results, took := tryAll(t, 1000, Attempt{}, hang, s)
		if results[errLate] > 4*initialSize || results[errLate]+results[ErrSkipped] != 1000 || took > 3*timeout+2*probeInterval {
			t.Errorf("want few timeouts, and the rest skipped within %s, got %v after %s", 3*timeout+2*probeInterval, results, took)
		}
	})
}

// Some URLs of a server hang. They time out on time, and the others are neither failed nor held up for long.
func TestServerThatHangsForSome(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, f := &Servers{}, &fakeServer{latency: 10 * time.Millisecond}
		var all sync.WaitGroup
		began := time.Now()
		for i := range 1000 {
			serve, want, within := f.serve, error(nil), 2*time.Second
			if i%4 == 0 {
				serve, want, within = hang, errLate, timeout+2*time.Second
			}
			all.Go(func() {
				if err := try(t.Context(), s, "server", Attempt{}, serve); !errors.Is(err, want) || time.Since(began) > within {
					t.Errorf("attempt %d: want %v within %s, got %v after %s", i, want, within, err, time.Since(began))
				}
			})
			synctest.Wait()
		}
		all.Wait()
	})
}

// keepTrying lets n resources make one attempt after another until ctx ends, with a pause after each failure.
func keepTrying(ctx context.Context, s *Servers, n int, a Attempt, serve func(context.Context) error) {
	for range n {
		go func(a Attempt) {
			for a.History = new(AttemptHistory); ctx.Err() == nil; {
				if try(ctx, s, "server", a, serve) != nil {
					_ = times.Sleep(ctx, time.Second)
				}
			}
		}(a)
		time.Sleep(time.Millisecond)
	}
}

// A server that is slow but parallel gets all attempts at once, whatever becomes of other resources' attempts.
func TestSlowIsNotOverloaded(t *testing.T) {
	for name, other := range map[string]func(context.Context) error{
		"hanging": hang,
		"failing": func(ctx context.Context) error {
			return errors.Join(times.Sleep(ctx, 10*time.Millisecond), errors.ErrUnsupported)
		},
		"quick": (&fakeServer{latency: 500 * time.Millisecond}).serve,
	} {
		synctest.Test(t, func(t *testing.T) {
			const n = 200
			var inFlight atomic.Int64
			s := &Servers{}
			keepTrying(t.Context(), s, n, Attempt{}, func(ctx context.Context) error {
				inFlight.Add(1)
				defer inFlight.Add(-1)
				return times.Sleep(ctx, timeout*2/3)
			})
			keepTrying(t.Context(), s, n, Attempt{}, other)
			time.Sleep(6 * timeout)
			for range 30 {
				if time.Sleep(time.Second); inFlight.Load() < n*9/10 {
					t.Fatalf("beside %s attempts: want %d in flight, got %d", name, n, inFlight.Load())
				}
			}
		})
	}
}

// Long polls all begin at once, also after their server has dropped them.
func TestContinuousAttemptsDoNotWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const n = 1000
		var begun atomic.Int64
		keepTrying(t.Context(), &Servers{}, n, Attempt{Continuous: true}, func(ctx context.Context) error {
			begun.Add(1)
			return errors.Join(times.Sleep(ctx, timeout/2), errors.ErrUnsupported)
		})
		if time.Sleep(timeout/2 + time.Second); begun.Load() != 2*n {
			t.Errorf("want %d attempts, got %d", 2*n, begun.Load())
		}
	})
}

// Resources that keep hanging delay neither the others, nor for long one that has had a single timeout.
func TestRetriesDelayOnlyEachOther(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, f, once := &Servers{}, &fakeServer{latency: 10 * time.Millisecond}, &AttemptHistory{}
		keepTrying(t.Context(), s, 1000, Attempt{}, hang)
		time.Sleep(10 * timeout)
		if results, took := tryAll(t, initialSize, Attempt{}, f.serve, s); results[nil] != initialSize || took != f.latency {
			t.Errorf("want only successes without a wait, got %v after %s", results, took)
		}
		tryAll(t, 1, Attempt{History: once}, hang, s)
		if results, took := tryAll(t, 1, Attempt{History: once}, f.serve, s); results[nil] != 1 || took > 2*probeInterval {
			t.Errorf("want a first retry to succeed within %s, got %v after %s", 2*probeInterval, results, took)
		}
	})
}

// An attempt that waits for a login leaves its place and its slot to others.
func TestDetourHoldsNoPlace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var lent atomic.Int64
		s := &Servers{MaxSize: initialSize}
		keepTrying(t.Context(), s, 2*initialSize, Attempt{}, func(ctx context.Context) error {
			defer BeginDetour(WithLender(ctx, func() func() { lent.Add(1); return func() {} }))()
			return hang(ctx)
		})
		if lent.Load() != 2*initialSize {
			t.Errorf("want %d attempts at their login, got %d", 2*initialSize, lent.Load())
		}
	})
}

// Deferred attempts go last. A wait is reported to the observer, counts toward no timeout, and ends with its context.
func TestWaitingForATurn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &Servers{}
		var held []*Turn
		for range initialSize {
			turn, _ := s.Await(t.Context(), "server", Attempt{})
			held = append(held, turn)
		}
		events := make(chan string, 10)
		canceled, cancel := context.WithCancel(t.Context())
		for _, name := range []string{"deferred", "canceled", "regular"} {
			go func() {
				ctx := WithTimeout(map[bool]context.Context{true: canceled, false: t.Context()}[name == "canceled"], time.Millisecond, errLate)
				defer ctx.Cancel()
				waits := 0
				turn, err := s.Await(WithWaitObserver(ctx, func(bool) { waits++ }), "server", Attempt{Deferred: name == "deferred"})
				events <- fmt.Sprint(name, " ", waits, " ", err)
				turn.Cancel()
			}()
			time.Sleep(reviewInterval / 4)
		}
		cancel()
		synctest.Wait()
		held[0].Cancel()
		for _, want := range []string{"canceled 2 context canceled", "regular 2 <nil>", "deferred 2 <nil>"} {
			if got := <-events; got != want {
				t.Errorf("want %q, got %q", want, got)
			}
		}
	})
}

// A Timeout ends on time, plus its pauses, which also stop the timeouts around it.
func TestTimeoutStandsStillInAPause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began, outer := time.Now(), WithTimeout(t.Context(), 3*time.Second, errLate)
		inner := WithTimeout(outer, time.Hour, nil)
		time.Sleep(time.Second)
		first, second := Pause(inner), Pause(inner)
		time.Sleep(time.Minute)
		first()
		time.Sleep(time.Minute)
		second()
		if <-inner.Done(); !errors.Is(context.Cause(inner), errLate) || time.Since(began) != 2*time.Minute+3*time.Second {
			t.Errorf("want %v after 2m3s, got %v after %s", errLate, context.Cause(inner), time.Since(began))
		}
	})
}

// Only a timeout is repeated, and not for ever.
func TestFixedDeadlineIgnoresAPause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began, outer := time.Now(), WithTimeout(t.Context(), time.Second, errLate)
		defer outer.Cancel()
		ctx, cancel := WithTimeout(outer, time.Minute, errLate).FixDeadline()
		defer cancel()
		if deadline, _ := ctx.Deadline(); deadline.Sub(began) != time.Minute {
			t.Errorf("the deadline is %s, want it in a minute", deadline)
		}
		defer Pause(ctx)() // stops only the outer one
		<-ctx.Done()
		if took := time.Since(began); took != time.Minute || !errors.Is(ctx.Err(), context.DeadlineExceeded) || !errors.Is(context.Cause(ctx), errLate) {
			t.Errorf("ended after %s with %v and the cause %v, want a minute, an exceeded deadline and %v", took, ctx.Err(), context.Cause(ctx), errLate)
		}
	})
}

func TestRepeatIfLate(t *testing.T) {
	for failure, want := range map[error]int{nil: 1, errLate: 1, context.DeadlineExceeded: 1 + maxRepeats} {
		synctest.Test(t, func(t *testing.T) {
			calls := 0
			if err := RepeatIfLate(t.Context(), func() error { calls++; return failure }); !errors.Is(err, failure) || calls != want {
				t.Errorf("want %v after %d calls, got %v after %d", failure, want, err, calls)
			}
		})
	}
}

// Attempts that wait for this node, such as its CPU, say nothing against their server, however long that takes. A
// server that hangs after such a wait is still found out.
func TestPausedAttemptsDoNotBlameTheServer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const n = 10 * initialSize
		wait := func(ctx context.Context) error {
			defer Pause(ctx)()
			return times.Sleep(ctx, 3*timeout)
		}
		if results, _ := tryAll(t, n, Attempt{}, wait, &Servers{}); results[nil] != n {
			t.Errorf("want only successes, got %v", results)
		}
		waitAndHang := func(ctx context.Context) error { return errors.Join(wait(ctx), hang(ctx)) }
		if results, _ := tryAll(t, n, Attempt{}, waitAndHang, &Servers{MaxSize: initialSize}); results[ErrSkipped] == 0 {
			t.Errorf("want skipped attempts at a server that hangs, got %v", results)
		}
	})
}

// Retries get the probes of a silent server in order of arrival, so that none is passed over again and again.
func TestRetriesTakeTurns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const n = minSize + 3
		s, began := &Servers{}, make(chan int, n)
		var all sync.WaitGroup
		for i := range n {
			h := new(AttemptHistory)
			h.setUnanswered(1)
			all.Go(func() {
				_ = try(t.Context(), s, "server", Attempt{History: h}, func(ctx context.Context) error { began <- i; return hang(ctx) })
			})
			synctest.Wait()
		}
		all.Wait()
		for want := range n {
			if got := <-began; got != want {
				t.Errorf("want retry %d, got %d", want, got)
			}
		}
	})
}
