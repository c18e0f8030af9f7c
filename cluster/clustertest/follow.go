package clustertest

import (
	"context"
	"fmt"
	"time"

	"github.com/drm-cluster/drm/cluster"
)

const (
	progressInterval = 250 * time.Millisecond // how often a follower requests the store's revision
	listTimeout      = time.Second            // how long a follower waits for a listing before it retries
)

// Follow implements cluster.Store. After ErrRestored, calling Follow again accepts the restored store.
func (c *Client) Follow(ctx context.Context, out chan<- cluster.Batch) error {
	var f *follower
	c.store.withLock(func(cluster.Instant) {
		c.generation = c.store.generation
		f = &follower{client: c, generation: c.generation, relistAt: never}
		f.reset()
	})
	for {
		batch, next, changed, err := f.step()
		if err != nil {
			return fmt.Errorf("follow: %w", err)
		}
		if batch == nil {
			if err := c.store.sleep(ctx, next, changed); err != nil {
				return fmt.Errorf("follow: %w", err)
			}
			continue
		}
		select {
		case out <- *batch:
		case <-ctx.Done():
			return fmt.Errorf("follow: %w", ctx.Err())
		}
	}
}

// follower is the state of one Follow call. Changes, listing pages and progress responses wait in one queue for
// delivery. A progress response is queued behind everything committed before it was requested, which keeps Batch.Fresh
// correct however long the queue lags.
type follower struct {
	client     *Client
	generation int // of the store when Follow was called

	listed       bool  // the first listing, or the one after a compaction, has been delivered
	deliveredRev int64 // all revisions up to this one have been delivered
	queuedRev    int64 // all revisions up to this one have been queued
	pending      []delivery
	listing      int             // number of the awaited listing; responses to others are ignored
	fresh        cluster.Instant // the newest Batch.Fresh delivered

	listAt, relistAt, progressAt cluster.Instant // when each request is next due
}

// delivery is a queued batch and its delivery time.
type delivery struct {
	due   cluster.Instant
	batch cluster.Batch
}

// step advances the follower and returns the next batch. If there is none, it returns when to call it again, and a
// channel that is closed on an earlier change.
func (f *follower) step() (batch *cluster.Batch, next cluster.Instant, changed <-chan struct{}, err error) {
	c, m := f.client, f.client.store
	m.withLock(func(now cluster.Instant) {
		next, changed = never, m.changed
		switch {
		case m.frozenUntil > now:
			next = m.frozenUntil
			return
		case c.network.CutAnswers || c.network.StallWatch || c.network.DeposedLeader:
			next = m.nextDue()
			return
		case m.generation != f.generation:
			err = cluster.ErrRestored
			return
		case f.listed && m.state.compacted > f.deliveredRev:
			f.reset()
		}
		f.sendDueRequests(now)
		m.runDue(now) // a perfect connection responds immediately
		f.enqueueChanges()
		batch, next = f.deliver(now)
		next, changed = min(next, m.nextDue()), m.changed
	})
	return batch, next, changed, err
}

// reset drops the queue and makes the follower list from scratch.
func (f *follower) reset() {
	f.listed, f.listAt, f.relistAt = false, 0, never
	f.pending = nil
	f.queuedRev = int64(never) // no change is queued until the listing sets the start revision
}

// sendDueRequests requests a listing or the store's progress, if one is due.
func (f *follower) sendDueRequests(now cluster.Instant) {
	c := f.client
	if f.relistAt == never && c.network.Relist != (Span{}) {
		f.relistAt = now.Add(c.network.Relist.draw(c.rng))
	}
	switch {
	case !f.listed && now >= f.listAt:
		f.listAt = now.Add(listTimeout)
		f.requestListing(now)
	case f.listed && now >= f.relistAt:
		f.relistAt = now.Add(listTimeout)
		f.requestListing(now)
	case f.listed && now >= f.progressAt:
		f.progressAt = now.Add(progressInterval)
		f.requestProgress(now)
	}
}

// requestProgress simulates a watch progress request. Its response is an empty Batch with the store's current revision,
// and the time of the request as Fresh.
func (f *follower) requestProgress(now cluster.Instant) {
	c := f.client
	asked := c.clock.at(now)
	f.send(now, func(at cluster.Instant) {
		if f.listed {
			f.enqueueChanges()
			f.enqueue(at, c.network.Watch, cluster.Batch{Rev: c.store.state.rev, Fresh: asked, Leader: uint64(c.store.electedAt) + 1})
		}
	})
}

// requestListing requests a listing. Its pages are queued behind every change that they include.
func (f *follower) requestListing(now cluster.Instant) {
	c, m := f.client, f.client.store
	f.listing++
	n, asked := f.listing, c.clock.at(now)
	f.send(now, func(at cluster.Instant) {
		if n != f.listing {
			return
		}
		f.listing++ // ignore a duplicate of this request
		f.enqueueChanges()
		if !f.listed {
			f.queuedRev = m.state.rev
		}
		for _, page := range f.listPages(asked) {
			f.enqueue(at, c.network.Answer, page)
		}
	})
}

// listPages returns the control range as pages, in random order.
func (f *follower) listPages(asked cluster.Instant) []cluster.Batch {
	c, m := f.client, f.client.store
	records := m.state.list(m.state.rev, inControlRange)
	c.rng.Shuffle(len(records), func(i, j int) { records[i], records[j] = records[j], records[i] })
	var pages []cluster.Batch
	for size := max(1, m.settings.Page); len(records) > size; records = records[size:] {
		pages = append(pages, cluster.Batch{Records: records[:size:size], Rev: m.state.rev, Listing: true})
	}
	return append(pages, cluster.Batch{Records: records, Rev: m.state.rev, Listing: true, Complete: true, Fresh: asked})
}

// send dispatches a request whose response is delivered through the follower's queue.
func (f *follower) send(now cluster.Instant, serve func(at cluster.Instant)) {
	request := &rpc[struct{}]{client: f.client, due: never, serve: func(at cluster.Instant) (struct{}, cluster.Instant) {
		serve(at)
		return struct{}{}, 0
	}}
	request.dispatch(now)
}

// enqueueChanges queues the changes after queuedRev.
func (f *follower) enqueueChanges() {
	for _, change := range f.client.store.state.since(f.queuedRev) {
		f.queuedRev = change.rev
		f.enqueue(change.at, f.client.network.Watch, cluster.Batch{Records: change.records, Rev: change.rev})
		f.reorderLast()
	}
}

// enqueue appends a batch to the queue, due after a random delay.
func (f *follower) enqueue(at cluster.Instant, delay Span, batch cluster.Batch) {
	f.pending = append(f.pending, delivery{due: at.Add(delay.draw(f.client.rng)), batch: batch})
}

// reorderLast randomly moves the last queued change ahead of pages of a background listing. The pages don't include
// that change, and changes continue during a real listing.
func (f *follower) reorderLast() {
	for i := len(f.pending) - 1; f.listed && i > 0 && f.pending[i-1].batch.Listing && f.client.chance(0.5); i-- {
		f.pending[i-1], f.pending[i] = f.pending[i], f.pending[i-1]
	}
}

// deliver removes the due entries from the queue and returns them as one batch: one page, or all changes up to the next
// page. If none is due, it returns nil and the time of the follower's next action.
func (f *follower) deliver(now cluster.Instant) (batch *cluster.Batch, next cluster.Instant) {
	var b cluster.Batch
	for len(f.pending) > 0 && f.pending[0].due <= now && !b.Listing {
		p := f.pending[0].batch
		if p.Listing && (len(b.Records) > 0 || b.Fresh > 0) {
			break
		}
		f.pending = f.pending[1:]
		b.Records = append(b.Records, p.Records...)
		b.Rev, b.Listing, b.Complete = p.Rev, p.Listing, p.Complete
		if p.Fresh > f.fresh {
			f.fresh, b.Fresh, b.Leader = p.Fresh, p.Fresh, p.Leader
		}
		f.recordDelivery(p)
	}
	if len(b.Records) > 0 || b.Fresh > 0 || b.Listing {
		return &b, now
	}
	next = min(f.progressAt, f.relistAt)
	if !f.listed {
		next = f.listAt
	}
	if len(f.pending) > 0 {
		next = min(next, f.pending[0].due)
	}
	return nil, next
}

// recordDelivery updates the follower's position after b was delivered.
func (f *follower) recordDelivery(b cluster.Batch) {
	switch {
	case !b.Listing:
		f.deliveredRev = b.Rev
	case b.Complete:
		f.listed, f.deliveredRev, f.relistAt = true, max(f.deliveredRev, b.Rev), never
	}
}
