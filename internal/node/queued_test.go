package node

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/cluster/clustertest"
	"github.com/drm-cluster/drm/internal/control"
)

// commitStore is the in-memory store for a caller that only commits.
type commitStore struct {
	control.Store
	client  *clustertest.Client
	latency time.Duration
}

func (s commitStore) Commit(ctx context.Context, ops []cluster.Op) (cluster.Answer, error) {
	time.Sleep(s.latency)
	return s.client.Commit(ctx, ops)
}

// A long wait for a turn makes a resource pending, with a reason, until it has its turn, fails or stops.
func TestLongWaitIsRecorded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		memory, key := clustertest.NewMemory(1), cluster.Key{Kind: "websocket", ID: "a"}
		store, epoch := commitStore{client: memory.Client("a")}, memory.Put(cluster.ClaimPath(key), "{}")
		reporter, client := control.NewReporter(store), control.New(control.Config{Store: store})
		q := newQueuedRuns(reporter)
		go func() { _ = reporter.Run(t.Context()) }()
		go func() { _ = q.run(t.Context()) }()
		expect := func(after time.Duration, want string) {
			t.Helper()
			time.Sleep(after)
			reports, err := client.Reports(t.Context(), cluster.ResourceInfo{Key: key, SpecRev: 1, Holder: "a", Epoch: epoch, State: control.StateHeld})
			if got := fmt.Sprintf("%s %s %.21s", reports[0].Phase, reports[0].State, reports[0].Reason()); err != nil || got != want {
				t.Errorf("want %q, got %q and %v", want, got, err)
			}
		}
		const waiting, running = "pending waiting it waits for its turn", "running held "
		report := q.begin(key, epoch, func(cluster.Condition) {})
		expect(minQueuedTime-time.Millisecond, running)
		expect(2*time.Second, waiting)
		for _, end := range []func(){
			func() { report(cluster.Condition{State: "connecting"}) },
			func() { report(cluster.Condition{State: "waiting", Err: errors.New("refused")}) },
			func() { q.observe(cluster.Event{Type: cluster.Stopped, Key: key, Epoch: epoch}) },
		} {
			report(cluster.Condition{State: "waiting"})
			expect(time.Minute, waiting)
			end()
			expect(2*time.Second, running)
		}
	})
}

// A slow store gets few records of waits.
func TestFewWaitsAreRecordedInASlowStore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		memory := clustertest.NewMemory(1)
		reporter := control.NewReporter(commitStore{client: memory.Client("a"), latency: 500 * time.Millisecond})
		q := newQueuedRuns(reporter)
		var services sync.WaitGroup
		t.Cleanup(services.Wait)
		services.Go(func() { _ = reporter.Run(t.Context()) })
		services.Go(func() { _ = q.run(t.Context()) })
		for i := range 10 * maxQueuedReports {
			key := cluster.Key{Kind: "websocket", ID: fmt.Sprint(i)}
			q.begin(key, memory.Put(cluster.ClaimPath(key), "{}"), nil)
		}
		time.Sleep(30 * time.Second)
		q.mu.Lock()
		defer q.mu.Unlock()
		recorded := 0
		for _, run := range q.runs {
			if run.since.IsZero() {
				recorded++
			}
		}
		if recorded <= maxQueuedReports || recorded > 2*maxQueuedReports {
			t.Errorf("want a few records after the first %d, got %d in all", maxQueuedReports, recorded)
		}
	})
}
