package pacing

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

	"github.com/drm-cluster/drm/internal/specs"
	"github.com/drm-cluster/drm/internal/testing/metertest"
	"github.com/drm-cluster/drm/metrics"
)

// fakeCluster records when the connections of several nodes are granted.
type fakeCluster struct {
	nodes   atomic.Int64 // the number of nodes in every node's view
	mu      sync.Mutex
	granted []time.Time
	running sync.WaitGroup
}

func (w *fakeCluster) newNode() *ConnectLimiter {
	return NewConnectLimiter(func() int { return int(w.nodes.Load()) }, metrics.Meter{})
}

// connect makes n resources of a node request a connection concurrently.
func (w *fakeCluster) connect(ctx context.Context, b *ConnectLimiter, n int, limit ConnectLimit) {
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

// assertWithinLimit fails the test if any interval has more connections than burst and perSecond allow.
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

// For any number of nodes, no interval has more connections than the rate plus the burst (or one per node) allow, and
// the rate is fully used.
func TestConnectLimit(t *testing.T) {
	for _, test := range []struct{ nodes, each, burst int }{
		{1, 100, 5}, {3, 40, 5}, {3, 40, 3}, {10, 10, 5}, {7, 20, 100},
	} {
		t.Run(fmt.Sprint(test), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := &fakeCluster{}
				w.nodes.Store(int64(test.nodes))
				limit := ConnectLimit{Rate: specs.Rate{N: 10, Per: time.Second}, Burst: test.burst}
				began := time.Now()
				for range test.nodes {
					w.connect(t.Context(), w.newNode(), test.each, limit) // all at startup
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

// When one of three idle nodes fails, the other two take over its resources within the limit, which they now split in
// two, and do not connect in lockstep.
func TestConnectLimitOfATakeover(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := &fakeCluster{}
		w.nodes.Store(3)
		a, b := w.newNode(), w.newNode()
		time.Sleep(time.Hour)
		limit := ConnectLimit{Rate: specs.Rate{N: 600, Per: time.Minute}, Burst: 6}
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

// A restarted process does not grant the burst that its predecessor has used.
func TestConnectLimitOfARestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := &fakeCluster{}
		limit := ConnectLimit{Rate: specs.Rate{N: 10, Per: time.Second}, Burst: 5}
		before := w.newNode()
		time.Sleep(time.Hour)
		w.connect(t.Context(), before, 5, limit)
		w.running.Wait()
		w.connect(t.Context(), w.newNode(), 50, limit)
		w.running.Wait()
		w.assertWithinLimit(t, 5, 10)
	})
}

// A caller does not wait without a limit or within the burst. A waiting caller is notified, and a canceled caller does
// not use up a token.
func TestConnectBudgetWaiters(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		count := metertest.New()
		b := NewConnectLimiter(func() int { return 0 }, count.Meter)
		time.Sleep(time.Hour)
		limit := ConnectLimit{Rate: specs.Rate{N: 1, Per: time.Minute}, Burst: 2}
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
		errGaveUp := errors.New("bored")
		ctx, cancel := context.WithTimeoutCause(t.Context(), time.Second, errGaveUp)
		defer cancel()
		var reported []error
		report := func(why error) { reported = append(reported, why) }
		if _, err := b.Enter(ctx, "g", limit, report); !errors.Is(err, errGaveUp) {
			t.Errorf("gave up with %v", err)
		}
		began := time.Now()
		if _, err := b.Enter(t.Context(), "g", limit, report); err != nil || !slices.Equal(reported, []error{nil, nil, errLongWait}) {
			t.Errorf("error %v; reported %v; want each waiter notified, and the second with a reason", err, reported)
		}
		if took := time.Since(began); took != 59*time.Second {
			t.Errorf("waited %s, want 59s", took)
		}
		if throttled := count.Sum("drm_connect_throttled_seconds_total"); throttled != 60 {
			t.Errorf("%v s counted as waited, want 60", throttled)
		}
	})
}

// MaxConnections is divided among the nodes, with at least one each. Closing a connection admits the next.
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
		leaves[0]() // a second release has no effect
		synctest.Wait()
		if len(w.granted) != 1 {
			t.Fatalf("%d got in after one had left", len(w.granted))
		}
		w.nodes.Store(20) // a share of half a connection is rounded up to one
		for _, leave := range leaves {
			leave()
		}
		w.nodes.Store(2)
		w.running.Wait()
	})
}

// Idle groups are deleted.
func TestGroupsAreForgotten(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := NewConnectLimiter(func() int { return 1 }, metrics.Meter{})
		for i := range 1000 {
			if _, err := b.Enter(t.Context(), fmt.Sprint(i), ConnectLimit{Rate: specs.Rate{N: 1, Per: time.Second}, Burst: 1}, func(error) {}); err != nil {
				t.Fatal(err)
			}
			time.Sleep(2 * time.Second)
		}
		if len(b.groups) > 64 {
			t.Errorf("%d groups are remembered", len(b.groups))
		}
	})
}

// A wait for max_connections, which may never end, doesn't hold up the group's resources that have no such limit.
func TestMaxConnectionsBlocksNoOtherLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := &fakeCluster{}
		b := w.newNode()
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		w.connect(ctx, b, 2, ConnectLimit{MaxConnections: 1, Burst: 5})
		synctest.Wait()
		w.connect(ctx, b, 10, ConnectLimit{Rate: specs.Rate{N: 1, Per: time.Second}, Burst: 5})
		if w.running.Wait(); len(w.granted) != 11 {
			t.Errorf("want 11 connections, got %d", len(w.granted))
		}
	})
}
