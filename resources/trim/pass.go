package trim

import (
	"context"
	"slices"
	"time"

	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/resources"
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
