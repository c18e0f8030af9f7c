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

// maxEventsPerPass limits the events of each category that one pass collects, and thus deletes. It bounds the memory of
// a pass and the age of its snapshot of the webhooks' positions.
const maxEventsPerPass = 20_000

// candidate is an event that may be deleted.
type candidate struct {
	path             string
	at               events.Position
	consumed         bool // every webhook of its topic is past it, and no ledger refers to it
	consumedByActive bool // the same, counting only active webhooks
}

// pass is one scan of the log, which collects the candidates for deletion.
type pass struct {
	consumers                     *consumers
	refs                          *bloomFilter
	limit                         int   // for each category
	retentionRev, maxRetentionRev int64 // events up to these are older than retention and max_retention

	topic       string   // of the previous event; events are listed topic by topic
	progress    progress // of that topic's webhooks
	hasConsumer bool     // that topic has a webhook

	numRetained int                       // the events that are not expired
	hasOverdue  bool                      // one of them is older than retention
	expired     *events.Window[candidate] // due for deletion by age
	consumed    *events.Window[candidate] // not expired, and consumed by every webhook
	unconsumed  *events.Window[candidate] // not expired, and still needed
}

// newPass returns a pass that collects up to limit events of each category. refs holds the events that ledgers refer
// to.
func newPass(limit int, r *consumers, refs *bloomFilter, retentionRev, maxRetentionRev int64) *pass {
	oldest := func(a, b candidate) int { return a.at.Compare(b.at) }
	// The backlog of an inactive webhook must not displace events that others are about to send.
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

// addEvent sorts one event of the log into its category.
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

// chooseDeletions selects the events to delete so that at most maxEvents remain: first the expired ones, then those
// that every webhook has consumed, then those that only inactive webhooks need, and last the others. more reports that
// one pass could not hold them all.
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
		unconsumed = nil // there may be more consumed events, which go first
	}
	unconsumed = unconsumed[:min(len(unconsumed), excess)]
	slices.SortFunc(unconsumed, func(a, b candidate) int { return a.at.Compare(b.at) })
	return []deletionList{
		{resources.TrimPassed, append(byAge[true], consumed...)},
		{resources.TrimMaxRetention, byAge[false]},
		{resources.TrimMaxEvents, unconsumed},
	}, more || excess > len(unconsumed)
}

// runPass scans the log once and deletes the events that are due. more reports that another pass is needed.
func (t *trimmer) runPass(ctx context.Context) (more bool, err error) {
	refs := newBloomFilter()
	r, err := loadConsumers(ctx, t.store, refs)
	if err != nil {
		return false, err
	}
	p := newPass(t.perPass, r, refs, t.ages.revOlderThan(time.Duration(t.spec.Retention)), t.ages.revOlderThan(time.Duration(t.spec.MaxRetention)))
	err = events.List(ctx, t.store, []string{"*"}, func(e events.Listed) error {
		p.addEvent(e)
		return ctx.Err()
	})
	if err != nil {
		return false, err
	}
	all, more := p.chooseDeletions(t.spec.MaxEvents)
	t.lossErr = nil
	for _, d := range all {
		if err := t.deleteEvents(ctx, d); err != nil {
			return false, err
		}
	}
	if !more {
		t.trimmedRev, t.hasOverdue = p.retentionRev, p.hasOverdue
	}
	return more, nil
}

// deleteEvents deletes the events of d and the reservations of their ids. If a webhook still needed them, it logs an
// error and sets t.lossErr.
func (t *trimmer) deleteEvents(ctx context.Context, d deletionList) error {
	deleted := 0
	defer func() {
		t.meter.Trim(d.reason, deleted)
		if d.reason == resources.TrimPassed || deleted == 0 {
			return
		}
		t.lossErr = fmt.Errorf("delete events: %d that not every webhook has delivered, from %s to %s: %s is exceeded",
			deleted, d.events[0].at, d.events[len(d.events)-1].at, d.reason)
		t.logger.Error("events were deleted that not every webhook has delivered", "events", deleted, "reason", d.reason,
			"from", d.events[0].at.String(), "to", d.events[len(d.events)-1].at.String())
	}()
	for left := d.events; len(left) > 0; {
		n := min(len(left), cluster.MaxCommit/2)
		ops, claims := make([]cluster.Op, n), map[string]cluster.Op{}
		for i, e := range left[:n] {
			ops[i] = t.deleteOp(e.path, e.at.Rev)
			if claim := events.ClaimOn(e.path); claim != "" { // if it exists, it was written at the event's revision
				claims[claim] = t.deleteOp(claim, e.at.Rev)
			}
		}
		done, err := t.commitDeletions(ctx, ops, slices.Collect(maps.Values(claims))...)
		if deleted += done; err != nil {
			return fmt.Errorf("delete events: %w", err)
		}
		left = left[n:]
	}
	return nil
}

// deleteOp returns a fenced operation that deletes path if it is still at revision rev.
func (t *trimmer) deleteOp(path string, rev int64) cluster.Op {
	return cluster.Op{If: []cluster.Guard{t.fence(), {Path: path, Rev: rev}}, Path: path, Delete: true}
}

// consumers holds the progress of the webhooks of each topic and glob.
type consumers struct {
	names map[string]progress // by topic
	globs map[string]progress
}

// progress summarizes the positions of a topic's webhooks. Events after slowest are still needed.
type progress struct {
	slowest events.Position
	// These fields cover only active webhooks, which are not paused, disabled or failing. The positions are valid if
	// hasActive is set.
	hasActive                    bool
	slowestActive, fastestActive events.Position
}

// merge returns the progress of the webhooks of both p and other.
func (p progress) merge(other progress) progress {
	if other.slowest.Compare(p.slowest) < 0 {
		p.slowest = other.slowest
	}
	switch {
	case !other.hasActive:
	case !p.hasActive:
		p.hasActive, p.slowestActive, p.fastestActive = true, other.slowestActive, other.fastestActive
	default:
		if other.slowestActive.Compare(p.slowestActive) < 0 {
			p.slowestActive = other.slowestActive
		}
		if other.fastestActive.Compare(p.fastestActive) > 0 {
			p.fastestActive = other.fastestActive
		}
	}
	return p
}

// add records the position of one webhook for each of its topics and globs.
func (c *consumers) add(n webhook.Need) {
	for _, topic := range n.Topics {
		into := c.names
		if strings.Contains(topic, "*") {
			into = c.globs
		}
		p := progress{slowest: n.After, hasActive: !n.Idle, slowestActive: n.After, fastestActive: n.After}
		if before, ok := into[topic]; ok {
			p = p.merge(before)
		}
		into[topic] = p
	}
}

// progressOf returns the progress of all webhooks whose topics or globs match topic. ok is false if there is none.
func (c *consumers) progressOf(topic string) (all progress, ok bool) {
	all, ok = c.names[topic]
	for glob, other := range c.globs {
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

// fastestActive returns the position of the active webhook that is furthest along in a topic. ok is false if there is
// none.
func (c *consumers) fastestActive(topic string) (at events.Position, ok bool) {
	all, _ := c.progressOf(topic)
	return all.fastestActive, all.hasActive
}

// The key prefixes of the specs and the state of webhooks.
var (
	webhookSpecRoot  = cluster.ResourcePath(cluster.Key{Kind: webhook.Kind})
	webhookStateRoot = "state/" + webhook.Kind + "/"
)

// loadConsumers reads the needs of all webhooks, and adds the events that their ledgers refer to to refs, unless that
// is nil. It reads the state before the specs, so a webhook that is put in between counts as having consumed nothing. A
// cursor without a spec counts as an inactive webhook, because the webhook may be put again.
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
		return nil, fmt.Errorf("read the cursors of webhooks: %w", err)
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
		return nil, fmt.Errorf("list webhooks: %w", err)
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
