package drmtest_test

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/drm-cluster/drm"
	"github.com/drm-cluster/drm/drmtest"
)

// A handler whose node is killed doesn't return before the test ends, no matter which call it is in.
func TestKillRunsNoCleanup(t *testing.T) {
	type env struct {
		own, derived context.Context
		node         *drm.Node
		resource     *drm.Resource
	}
	// Each step is repeated once a second until it fails.
	steps := map[string]func(env) error{
		"wait":         func(e env) error { <-e.own.Done(); return drm.ErrClosed },
		"wait derived": func(e env) error { <-e.derived.Done(); return drm.ErrClosed },
		"Done":         func(e env) error { e.own.Done(); return e.derived.Err() },
		"Err":          func(e env) error { return e.own.Err() },
		"Resource.Err": func(e env) error { return e.resource.Err() },
		"Report":       func(e env) error { e.resource.Report("busy", nil); return e.derived.Err() },
		"Save":         func(e env) error { return e.resource.Save(context.Background(), "n", 1) },
		"Load":         func(e env) error { return e.resource.Load(context.Background(), "n", new(int)) },
		"Put":          func(e env) error { return e.node.Put(e.derived, "other", "x", nil) },
		"List":         func(e env) error { _, err := e.node.List(e.derived, ""); return err },
		"Lock":         func(e env) error { return e.node.Lock(e.own, "x", holdLockUntilDone) },
		"Lock derived": func(e env) error { return e.node.Lock(e.derived, "x", holdLockUntilDone) },
	}
	for name, step := range steps {
		for state, prepare := range map[string]func(*drmtest.Node){
			"healthy": func(*drmtest.Node) {},
			"cut":     (*drmtest.Node).Cut,
			"paused":  func(n *drmtest.Node) { go n.Pause(5 * time.Second) },
		} {
			t.Run(name+"/"+state, func(t *testing.T) {
				drmtest.Run(t, func(t *testing.T, c *drmtest.Cluster) {
					var actions atomic.Int32
					a := c.Start("a", func(n *drm.Node) {
						n.HandleFunc("job", func(ctx context.Context, r *drm.Resource) error {
							derived, cancel := context.WithCancel(ctx)
							defer cancel()
							defer time.Sleep(time.Minute) // a slow clean-up
							defer actions.Add(1)
							for ; step(env{ctx, derived, n, r}) == nil; time.Sleep(time.Second) {
								actions.Add(1)
							}
							return nil
						})
					})
					c.Put("job", "x", `{}`)
					c.Await("job", "x")
					prepare(a)
					time.Sleep(1500 * time.Millisecond)
					before, killedAt := actions.Load(), time.Now()
					a.Kill()
					if took := time.Since(killedAt); took > 0 || c.Holder("job", "x") != a {
						t.Errorf("Kill took %v, or released the resource", took)
					}
					c.Start("b", func(n *drm.Node) { n.HandleFunc("job", hold) })
					c.Await("job", "x")
					time.Sleep(10 * time.Second)
					if actions.Load() != before {
						t.Error("the handler ran after Kill")
					}
				})
			})
		}
	}
}

func holdLockUntilDone(ctx context.Context, _ int64) error {
	<-ctx.Done()
	return ctx.Err()
}

func TestInspectingAKilledNodeDoesNotBlock(t *testing.T) {
	drmtest.Run(t, func(t *testing.T, c *drmtest.Cluster) {
		a, r, ctx := holdOne(t, c)
		a.Kill()
		if err := r.Save(ctx, "n", 2); !errors.Is(err, drm.ErrFenced) || ctx.Err() != nil {
			t.Errorf("Save returned %v, and the context %v", err, ctx.Err())
		}
		if err := a.Put(t.Context(), "job", "y", nil); !errors.Is(err, drm.ErrClosed) {
			t.Errorf("Put returned %v", err)
		}
	})
}

func TestFaultsOfANodeThatOnlyLocks(t *testing.T) {
	for name, fault := range map[string]func(*drmtest.Node){
		"Kill":  (*drmtest.Node).Kill,
		"Drain": (*drmtest.Node).Drain,
		"Cut":   (*drmtest.Node).Cut,
		"Pause": func(n *drmtest.Node) { n.Pause(20 * time.Second) },
	} {
		t.Run(name, func(t *testing.T) {
			drmtest.Run(t, func(t *testing.T, c *drmtest.Cluster) {
				a, b := c.Start("a", nil), c.Start("b", nil)
				ctx, cancel := context.WithCancel(t.Context())
				var cleaned atomic.Bool
				result := make(chan error, 1)
				go func() {
					result <- a.Lock(ctx, "x", func(ctx context.Context, epoch int64) error {
						defer cleaned.Store(true)
						return holdLockUntilDone(ctx, epoch)
					})
					for name == "Kill" && ctx.Err() == nil { // an election loop must not stop the clock
						_ = a.Lock(ctx, "x", holdLockUntilDone)
					}
				}()
				time.Sleep(time.Second)
				began := time.Now()
				fault(a)
				err := b.Lock(ctx, "x", func(context.Context, int64) error { return nil })
				if took := time.Since(began); err != nil || (took < 4*time.Second) != (name == "Drain") {
					t.Errorf("the next Lock returned %v after %v", err, took)
				}
				if err := <-result; !errors.Is(err, drm.ErrFenced) {
					t.Errorf("the first Lock returned %v", err)
				}
				cancel()
				time.Sleep(time.Second)
				if cleaned.Load() == (name == "Kill") {
					t.Errorf("the clean-up ran: %v", cleaned.Load())
				}
			})
		})
	}
}

func TestKillRunsNoCleanupOfCron(t *testing.T) {
	drmtest.Run(t, func(t *testing.T, c *drmtest.Cluster) {
		var started, cleaned atomic.Int32
		results := make(chan error, 2)
		runCron := func(n *drm.Node) {
			go func() {
				results <- n.Cron(t.Context(), "report", "@every 10s", func(ctx context.Context, _ time.Time) error {
					started.Add(1)
					defer cleaned.Add(1)
					return holdLockUntilDone(ctx, 0)
				})
			}()
		}
		a := c.Start("a", runCron)
		time.Sleep(15 * time.Second)
		c.Start("b", runCron)
		a.Kill()
		time.Sleep(30 * time.Second)
		if err := <-results; !errors.Is(err, drm.ErrClosed) || started.Load() != 2 || cleaned.Load() != 0 {
			t.Errorf("Cron returned %v; %d runs started, and %d cleaned up", err, started.Load(), cleaned.Load())
		}
	})
}

// A call that is still blocked when the bubble ends makes it panic.
func TestPendingCallsEndWithTheTest(t *testing.T) {
	drmtest.Run(t, func(t *testing.T, c *drmtest.Cluster) {
		killed, cut := c.Start("killed", nil), c.Start("cut", nil)
		killed.Kill()
		cut.Cut()
		results := make(chan error, 2)
		go func() { results <- killed.Lock(t.Context(), "x", func(context.Context, int64) error { return nil }) }()
		go func() { results <- cut.Put(context.Background(), "job", "x", nil) }()
		time.Sleep(time.Millisecond)
		if len(results) > 0 {
			t.Errorf("a call is not pending: %v", <-results)
		}
	})
}
