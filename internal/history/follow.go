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
func (h *History) Watching(store cluster.Store) cluster.Store { return &watched{store, h} }

type watched struct {
	cluster.Store
	history *History
}

// Follow implements cluster.Store.
func (w *watched) Follow(ctx context.Context, out chan<- cluster.Batch) error {
	in := make(chan cluster.Batch) // unbuffered: how full out is tells how far the loop is behind
	var passing sync.WaitGroup
	passing.Go(func() {
		for begins := true; ; begins = false {
			b, more := <-in
			if !more {
				return
			}
			out <- b // whoever follows reads until Follow has returned
			w.history.queue.put(news{Batch: b, at: time.Now(), begins: begins})
		}
	})
	err := w.Store.Follow(ctx, in)
	close(in)
	passing.Wait()
	return err
}

// news is a batch that waits to be folded.
type news struct {
	cluster.Batch
	at     time.Time
	begins bool           // the first batch since the loop began to follow
	aside  string         // what the paths in it begin with, if the loop doesn't follow those
	event  *cluster.Event // instead of a batch: ViewStale or ViewFresh
}

// queue has what was followed and is not folded yet. Whoever puts something in never waits.
type queue struct {
	mu   sync.Mutex
	all  []news
	more chan struct{}
}

func (q *queue) put(n news) {
	q.mu.Lock()
	q.all = append(q.all, n)
	q.mu.Unlock()
	signal(q.more)
}

// signal leaves a value in a channel that has room for one.
func signal(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// take waits for something, or until ctx ends.
func (q *queue) take(ctx context.Context) []news {
	select {
	case <-q.more:
	case <-ctx.Done():
	}
	return q.takeNow()
}

// takeNow returns what there is.
func (q *queue) takeNow() []news {
	q.mu.Lock()
	defer q.mu.Unlock()
	all := q.all
	q.all = nil
	return all
}

// Run remembers what happens until ctx ends.
func (h *History) Run(ctx context.Context) error {
	var following sync.WaitGroup
	defer following.Wait()
	for _, below := range []string{cluster.StatusRoot, cluster.RunsRoot} {
		following.Go(func() { h.followAside(ctx, below) })
	}
	var aside []news
	for ctx.Err() == nil {
		all := h.queue.take(ctx)
		if slices.ContainsFunc(all, news.isRush) {
			h.standBack(ctx)
			all = append(all, h.queue.takeNow()...)
		}
		for _, n := range all {
			if n.aside != "" {
				aside = append(aside, n)
			} else {
				h.takeIn(ctx, n)
			}
			// When a resource is removed, its note of trouble goes too, which is no recovery. So notes wait until the
			// rest is known up to their revision.
			for len(aside) > 0 && h.seen(aside[0].Rev) {
				h.takeIn(ctx, aside[0])
				aside = aside[1:]
			}
		}
	}
	return nil
}

// rushWait is how long the history may lag while thousands of resources wait for the processor to be started.
const rushWait = time.Second

// isRush tells whether nodes claim as fast as they can, as after the loss of one.
func (n news) isRush() bool { return !n.Listing && len(n.Records) >= cluster.MaxCommit }

// standBack lets a rush go first, unless somebody waits for the history.
func (h *History) standBack(ctx context.Context) {
	select {
	case <-time.After(rushWait):
	case <-h.asked:
	case <-ctx.Done():
	}
}

// followAside follows what holders note, which the loop doesn't.
func (h *History) followAside(ctx context.Context, below string) {
	for ctx.Err() == nil {
		batches := make(chan cluster.Batch)
		var passing sync.WaitGroup
		passing.Go(func() {
			for b := range batches {
				h.queue.put(news{Batch: b, at: time.Now(), aside: below})
			}
		})
		_ = h.store.FollowRange(ctx, lease.Range{Below: below, Few: true}, batches) // the loop follows too, and its log says what is wrong
		close(batches)
		passing.Wait()
		_ = times.Pause(ctx, time.Second) // ctx is looked at above
	}
}

// seen tells whether everything up to a revision is known.
func (h *History) seen(rev int64) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.ready && h.rev >= rev
}

// takeIn folds a batch.
func (h *History) takeIn(ctx context.Context, n news) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if n.begins && n.Listing && n.Rev < h.rev {
		next := h.next()
		h.past = newPast() // the store was restored, and none of this has happened
		h.dropped = next + 1
	}
	h.past.take(n)
	if !h.ready && h.rev > 0 {
		h.mu.Unlock()
		told := h.askOthers(ctx)
		h.mu.Lock()
		if told != nil {
			h.adopt(told)
		}
		h.ready = true
	}
	h.forget()
	close(h.changed)
	h.changed = make(chan struct{})
}

// take takes in a batch of either range.
func (p *past) take(n news) {
	p.now = n.at
	if n.aside != "" {
		p.noted[n.aside] = max(p.noted[n.aside], n.Rev)
	}
	defer p.settleOutage()
	var stale *cluster.Stale
	switch {
	case n.event != nil && errors.As(n.event.Err, &stale):
		p.beginOutage(stale)
	case n.event != nil:
		p.endOutage()
	case n.Listing && p.rev == 0 && n.aside == "":
		p.first(n.Batch)
	case n.Listing && n.aside != cluster.RunsRoot:
		p.list(n)
	case n.aside != "":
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

// first takes in a page of the first listing. What was before it, only other nodes can know.
func (p *past) first(b cluster.Batch) {
	if p.before != b.Rev { // an earlier listing broke off
		now := p.now
		*p = newPast()
		p.now, p.before = now, b.Rev
	}
	for _, r := range b.Records {
		p.fold(r)
	}
	if b.Complete {
		p.rev, p.began, p.beganAt, p.after = b.Rev, p.now, b.Rev, b.Rev
	}
}

const (
	// askMost is how many nodes are asked for the history before this node's, and askTimeout how long each may take.
	askMost    = 3
	askTimeout = 5 * time.Second
)

// askOthers returns the history of another node, asking those first that have run longest; nil when none answers.
func (h *History) askOthers(ctx context.Context) *Told {
	if h.ask == nil {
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
	for _, n := range others[:min(len(others), askMost)] {
		within, cancel := context.WithTimeout(ctx, askTimeout)
		told, err := h.ask(within, n.Node, rev)
		cancel()
		if err == nil && told.Rev >= rev {
			return told
		}
	}
	return nil
}

// adopt takes in another node's history. That may be ahead of this node's watch, so what the watch brings up to its
// revision is no news.
func (p *past) adopt(t *Told) {
	p.before, p.after, p.began = t.Rev, t.Rev, t.Began
	newest := map[string]int64{}
	for _, told := range t.Entries {
		if told.What == Began {
			p.beganAt = told.ID
			continue
		}
		e := &entry{cause: cause{told.What, told.Node, told.Why}, id: told.ID, rev: told.ID, at: told.At, last: times.Later(told.At, told.Until), until: told.Until}
		for i, m := range told.Moves {
			e.moves = append(e.moves, m.read())
			e.rev, e.last = max(e.rev, m.Rev), times.Later(e.last, m.At)
			if m.Rev < newest[m.Resource] {
				continue
			}
			newest[m.Resource] = m.Rev
			if of := p.resources[m.Resource]; m.Gap != nil && m.From != m.To && of.holder == named(m.To) {
				of.gap = int32(*m.Gap)
				p.resources[m.Resource] = of
			}
			delete(p.open, m.Resource)
			if m.To == "" || told.What == Put || told.What == Removed {
				p.open[m.Resource] = place{e, i}
			}
		}
		p.moves += len(e.moves)
		p.entries = append(p.entries, e)
		p.latest[e.root()] = e
	}
}

func (m Move) read() move {
	read := move{resource: m.Resource, from: named(m.From), to: named(m.To), at: m.At, rev: m.Rev, gap: noGap}
	if m.Gap != nil {
		read.gap = int32(*m.Gap)
	} else if m.GapUnknown {
		read.gap = unknownGap
	}
	return read
}
