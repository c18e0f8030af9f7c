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

// maxPass is how many events of each sort one pass remembers, and so deletes, at most. That bounds its memory, and the
// age of what it knows of webhooks.
const maxPass = 20_000

// event is one that may be deleted.
type event struct {
	path   string
	at     events.Position
	passed bool // every webhook that wants its topic has, and none names it
	idle   bool // the same, counting only webhooks that take events at present
}

// pass goes through the log once and decides what is to be deleted.
type pass struct {
	readers   *readers
	refs      *names
	most      int   // of each sort
	ripe, old int64 // up to these revisions events are older than retention and max_retention

	topic   string // of the event before: they come topic by topic
	webhook span   // its readers
	read    bool   // it has one

	stay   int                   // how many are not due
	needed bool                  // one of them is older than retention
	over   *events.Window[event] // of those that are due
	spare  *events.Window[event] // that stay, and which every webhook has passed
	wanted *events.Window[event] // that stay, the others
}

func newPass(most int, r *readers, refs *names, ripe, old int64) *pass {
	oldest := func(a, b event) int { return a.at.Compare(b.at) }
	// Events that pile up for a webhook that takes nothing must not push out what others are about to send.
	idle := func(a, b event) int {
		if a.idle != b.idle {
			if a.idle {
				return -1
			}
			return 1
		}
		return oldest(a, b)
	}
	return &pass{
		readers: r, refs: refs, most: most, ripe: ripe, old: old,
		over: events.NewWindow(most, oldest), spare: events.NewWindow(most, oldest), wanted: events.NewWindow(most, idle),
	}
}

// look takes one event of the log in.
func (p *pass) look(e events.Listed) {
	if e.Topic != p.topic {
		p.topic = e.Topic
		p.webhook, p.read = p.readers.of(e.Topic)
	}
	v := event{path: e.Path, at: e.At}
	if !p.refs.has(e.Ref()) {
		v.passed = !p.read || e.At.Compare(p.webhook.slowest) <= 0
		v.idle = !p.webhook.taken || e.At.Compare(p.webhook.last) <= 0
	}
	switch {
	case e.At.Rev <= p.old, v.passed && e.At.Rev <= p.ripe:
		p.over.Add(v)
		return
	case v.passed:
		p.spare.Add(v)
	default:
		p.needed = p.needed || e.At.Rev <= p.ripe
		p.wanted.Add(v)
	}
	p.stay++
}

// doom is a list of events to delete for one reason, oldest first.
type doom struct {
	reason string
	events []event
}

// choose decides what to delete so that at most so many events stay: first what is too old, then what every webhook has
// passed, then what only webhooks need that take nothing at present, and last the others. more says that one pass could
// not hold all.
func (p *pass) choose(most int) (all []doom, more bool) {
	over, more := p.over.First()
	byAge := map[bool][]event{}
	for _, e := range over {
		byAge[e.passed] = append(byAge[e.passed], e)
	}
	excess := max(p.stay-most, 0)
	spare, _ := p.spare.First()
	spare = spare[:min(len(spare), excess)]
	excess -= len(spare)
	wanted, _ := p.wanted.First()
	if len(spare) == p.most {
		wanted = nil // there may be more that all have passed
	}
	wanted = wanted[:min(len(wanted), excess)]
	slices.SortFunc(wanted, func(a, b event) int { return a.at.Compare(b.at) })
	return []doom{
		{resources.TrimPassed, append(byAge[true], spare...)},
		{resources.TrimMaxRetention, byAge[false]},
		{resources.TrimMaxEvents, wanted},
	}, more || excess > len(wanted)
}

// pass deletes what may be deleted, as far as it fits into one pass.
func (h *heldTrim) pass(ctx context.Context) (more bool, err error) {
	refs := newNames()
	r, err := survey(ctx, h.store, refs)
	if err != nil {
		return false, err
	}
	p := newPass(h.perPass, r, refs, h.ages.before(time.Duration(h.spec.Retention)), h.ages.before(time.Duration(h.spec.MaxRetention)))
	err = events.List(ctx, h.store, []string{"*"}, func(e events.Listed) error {
		p.look(e)
		return ctx.Err()
	})
	if err != nil {
		return false, err
	}
	all, more := p.choose(h.spec.MaxEvents)
	h.lost = nil
	for _, d := range all {
		if err := h.delete(ctx, d); err != nil {
			return false, err
		}
	}
	if !more {
		h.passed, h.needed = p.ripe, p.needed
	}
	return more, nil
}

// delete deletes events, and says so aloud when somebody needed them.
func (h *heldTrim) delete(ctx context.Context, d doom) error {
	gone := 0
	defer func() {
		h.meter.Trim(d.reason, gone)
		if d.reason == resources.TrimPassed || gone == 0 {
			return
		}
		h.lost = fmt.Errorf("delete events: %d that not every webhook has delivered, from %s to %s: there is more than %s",
			gone, d.events[0].at, d.events[len(d.events)-1].at, d.reason)
		h.logger.Error("events were deleted that not every webhook has delivered", "events", gone, "reason", d.reason,
			"from", d.events[0].at.String(), "to", d.events[len(d.events)-1].at.String())
	}()
	for left := d.events; len(left) > 0; {
		n := min(len(left), cluster.MaxCommit/2)
		ops, claims := make([]cluster.Op, n), map[string]cluster.Op{}
		for i, e := range left[:n] {
			ops[i] = h.deletion(e.path, e.at.Rev)
			if claim := events.ClaimOn(e.path); claim != "" { // it was written with the event, if there is one
				claims[claim] = h.deletion(claim, e.at.Rev)
			}
		}
		done, err := h.commit(ctx, ops, slices.Collect(maps.Values(claims))...)
		if gone += done; err != nil {
			return fmt.Errorf("delete events: %w", err)
		}
		left = left[n:]
	}
	return nil
}

// deletion deletes a key as it was at a revision.
func (h *heldTrim) deletion(path string, rev int64) cluster.Op {
	return cluster.Op{If: []cluster.Guard{h.fence(), {Path: path, Rev: rev}}, Path: path, Delete: true}
}

// readers tells how far the webhooks of each topic have got.
type readers struct {
	names map[string]span // by topic
	globs map[string]span
}

// span is how far the readers of a topic are: what comes after the slowest is needed.
type span struct {
	slowest events.Position
	// These are about webhooks that take events at present, if there are any; the others are paused, disabled or
	// failing.
	taken          bool
	last, quickest events.Position
}

// join returns the span of the readers of both.
func (s span) join(other span) span {
	if other.slowest.Compare(s.slowest) < 0 {
		s.slowest = other.slowest
	}
	switch {
	case !other.taken:
	case !s.taken:
		s.taken, s.last, s.quickest = true, other.last, other.quickest
	default:
		if other.last.Compare(s.last) < 0 {
			s.last = other.last
		}
		if other.quickest.Compare(s.quickest) > 0 {
			s.quickest = other.quickest
		}
	}
	return s
}

func (r *readers) add(n webhook.Need) {
	for _, topic := range n.Topics {
		into := r.names
		if strings.Contains(topic, "*") {
			into = r.globs
		}
		now := span{slowest: n.After, taken: !n.Idle, last: n.After, quickest: n.After}
		if before, ok := into[topic]; ok {
			now = now.join(before)
		}
		into[topic] = now
	}
}

// of returns how far the readers of a topic are; ok is false when it has none.
func (r *readers) of(topic string) (all span, ok bool) {
	all, ok = r.names[topic]
	for glob, other := range r.globs {
		switch {
		case !events.Match(glob, topic):
		case ok:
			all = all.join(other)
		default:
			all, ok = other, true
		}
	}
	return all, ok
}

// quickest returns the position of the webhook that is furthest along in a topic; ok is false when none reads it.
func (r *readers) quickest(topic string) (at events.Position, ok bool) {
	all, _ := r.of(topic)
	return all.quickest, all.taken
}

// Where webhooks, and what they keep, lie.
var (
	webhooks    = cluster.ResourcePath(cluster.Key{Kind: webhook.Kind})
	webhookKept = "state/" + webhook.Kind + "/"
)

// survey finds out what all webhooks need, and adds the events that they name to refs, unless that is nil. It reads
// their state before their specs: a webhook put in between is then taken to have passed nothing. One with a cursor and
// without a spec was removed, and may be put again.
func survey(ctx context.Context, store *lease.Store, refs *names) (*readers, error) {
	cursors := map[string]*webhook.Need{}
	err := each(ctx, store, lease.Range{Below: webhookKept}, func(rec cluster.Record) {
		id, name, _ := strings.Cut(rec.Path[len(webhookKept):], "/")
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
	r := &readers{map[string]span{}, map[string]span{}}
	err = each(ctx, store, lease.Range{Below: webhooks}, func(rec cluster.Record) {
		id := rec.Path[len(webhooks):]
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

// each calls do with every record of a range.
func each(ctx context.Context, store *lease.Store, r lease.Range, do func(cluster.Record)) error {
	return store.List(ctx, r, func(b cluster.Batch) error {
		for _, rec := range b.Records {
			do(rec)
		}
		return ctx.Err()
	})
}
