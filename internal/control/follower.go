package control

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/lease"
)

const (
	// StaleAfter is how long the store may be silent before a Mirror is stale. It reports progress every second.
	StaleAfter = 4 * time.Second
	followTick = 250 * time.Millisecond

	// controlRange stands for the range of cluster.Store.Follow where a root is expected.
	controlRange = ""
)

// followedRoots are the ranges that reports are made of.
var followedRoots = []string{controlRange, cluster.StatusRoot, ReportRoot}

// Step is one call of the callback of Store.WatchRecords.
type Step struct {
	snapshot *cluster.Snapshot
	batches  []rootBatch // since the previous step; those of the control range are in snapshot
	stale    bool
}

type rootBatch struct {
	root string
	cluster.Batch
	wasStale bool // the follower was stale until this batch
}

// follower is a Backend whose Follow also follows the other followedRoots, and queues the batches of all of them. A
// Snapshot keeps no values, so cluster.Watch alone doesn't suffice for a report.
type follower struct {
	Backend

	mu    sync.Mutex
	queue []rootBatch
	stale bool
}

func (s backendStore) WatchRecords(ctx context.Context, callback func(Step) bool) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel() // callback may panic
	f := &follower{Backend: s.Backend}
	return cluster.Watch(ctx, f, s.clock, func(snapshot *cluster.Snapshot) bool { return callback(f.nextStep(snapshot)) })
}

// Follow implements cluster.Store. For a batch of another range and for each tick, it sends an empty batch, so that
// cluster.Watch calls its callback.
func (f *follower) Follow(ctx context.Context, out chan<- cluster.Batch) error {
	var running sync.WaitGroup
	defer running.Wait()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	control, statuses, reports := make(chan cluster.Batch), make(chan cluster.Batch), make(chan cluster.Batch)
	running.Go(func() { cancel(f.Backend.Follow(ctx, control)) })
	// The other ranges start after the first batch, because after a restore they fail until Follow has begun.
	followOthers := sync.OnceFunc(func() {
		running.Go(func() { cancel(f.FollowRange(ctx, lease.Range{Below: cluster.StatusRoot, Few: true}, statuses)) })
		running.Go(func() {
			if err := f.FollowRange(ctx, lease.Range{Below: ReportRoot, Few: true}, reports); !errors.Is(err, cluster.ErrRefused) {
				cancel(err)
				return
			}
			f.enqueue(ReportRoot, cluster.Batch{Listing: true, Complete: true}) // see loadRoots
		})
	})
	ticker := time.NewTicker(followTick)
	defer ticker.Stop()
	// Silence is counted in ticks, so that time spent waiting for a slow callback doesn't count.
	for silence := time.Duration(0); ctx.Err() == nil; {
		var next cluster.Batch
		select {
		case next = <-control:
			silence = 0
			f.enqueue(controlRange, next)
			followOthers()
		case b := <-statuses:
			f.enqueue(cluster.StatusRoot, b)
		case b := <-reports:
			f.enqueue(ReportRoot, b)
		case <-ticker.C:
			silence += followTick
		case <-ctx.Done():
		}
		f.mu.Lock()
		f.stale = silence >= StaleAfter || f.stale && next.Fresh == 0
		f.mu.Unlock()
		select {
		case out <- next:
		case <-ctx.Done():
		}
	}
	return context.Cause(ctx)
}

// enqueue queues a batch of the range root for the next step.
func (f *follower) enqueue(root string, b cluster.Batch) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.queue = append(f.queue, rootBatch{root, b, f.stale})
}

// nextStep takes the queued batches up to the first one that snapshot doesn't include yet.
func (f *follower) nextStep(snapshot *cluster.Snapshot) Step {
	f.mu.Lock()
	defer f.mu.Unlock()
	n := slices.IndexFunc(f.queue, func(b rootBatch) bool {
		return b.root == controlRange && b.Rev > snapshot.Rev() && b.Listing == b.Complete
	})
	step := Step{snapshot, f.queue, f.stale}
	if n < 0 {
		f.queue = nil
	} else {
		step.batches, step.stale, f.queue = f.queue[:n], f.queue[n].wasStale, f.queue[n:]
	}
	return step
}
