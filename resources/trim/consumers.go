package trim

import (
	"context"
	"fmt"
	"iter"
	"slices"
	"strings"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/internal/eventlog"
	"github.com/drm-cluster/drm/lease"
	"github.com/drm-cluster/drm/resources/webhook"
)

// inactiveAfter is how long a webhook must have failed for the budget to count it as inactive. Without it, one 503 at
// the wrong moment would cost a webhook its backlog.
const inactiveAfter = 15 * time.Second

// consumers is a snapshot of what the webhooks need from the log.
type consumers struct {
	rev   int64                          // the snapshot has every webhook that existed at this revision
	names map[string]progress            // by topic
	globs map[string]map[string]progress // by the text before the first *, and by glob
	refs  map[events.Position]referrers
}

// referrers describes the ledgers that refer to an event.
type referrers struct {
	anyWorks  bool // one of them belongs to a working webhook
	unsettled int  // how many working webhooks have the event in flight, waiting or in doubt
}

// span summarizes the positions of some webhooks. The positions are valid if count isn't 0.
type span struct {
	count            int
	slowest, fastest events.Position
}

func (s span) merge(other span) span {
	switch {
	case s.count == 0:
		return other
	case other.count == 0:
		return s
	}
	if other.slowest.Compare(s.slowest) < 0 {
		s.slowest = other.slowest
	}
	if other.fastest.Compare(s.fastest) > 0 {
		s.fastest = other.fastest
	}
	s.count += other.count
	return s
}

// progress summarizes the positions of a topic's webhooks.
type progress struct {
	all     span
	working span // those that are not paused, disabled or removed, and have not failed for inactiveAfter
	active  span // those among them whose last attempt has not failed
}

// merge returns the progress of the webhooks of both p and other.
func (p progress) merge(other progress) progress {
	return progress{p.all.merge(other.all), p.working.merge(other.working), p.active.merge(other.active)}
}

func isWorking(n webhook.Need) bool { return !n.Idle || time.Since(n.FailingSince) < inactiveAfter }

// addNeed records the position of one webhook for each of its topics and globs.
func (c *consumers) addNeed(n webhook.Need) {
	p := progress{all: span{1, n.After, n.After}}
	if isWorking(n) {
		p.working = p.all
	}
	if !n.Idle {
		p.active = p.all
	}
	for _, topic := range n.Topics {
		into := c.names
		if prefix, _, isGlob := strings.Cut(topic, "*"); isGlob {
			if c.globs[prefix] == nil {
				c.globs[prefix] = map[string]progress{}
			}
			into = c.globs[prefix]
		}
		into[topic] = p.merge(into[topic])
	}
}

// addRefs records the events that one webhook's ledger refers to, each with whether it is unsettled.
func (c *consumers) addRefs(refs map[events.Position]bool, works bool) {
	for at, isUnsettled := range refs {
		r := c.refs[at]
		if r.anyWorks = r.anyWorks || works; works && isUnsettled {
			r.unsettled++
		}
		c.refs[at] = r
	}
}

// findProgress returns the progress of all webhooks whose topics or globs match topic.
func (c *consumers) findProgress(topic string) progress {
	all := c.names[topic]
	for end := range len(topic) + 1 {
		for glob, other := range c.globs[topic[:end]] {
			if eventlog.Match(glob, topic) {
				all = all.merge(other)
			}
		}
	}
	return all
}

// classifyEvents returns the events of a topic in log order, each with its class.
func (c *consumers) classifyEvents(index eventlog.Inventory, topic string) iter.Seq2[eventlog.Stored, class] {
	return func(yield func(eventlog.Stored, class) bool) {
		p := c.findProgress(topic)
		for e := range index.ListEvents(topic) {
			if !yield(e, c.classifyEvent(events.Position{Rev: e.Rev, Name: e.Name}, &p)) {
				return
			}
		}
	}
}

func (c *consumers) classifyEvent(at events.Position, p *progress) class {
	r, isReferred := c.refs[at]
	switch {
	case p.working.count > 0 && (at.Compare(p.working.fastest) > 0 || r.unsettled >= p.working.count):
		return forAll
	case p.working.count > 0 && at.Compare(p.working.slowest) > 0, r.anyWorks:
		return forSlow
	case p.all.count > 0 && at.Compare(p.all.slowest) > 0, isReferred:
		return forInactive
	}
	return delivered
}

// The key prefixes of the specs and the state of webhooks.
var (
	webhookSpecRoot  = cluster.ResourcePath(cluster.Key{Kind: webhook.Kind})
	webhookStateRoot = "state/" + webhook.Kind + "/"
)

// loadConsumers reads the needs of all webhooks.
func loadConsumers(ctx context.Context, store *lease.Store) (*consumers, error) {
	rev, err := store.Revision(ctx)
	if err != nil {
		return nil, err
	}
	c := &consumers{rev, map[string]progress{}, map[string]map[string]progress{}, map[events.Position]referrers{}}
	ledgers := map[string]map[events.Position]bool{}
	err = forEachWebhook(ctx, store, func(id, entryName, ref string) {
		if _, _, at, err := eventlog.ParseRef(ref); err == nil {
			if ledgers[id] == nil {
				ledgers[id] = map[events.Position]bool{}
			}
			ledgers[id][at] = ledgers[id][at] || !strings.HasPrefix(entryName, string(webhook.Dead))
		}
	}, func(id string, _ []byte, needs []webhook.Need) {
		for _, n := range needs {
			c.addNeed(n)
		}
		c.addRefs(ledgers[id], slices.ContainsFunc(needs, isWorking))
		delete(ledgers, id)
	})
	if err != nil {
		return nil, err
	}
	return c, nil
}

// forEachWebhook calls onRef with each event that an entry of a ledger refers to, and then onNeeds with each webhook.
// It reads the state before the specs, so a webhook that is put in between counts as having consumed nothing. A cursor
// without a spec counts as an inactive webhook, because the webhook may be put again.
func forEachWebhook(
	ctx context.Context, store *lease.Store, onRef func(id, entryName, ref string), onNeeds func(id string, spec []byte, needs []webhook.Need),
) error {
	cursors := map[string]*webhook.Need{}
	err := forEachRecord(ctx, store, lease.Range{Below: webhookStateRoot}, func(rec cluster.Record) {
		id, name, _ := strings.Cut(rec.Path[len(webhookStateRoot):], "/")
		e := webhook.ReadEntry(name, rec.Value)
		if e.Cursor != nil {
			cursors[id] = e.Cursor
		}
		for _, ref := range e.Refs {
			onRef(id, name, ref)
		}
	})
	if err != nil {
		return fmt.Errorf("read the cursors of webhooks: %w", err)
	}
	err = forEachRecord(ctx, store, lease.Range{Below: webhookSpecRoot}, func(rec cluster.Record) {
		id := rec.Path[len(webhookSpecRoot):]
		onNeeds(id, rec.Value, webhook.NeedsOf(rec.Value, rec.Created, cursors[id]))
		delete(cursors, id)
	})
	if err != nil {
		return fmt.Errorf("list webhooks: %w", err)
	}
	for id, n := range cursors {
		onNeeds(id, nil, []webhook.Need{{Topics: n.Topics, After: n.After, Idle: true}})
	}
	return nil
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
