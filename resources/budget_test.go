package resources

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// fakeCluster is a cluster that only connects.
type fakeCluster struct {
	nodes   atomic.Int64 // that there are, as all see it
	mu      sync.Mutex
	granted []time.Time
	running sync.WaitGroup
}

func (w *fakeCluster) newNode() *Budgets {
	return NewBudgets(func() int { return int(w.nodes.Load()) }, Meter{})
}

// connect has n resources of a node ask for their turn.
func (w *fakeCluster) connect(ctx context.Context, b *Budgets, n int, limit ConnectLimit) {
	for range n {
		w.running.Go(func() {
			if _, err := b.Enter(ctx, "g", limit, func(error) {}); err == nil {
				w.mu.Lock()
				w.granted = append(w.granted, time.Now())
				w.mu.Unlock()
			}
		})
	}
}

// assertWithinLimit fails unless every span of time has at most burst connections and the rate's.
func (w *fakeCluster) assertWithinLimit(t *testing.T, burst, perSecond float64) {
	t.Helper()
	slices.SortFunc(w.granted, time.Time.Compare)
	for i, from := range w.granted {
		for j := i; j < len(w.granted); j++ {
			span := w.granted[j].Sub(from)
			if got, most := float64(j-i+1), burst+perSecond*span.Seconds(); got > most+1e-6 {
				t.Fatalf("%v connections in %s; %v are allowed", got, span, most)
			}
		}
	}
}

// However many nodes there are, and whenever their resources come, no span of time has more connections than the burst,
// or one for each node, and the rate allow, and the rate is used.
func TestConnectLimit(t *testing.T) {
	for _, test := range []struct{ nodes, each, burst int }{
		{1, 100, 5}, {3, 40, 5}, {3, 40, 3}, {10, 10, 5}, {7, 20, 100},
	} {
		t.Run(fmt.Sprint(test), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := &fakeCluster{}
				w.nodes.Store(int64(test.nodes))
				limit := ConnectLimit{Rate: Rate{10, time.Second}, Burst: test.burst}
				began := time.Now()
				for range test.nodes {
					w.connect(t.Context(), w.newNode(), test.each, limit) // as they start, all together
				}
				w.running.Wait()
				w.assertWithinLimit(t, float64(max(test.burst, test.nodes)), 10)
				n := test.nodes * test.each
				if took, ideal := time.Since(began), time.Duration(n)*time.Second/10; took > ideal+2*time.Duration(test.nodes)*time.Second/10 {
					t.Errorf("%d connections took %s; the limit alone asks for %s", n, took, ideal)
				}
			})
		})
	}
}

// All that a node of three held comes to the two others at once, after a time of rest: still within the limit, which
// they now share as two; and they don't connect in step.
func TestConnectLimitOfATakeover(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := &fakeCluster{}
		w.nodes.Store(3)
		a, b := w.newNode(), w.newNode()
		time.Sleep(time.Hour)
		limit := ConnectLimit{Rate: Rate{600, time.Minute}, Burst: 6}
		began := time.Now()
		w.connect(t.Context(), a, 500, limit)
		w.connect(t.Context(), b, 500, limit)
		synctest.Wait()
		w.nodes.Store(2)
		w.running.Wait()
		w.assertWithinLimit(t, 6, 10)
		if took := time.Since(began); took > 102*time.Second {
			t.Errorf("it took %s; the limit asks for 99.4 s", took)
		}
		together := 0
		for i, at := range w.granted[6:] {
			if at.Equal(w.granted[5+i]) {
				together++
			}
		}
		if together > 100 {
			t.Errorf("%d of 1000 connections were made at the same instant as another", together)
		}
	})
}

// A process that follows another on a node does not give out again what that has given out.
func TestConnectLimitOfARestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := &fakeCluster{}
		limit := ConnectLimit{Rate: Rate{10, time.Second}, Burst: 5}
		before := w.newNode()
		time.Sleep(time.Hour)
		w.connect(t.Context(), before, 5, limit)
		w.running.Wait()
		w.connect(t.Context(), w.newNode(), 50, limit)
		w.running.Wait()
		w.assertWithinLimit(t, 5, 10)
	})
}

// Nobody is asked to wait without a limit, or within the burst of a node that has been there for a while; who waits is
// told so; and who gives up leaves no hole.
func TestTurns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var throttled time.Duration
		b := NewBudgets(func() int { return 0 }, Meter{Throttled: func(d time.Duration) { throttled += d }})
		time.Sleep(time.Hour)
		limit := ConnectLimit{Rate: Rate{1, time.Minute}, Burst: 2}
		unexpected := func(error) { t.Error("had to wait") }
		for range 100 {
			if _, err := b.Enter(t.Context(), "free", DefaultConnectLimit(), unexpected); err != nil {
				t.Fatal(err)
			}
		}
		for range 2 {
			if _, err := b.Enter(t.Context(), "g", limit, unexpected); err != nil {
				t.Fatal(err)
			}
		}
		bored := errors.New("bored")
		ctx, cancel := context.WithTimeoutCause(t.Context(), time.Second, bored)
		defer cancel()
		var told []error
		tell := func(why error) { told = append(told, why) }
		if _, err := b.Enter(ctx, "g", limit, tell); !errors.Is(err, bored) {
			t.Errorf("gave up with %v", err)
		}
		began := time.Now()
		if _, err := b.Enter(t.Context(), "g", limit, tell); err != nil || !slices.Equal(told, []error{nil, nil, errLongWait}) {
			t.Errorf("error %v; told %v; want each to be told that it waits, and the second why", err, told)
		}
		if took := time.Since(began); took != 59*time.Second {
			t.Errorf("waited %s, want 59s", took)
		}
		if throttled != time.Minute {
			t.Errorf("%s counted as waited, want 1m", throttled)
		}
	})
}

// No more connections are open than allowed, divided among the nodes, but one of each; one that ends makes room for the
// next.
func TestMaxConnections(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := &fakeCluster{}
		w.nodes.Store(3)
		b := w.newNode()
		limit := ConnectLimit{MaxConnections: 10}
		var leaves []func()
		for range 3 {
			leave, err := b.Enter(t.Context(), "g", limit, func(error) { t.Error("had to wait") })
			if err != nil {
				t.Fatal(err)
			}
			leaves = append(leaves, leave)
		}
		w.connect(t.Context(), b, 2, limit)
		synctest.Wait()
		if len(w.granted) != 0 {
			t.Fatalf("%d more got in", len(w.granted))
		}
		leaves[0]()
		leaves[0]() // counts once
		synctest.Wait()
		if len(w.granted) != 1 {
			t.Fatalf("%d got in after one had left", len(w.granted))
		}
		w.nodes.Store(20) // a part of half a connection is one
		for _, leave := range leaves {
			leave()
		}
		w.nodes.Store(2)
		w.running.Wait()
	})
}

// Groups that nobody asks for any more are forgotten.
func TestGroupsAreForgotten(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := NewBudgets(func() int { return 1 }, Meter{})
		for i := range 1000 {
			if _, err := b.Enter(t.Context(), fmt.Sprint(i), ConnectLimit{Rate: Rate{1, time.Second}, Burst: 1}, func(error) {}); err != nil {
				t.Fatal(err)
			}
			time.Sleep(2 * time.Second)
		}
		if len(b.groups) > 64 {
			t.Errorf("%d groups are remembered", len(b.groups))
		}
	})
}
