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
	"github.com/drm-cluster/drm/internal/times"
	"github.com/drm-cluster/drm/lease"
)

// Watching returns a store for the node's loop. The history remembers whatever the loop follows through it. The loop
// gets everything first, and never waits for the history.
func (h *History) Watching(store cluster.Store) cluster.Store { return &observedStore{store, h} }

type observedStore struct {
	cluster.Store
	history *History
}

// Follow implements cluster.Store.
func (w *observedStore) Follow(ctx context.Context, out chan<- cluster.Batch) error {
	in := make(chan cluster.Batch) // unbuffered: how full out is tells how far the loop is behind
	var passing sync.WaitGroup
	passing.Go(func() {
		for begins := true; ; begins = false {
			b, more := <-in
			if !more {
				return
			}
			out <- b // whoever follows reads until Follow has returned
			w.history.queue.push(update{Batch: b, at: time.Now(), isFirst: begins})
		}
	})
	err := w.Store.Follow(ctx, in)
	close(in)
	passing.Wait()
	return err
}

// update is a batch that waits to be folded.
type update struct {
	cluster.Batch
	at        time.Time
	isFirst   bool           // the first batch since the loop began to follow
	auxPrefix string         // what the paths in it begin with, if the loop doesn't follow those
	event     *cluster.Event // instead of a batch: ViewStale or ViewFresh
}

// updateQueue has what was followed and is not folded yet. Whoever puts something in never waits.
type updateQueue struct {
	mu      sync.Mutex
	updates []update
	wake    chan struct{}
}

func (q *updateQueue) push(n update) {
	q.mu.Lock()
	q.updates = append(q.updates, n)
	q.mu.Unlock()
	notify(q.wake)
}

// notify leaves a value in a channel that has room for one.
func notify(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// waitAndDrain waits for something, or until ctx ends.
func (q *updateQueue) waitAndDrain(ctx context.Context) []update {
	select {
	case <-q.wake:
	case <-ctx.Done():
	}
	return q.drain()
}

// drain returns what there is.
func (q *updateQueue) drain() []update {
	q.mu.Lock()
	defer q.mu.Unlock()
	all := q.updates
	q.updates = nil
	return all
}

// Run remembers what happens until ctx ends.
func (h *History) Run(ctx context.Context) error {
	var following sync.WaitGroup
	defer following.Wait()
	for _, below := range []string{cluster.StatusRoot, cluster.RunsRoot} {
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
			// When a resource is removed, its note of trouble goes too, which is no recovery. So notes wait until the
			// rest is known up to their revision.
			for len(aux) > 0 && h.hasReached(aux[0].Rev) {
				h.handleUpdate(ctx, aux[0])
				aux = aux[1:]
			}
		}
	}
	return nil
}

// burstDelay is how long the history may lag while thousands of resources wait for the processor to be started.
const burstDelay = time.Second

// isBurst tells whether nodes claim as fast as they can, as after the loss of one.
func (n update) isBurst() bool { return !n.Listing && len(n.Records) >= cluster.MaxCommit }

// yieldToBurst lets a rush go first, unless somebody waits for the history.
func (h *History) yieldToBurst(ctx context.Context) {
	select {
	case <-time.After(burstDelay):
	case <-h.demand:
	case <-ctx.Done():
	}
}

// followAuxRange follows what holders note, which the loop doesn't.
func (h *History) followAuxRange(ctx context.Context, below string) {
	for ctx.Err() == nil {
		batches := make(chan cluster.Batch)
		var passing sync.WaitGroup
		passing.Go(func() {
			for b := range batches {
				h.queue.push(update{Batch: b, at: time.Now(), auxPrefix: below})
			}
		})
		_ = h.store.FollowRange(ctx, lease.Range{Below: below, Few: true}, batches) // the loop follows too, and its log says what is wrong
		close(batches)
		passing.Wait()
		_ = times.Pause(ctx, time.Second) // ctx is looked at above
	}
}

// hasReached tells whether everything up to a revision is known.
func (h *History) hasReached(rev int64) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.ready && h.rev >= rev
}

// handleUpdate folds a batch.
func (h *History) handleUpdate(ctx context.Context, n update) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if n.isFirst && n.Listing && n.Rev < h.rev {
		next := h.nextIndex()
		h.timeline = newTimeline() // the store was restored, and none of this has happened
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
	h.trim()
	close(h.changed)
	h.changed = make(chan struct{})
}

// applyUpdate takes in a batch of either range.
func (p *timeline) applyUpdate(n update) {
	p.now = n.at
	if n.auxPrefix != "" {
		p.auxRev[n.auxPrefix] = max(p.auxRev[n.auxPrefix], n.Rev)
	}
	defer p.settleOutage()
	var stale *cluster.Stale
	switch {
	case n.event != nil && errors.As(n.event.Err, &stale):
		p.beginOutage(stale)
	case n.event != nil:
		p.endOutage()
	case n.Listing && p.rev == 0 && n.auxPrefix == "":
		p.foldFirstListing(n.Batch)
	case n.Listing && n.auxPrefix != cluster.RunsRoot:
		p.foldListing(n)
	case n.auxPrefix != "":
		for _, r := range n.Records {
			p.fold(r)
		}
	default:
		for _, r := range n.Records {
			if r.Rev > p.rev {
				p.fold(r)
			}
		}
		p.rev = max(p.rev, n.Rev)
	}
}

// foldFirstListing takes in a page of the first listing. What was before it, only other nodes can know.
func (p *timeline) foldFirstListing(b cluster.Batch) {
	if p.baseRev != b.Rev { // an earlier listing broke off
		now := p.now
		*p = newTimeline()
		p.now, p.baseRev = now, b.Rev
	}
	for _, r := range b.Records {
		p.fold(r)
	}
	if b.Complete {
		p.rev, p.startTime, p.startRev, p.completeAfter = b.Rev, p.now, b.Rev, b.Rev
	}
}

const (
	// maxPeersTried is how many nodes are asked for the history before this node's, and askTimeout how long each may take.
	maxPeersTried = 3
	peerTimeout   = 5 * time.Second
)

// fetchPeerHistory returns the history of another node, asking those first that have run longest; nil when none answers.
func (h *History) fetchPeerHistory(ctx context.Context) *Told {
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

// adoptHistory takes in another node's history. That may be ahead of this node's watch, so what the watch brings up to its
// revision is no news.
func (p *timeline) adoptHistory(t *Told) {
	p.baseRev, p.completeAfter, p.startTime = t.Rev, t.Rev, t.Began
	newest := map[string]int64{}
	for _, imported := range t.Entries {
		if imported.What == Began {
			p.startRev = imported.ID
			continue
		}
		e := &entry{cause: cause{imported.What, imported.Node, imported.Why}, id: imported.ID, rev: imported.ID, at: imported.At, last: times.Later(imported.At, imported.Until), until: imported.Until}
		for i, m := range imported.Moves {
			e.moves = append(e.moves, m.toInternal())
			e.rev, e.last = max(e.rev, m.Rev), times.Later(e.last, m.At)
			if m.Rev < newest[m.Resource] {
				continue
			}
			newest[m.Resource] = m.Rev
			if res := p.resources[m.Resource]; m.Gap != nil && m.From != m.To && res.holder == internName(m.To) {
				res.gap = int32(*m.Gap)
				p.resources[m.Resource] = res
			}
			delete(p.openMoves, m.Resource)
			if m.To == "" || imported.What == Put || imported.What == Removed {
				p.openMoves[m.Resource] = moveRef{e, i}
			}
		}
		p.moves += len(e.moves)
		p.entries = append(p.entries, e)
		p.latest[e.groupKey()] = e
	}
}

func (m Move) toInternal() move {
	read := move{resource: m.Resource, from: internName(m.From), to: internName(m.To), at: m.At, rev: m.Rev, gap: noGap}
	if m.Gap != nil {
		read.gap = int32(*m.Gap)
	} else if m.GapUnknown {
		read.gap = unknownGap
	}
	return read
}
