package trim

import (
	"context"
	"fmt"
	"strings"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/lease"
	"github.com/drm-cluster/drm/resources/webhook"
)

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
// is nil.
func loadConsumers(ctx context.Context, store *lease.Store, refs *bloomFilter) (*consumers, error) {
	c := &consumers{map[string]progress{}, map[string]progress{}}
	err := forEachWebhook(ctx, store, func(_, _, ref string) {
		if refs != nil {
			refs.add(ref)
		}
	}, func(_ string, _ []byte, needs []webhook.Need) {
		for _, n := range needs {
			c.add(n)
		}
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
