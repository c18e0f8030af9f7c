package history

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/times"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/lease"
)

// WrapStore wraps the store of the node's loop, so that the history receives every batch of Follow. The loop gets each
// batch first, and never waits for the history.
func (h *History) WrapStore(store cluster.Store) cluster.Store { return &observedStore{store, h} }

type observedStore struct {
	cluster.Store
	history *History
}

// Follow implements cluster.Store.
func (s *observedStore) Follow(ctx context.Context, out chan<- cluster.Batch) error {
	in := make(chan cluster.Batch) // unbuffered, because the length of out measures the loop's lag
	var passing sync.WaitGroup
	passing.Go(func() {
		for begins := true; ; begins = false {
			b, more := <-in
			if !more {
				return
			}
			out <- b // the caller reads until Follow has returned
			s.history.queue.push(update{Batch: b, at: time.Now(), isFirst: begins})
		}
	})
	err := s.Store.Follow(ctx, in)
	close(in)
	passing.Wait()
	return err
}

// update is a batch or an event that waits to be applied.
type update struct {
	cluster.Batch
	at        time.Time
	isFirst   bool           // the first batch of a call of Follow
	auxPrefix string         // the batch's auxiliary range; empty for the control range
	event     *cluster.Event // instead of a batch: ViewStale or ViewFresh
}

// updateQueue is an unbounded queue of updates, so producers never block.
type updateQueue struct {
	mu      sync.Mutex
	updates []update
	wake    chan struct{}
}

// push appends an update and wakes the consumer.
func (q *updateQueue) push(n update) {
	q.mu.Lock()
	q.updates = append(q.updates, n)
	q.mu.Unlock()
	notify(q.wake)
}

// notify sends on c, which has capacity 1, without blocking.
func notify(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// waitAndDrain waits for an update or the end of ctx, and then drains the queue.
func (q *updateQueue) waitAndDrain(ctx context.Context) []update {
	select {
	case <-q.wake:
	case <-ctx.Done():
	}
	return q.drain()
}

// drain removes and returns all queued updates.
func (q *updateQueue) drain() []update {
	q.mu.Lock()
	defer q.mu.Unlock()
	all := q.updates
	q.updates = nil
	return all
}

// Run records the history until ctx ends.
func (h *History) Run(ctx context.Context) error {
	var following sync.WaitGroup
	defer following.Wait()
	for _, below := range []string{cluster.StatusRoot, cluster.RunsRoot, control.ReportRoot} {
		following.Go(func() { h.followAuxRange(ctx, below) })
	}
	var aux []update
	for ctx.Err() == nil {
		all := h.queue.waitAndDrain(ctx)
		if slices.ContainsFunc(all, update.isBurst) {
			h.yieldToBurst(ctx)
			all = append(all, h.queue.drain()...)
		}
		for _, n := range all {
			if n.auxPrefix != "" {
				aux = append(aux, n)
			} else {
				h.handleUpdate(ctx, n)
			}
			// Removing a resource also deletes its status, which is not a recovery. Auxiliary updates therefore wait
			// until the control range has reached their revision.
			for len(aux) > 0 && h.hasReached(aux[0].Rev) {
				h.handleUpdate(ctx, aux[0])
				aux = aux[1:]
			}
		}
	}
	return nil
}

// burstDelay is how long the history may lag to leave the CPU to thousands of starting resources.
const burstDelay = time.Second

// isBurst reports whether the batch is as large as a full commit, as when nodes claim at full speed during a failover.
func (u update) isBurst() bool { return !u.Listing && len(u.Records) >= cluster.MaxCommit }

// yieldToBurst waits for burstDelay, or until a reader needs the history.
func (h *History) yieldToBurst(ctx context.Context) {
	select {
	case <-time.After(burstDelay):
	case <-h.demand:
	case <-ctx.Done():
	}
}

// followAuxRange queues the changes of a range that the loop doesn't follow, such as the holders' statuses, until ctx
// ends.
func (h *History) followAuxRange(ctx context.Context, below string) {
	for ctx.Err() == nil {
		batches := make(chan cluster.Batch)
		var passing sync.WaitGroup
		passing.Go(func() {
			for b := range batches {
				h.queue.push(update{Batch: b, at: time.Now(), auxPrefix: below})
			}
		})
		// the loop's own Follow logs the same errors
		_ = h.store.FollowRange(ctx, lease.Range{Below: below, Few: true}, batches)
		close(batches)
		passing.Wait()
		_ = times.Sleep(ctx, time.Second) // the loop checks ctx
	}
}

// hasReached reports whether the history is ready and has applied everything up to rev.
func (h *History) hasReached(rev int64) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.ready && h.rev >= rev
}

// handleUpdate applies an update, trims the history and wakes its readers. After the first listing, it copies the
// earlier history from another node.
func (h *History) handleUpdate(ctx context.Context, n update) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if n.isFirst && n.Listing && n.Rev < h.rev {
		next := h.nextIndex()
		h.timeline = newTimeline() // etcd was restored, so the recorded history is invalid
		h.dropped = next + 1
	}
	h.timeline.applyUpdate(n)
	if !h.ready && h.rev > 0 {
		h.mu.Unlock()
		peerHistory := h.fetchPeerHistory(ctx)
		h.mu.Lock()
		if peerHistory != nil {
			h.adoptHistory(peerHistory)
		}
		h.ready = true
	}
	if h.ready {
		h.recordAlarm(h.readAlarm()) // etcd reports progress every second, also during an alarm
	}
	h.trim()
	close(h.changed)
	h.changed = make(chan struct{})
}

// applyUpdate applies a batch of the control range or an auxiliary range, or an outage event.
func (tl *timeline) applyUpdate(n update) {
	tl.now = n.at
	if n.auxPrefix != "" {
		tl.auxRev[n.auxPrefix] = max(tl.auxRev[n.auxPrefix], n.Rev)
	}
	defer tl.settleOutage()
	var stale *cluster.Stale
	switch {
	case n.event != nil && errors.As(n.event.Err, &stale):
		tl.beginOutage(stale)
	case n.event != nil:
		tl.endOutage()
	case n.Listing && tl.rev == 0 && n.auxPrefix == "":
		tl.foldFirstListing(n.Batch)
	case n.Listing && (n.auxPrefix == "" || n.auxPrefix == cluster.StatusRoot):
		tl.foldListing(n)
	case n.auxPrefix != "":
		for _, r := range n.Records {
			tl.fold(r)
		}
	default:
		for _, r := range n.Records {
			if r.Rev > tl.rev {
				tl.fold(r)
			}
		}
		tl.rev = max(tl.rev, n.Rev)
	}
}

// foldFirstListing applies a page of the first listing. It creates no entries, because only other nodes know the
// earlier history.
func (tl *timeline) foldFirstListing(b cluster.Batch) {
	if tl.baseRev != b.Rev { // the first page, or an earlier listing was interrupted
		now := tl.now
		*tl = newTimeline()
		tl.now, tl.baseRev = now, b.Rev
	}
	for _, r := range b.Records {
		tl.fold(r)
	}
	if b.Complete {
		tl.rev, tl.startTime, tl.startRev, tl.completeAfter = b.Rev, tl.now, b.Rev, b.Rev
	}
}

const (
	// maxPeersTried is how many nodes are tried for the earlier history, and peerTimeout limits each request.
	maxPeersTried = 3
	peerTimeout   = 5 * time.Second
)

// fetchPeerHistory fetches the history of another node, trying the oldest nodes first. It returns nil if none responds.
func (h *History) fetchPeerHistory(ctx context.Context) *Result {
	if h.fetch == nil {
		return nil
	}
	h.mu.Lock()
	rev := h.rev
	var others []node
	for _, n := range h.nodes {
		if n.Address != "" {
			others = append(others, n)
		}
	}
	h.mu.Unlock()
	slices.SortFunc(others, func(a, b node) int { return cmp.Or(cmp.Compare(a.created, b.created), strings.Compare(a.ID, b.ID)) })
	for _, n := range others[:min(len(others), maxPeersTried)] {
		peerCtx, cancel := context.WithTimeout(ctx, peerTimeout)
		peerHistory, err := h.fetch(peerCtx, n.Node, rev)
		cancel()
		if err == nil && peerHistory.Rev >= rev {
			return peerHistory
		}
	}
	return nil
}

// adoptHistory copies the entries of another node's history. That may be ahead of this node's watch, so changes up to
// its revision create no further entries.
func (tl *timeline) adoptHistory(t *Result) {
	tl.baseRev, tl.completeAfter, tl.startTime = t.Rev, t.Rev, t.Began
	newest := map[string]int64{}
	for _, imported := range t.Entries {
		if imported.What == Began {
			tl.startRev = imported.ID
			continue
		}
		why, _ := cluster.SplitLegacyError(imported.Why) // the history is shown to clients that may not see last lines
		e := &entry{cause: cause{imported.What, imported.Node, why}, id: imported.ID, rev: imported.ID, at: imported.At, last: times.Later(imported.At, imported.Until), until: imported.Until}
		for i, m := range imported.Moves {
			e.moves = append(e.moves, m.toInternal())
			e.rev, e.last = max(e.rev, m.Rev), times.Later(e.last, m.At)
			if m.Rev < newest[m.Resource] || e.what == Trouble || e.what == Recovered || e.what == Put && m.To == "" && !tl.opensMove(e.cause, m.Resource) {
				continue
			}
			newest[m.Resource] = m.Rev
			if res := tl.resources[m.Resource]; m.Gap != nil && m.From != m.To && res.holder == internName(m.To) {
				res.gap = int32(*m.Gap)
				tl.resources[m.Resource] = res
			}
			delete(tl.openMoves, m.Resource)
			if m.To == "" || imported.What == Put || imported.What == Removed {
				tl.openMoves[m.Resource] = moveRef{e, i}
			}
		}
		tl.moves += len(e.moves)
		tl.insertEntry(len(tl.entries), e)
	}
}

// toInternal converts a move from its JSON form.
func (m Move) toInternal() move {
	read := move{resource: m.Resource, from: internName(m.From), to: internName(m.To), at: m.At, rev: m.Rev, gap: noGap}
	if m.Gap != nil {
		read.gap = int32(*m.Gap)
	} else if m.GapUnknown {
		read.gap = unknownGap
	}
	return read
}
