package notice

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/drm-cluster/drm/events"
)

// A Notifier publishes one batch of up to maxBatch events at a time. When a provider goes down, thousands of resources
// have a notice, and a request for each would fill etcd's queue until the nodes lose their leases.
const maxBatch, maxBatchesInFlight = 256, 1

// batchResult is the outcome of one call of Notifier.Publish.
type batchResult struct {
	errs        []error // for each event, in the order of submission
	interrupted bool    // the context of the batch's sender has ended, which the other callers must not inherit
}

// publishBatched publishes e together with the events of concurrent callers.
func (n *Notifier) publishBatched(ctx context.Context, e events.Event) error {
	for ctx.Err() == nil {
		r, i, err := n.batcher.Submit(ctx, []events.Event{e}, func(all []events.Event) batchResult { return n.sendBatch(ctx, all) })
		if err == nil && (r.errs[i] == nil || !r.interrupted) {
			return r.errs[i]
		}
	}
	return context.Cause(ctx)
}

// sendBatch publishes the events of a batch. It sorts them, because only events in the order of their IDs share a
// request.
func (n *Notifier) sendBatch(ctx context.Context, all []events.Event) batchResult {
	if err := ctx.Err(); err != nil {
		return batchResult{slices.Repeat([]error{err}, len(all)), true}
	}
	order := make([]int, len(all))
	for i := range order {
		order[i] = i
	}
	slices.SortStableFunc(order, func(a, b int) int {
		return cmp.Or(strings.Compare(all[a].Topic, all[b].Topic), strings.Compare(all[a].ID, all[b].ID))
	})
	sorted := make([]events.Event, len(all))
	for i, from := range order {
		sorted[i] = all[from]
	}
	errs := make([]error, len(all))
	for i, receipt := range n.Publish(ctx, sorted, false) {
		errs[order[i]] = receipt.Err
	}
	return batchResult{errs, ctx.Err() != nil}
}
