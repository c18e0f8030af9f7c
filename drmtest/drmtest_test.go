package drmtest_test

import (
	"context"
	"errors"
	"flag"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/drm-cluster/drm"
	"github.com/drm-cluster/drm/drmtest"
)

// runQuietly runs a test without output, which would fail an example, and reports whether the test passed.
func runQuietly(test func(*testing.T)) bool {
	verbose := flag.Lookup("test.v").Value
	before := verbose.String()
	defer func() { _ = verbose.Set(before) }()
	_ = verbose.Set("false")
	all := func(string, string) (bool, error) { return true, nil }
	return testing.RunTests(all, []testing.InternalTest{{Name: "TestExample", F: test}})
}

// counter increments a saved value once a second, and records which node did so.
type counter struct {
	mu    sync.Mutex
	steps []string
	last  []int
}

func (c *counter) hold(node string) func(context.Context, *drm.Resource) error {
	return func(ctx context.Context, r *drm.Resource) error {
		n := 0
		if err := r.Load(ctx, "n", &n); err != nil {
			return err
		}
		for {
			select {
			case <-ctx.Done():
				return nil
			case <-time.After(time.Second):
			}
			n++
			if err := r.Save(ctx, "n", n); err != nil {
				return err
			}
			c.mu.Lock()
			c.steps, c.last = append(c.steps, node), append(c.last, n)
			c.mu.Unlock()
		}
	}
}

func (c *counter) start(cl *drmtest.Cluster, id string) *drmtest.Node {
	return cl.Start(id, func(n *drm.Node) { n.HandleFunc("count", c.hold(id)) })
}

// After each kind of fault, the resource has exactly one holder, which resumes from the saved value.
func TestOneHolderAfterEachFault(t *testing.T) {
	for name, harm := range map[string]func(*drmtest.Node){
		"killed":  (*drmtest.Node).Kill,
		"drained": (*drmtest.Node).Drain,
		"cut off": (*drmtest.Node).Cut,
		"paused":  func(n *drmtest.Node) { n.Pause(12 * time.Second) },
	} {
		t.Run(name, func(t *testing.T) {
			drmtest.Run(t, func(t *testing.T, cl *drmtest.Cluster) {
				c := &counter{}
				c.start(cl, "a")
				c.start(cl, "b")
				cl.Put("count", "x", `{}`)
				first := cl.Await("count", "x")
				time.Sleep(5500 * time.Millisecond) // between two steps: a Save that is paused after its write returns late
				harm(first)
				second := cl.Await("count", "x")
				time.Sleep(5 * time.Second)
				if first == nil || second == nil || first == second {
					t.Fatalf("held by %v, then by %v", first, second)
				}
				c.mu.Lock()
				defer c.mu.Unlock()
				if !slices.IsSorted(c.last) || len(slices.Compact(slices.Clone(c.last))) != len(c.last) || len(c.last) < 8 {
					t.Errorf("counted %v", c.last)
				}
				if took := slices.Index(c.steps, second.ID()); took < 0 || slices.Contains(c.steps[took:], first.ID()) {
					t.Errorf("steps were taken by %v", c.steps)
				}
			})
		})
	}
}

// A process that was paused past its lease is fenced in every call from the moment it resumes.
func TestAPausedHolderIsFenced(t *testing.T) {
	drmtest.Run(t, func(t *testing.T, cl *drmtest.Cluster) {
		refused := make(chan []error, 1)
		paused := make(chan struct{})
		hold := func(ctx context.Context, r *drm.Resource) error {
			if r.Epoch > 0 && len(refused) == 0 {
				select {
				case <-paused:
					derived, cancel := context.WithTimeout(ctx, time.Hour)
					defer cancel()
					refused <- []error{r.Err(), r.Save(derived, "x", 1)}
				case <-ctx.Done():
				}
			}
			<-ctx.Done()
			return nil
		}
		a := cl.Start("a", func(n *drm.Node) { n.HandleFunc("job", hold) })
		cl.Put("job", "x", `{}`)
		cl.Await("job", "x")
		time.AfterFunc(6*time.Second, func() { close(paused) })
		a.Pause(12 * time.Second)
		for i, err := range <-refused {
			if !errors.Is(err, drm.ErrFenced) {
				t.Errorf("%d: %v, want ErrFenced", i, err)
			}
		}
	})
}

// Callers in one process and in several exclude each other, get the lock in FIFO order, and a panic releases it.
func TestLock(t *testing.T) {
	drmtest.Run(t, func(t *testing.T, cl *drmtest.Cluster) {
		nodes := []*drmtest.Node{cl.Start("a", nil), cl.Start("b", func(*drm.Node) {})}
		inside, last := 0, int64(0)
		var callers sync.WaitGroup
		for i := range 6 {
			callers.Go(func() {
				defer func() { _ = recover() }()
				err := nodes[i%2].Lock(t.Context(), "only", func(_ context.Context, epoch int64) error {
					if inside++; inside != 1 || epoch <= last {
						t.Errorf("%d inside, under epoch %d after %d", inside, epoch, last)
					}
					time.Sleep(time.Second)
					inside, last = inside-1, epoch
					if i == 3 {
						panic("let go")
					}
					return nil
				})
				if err != nil {
					t.Errorf("lock: %v", err)
				}
			})
		}
		callers.Wait()
		if err := nodes[0].Lock(t.Context(), "only", func(ctx context.Context, _ int64) error {
			nodes[0].Cut()
			<-ctx.Done()
			return nil
		}); !errors.Is(err, drm.ErrFenced) {
			t.Errorf("cut off: %v, want ErrFenced", err)
		}
	})
}
