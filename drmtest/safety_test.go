package drmtest_test

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/drm-cluster/drm"
	"github.com/drm-cluster/drm/drmtest"
	"github.com/drm-cluster/drm/internal/state"
)

func handleNothing(n *drm.Node) {
	n.HandleFunc("none", func(context.Context, *drm.Resource) error { return nil })
}

// Close releases a lock only after its function has returned, and Lock then reports that the lock was lost.
func TestCloseWaitsForALocksFunction(t *testing.T) {
	drmtest.Run(t, func(t *testing.T, cl *drmtest.Cluster) {
		a, b := cl.Start("a", handleNothing), cl.Start("b", handleNothing)
		var inside atomic.Bool
		holder, waiter := make(chan error, 1), make(chan error, 1)
		go func() {
			holder <- a.Lock(t.Context(), "x", func(ctx context.Context, _ int64) error {
				inside.Store(true)
				defer inside.Store(false)
				<-ctx.Done()
				time.Sleep(500 * time.Millisecond)
				return context.Cause(ctx)
			})
		}()
		time.Sleep(time.Second)
		go func() { waiter <- a.Lock(t.Context(), "x", nil) }()
		time.AfterFunc(time.Second, func() { _ = a.Close() })
		err := b.Lock(t.Context(), "x", func(context.Context, int64) error {
			if inside.Load() {
				t.Error("two holders")
			}
			return nil
		})
		if held, waited := <-holder, <-waiter; err != nil || !errors.Is(held, drm.ErrFenced) || !errors.Is(waited, drm.ErrClosed) {
			t.Errorf("the holder got %v, the waiter %v and the other process %v", held, waited, err)
		}
	})
}

// No result or behaviour of a handler stops the node, which reports only that resource as troubled.
func TestOddHandlersAreContained(t *testing.T) {
	drmtest.Run(t, func(t *testing.T, cl *drmtest.Cluster) {
		var none *fs.PathError
		handlers := map[string]func(*drm.Resource) error{
			"done":          func(*drm.Resource) error { return drm.Permanent(nil) },
			"exited":        func(*drm.Resource) error { runtime.Goexit(); return nil },
			"Hold:+panic":   func(*drm.Resource) error { return none },
			"Report:+panic": func(r *drm.Resource) error { r.Report("odd", none); time.Sleep(10 * time.Second); return nil },
		}
		a := cl.Start("a", func(n *drm.Node) {
			n.HandleFunc("job", func(_ context.Context, r *drm.Resource) error { return handlers[r.ID](r) })
		})
		for id := range handlers {
			cl.Put("job", id, "{}")
		}
		time.Sleep(8 * time.Second)
		all, err := a.List(t.Context(), "job")
		if err != nil || len(all) != len(handlers) {
			t.Fatalf("listed %+v, %v", all, err)
		}
		for _, s := range all {
			if want := strings.ReplaceAll(s.ID, "+", " "); (s.State == "done") != (want == "done") || !strings.Contains(s.State+s.Reason, want) {
				t.Errorf("%s is %s: %s", s.ID, s.State, s.Reason)
			}
		}
		time.Sleep(time.Minute)
	})
}

type panickingCheck struct{ drm.HandlerFunc }

func (panickingCheck) Check(json.RawMessage) error { panic("a bug") }

func TestPutSurvivesACheckThatPanics(t *testing.T) {
	drmtest.Run(t, func(t *testing.T, cl *drmtest.Cluster) {
		a := cl.Start("a", func(n *drm.Node) { n.Handle("job", panickingCheck{}) })
		if err := a.Put(t.Context(), "job", "x", nil); err == nil || !strings.Contains(err.Error(), "panic: a bug") {
			t.Errorf("Put returned %v", err)
		}
	})
}

// A program that puts its specs at each start doesn't retry resources that have failed permanently.
func TestPutOfTheSameSpecChangesNothing(t *testing.T) {
	drmtest.Run(t, func(t *testing.T, cl *drmtest.Cluster) {
		var runs atomic.Int32
		a := cl.Start("a", func(n *drm.Node) {
			n.HandleFunc("job", func(context.Context, *drm.Resource) error {
				runs.Add(1)
				return drm.Permanent(errors.New("no such account"))
			})
		})
		for range 3 {
			if err := a.Put(t.Context(), "job", "x", map[string]int{"account": 7}); err != nil {
				t.Fatal(err)
			}
			time.Sleep(5 * time.Second)
		}
		if runs.Load() != 1 {
			t.Errorf("it was run %d times", runs.Load())
		}
	})
}

// holdOne returns a node, a resource that it holds until the test ends, and the context of Hold.
func holdOne(t *testing.T, cl *drmtest.Cluster) (*drmtest.Node, *drm.Resource, context.Context) {
	var resource *drm.Resource
	var held context.Context
	a := cl.Start("a", func(n *drm.Node) {
		n.HandleFunc("job", func(ctx context.Context, r *drm.Resource) error {
			if resource == nil {
				resource, held = r, ctx
			}
			<-ctx.Done()
			time.Sleep(900 * time.Millisecond)
			return nil
		})
	})
	cl.Put("job", "x", "{}")
	cl.Await("job", "x")
	if err := resource.Save(held, "n", 1); err != nil {
		t.Fatal(err)
	}
	return a, resource, held
}

func TestSaveOfUnknownOutcome(t *testing.T) {
	drmtest.Run(t, func(t *testing.T, cl *drmtest.Cluster) {
		a, r, ctx := holdOne(t, cl)
		a.Cut()
		if err := r.Save(ctx, "n", 2); !errors.Is(err, drm.ErrUnknownOutcome) || !errors.Is(err, drm.ErrFenced) {
			t.Errorf("a Save without an answer returned %v", err)
		}
		if err := r.Save(ctx, "n", 3); errors.Is(err, drm.ErrUnknownOutcome) || !errors.Is(err, drm.ErrFenced) {
			t.Errorf("a Save that was never sent returned %v", err)
		}
	})
}

func TestCallsReturnWithTheirContext(t *testing.T) {
	drmtest.Run(t, func(t *testing.T, cl *drmtest.Cluster) {
		a, r, held := holdOne(t, cl)
		a.Cut()
		const allowed = 100 * time.Millisecond
		calls := []func(context.Context) error{
			func(ctx context.Context) error { return r.Save(ctx, "n", 2) },
			func(ctx context.Context) error { return r.Save(ctx, "n", 3) },
			func(ctx context.Context) error { return r.Load(ctx, "n", new(int)) },
			func(ctx context.Context) error { return a.Lock(ctx, "x", nil) },
			func(ctx context.Context) error { return a.Put(ctx, "job", "y", nil) },
			func(ctx context.Context) error { return a.Remove(ctx, "job", "y") },
			func(ctx context.Context) error { _, err := a.List(ctx, ""); return err },
		}
		for i, call := range calls {
			timed, stop := context.WithTimeout(held, allowed)
			defer stop()
			began := time.Now()
			if err := call(timed); !errors.Is(err, context.DeadlineExceeded) || time.Since(began) > allowed {
				t.Errorf("call %d took %v, and returned %v", i, time.Since(began), err)
			}
			cancelled, cancel := context.WithCancel(held)
			time.AfterFunc(allowed, cancel)
			began = time.Now()
			if err := call(cancelled); !errors.Is(err, context.Canceled) || time.Since(began) > 2*allowed {
				t.Errorf("call %d took %v after it was cancelled, and returned %v", i, time.Since(began), err)
			}
		}
	})
}

// pauseOnUse pauses a node for half a second when Save looks at the context, just before it writes.
type pauseOnUse struct {
	context.Context
	node *drmtest.Node
}

func (c pauseOnUse) Deadline() (time.Time, bool) {
	go c.node.Pause(500 * time.Millisecond)
	time.Sleep(time.Millisecond)
	return c.Context.Deadline()
}

// A handler whose context has ended can still save, even if that takes a while.
func TestSaveWhileStopping(t *testing.T) {
	drmtest.Run(t, func(t *testing.T, cl *drmtest.Cluster) {
		a, r, ctx := holdOne(t, cl)
		cl.Put("job", "x", `{"n":2}`)
		<-ctx.Done()
		if err := r.Save(pauseOnUse{ctx, a}, "n", 2); err != nil {
			t.Errorf("Save returned %v", err)
		}
	})
}

// A handler that saves as it stops does so after its resource was put again. That value is the removed resource's too.
func TestValueSavedAfterARemovalIsDiscarded(t *testing.T) {
	drmtest.Run(t, func(t *testing.T, c *drmtest.Cluster) {
		var loaded []int
		c.Start("a", func(n *drm.Node) {
			n.HandleFunc("job", func(ctx context.Context, r *drm.Resource) error {
				var value int
				err := r.Load(ctx, "last", &value)
				loaded = append(loaded, value)
				<-ctx.Done()
				time.Sleep(100 * time.Millisecond)
				for i := range 2 * state.MaxChanges { // more than one write can delete
					err = errors.Join(err, r.Save(ctx, fmt.Sprint("a", i), 1))
				}
				return errors.Join(err, r.Save(ctx, "last", 1))
			})
		})
		c.Put("job", "daily", `{}`)
		c.Await("job", "daily")
		c.Remove("job", "daily")
		c.Put("job", "daily", `{}`)
		time.Sleep(time.Minute)
		c.Put("job", "daily", `{"changed":true}`)
		time.Sleep(time.Minute)
		synctest.Wait()
		if !slices.Equal(loaded, []int{0, 0, 1}) {
			t.Errorf("the runs have loaded %v; want nothing after the removal, and the value after the change", loaded)
		}
	})
}

// strictHandler refuses specs that contain "wrong", and loads and saves a counter.
type strictHandler struct{ loaded *[]int }

func (strictHandler) Check(spec json.RawMessage) error {
	if bytes.Contains(spec, []byte("wrong")) {
		return errors.New("it is wrong")
	}
	return nil
}

func (p strictHandler) Hold(ctx context.Context, r *drm.Resource) error {
	var runs int
	err := errors.Join(r.Load(ctx, "runs", &runs), r.Save(ctx, "runs", runs+1))
	*p.loaded = append(*p.loaded, runs)
	<-ctx.Done()
	return err
}

// A run under the last good spec doesn't know that spec's revision, which is no sign of a removal.
func TestSavedValuesSurviveAnInvalidSpec(t *testing.T) {
	drmtest.Run(t, func(t *testing.T, c *drmtest.Cluster) {
		var loaded []int
		handle := func(n *drm.Node) { n.Handle("job", strictHandler{&loaded}) }
		first := c.Start("a", handle)
		for _, spec := range []string{`{}`, `{"wrong":true}`} {
			c.Put("job", "daily", spec)
			time.Sleep(time.Minute)
		}
		c.Start("b", handle)
		time.Sleep(time.Minute)
		first.Drain()
		time.Sleep(time.Minute)
		c.Put("job", "daily", `{"mended":true}`)
		time.Sleep(time.Minute)
		synctest.Wait()
		if !slices.Equal(loaded, []int{0, 1, 2}) {
			t.Errorf("the runs have loaded %v; want 0, 1, 2", loaded)
		}
	})
}
