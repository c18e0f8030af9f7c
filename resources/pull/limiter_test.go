package pull

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"

	"github.com/drm-cluster/drm/test/wait"
)

// A group admits only its capacity, waiters are served in arrival order, and a canceled waiter blocks no other.
func TestHostLimitIsFIFO(t *testing.T) {
	h := &hostLimiter{groups: map[string]*hostGroup{}}
	var leaves []func()
	for range 2 {
		leave, err := h.acquire(t.Context(), "g", 2)
		if err != nil {
			t.Fatal(err)
		}
		leaves = append(leaves, leave)
	}
	gone, cancel := context.WithCancelCause(t.Context())
	over := errors.New("over")
	var waiting, giving sync.WaitGroup
	giving.Go(func() {
		if _, err := h.acquire(gone, "g", 2); !errors.Is(err, over) {
			t.Errorf("%v", err)
		}
	})
	awaitQueueLen(t, h, "g", 1)
	entered := make(chan int, 2)
	for i := range 2 {
		waiting.Go(func() {
			leave, err := h.acquire(t.Context(), "g", 2)
			if err != nil {
				t.Error(err)
				return
			}
			entered <- i
			leave()
		})
		awaitQueueLen(t, h, "g", 2+i)
	}
	select {
	case <-entered:
		t.Fatal("a third is under way")
	default:
	}
	cancel(over)
	giving.Wait()
	leaves[0]()
	if first, second := <-entered, <-entered; first != 0 || second != 1 {
		t.Errorf("%d before %d", first, second)
	}
	waiting.Wait()
	leaves[1]()
	if len(h.groups) != 0 {
		t.Errorf("%d groups are left", len(h.groups))
	}
}

// awaitQueueLen blocks until n callers are waiting in group.
func awaitQueueLen(t *testing.T, h *hostLimiter, group string, n int) {
	t.Helper()
	wait.Until(t, fmt.Sprint(n, " requests are queued"), func() bool {
		h.mu.Lock()
		defer h.mu.Unlock()
		return h.groups[group].queue.Len() == n
	})
}
