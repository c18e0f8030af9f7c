package history

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"github.com/drm-cluster/drm/internal/times"
)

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
