package eventlog

import (
	"context"
	"errors"
	"slices"
	"sync"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/lease"
)

// newEvents writes batches on the assumption that their ids are new, as they nearly always are. Each request is applied
// whole or not at all, so a batch keeps its order without a precheck.
//
// A batch whose IDs don't ascend takes many small requests, about 50 for 100 random IDs. Concurrent batches in one
// newEvents share those: their callers take turns to send the next events of all.
type newEvents struct {
	store *lease.Store
	turn  chan struct{} // full while a request is in flight

	mu      sync.Mutex
	batches []*newBatch // oldest first
}

// newBatch is a batch in a newEvents, whose mutex guards it and its drafts until left is closed.
type newBatch struct {
	ctx    context.Context // the caller's; its Err may check a run's trust deadline
	drafts []*draft        // not written yet
	left   chan struct{}
}

func makeNewEvents(store *lease.Store) *newEvents {
	return &newEvents{store: store, turn: make(chan struct{}, 1)}
}

// commit writes drafts, which need no lease, until a request fails for any reason or ctx ends. It returns the rest.
func (n *newEvents) commit(ctx context.Context, drafts []*draft) []*draft {
	b := &newBatch{ctx: ctx, drafts: drafts, left: make(chan struct{})}
	n.mu.Lock()
	n.batches = append(n.batches, b)
	n.mu.Unlock()
	for {
		select {
		case <-b.left:
			return b.drafts
		case <-ctx.Done():
			n.mu.Lock()
			n.remove(b)
			n.mu.Unlock()
		case n.turn <- struct{}{}:
			n.commitNext(b)
			<-n.turn
		}
	}
}

// remove returns b to its caller, unless it has left already. The caller holds n.mu.
func (n *newEvents) remove(b *newBatch) {
	if i := slices.Index(n.batches, b); i >= 0 {
		n.batches = slices.Delete(n.batches, i, i+1)
		close(b.left)
	}
}

// commitNext sends the next events of all batches in one request, unless the caller's own batch has ended.
func (n *newEvents) commitNext(own *newBatch) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, b := range slices.Clone(n.batches) {
		if b.ctx.Err() != nil {
			n.remove(b)
		}
	}
	if !slices.Contains(n.batches, own) {
		return
	}
	var r request
	counts := map[*newBatch]int{}
	for _, b := range n.batches {
		counts[b] = r.add(b.drafts)
	}
	for _, d := range r.drafts {
		d.maybeWritten = true // a caller may leave before the response
	}
	ops := draftOps(r.drafts, 0)
	n.mu.Unlock()
	answer, err := n.store.CommitAll(own.ctx, ops)
	n.mu.Lock()
	isDone := err == nil && answer.Results != nil
	for _, b := range slices.Clone(n.batches) {
		for _, d := range b.drafts[:counts[b]] {
			d.maybeWritten = err != nil && !errors.Is(err, cluster.ErrRefused)
			if isDone {
				d.handleResult(cluster.Result{Done: true}, answer.Rev)
				b.drafts = b.drafts[1:]
			}
		}
		if len(b.drafts) == 0 || !isDone && counts[b] > 0 {
			n.remove(b)
		}
	}
}
