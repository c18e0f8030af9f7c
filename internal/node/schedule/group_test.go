package schedule

import (
	"context"
	"fmt"
	"io/fs"
	"log/slog"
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
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/control/cron"
	"github.com/drm-cluster/drm/lease"
)

// slowStore is a store in memory that serves one request at a time. Like etcd, it also spends that time on a request
// whose caller has given up.
type slowStore struct {
	control.Backend
	memory *clustertest.Memory
	cost   time.Duration

	mu       sync.Mutex
	freeAt   time.Time
	requests int
	denies   func(prefix string) bool        // may be nil
	watches  map[string]chan<- cluster.Batch // by prefix
}

func newSlowStore(cost time.Duration) *slowStore {
	return &slowStore{memory: clustertest.NewMemory(1), cost: cost, watches: map[string]chan<- cluster.Batch{}}
}

// awaitTurn returns when the store has served a request that arrives now.
func (s *slowStore) awaitTurn(ctx context.Context) error {
	s.mu.Lock()
	s.requests++
	s.freeAt = times.Later(s.freeAt, time.Now()).Add(s.cost)
	wait := time.Until(s.freeAt)
	s.mu.Unlock()
	return times.Sleep(ctx, wait)
}

func (s *slowStore) countRequests() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.requests
}

func (s *slowStore) List(ctx context.Context, keys lease.Range, each func(cluster.Batch) error) error {
	if err := s.awaitTurn(ctx); err != nil {
		return err
	}
	return each(cluster.Batch{Records: s.memory.List(keys.Below)})
}

func (s *slowStore) Commit(ctx context.Context, ops []cluster.Op) (cluster.Answer, error) {
	if err := s.awaitTurn(ctx); err != nil {
		return cluster.Answer{}, err
	}
	return s.memory.Client("a").Commit(ctx, ops)
}

func (s *slowStore) Grant(ctx context.Context, id cluster.LeaseID, ttl time.Duration) (time.Duration, error) {
	return s.memory.Client("a").Grant(ctx, id, ttl)
}

// FollowRange delivers only what announce sends.
func (s *slowStore) FollowRange(ctx context.Context, keys lease.Range, out chan<- cluster.Batch) error {
	if s.denies != nil && s.denies(keys.Below) {
		return fs.ErrPermission
	}
	s.mu.Lock()
	s.watches[keys.Below] = out
	s.mu.Unlock()
	<-ctx.Done()
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.watches, keys.Below)
	return ctx.Err()
}

// listWatches returns the watched prefixes, once all goroutines wait.
func (s *slowStore) listWatches() (prefixes []string) {
	synctest.Wait()
	s.mu.Lock()
	defer s.mu.Unlock()
	for prefix := range s.watches {
		prefixes = append(prefixes, prefix)
	}
	slices.Sort(prefixes)
	return prefixes
}

// announce sends a change of path to the watches that cover it.
func (s *slowStore) announce(path string, rev int64) {
	for _, prefix := range s.listWatches() {
		if strings.HasPrefix(path, prefix) {
			s.watches[prefix] <- cluster.Batch{Records: []cluster.Record{{Path: path, Rev: rev}}}
		}
	}
	synctest.Wait()
}

// runJobs runs n jobs on store until the test ends. A job whose lock exists already waits for ever. It returns the
// number of runs, and of logged problems.
func runJobs(t *testing.T, store *slowStore, n int, expression string) (runs, problems *atomic.Int64) {
	parsed, err := cron.Parse(expression)
	if err != nil {
		t.Fatal(err)
	}
	client, group := control.New(control.Config{Store: control.NewStore(store, store.memory.Now)}), NewGroup(store, 100*time.Hour)
	runs, problems = new(atomic.Int64), new(atomic.Int64)
	lock := func(ctx context.Context, name string, f func(context.Context, int64) error) error {
		key, queued := cluster.LocksRoot+name+"/key", len(store.memory.List(cluster.LocksRoot+name+"/")) > 0
		request, cancel := context.WithTimeout(ctx, 2*time.Second)
		defer cancel()
		answer, err := store.Commit(request, []cluster.Op{{Path: key, Value: []byte("{}")}})
		if err != nil {
			return err
		}
		defer store.memory.Delete(key)
		if queued {
			<-ctx.Done()
			return ctx.Err()
		}
		ctx, unmark := client.MarkLocked(ctx, name, &control.HeldLock{Held: ctx})
		defer unmark()
		return f(ctx, answer.Rev)
	}
	var jobs sync.WaitGroup
	t.Cleanup(jobs.Wait)
	for i := range n {
		job := &Job{
			Name: fmt.Sprint("job-", i), Expression: parsed, Control: client, Group: group, Now: time.Now, Lock: lock,
			Log:  slog.New(slog.NewTextHandler(countingWriter{problems}, &slog.HandlerOptions{Level: slog.LevelWarn})),
			Func: func(context.Context, time.Time) (*int, error) { runs.Add(1); return nil, nil },
		}
		jobs.Go(func() { _ = job.Run(t.Context()) }) // the count of runs shows an error
	}
	return runs, problems
}

type countingWriter struct{ lines *atomic.Int64 }

func (w countingWriter) Write(b []byte) (int, error) {
	w.lines.Add(1)
	return len(b), nil
}

// The store serves 100 requests a second, so those of 600 jobs that were sent together would exceed their timeouts.
func TestJobsThatAreDueTogetherFinishAtTheStoresRate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		runs, problems := runJobs(t, newSlowStore(10*time.Millisecond), 600, "2 0 * * *")
		time.Sleep(4 * time.Minute)
		if runs.Load() != 600 || problems.Load() > 0 {
			t.Errorf("%d jobs have run, with %d logged problems; want 600 and none", runs.Load(), problems.Load())
		}
	})
}

func TestJobsBehindAHolderDoNotBlockOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := newSlowStore(time.Millisecond)
		for i := range 2 * maxConcurrent {
			store.memory.Put(fmt.Sprint(cluster.LocksRoot, "job-", i, "/holder"), "{}")
		}
		runs, _ := runJobs(t, store, 4*maxConcurrent, "1 0 * * *")
		time.Sleep(90 * time.Second)
		if runs.Load() != 2*maxConcurrent {
			t.Errorf("%d jobs have run; want the %d whose locks are free", runs.Load(), 2*maxConcurrent)
		}
	})
}

func TestWaitingJobsShareAWatchAndRarelyRead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := newSlowStore(time.Microsecond)
		runJobs(t, store, 1000, "0 0 29 2 *")
		time.Sleep(90 * time.Second)
		before := store.countRequests()
		time.Sleep(100 * time.Second)
		if n := store.countRequests() - before; n > 2000 {
			t.Errorf("1,000 waiting jobs have made %d requests in 100 s; want ten rechecks of two requests a second", n)
		}
		if got := store.listWatches(); !slices.Equal(got, []string{"schedules/job-"}) {
			t.Errorf("the watches are %q; want one, of the prefix that the records share", got)
		}
	})
}

func TestADeniedWatchIsReplacedByOneForEachRecord(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := newSlowStore(0)
		store.denies = func(prefix string) bool { return prefix == "schedules/" }
		w, rev := newRecordWatch(store), int64(0)
		changes, stops := map[string]<-chan int64{}, map[string]func(){}
		expect := func(want ...string) {
			t.Helper()
			if got := store.listWatches(); !slices.Equal(got, want) {
				t.Errorf("the watches are %q, want %q", got, want)
			}
			for name, changed := range changes {
				rev++
				if store.announce(control.SchedulePath(name), rev); len(changed) == 0 || <-changed != rev {
					t.Errorf("with the watches %q, %s has not received revision %d", want, name, rev)
				}
			}
		}
		add := func(name string) { changes[name], stops[name] = w.subscribe(name) }
		remove := func(name string) { stops[name](); delete(changes, name) }
		add("bill-a")
		expect("schedules/bill-a")
		add("bill-b")
		expect("schedules/bill-")
		add("mail")
		expect("schedules/bill-a", "schedules/bill-b", "schedules/mail")
		remove("bill-a")
		expect("schedules/bill-b", "schedules/mail")
		remove("bill-b")
		remove("mail")
		expect()
	})
}

// lateStore applies the first write of a key a while after that has failed.
type lateStore struct {
	*slowStore
	failed bool
}

func (s *lateStore) Commit(ctx context.Context, ops []cluster.Op) (cluster.Answer, error) {
	if !s.failed {
		s.failed = true
		time.AfterFunc(10*time.Second, func() { _, _ = s.slowStore.Commit(context.Background(), ops) })
		return cluster.Answer{}, context.DeadlineExceeded
	}
	return s.slowStore.Commit(ctx, ops)
}

func (s *lateStore) Renew(ctx context.Context, ids []cluster.LeaseID, urgency cluster.Urgency, ack func(cluster.Ack)) error {
	return s.memory.Client("a").Renew(ctx, ids, urgency, ack)
}

func TestAnAnnouncementThatArrivesAfterItsDeletionExpires(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := &lateStore{slowStore: newSlowStore(0)}
		p, log := newPresence(store, 20*time.Second), slog.New(slog.DiscardHandler)
		ended, end := context.WithCancel(t.Context())
		end()
		p.announce(t.Context(), "left", control.Process{}, log).maintain(ended)
		stays, stop := context.WithTimeout(t.Context(), time.Minute)
		defer stop()
		go p.announce(stays, "stays", control.Process{}, log).maintain(stays)
		time.Sleep(50 * time.Second)
		if keys := store.memory.List("schedules-processes/"); len(keys) != 1 || !strings.Contains(keys[0].Path, "stays") {
			t.Errorf("the announcements are %+v; want only that of the job that stays", keys)
		}
		time.Sleep(time.Minute)
	})
}
