package node

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/cluster/clustertest"
	"github.com/drm-cluster/drm/internal/control"
)

func TestALongStopIsRecorded(t *testing.T) {
	for _, state := range []string{control.StateConnected, control.StateWaiting} {
		synctest.Test(t, func(t *testing.T) {
			memory, key := clustertest.NewMemory(1), cluster.Key{Kind: "websocket", ID: "a"}
			store, epoch := commitStore{client: memory.Client("a")}, memory.Put(cluster.ClaimPath(key), "{}")
			reporter, client := control.NewReporter(store), control.New(control.Config{Store: store})
			q := newQueuedRuns(reporter)
			go func() { _ = reporter.Run(t.Context()) }()
			go func() { _ = q.run(t.Context()) }()
			expect := func(after time.Duration, want string) {
				t.Helper()
				synctest.Sleep(after)
				reports, err := client.Reports(t.Context(), cluster.ResourceInfo{Key: key, SpecRev: 1, Holder: "a", Epoch: epoch, State: control.StateHeld})
				if got := fmt.Sprintf("%s %s %.22s", reports[0].Phase, reports[0].State, reports[0].Reason()); err != nil || got != want {
					t.Errorf("of a run that was %s: want %q, got %q and %v", state, want, got, err)
				}
			}
			const stopping = "running stopping it delivers its buffer"
			report := q.begin(key, epoch, func(cluster.Condition) {})
			report(cluster.Condition{State: state})
			time.Sleep(time.Minute)
			q.observe(cluster.Event{Type: cluster.Flushing, Key: key, Epoch: epoch})
			expect(time.Second, stopping)
			report(cluster.Condition{State: control.StateSinkBlocked})
			report(cluster.Condition{State: control.StateWaiting})
			expect(time.Minute, stopping)
			q.observe(cluster.Event{Type: cluster.Stopped, Key: key, Epoch: epoch})
			expect(2*time.Second, "running held ")
		})
	}
}
