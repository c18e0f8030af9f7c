package footprint

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/drm-cluster/drm/cluster"
)

// calmAfter is how long no resource must have started, connected or stopped before a burst counts as over.
const calmAfter = 5 * time.Second

// Burst notices when many resources have started, connected or stopped, and gives the memory that this took back to the
// system once it is over. Go keeps it for later use, for minutes; but a node that has taken over thousands of
// connections and now only holds them needs a fraction of what opening them took, and what runs beside it on the
// machine may need the rest.
type Burst struct {
	changes atomic.Int64 // resources started, connected or stopped
}

// Observe takes a cluster event. It doesn't block and may be called concurrently.
func (b *Burst) Observe(e cluster.Event) {
	if e.Type == cluster.Started || e.Type == cluster.Stopped {
		b.changes.Add(1)
	}
}

// Count counts one more change, such as an attempt to connect.
func (b *Burst) Count() { b.changes.Add(1) }

// Run gives memory back after each burst until ctx ends, then returns nil.
func (b *Burst) Run(ctx context.Context) error {
	const many = 100
	ticker := time.NewTicker(calmAfter)
	defer ticker.Stop()
	returned, last := int64(-many), int64(0) // changes when memory was last given back, and at the last look; the start is a burst, too
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-ticker.C:
		}
		now := b.changes.Load()
		if now == last && now-returned >= many {
			Shrink()
			returned = now
		}
		last = now
	}
}
