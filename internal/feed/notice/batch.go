package notice

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"sync"

	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/internal/base/limit"
)

// maxBatch limits the events that are published together.
const maxBatch = 256

// batcher publishes the notices of a node one batch at a time. When a provider goes down, thousands of resources have
// a notice, and a request for each would fill etcd's queue until the nodes lose their leases.
type batcher struct {
	mu      sync.Mutex
	sending limit.Slots // one; made by the first join
	open    *batch      // still accepts events; nil if there is none
}

// batch is one call of Notifier.Publish, which the caller that joined first makes.
type batch struct {
	entries []*batchEntry
	done    chan struct{}
}

// batchEntry is the event of one caller. The results are set before batch.done is closed.
type batchEntry struct {
	event       events.Event
	err         error
	interrupted bool // the context of the batch's sender ended before the event was published
}

// publishBatched publishes e together with the events of concurrent callers.
func (n *Notifier) publishBatched(ctx context.Context, e events.Event) error {
	for ctx.Err() == nil {
		entry := &batchEntry{event: e}
		b, isFirst := n.batcher.join(entry)
		if isFirst {
			n.sendBatch(ctx, b)
		}
		select {
		case <-b.done:
		case <-ctx.Done():
			continue
		}
		if !entry.interrupted {
			return entry.err
		}
	}
	return context.Cause(ctx)
}

// join adds entry to the open batch, and returns that.
func (d *batcher) join(entry *batchEntry) (_ *batch, isFirst bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.sending == nil {
		d.sending = limit.NewSlots(1)
	}
	if isFirst = d.open == nil || len(d.open.entries) == maxBatch; isFirst {
		d.open = &batch{done: make(chan struct{})}
	}
	d.open.entries = append(d.open.entries, entry)
	return d.open, isFirst
}

// seal closes b to further events.
func (d *batcher) seal(b *batch) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.open == b {
		d.open = nil
	}
}

// sendBatch waits until the earlier batches are published, and then seals and publishes b. It sorts the events, because
// only events in the order of their IDs share a request.
func (n *Notifier) sendBatch(ctx context.Context, b *batch) {
	defer close(b.done)
	release, err := n.batcher.sending.Acquire(ctx)
	n.batcher.seal(b)
	if err != nil {
		for _, entry := range b.entries {
			entry.interrupted = true
		}
		return
	}
	defer release()
	slices.SortStableFunc(b.entries, func(a, b *batchEntry) int {
		return cmp.Or(strings.Compare(a.event.Topic, b.event.Topic), strings.Compare(a.event.ID, b.event.ID))
	})
	all := make([]events.Event, len(b.entries))
	for i, entry := range b.entries {
		all[i] = entry.event
	}
	for i, receipt := range n.Publish(ctx, all) {
		b.entries[i].err, b.entries[i].interrupted = receipt.Err, receipt.Err != nil && ctx.Err() != nil
	}
}
