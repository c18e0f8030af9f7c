package lease

import (
	"context"
	"fmt"
	"sync"
	"testing"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/testing/etcdtest"
)

// Without sharing, each proof would have a time of its own.
func TestWatchesOfRangesShareTheirProbes(t *testing.T) {
	t.Parallel()
	s := open(t, etcdtest.Start(t).Endpoints())
	ctx, cancel := context.WithCancel(testContext(t))
	var following sync.WaitGroup
	defer following.Wait()
	defer cancel()
	batches := make(chan cluster.Batch)
	following.Go(func() { _ = s.Follow(ctx, batches) })
	for i := range 5 {
		following.Go(func() { _ = s.FollowRange(ctx, Range{Below: fmt.Sprint("range", i, "/")}, batches) })
	}
	for proofs := map[cluster.Instant]int{}; ; {
		select {
		case b := <-batches:
			if proofs[b.Fresh]++; b.Fresh != 0 && !b.Listing && proofs[b.Fresh] > 2 {
				return
			}
		case <-ctx.Done():
			t.Fatalf("none of %d probes has served three watches", len(proofs))
		}
	}
}
