package cluster_test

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
)

func (r *rig) runsOf(id string) int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.runs[id]
}

// funcRunner counts runs like a rigRunner, and leaves the rest to a function.
type funcRunner struct {
	rigRunner
	run func(context.Context, cluster.Claim) error
}

func (r funcRunner) Run(ctx context.Context, c cluster.Claim) error {
	r.rig.mu.Lock()
	r.rig.runs[c.Key.ID]++
	r.rig.mu.Unlock()
	return r.run(ctx, c)
}

func runWith(run func(context.Context, cluster.Claim) error) func(*rigNode, *cluster.Config) {
	return func(_ *rigNode, cfg *cluster.Config) {
		cfg.Runners["x"] = funcRunner{cfg.Runners["x"].(rigRunner), run}
	}
}

var finishAtOnce = runWith(func(context.Context, cluster.Claim) error { return nil })

// Jobs finish just before their node goes away, and the store is slow enough that no status has been written by then.
func TestDoneJobsDoNotRunAgain(t *testing.T) {
	for name, end := range map[string]func(r *rig, a *rigNode){
		"handed off": func(_ *rig, a *rigNode) { a.leave() },
		"closed":     func(_ *rig, a *rigNode) { a.quit(); a.abort = make(chan struct{}) }, // so that it can be ended again
		"lost soon after": func(_ *rig, a *rigNode) {
			time.Sleep(500 * time.Millisecond)
			a.Cut(true)
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				const jobs = 1200 // more than the requests under way can carry
				r, finish := newRig(t, jobs), make(chan struct{})
				r.memory.Put(cluster.CordonPath("b"), "")
				slow := clustertest.Network{Request: clustertest.Span{Min: 20 * time.Millisecond}}
				a := r.start("a", slow, runWith(func(context.Context, cluster.Claim) error { <-finish; return nil }))
				b := r.start("b", clustertest.Network{}, finishAtOnce)
				time.Sleep(10 * time.Second)
				close(finish)
				synctest.Wait()
				r.memory.Delete(cluster.CordonPath("b"))
				end(r, a)
				time.Sleep(30 * time.Second)
				again := 0
				for i := range jobs {
					again += r.runsOf(rigKey(i).ID) - 1
				}
				if again != 0 {
					t.Errorf("%d of %d jobs that were done ran again", again, jobs)
				}
				r.end(a, b)
			})
		})
	}
}

func TestTheSameSpecLeavesAJobDone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, path := newRig(t, 1), cluster.ResourcePath(rigKey(0))
		a := r.start("a", clustertest.Network{}, finishAtOnce)
		step := func(what string, held bool, runs int, do func()) {
			t.Helper()
			if !held {
				r.end(a)
			}
			do()
			if !held {
				a = r.start("a", clustertest.Network{}, finishAtOnce)
			}
			time.Sleep(5 * time.Second)
			if got := r.runsOf("r0"); got != runs {
				t.Errorf("%s: it was run %d times, want %d", what, got, runs)
			}
		}
		step("at first", true, 1, func() {})
		step("put again", true, 1, func() { r.memory.Put(path, "{ }") })
		step("put again without a holder", false, 1, func() { r.memory.Put(path, "{}") })
		step("changed without a holder", false, 2, func() { r.memory.Put(path, `{"n":2}`) })
		step("removed and put without a holder", false, 3, func() { r.memory.Delete(path); r.memory.Put(path, `{"n":2}`) })
		step("changed", true, 4, func() { r.memory.Put(path, `{"n":3}`) })
		step("removed and put at once", true, 5, func() { r.memory.Delete(path); r.memory.Put(path, `{"n":3}`) })
		step("an invalid spec put", true, 5, func() { r.memory.Put(path, `{"weight":0}`) })
		r.end(a)
	})
}

// A status of 698f37b has no hash of the spec.
func TestAJobThatAnEarlierVersionHasDone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 0)
		rev := r.memory.Put(cluster.ResourcePath(rigKey(0)), "{}")
		r.memory.Put(cluster.StatusPath(rigKey(0)), fmt.Sprintf(`{"node":"old","state":"done","last_error":"","spec_revision":%d}`, rev))
		a := r.start("a", clustertest.Network{}, finishAtOnce)
		time.Sleep(5 * time.Second)
		if runs, s := r.runsOf("r0"), r.status(rigKey(0)); runs != 0 || s.State != "done" || s.SpecHash == "" {
			t.Errorf("it was run %d times; its status is %+v", runs, s)
		}
		r.end(a)
	})
}

func TestAFailingResourceIsRetriedForEver(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 0)
		rev := r.memory.Put(cluster.ResourcePath(rigKey(0)), `{"broken":true}`)
		r.memory.Put(cluster.StatusPath(rigKey(0)), fmt.Sprintf( // as 698f37b has left it
			`{"node":"old","state":"quarantined","last_error":"given up after it failed 50 times in a row: broken","attempts":50,"spec_revision":%d}`, rev))
		a := r.start("a", clustertest.Network{})
		time.Sleep(15 * time.Minute)
		if runs, s := r.runsOf("r0"), r.status(rigKey(0)); runs < 15 || s.Attempts < 60 {
			t.Errorf("it was retried %d times in 15 minutes; its status is %+v", runs, s)
		}
		r.end(a)
	})
}

func TestErrorsWhileStoppingAreReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		full := errors.New("the disk is full")
		stops := []func(ctx context.Context) error{
			func(context.Context) error { return nil },
			func(ctx context.Context) error { return fmt.Errorf("read: %w", ctx.Err()) },
			context.Cause,
			func(context.Context) error { return full },
			func(ctx context.Context) error { return errors.Join(ctx.Err(), full) },
			func(context.Context) error { panic("a bug") },
		}
		const harmless = 3
		var reported sync.Map
		r := newRig(t, len(stops))
		a := r.start("a", clustertest.Network{}, runWith(func(ctx context.Context, c cluster.Claim) error {
			<-ctx.Done()
			return stops[c.Key.ID[1]-'0'](ctx)
		}), func(_ *rigNode, cfg *cluster.Config) {
			cfg.Observe = func(e cluster.Event) {
				if e.Type == cluster.Stopped && e.Err != nil {
					reported.Store(e.Key, e.Err)
				}
			}
		})
		time.Sleep(5 * time.Second)
		r.end(a)
		for i := range stops {
			if err, ok := reported.Load(rigKey(i)); ok != (i >= harmless) {
				t.Errorf("stop %d was reported with %v", i, err)
			}
		}
	})
}
