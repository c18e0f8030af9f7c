package control

import (
	"context"
	"encoding/json"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/drm-cluster/drm/cluster"
)

// The holder leaves the status as it was before the stop, unless the run is stuck.
func TestAStopOfATroubledResource(t *testing.T) {
	for name, c := range map[string]struct {
		status, want string
		isAwaited    bool
	}{
		"slow":  {`"state":"sink_blocked","last_error":"slow"`, "troubled stopping: it delivers its buffer or finishes its work before it stops; slow", true},
		"stuck": {`"state":"stopping","last_error":"stuck"`, "troubled stopping: stuck", false},
	} {
		synctest.Test(t, func(t *testing.T) {
			store := newMemoryStore()
			client := New(Config{Store: store})
			store.memory.Put(cluster.ResourcePath(keyA), `{}`)
			claim := func() int64 { return store.memory.Put(cluster.ClaimPath(keyA), `{"node":"b"}`) }
			store.memory.Put(ReportRoot+keyA.String(), fmt.Sprintf(`{"epoch":%d,"state":%q}`, claim(), StateStopping))
			store.memory.Put(cluster.StatusPath(keyA), `{"node":"b",`+c.status+`}`)
			r, _, err := client.Detail(t.Context(), keyA, nil, 0)
			if got := fmt.Sprintf("%s %s: %s", r.Phase, r.State, r.Reason()); got != c.want || !NewStateFilter(StateStopping).Match(&r) || err != nil {
				t.Errorf("%s: want %q, also for a filter; got %q, recorded as %s, and %v", name, c.want, got, r.RecordedState, err)
			}
			defer time.AfterFunc(2*RestartTimeout, func() { claim() }).Stop()
			if _, err := client.Restart(t.Context(), keyA); (err == nil) != c.isAwaited {
				t.Errorf("%s: want that a restart waits for the stop: %t; got the error %v", name, c.isAwaited, err)
			}
		})
	}
}

type watchedStore struct{ *memoryStore }

func (s watchedStore) Watch(ctx context.Context, see func(*cluster.Snapshot) bool) error {
	return cluster.Watch(ctx, s.client, s.client.Clock, see)
}

// lingeringRunner fails under its first spec, and takes 4 s to stop that run.
type lingeringRunner struct{ reporter *Reporter }

func (lingeringRunner) Check(json.RawMessage) error { return nil }

func (r lingeringRunner) Run(ctx context.Context, c cluster.Claim) error {
	if string(c.Spec) == `{"v":1}` {
		c.Report(cluster.Condition{State: StateSinkBlocked, Err: context.DeadlineExceeded})
		defer time.Sleep(4 * time.Second)
		defer r.reporter.Set(c.Key, c.Epoch, StateStopping)
	}
	<-ctx.Done()
	return nil
}

func TestApplyWaitsForTheRunAfterAStop(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := watchedStore{newMemoryStore()}
		reporter := NewReporter(store)
		loop, err := cluster.New(cluster.Config{
			Self: cluster.Node{ID: "a"}, Store: store.client, Clock: store.client.Clock,
			Runners: map[string]cluster.Runner{keyA.Kind: lingeringRunner{reporter}},
		})
		if err != nil {
			t.Fatal(err)
		}
		var running sync.WaitGroup
		t.Cleanup(running.Wait)
		running.Go(func() { _ = reporter.Run(t.Context()) })
		running.Go(func() { _ = loop.Run(t.Context()) })
		store.memory.Put(cluster.ResourcePath(keyA), `{"v":1}`)
		time.Sleep(time.Minute)
		edit, began := Change{Key: keyA, New: []byte(`{"v":2}`)}, time.Now()
		edit.rev = store.memory.Put(cluster.ResourcePath(keyA), string(edit.New))
		err = New(Config{Store: store}).AwaitApplied(t.Context(), &Plan{Changes: []Change{edit}}, Wait{Timeout: time.Minute, Healthy: true})
		if took, want := time.Since(began), 4*time.Second+acceptDelay; err != nil || took < want {
			t.Errorf("want success after %s or more, got %v after %s", want, err, took)
		}
	})
}
