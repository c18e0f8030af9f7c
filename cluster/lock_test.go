package cluster_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/cluster/clustertest"
	"github.com/drm-cluster/drm/internal/base/times"
)

// pollRange returns a LockerConfig.Follow that lists the range repeatedly through client, like a watch that is always
// compacted.
func pollRange(memory *clustertest.Memory, client *clustertest.Client) func(context.Context, string, int64, chan<- cluster.Batch) error {
	return func(ctx context.Context, below string, _ int64, out chan<- cluster.Batch) error {
		for {
			request, cancel := context.WithTimeout(ctx, time.Second)
			_, err := client.Commit(request, []cluster.Op{{Read: []string{below}}})
			cancel()
			if err == nil {
				listing, _ := memory.ListAt(below, 0) // the current revision always exists
				select {
				case out <- listing:
				case <-ctx.Done():
				}
			}
			if err := times.Sleep(ctx, 200*time.Millisecond); err != nil {
				return err
			}
		}
	}
}

// lockRig runs processes that only take locks, on an in-memory store.
type lockRig struct {
	t      *testing.T
	memory *clustertest.Memory
	calls  sync.WaitGroup

	mu     sync.Mutex
	inside map[string]string // the process whose function runs, by lock
	order  []string          // the processes whose functions were called
}

type lockProcess struct {
	*cluster.Locker
	*clustertest.Client
	name     string
	exited   atomic.Pointer[time.Time]
	deadline atomic.Int64 // the last one reported to the supervisor
}

func playLocks(t *testing.T, f func(r *lockRig)) {
	synctest.Test(t, func(t *testing.T) {
		r := &lockRig{t: t, memory: clustertest.NewMemory(1), inside: map[string]string{}}
		t.Cleanup(r.calls.Wait)
		f(r)
	})
}

func (r *lockRig) start(name string, change ...func(*cluster.LockerConfig)) *lockProcess {
	p := &lockProcess{Client: r.memory.Client(name), name: name}
	cfg := cluster.LockerConfig{
		Node: name, Store: p.Client, ReadPosition: p.ReadPosition, Follow: pollRange(r.memory, p.Client), Clock: p.Client.Clock,
		SleepUntil: p.SleepUntil, Exit: func(error) { p.exited.CompareAndSwap(nil, new(time.Now())) },
		NewLeaseReporter: func() func(cluster.LeaseReport) {
			return func(report cluster.LeaseReport) { p.deadline.Store(int64(report.Deadline)) }
		},
	}
	for _, c := range change {
		c(&cfg)
	}
	p.Locker = cluster.NewLocker(cfg)
	r.t.Cleanup(p.Close)
	return p
}

// hold makes p take a lock in the background, hold it until it is lost or ctx ends, and then take stopping to return.
// It returns a second later, with a channel for the error of Lock.
func (r *lockRig) hold(ctx context.Context, p *lockProcess, lock string, stopping time.Duration) <-chan error {
	result := make(chan error, 1)
	r.calls.Go(func() {
		result <- p.Lock(ctx, lock, func(held context.Context, _ int64) error {
			r.enter(p, lock)
			defer r.exit(lock)
			select {
			case <-held.Done():
			case <-ctx.Done():
			}
			time.Sleep(stopping)
			return context.Cause(held)
		})
	})
	time.Sleep(time.Second)
	return result
}

func (r *lockRig) enter(p *lockProcess, lock string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if other := r.inside[lock]; other != "" {
		r.t.Errorf("two holders of %s: %s and %s", lock, other, p.name)
	}
	r.inside[lock], r.order = p.name, append(r.order, p.name)
}

func (r *lockRig) exit(lock string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.inside, lock)
}

// requireHolder waits for after, and then checks which process holds a lock.
func (r *lockRig) requireHolder(after time.Duration, lock, want string) {
	r.t.Helper()
	time.Sleep(after)
	r.mu.Lock()
	defer r.mu.Unlock()
	if got := r.inside[lock]; got != want {
		r.t.Errorf("%s is held by %q, want %q", lock, got, want)
	}
}

// However a holder loses its lock, its function has returned before the next one is called.
func TestLockHasOneHolder(t *testing.T) {
	for name, lose := range map[string]func(*lockRig, *lockProcess){
		"cut off": func(_ *lockRig, a *lockProcess) { a.Cut(true) },
		"closed":  func(_ *lockRig, a *lockProcess) { a.Close() },
		"key deleted": func(r *lockRig, _ *lockProcess) {
			oldest := slices.MinFunc(r.memory.List(cluster.LocksRoot), func(a, b cluster.Record) int { return int(a.Created - b.Created) })
			r.memory.Delete(oldest.Path)
		},
	} {
		t.Run(name, func(t *testing.T) {
			playLocks(t, func(r *lockRig) {
				a, b := r.start("a"), r.start("b")
				r.hold(r.t.Context(), a, "x", stopping)
				r.hold(r.t.Context(), b, "x", 0)
				lose(r, a)
				r.requireHolder(10*time.Second, "x", "b")
				if a.exited.Load() != nil {
					r.t.Error("a had to exit, though its function returned in time")
				}
			})
		})
	}
}

func TestLockIsGrantedInOrder(t *testing.T) {
	playLocks(t, func(r *lockRig) {
		names := []string{"d", "a", "c", "b"}
		for i, name := range names {
			ctx, cancel := context.WithTimeout(r.t.Context(), time.Duration(10+i)*time.Second)
			defer cancel()
			r.hold(ctx, r.start(name), "x", 0)
		}
		r.calls.Wait()
		if !slices.Equal(r.order, names) || len(r.memory.Leases()) > 0 {
			r.t.Errorf("held by %v, want %v; %d leases are left", r.order, names, len(r.memory.Leases()))
		}
	})
}

// replayRange returns a LockerConfig.Follow that shows the range at each revision, but only after lag.
func replayRange(memory *clustertest.Memory, lag time.Duration) func(context.Context, string, int64, chan<- cluster.Batch) error {
	return func(ctx context.Context, below string, after int64, out chan<- cluster.Batch) error {
		for times.Sleep(ctx, lag) == nil {
			for ; after < memory.Rev(); after++ {
				listing, _ := memory.ListAt(below, after+1) // the store is never compacted
				select {
				case out <- listing:
				case <-ctx.Done():
				}
			}
		}
		return ctx.Err()
	}
}

// c follows b, and learns that b has left only when an operator has deleted the key of a too.
func TestLockWaitsForAHolderThatItDidNotFollow(t *testing.T) {
	playLocks(t, func(r *lockRig) {
		ctx, leave := context.WithCancel(r.t.Context())
		r.hold(r.t.Context(), r.start("a"), "x", 900*time.Millisecond)
		holder := r.memory.List(cluster.LocksRoot)[0]
		left := r.hold(ctx, r.start("b"), "x", 0)
		r.hold(r.t.Context(), r.start("c", func(cfg *cluster.LockerConfig) { cfg.Follow = replayRange(r.memory, 300*time.Millisecond) }), "x", 0)
		leave()
		<-left
		r.memory.Delete(holder.Path)
		r.requireHolder(3*time.Second, "x", "c")
	})
}

func TestLockKeepsItsOrderWhenWaitersLeave(t *testing.T) {
	playLocks(t, func(r *lockRig) {
		staying := map[string]time.Duration{"a": 20, "b": 9, "c": 6, "d": 20, "e": 8, "f": 20}
		for _, name := range slices.Sorted(maps.Keys(staying)) {
			ctx, cancel := context.WithTimeout(r.t.Context(), staying[name]*time.Second)
			defer cancel()
			r.hold(ctx, r.start(name), "x", 0)
		}
		r.calls.Wait()
		if want := []string{"a", "d", "f"}; !slices.Equal(r.order, want) {
			r.t.Errorf("held by %v, want %v", r.order, want)
		}
	})
}

func TestLockWaiterWhoseKeyIsDeletedQueuesAgain(t *testing.T) {
	playLocks(t, func(r *lockRig) {
		ctx, release := context.WithCancel(r.t.Context())
		r.hold(ctx, r.start("a"), "x", 0)
		r.hold(r.t.Context(), r.start("b"), "x", 0)
		waiter := slices.MaxFunc(r.memory.List(cluster.LocksRoot), func(a, b cluster.Record) int { return int(a.Created - b.Created) })
		r.hold(r.t.Context(), r.start("c"), "x", 0)
		r.memory.Delete(waiter.Path)
		release()
		r.requireHolder(5*time.Second, "x", "c")
		if n := len(r.memory.List(cluster.LocksRoot)); n != 2 || !slices.Equal(r.order, []string{"a", "c"}) {
			r.t.Errorf("held by %v, and %d keys are queued; want a and c, and b behind c", r.order, n)
		}
	})
}

func TestMissedLockDeadlineEndsTheProcess(t *testing.T) {
	playLocks(t, func(r *lockRig) {
		a := r.start("a")
		r.hold(r.t.Context(), a, "x", time.Minute)
		cut := time.Now()
		a.Cut(true)
		time.Sleep(10 * time.Second)
		if exited := a.exited.Load(); exited == nil || exited.Sub(cut) > 5*time.Second {
			r.t.Errorf("the process has not ended in time: cut off at %v, ended at %v", cut, exited)
		}
	})
}

// The watchdog reads the clock far less than 20 times a second, and still notices a suspend within its interval.
func TestWatchdogRestsUntilASuspend(t *testing.T) {
	playLocks(t, func(r *lockRig) {
		var rests, reads atomic.Int64
		a := r.start("a", func(cfg *cluster.LockerConfig) {
			clock, sleep := cfg.Clock, cfg.SleepUntil
			cfg.TTL = 30 * time.Second
			cfg.Clock = func() cluster.Instant { reads.Add(1); return clock() }
			cfg.SleepUntil = func(ctx context.Context, until cluster.Instant) { rests.Add(1); sleep(ctx, until) }
		})
		r.hold(r.t.Context(), a, "x", time.Minute)
		time.Sleep(time.Minute + 100*time.Millisecond)
		if reads.Load() > 300 || rests.Load() > 20 {
			r.t.Errorf("%d readings of the clock and %d rests in a minute; want at most 300 and 20", reads.Load(), rests.Load())
		}
		a.Cut(true)
		a.Jump(time.Minute)
		time.Sleep(50 * time.Millisecond)
		if a.exited.Load() == nil {
			r.t.Error("the process has not ended in time")
		}
	})
}

// The supervisor kills a process at its deadline, so only a process whose function runs may have one.
func TestLockDeadlineIsTheHoldersAlone(t *testing.T) {
	playLocks(t, func(r *lockRig) {
		a, b := r.start("a"), r.start("b")
		err := a.Lock(r.t.Context(), "x", func(context.Context, int64) error {
			if a.deadline.Load() == 0 {
				r.t.Error("the supervisor has no deadline when the function is called")
			}
			r.hold(r.t.Context(), b, "x", 0)
			if b.deadline.Load() != 0 {
				r.t.Error("the supervisor has a deadline for a waiter")
			}
			return nil
		})
		if err != nil || a.deadline.Load() != 0 {
			r.t.Errorf("the supervisor has a deadline after the release; Lock returned %v", err)
		}
	})
}

// lateCommits delivers each write some time after its caller has timed out.
type lateCommits struct {
	cluster.Store
	arriving *sync.WaitGroup
}

func (s lateCommits) Commit(ctx context.Context, ops []cluster.Op) (cluster.Answer, error) {
	<-ctx.Done()
	s.arriving.Go(func() {
		time.Sleep(time.Second)
		_, _ = s.Store.Commit(context.Background(), ops)
	})
	return cluster.Answer{}, ctx.Err()
}

func TestLockRequestThatArrivesLate(t *testing.T) {
	playLocks(t, func(r *lockRig) {
		a := r.start("a", func(cfg *cluster.LockerConfig) { cfg.Store = lateCommits{cfg.Store, &r.calls} })
		ctx, cancel := context.WithTimeout(r.t.Context(), 300*time.Millisecond)
		defer cancel()
		if err := <-r.hold(ctx, a, "x", 0); !errors.Is(err, context.DeadlineExceeded) {
			r.t.Errorf("Lock returned %v", err)
		}
		time.Sleep(time.Second)
		r.hold(r.t.Context(), r.start("b"), "x", 0)
		r.requireHolder(0, "x", "b")
	})
}

// lostRevokes loses every revocation.
type lostRevokes struct{ cluster.Store }

func (lostRevokes) Revoke(context.Context, cluster.LeaseID) error { return errors.New("no answer") }

func TestLockReleaseThatFailsAffectsNoOtherLock(t *testing.T) {
	playLocks(t, func(r *lockRig) {
		a := r.start("a", func(cfg *cluster.LockerConfig) { cfg.Store = lostRevokes{cfg.Store} })
		r.hold(r.t.Context(), a, "long", 0)
		if err := a.Lock(r.t.Context(), "short", func(context.Context, int64) error { return nil }); err != nil {
			r.t.Error(err)
		}
		r.hold(r.t.Context(), r.start("b"), "short", 0)
		r.requireHolder(9*time.Second, "short", "b")
		r.requireHolder(time.Minute, "long", "a")
	})
}

func TestLockWaiterQueuesAgain(t *testing.T) {
	playLocks(t, func(r *lockRig) {
		a, b := r.start("a"), r.start("b")
		r.hold(r.t.Context(), a, "x", 0)
		r.hold(r.t.Context(), b, "x", 0)
		r.memory.Stall(30 * time.Second)
		r.requireHolder(time.Minute, "x", "b")
	})
}

func TestLockReturnsWithItsContext(t *testing.T) {
	for _, cutAfter := range []time.Duration{0, 150 * time.Millisecond} {
		playLocks(t, func(r *lockRig) {
			a, b := r.start("a"), r.start("b")
			r.hold(r.t.Context(), a, "x", 0)
			b.Adjust(func(n *clustertest.Network) { n.Request = clustertest.Span{Min: time.Millisecond} })
			time.AfterFunc(cutAfter, func() { b.Cut(true) })
			var callers sync.WaitGroup
			for _, timeout := range []time.Duration{3 * time.Second, 200 * time.Millisecond} {
				callers.Go(func() {
					ctx, cancel := context.WithTimeout(r.t.Context(), timeout)
					defer cancel()
					began := time.Now()
					if err := b.Lock(ctx, "x", nil); !errors.Is(err, context.DeadlineExceeded) || time.Since(began) > timeout+100*time.Millisecond {
						r.t.Errorf("Lock took %v of %v, and returned %v", time.Since(began), timeout, err)
					}
				})
				synctest.Wait()
			}
			callers.Wait()
		})
	}
}

// A key without a lease holds the lock until it is deleted.
func TestLockHeldByAKeyPutByHand(t *testing.T) {
	playLocks(t, func(r *lockRig) {
		const path = cluster.LocksRoot + "x/manual"
		r.memory.Put(path, `{"node":"operator"}`)
		r.hold(r.t.Context(), r.start("a"), "x", 0)
		r.requireHolder(time.Minute, "x", "")
		r.memory.Delete(path)
		r.requireHolder(time.Second, "x", "a")
	})
}

func TestLockIsFreeOnlyAfterTheSlack(t *testing.T) {
	playLocks(t, func(r *lockRig) {
		const slack = 3900 * time.Millisecond
		a := r.start("a", func(cfg *cluster.LockerConfig) { cfg.Slack = slack })
		stopped := r.hold(r.t.Context(), a, "x", time.Second-time.Millisecond)
		r.hold(r.t.Context(), r.start("b"), "x", 0)
		a.Cut(true)
		<-stopped // 1.1 s after the function has returned, since the release gets no response
		r.requireHolder(slack-1100*time.Millisecond, "x", "")
		r.requireHolder(time.Minute, "x", "b")
	})
}

// A term has 65,535 lease ids. The lock that was taken under the first outlives the last.
func TestLocksOutliveTheirTermsLeaseIDs(t *testing.T) {
	playLocks(t, func(r *lockRig) {
		a := r.start("a")
		r.hold(r.t.Context(), a, "long", 0)
		a.UseUpLeaseIDs()
		for i := range 3 {
			r.hold(r.t.Context(), a, fmt.Sprint(i), 0)
			r.requireHolder(0, fmt.Sprint(i), "a")
		}
		r.requireHolder(time.Minute, "long", "a")
	})
}

func returnImmediately(context.Context, int64) error { return nil }

func TestLockErrorsNameTheHolder(t *testing.T) {
	playLocks(t, func(r *lockRig) {
		r.hold(r.t.Context(), r.start("holder"), "x", 0)
		r.hold(r.t.Context(), r.start("waiter"), "x", 0)
		c, began := r.start("c"), time.Now()
		err := c.TryLock(r.t.Context(), "x", nil)
		if !errors.Is(err, cluster.ErrLocked) || err.Error() != "locked by holder" || time.Since(began) > 100*time.Millisecond {
			r.t.Errorf("TryLock returned %v after %v", err, time.Since(began))
		}
		ctx, cancel := context.WithTimeout(r.t.Context(), time.Minute)
		defer cancel()
		if err := c.Lock(ctx, "x", nil); !errors.Is(err, context.DeadlineExceeded) || !strings.Contains(err.Error(), "by holder") {
			r.t.Errorf("Lock returned %v", err)
		}
	})
}

// slowRevokes delays each revocation for longer than a call waits for its release.
type slowRevokes struct{ cluster.Store }

func (s slowRevokes) Revoke(ctx context.Context, id cluster.LeaseID) error {
	time.Sleep(1500 * time.Millisecond)
	return s.Store.Revoke(ctx, id)
}

func TestTryLockWaitsOutLeftoverKeys(t *testing.T) {
	playLocks(t, func(r *lockRig) {
		a, slow := r.start("a"), r.start("slow", func(cfg *cluster.LockerConfig) { cfg.Store = slowRevokes{cfg.Store} })
		err := a.TryLock(r.t.Context(), "x", func(ctx context.Context, _ int64) error { return slow.TryLock(ctx, "x", nil) })
		if !errors.Is(err, cluster.ErrLocked) || len(r.memory.List(cluster.LocksRoot)) != 1 {
			r.t.Fatalf("want a loser and its key, got %v", err)
		}
		for _, p := range []*lockProcess{a, slow, slow} {
			if err := p.TryLock(r.t.Context(), "x", returnImmediately); err != nil {
				r.t.Errorf("%s was refused a free lock: %v", p.name, err)
			}
		}
	})
}

func TestTryLockInAnOutage(t *testing.T) {
	playLocks(t, func(r *lockRig) {
		a := r.start("a", func(cfg *cluster.LockerConfig) { cfg.StopBudget = time.Minute })
		began := time.Now()
		err := a.TryLock(r.t.Context(), "x", func(context.Context, int64) error { a.Cut(true); return nil })
		if err != nil || time.Since(began) > 2*time.Second {
			r.t.Errorf("the release took %v: %v", time.Since(began), err)
		}
		for range 5 {
			began = time.Now()
			if err := a.TryLock(r.t.Context(), "y", nil); err == nil || errors.Is(err, cluster.ErrLocked) || time.Since(began) > 5*time.Second {
				r.t.Errorf("TryLock returned %v after %v", err, time.Since(began))
			}
		}
		a.Cut(false)
		time.Sleep(8 * time.Second) // the longest backoff
		if err := a.TryLock(r.t.Context(), "y", returnImmediately); err != nil {
			r.t.Error(err)
		}
	})
}

func TestLockHonoursItsStopBudget(t *testing.T) {
	playLocks(t, func(r *lockRig) {
		a := r.start("a", func(cfg *cluster.LockerConfig) { cfg.StopBudget = 10 * time.Second })
		r.hold(r.t.Context(), a, "x", 9*time.Second)
		r.hold(r.t.Context(), r.start("b"), "x", 0)
		r.requireHolder(time.Second, "x", "a")
		a.Cut(true)
		r.requireHolder(time.Minute, "x", "b")
		if a.exited.Load() != nil {
			r.t.Error("a had to exit, though its function returned in time")
		}
	})
}
