package trim

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/lease"
	"github.com/drm-cluster/drm/resources"
	"github.com/drm-cluster/drm/resources/webhook"
)

// maxEventsPerPass is how many events of each sort one pass remembers, and so deletes, at most. That bounds its memory, and the
// age of what it knows of webhooks.
const maxEventsPerPass = 20_000

// candidate is one that may be deleted.
type candidate struct {
	path             string
	at               events.Position
	consumed         bool // every webhook that wants its topic has, and none names it
	consumedByActive bool // the same, counting only webhooks that take events at present
}

// pass goes through the log once and decides what is to be deleted.
type pass struct {
	consumers                     *consumers
	refs                          *bloomFilter
	limit                         int   // of each sort
	retentionRev, maxRetentionRev int64 // up to these revisions events are older than retention and max_retention

	topic       string   // of the event before: they come topic by topic
	progress    progress // its readers
	hasConsumer bool     // it has one

	numRetained int                       // how many are not due
	hasOverdue  bool                      // one of them is older than retention
	expired     *events.Window[candidate] // of those that are due
	consumed    *events.Window[candidate] // that stay, and which every webhook has passed
	unconsumed  *events.Window[candidate] // that stay, the others
}

func newPass(limit int, r *consumers, refs *bloomFilter, retentionRev, maxRetentionRev int64) *pass {
	oldest := func(a, b candidate) int { return a.at.Compare(b.at) }
	// Events that pile up for a webhook that takes nothing must not push out what others are about to send.
	idleFirst := func(a, b candidate) int {
		if a.consumedByActive != b.consumedByActive {
			if a.consumedByActive {
				return -1
			}
			return 1
		}
		return oldest(a, b)
	}
	return &pass{
		consumers: r, refs: refs, limit: limit, retentionRev: retentionRev, maxRetentionRev: maxRetentionRev,
		expired: events.NewWindow(limit, oldest), consumed: events.NewWindow(limit, oldest), unconsumed: events.NewWindow(limit, idleFirst),
	}
}

// addEvent takes one event of the log in.
func (p *pass) addEvent(e events.Listed) {
	if e.Topic != p.topic {
		p.topic = e.Topic
		p.progress, p.hasConsumer = p.consumers.progressOf(e.Topic)
	}
	v := candidate{path: e.Path, at: e.At}
	if !p.refs.mayContain(e.Ref()) {
		v.consumed = !p.hasConsumer || e.At.Compare(p.progress.slowest) <= 0
		v.consumedByActive = !p.progress.hasActive || e.At.Compare(p.progress.slowestActive) <= 0
	}
	switch {
	case e.At.Rev <= p.maxRetentionRev, v.consumed && e.At.Rev <= p.retentionRev:
		p.expired.Add(v)
		return
	case v.consumed:
		p.consumed.Add(v)
	default:
		p.hasOverdue = p.hasOverdue || e.At.Rev <= p.retentionRev
		p.unconsumed.Add(v)
	}
	p.numRetained++
}

// deletionList is a list of events to delete for one reason, oldest first.
type deletionList struct {
	reason string
	events []candidate
}

// chooseDeletions decides what to delete so that at most so many events stay: first what is too old, then what every webhook has
// passed, then what only webhooks need that take nothing at present, and last the others. more says that one pass could
// not hold all.
func (p *pass) chooseDeletions(maxEvents int) (all []deletionList, more bool) {
	expired, more := p.expired.First()
	byAge := map[bool][]candidate{}
	for _, e := range expired {
		byAge[e.consumed] = append(byAge[e.consumed], e)
	}
	excess := max(p.numRetained-maxEvents, 0)
	consumed, _ := p.consumed.First()
	consumed = consumed[:min(len(consumed), excess)]
	excess -= len(consumed)
	unconsumed, _ := p.unconsumed.First()
	if len(consumed) == p.limit {
		unconsumed = nil // there may be more that all have passed
	}
	unconsumed = unconsumed[:min(len(unconsumed), excess)]
	slices.SortFunc(unconsumed, func(a, b candidate) int { return a.at.Compare(b.at) })
	return []deletionList{
		{resources.TrimPassed, append(byAge[true], consumed...)},
		{resources.TrimMaxRetention, byAge[false]},
		{resources.TrimMaxEvents, unconsumed},
	}, more || excess > len(unconsumed)
}

// runPass deletes what may be deleted, as far as it fits into one pass.
func (h *trimmer) runPass(ctx context.Context) (more bool, err error) {
	refs := newBloomFilter()
	r, err := loadConsumers(ctx, h.store, refs)
	if err != nil {
		return false, err
	}
	p := newPass(h.perPass, r, refs, h.ages.revOlderThan(time.Duration(h.spec.Retention)), h.ages.revOlderThan(time.Duration(h.spec.MaxRetention)))
	err = events.List(ctx, h.store, []string{"*"}, func(e events.Listed) error {
		p.addEvent(e)
		return ctx.Err()
	})
	if err != nil {
		return false, err
	}
	all, more := p.chooseDeletions(h.spec.MaxEvents)
	h.lossErr = nil
	for _, d := range all {
		if err := h.deleteEvents(ctx, d); err != nil {
			return false, err
		}
	}
	if !more {
		h.trimmedRev, h.hasOverdue = p.retentionRev, p.hasOverdue
	}
	return more, nil
}

// deleteEvents deletes events, and says so aloud when somebody needed them.
func (h *trimmer) deleteEvents(ctx context.Context, d deletionList) error {
	deleted := 0
	defer func() {
		h.meter.Trim(d.reason, deleted)
		if d.reason == resources.TrimPassed || deleted == 0 {
			return
		}
		h.lossErr = fmt.Errorf("delete events: %d that not every webhook has delivered, from %s to %s: there is more than %s",
			deleted, d.events[0].at, d.events[len(d.events)-1].at, d.reason)
		h.logger.Error("events were deleted that not every webhook has delivered", "events", deleted, "reason", d.reason,
			"from", d.events[0].at.String(), "to", d.events[len(d.events)-1].at.String())
	}()
	for left := d.events; len(left) > 0; {
		n := min(len(left), cluster.MaxCommit/2)
		ops, claims := make([]cluster.Op, n), map[string]cluster.Op{}
		for i, e := range left[:n] {
			ops[i] = h.deleteOp(e.path, e.at.Rev)
			if claim := events.ClaimOn(e.path); claim != "" { // it was written with the event, if there is one
				claims[claim] = h.deleteOp(claim, e.at.Rev)
			}
		}
		done, err := h.commitDeletions(ctx, ops, slices.Collect(maps.Values(claims))...)
		if deleted += done; err != nil {
			return fmt.Errorf("delete events: %w", err)
		}
		left = left[n:]
	}
	return nil
}

// deleteOp deletes a key as it was at a revision.
func (h *trimmer) deleteOp(path string, rev int64) cluster.Op {
	return cluster.Op{If: []cluster.Guard{h.fence(), {Path: path, Rev: rev}}, Path: path, Delete: true}
}

// consumers tells how far the webhooks of each topic have got.
type consumers struct {
	names map[string]progress // by topic
	globs map[string]progress
}

// progress is how far the readers of a topic are: what comes after the slowest is needed.
type progress struct {
	slowest events.Position
	// These are about webhooks that take events at present, if there are any; the others are paused, disabled or
	// failing.
	hasActive                    bool
	slowestActive, fastestActive events.Position
}

// merge returns the span of the readers of both.
func (s progress) merge(other progress) progress {
	if other.slowest.Compare(s.slowest) < 0 {
		s.slowest = other.slowest
	}
	switch {
	case !other.hasActive:
	case !s.hasActive:
		s.hasActive, s.slowestActive, s.fastestActive = true, other.slowestActive, other.fastestActive
	default:
		if other.slowestActive.Compare(s.slowestActive) < 0 {
			s.slowestActive = other.slowestActive
		}
		if other.fastestActive.Compare(s.fastestActive) > 0 {
			s.fastestActive = other.fastestActive
		}
	}
	return s
}

func (r *consumers) add(n webhook.Need) {
	for _, topic := range n.Topics {
		into := r.names
		if strings.Contains(topic, "*") {
			into = r.globs
		}
		p := progress{slowest: n.After, hasActive: !n.Idle, slowestActive: n.After, fastestActive: n.After}
		if before, ok := into[topic]; ok {
			p = p.merge(before)
		}
		into[topic] = p
	}
}

// progressOf returns how far the readers of a topic are; ok is false when it has none.
func (r *consumers) progressOf(topic string) (all progress, ok bool) {
	all, ok = r.names[topic]
	for glob, other := range r.globs {
		switch {
		case !events.Match(glob, topic):
		case ok:
			all = all.merge(other)
		default:
			all, ok = other, true
		}
	}
	return all, ok
}

// fastestActive returns the position of the webhook that is furthest along in a topic; ok is false when none reads it.
func (r *consumers) fastestActive(topic string) (at events.Position, ok bool) {
	all, _ := r.progressOf(topic)
	return all.fastestActive, all.hasActive
}

// Where webhooks, and what they keep, lie.
var (
	webhookSpecRoot  = cluster.ResourcePath(cluster.Key{Kind: webhook.Kind})
	webhookStateRoot = "state/" + webhook.Kind + "/"
)

// loadConsumers finds out what all webhooks need, and adds the events that they name to refs, unless that is nil. It reads
// their state before their specs: a webhook put in between is then taken to have passed nothing. One with a cursor and
// without a spec was removed, and may be put again.
func loadConsumers(ctx context.Context, store *lease.Store, refs *bloomFilter) (*consumers, error) {
	cursors := map[string]*webhook.Need{}
	err := forEachRecord(ctx, store, lease.Range{Below: webhookStateRoot}, func(rec cluster.Record) {
		id, name, _ := strings.Cut(rec.Path[len(webhookStateRoot):], "/")
		e := webhook.ReadEntry(name, rec.Value)
		if e.Cursor != nil {
			cursors[id] = e.Cursor
		}
		for _, ref := range e.Refs {
			if refs != nil {
				refs.add(ref)
			}
		}
	})
	if err != nil {
		return nil, fmt.Errorf("read what webhooks have passed: %w", err)
	}
	r := &consumers{map[string]progress{}, map[string]progress{}}
	err = forEachRecord(ctx, store, lease.Range{Below: webhookSpecRoot}, func(rec cluster.Record) {
		id := rec.Path[len(webhookSpecRoot):]
		for _, n := range webhook.NeedsOf(rec.Value, rec.Created, cursors[id]) {
			r.add(n)
		}
		delete(cursors, id)
	})
	if err != nil {
		return nil, fmt.Errorf("read which webhooks there are: %w", err)
	}
	for _, n := range cursors {
		n.Idle = true
		r.add(*n)
	}
	return r, nil
}

// forEachRecord calls do with every record of a range.
func forEachRecord(ctx context.Context, store *lease.Store, r lease.Range, do func(cluster.Record)) error {
	return store.List(ctx, r, func(b cluster.Batch) error {
		for _, rec := range b.Records {
			do(rec)
		}
		return ctx.Err()
	})
}
