package library_test

import (
	"context"
	"crypto/rand"
	"fmt"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/drm-cluster/drm"
	"github.com/drm-cluster/drm/internal/testing/wait"
)

// Handlers that call Err for each message let other goroutines, such as those of a renewal, go before most of them.
// Nor does any handler starve.
func TestBusyHandlersStarveNothing(t *testing.T) {
	const tenants, cost, steps, most = 200, time.Millisecond, 3, 100
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	var started, busy sync.WaitGroup
	started.Add(tenants)
	busy.Add(tenants)
	var handled atomic.Int64
	var latest [tenants]atomic.Int64 // by handler: the value of handled after its latest message
	var handlers atomic.Int64
	node, _ := runNode(t, drm.Options{ID: "a", Prefix: "/busy/" + rand.Text() + "/", TTL: 2 * time.Minute}, func(n *drm.Node) {
		n.HandleFunc("tenant", func(ctx context.Context, r *drm.Resource) error {
			own := &latest[handlers.Add(1)-1]
			started.Done()
			started.Wait()
			for busy.Done(); t.Context().Err() == nil && r.Err() == nil; own.Store(handled.Add(1)) {
				for began := time.Now(); time.Since(began) < cost; {
					continue
				}
			}
			return holdUntilDone(ctx, r)
		})
	})
	for i := range tenants {
		if err := node.Put(t.Context(), "tenant", fmt.Sprint(i), struct{}{}); err != nil {
			t.Fatal(err)
		}
	}
	busy.Wait()
	before := handled.Load()
	for range steps {
		runtime.Gosched()
	}
	if got := (handled.Load() - before) / steps; got > most {
		t.Fatalf("want at most %d messages before each step of another goroutine, got %d", most, got)
	}
	for range 2 { // the first message may have been past Err already
		measured := handled.Load()
		wait.UntilState(t, "each handler handles a further message", func() (bool, string) {
			stalled := 0
			for i := range latest {
				if latest[i].Load() <= measured {
					stalled++
				}
			}
			return stalled == 0, fmt.Sprintf("%d of %d handlers have not", stalled, tenants)
		})
	}
}
