package trim

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/internal/eventlog"
	"github.com/drm-cluster/drm/lease"
	"github.com/drm-cluster/drm/metrics"
)

const (
	// maxEventsPerPass limits the events that one pass deletes. It bounds the memory of a pass and the age of its
	// snapshot of the webhooks' positions.
	maxEventsPerPass = 20_000
	// recentAge is the age from which a delivered event is among the first to go when the log is too large. A younger
	// one is spared if possible, because a publisher's retry is recognized as a duplicate only while the event exists.
	recentAge = 5 * time.Minute
)

// candidate is an event that may be deleted.
type candidate struct {
	path   string
	at     events.Position
	size   amount
	reason string
	rank   int64 // the size of its topic without the candidates before it; 0 to order the candidate by age alone
}

// compareCandidates orders the events of larger topics first, and then the older ones.
func compareCandidates(a, b candidate) int {
	return cmp.Or(cmp.Compare(b.rank, a.rank), a.at.Compare(b.at))
}

// newCandidate returns the candidate for e. lossReason applies if a webhook needs e.
func newCandidate(e eventlog.Stored, c class, lossReason string, rank int64) candidate {
	if c == delivered {
		lossReason = metrics.TrimPassed
	}
	return candidate{path: e.Path, at: events.Position{Rev: e.Rev, Name: e.Name}, size: measureEvent(e), reason: lossReason, rank: rank}
}

// deletionList is a list of events to delete for one reason, oldest first.
type deletionList struct {
	reason string
	events []candidate
}

// pass chooses events to delete, from the node's index of the log and one snapshot of the webhooks' positions.
type pass struct {
	index           eventlog.Inventory
	consumers       *consumers
	limit           int // of the chosen events
	budget          amount
	deliveredBudget amount // delivered events go when the log exceeds it
	space           lease.Space
	shortfall       int64 // see judgeSpace

	// Events up to these revisions are older than max_retention, retention and recentAge.
	maxRetentionRev, retentionRev, recentRev int64

	topics     map[string]*usage
	hasOverdue bool // a needed event is older than retention
	chosen     []candidate
	more       bool // another pass must follow
}

// isExpired reports whether an event is due for deletion by its age.
func (p *pass) isExpired(e eventlog.Stored, c class) bool {
	return e.Rev <= p.maxRetentionRev || c == delivered && e.Rev <= p.retentionRev
}

// isOld reports whether an event is expired, or is delivered and older than recentAge. Such events are deleted first.
func (p *pass) isOld(e eventlog.Stored, c class) bool {
	return p.isExpired(e, c) || c == delivered && e.Rev <= p.recentRev
}

// forEachEvent calls do with the events of a topic in log order. It omits those from after the snapshot, which a newer
// webhook may need, and those that a new listing has just added without their size.
func (p *pass) forEachEvent(topic string, do func(eventlog.Stored, class)) {
	for e, c := range p.consumers.classifyEvents(p.index, topic) {
		if e.Rev <= p.consumers.rev && e.Bytes > 0 {
			do(e, c)
		}
	}
}

// chooseEvents chooses the expired events, and what else must go for the log to fit into its budget.
func (p *pass) chooseEvents() {
	p.chooseOldEvents()
	for u := range numUnits {
		if before := len(p.chosen); !p.more {
			p.chooseRecentEvents(u)
			p.chooseUndeliveredEvents(u)
			p.more = p.more || u == inBytes && len(p.chosen) > before // p.topics is out of date for the other unit
		}
	}
}

// chooseOldEvents chooses the expired events, and then the other old ones (see isOld), oldest first, until the log has
// at most a third of etcd's quota and 100,000 events, or max_events. It does so even while etcd has room, or steady
// traffic would keep etcd nearly full. It sums up the events that are not old in p.topics.
//
// If etcd has a shortfall, chooseOldEvents also chooses that many bytes of old events. It takes them from the topics
// above a thirtieth of the quota, which the Gate would close next, or from all if the others exceed that size together.
func (p *pass) chooseOldEvents() {
	expired, old := eventlog.NewWindow(p.limit, compareCandidates), eventlog.NewWindow(p.limit, compareCandidates)
	oldOfLarge := eventlog.NewWindow(p.limit, compareCandidates)
	var total, expiredSize amount
	var smallBytes int64
	p.topics = map[string]*usage{}
	for _, topic := range p.index.ListTopics() {
		t, before := &usage{}, total[inBytes]
		p.topics[topic] = t
		p.forEachEvent(topic, func(e eventlog.Stored, c class) {
			switch v := newCandidate(e, c, metrics.TrimMaxRetention, 0); {
			case p.isExpired(e, c):
				expired.Add(v)
				expiredSize.add(v.size)
			case p.isOld(e, c):
				old.Add(v)
				total.add(v.size)
			default:
				p.hasOverdue = p.hasOverdue || e.Rev <= p.retentionRev
				t[c].add(v.size)
				total.add(v.size)
			}
		})
		if size := total[inBytes] - before; !isLargeTopic(p.space, size) {
			smallBytes += size
		} else if p.shortfall > 0 {
			p.forEachEvent(topic, func(e eventlog.Stored, c class) {
				if p.isOld(e, c) && !p.isExpired(e, c) {
					oldOfLarge.Add(newCandidate(e, c, metrics.TrimPassed, 0))
				}
			})
		}
	}
	p.takeCandidates(expired, expiredSize)
	p.takeCandidates(old, amount{inBytes: total[inBytes] - findMinBytes(p.space), inEvents: total[inEvents] - p.deliveredBudget[inEvents]})
	payers := oldOfLarge
	if isLargeTopic(p.space, smallBytes) {
		payers = old
	}
	p.takeCandidates(payers, amount{inBytes: p.shortfall})
}

// chooseRecentEvents chooses delivered events that are younger than recentAge, if the log exceeds deliveredBudget in
// the unit u even without its old events. The largest topics lose theirs first.
func (p *pass) chooseRecentEvents(u unit) {
	var cut amount
	if cut[u] = planRecentCut(p.topics, u, p.deliveredBudget[u]); cut[u] == 0 {
		return
	}
	recent := eventlog.NewWindow(p.limit, compareCandidates)
	for topic, t := range p.topics {
		rank := t.sumSpare(u) + t.sumNeeded(u)
		p.forEachEvent(topic, func(e eventlog.Stored, c class) {
			if c == delivered && !p.isOld(e, c) {
				recent.Add(newCandidate(e, c, metrics.TrimPassed, rank))
				rank -= measureEvent(e)[u]
			}
		})
	}
	p.takeCandidates(recent, cut)
}

// chooseUndeliveredEvents chooses events that webhooks still need, if those alone exceed the budget in the unit u. The
// largest topics lose theirs first, starting with the events that only inactive webhooks need. An event that a working
// webhook needs is chosen only if no Gate has admitted it, or if only slow webhooks need it while another keeps up.
func (p *pass) chooseUndeliveredEvents(u unit) {
	topics := omitDelivered(p.topics)
	plan := planCuts(topics, u, p.budget[u])
	if plan.spare+plan.needed == 0 {
		return
	}
	share := findBacklogShare(topics, u, plan.room)
	spare, needed := eventlog.NewWindow(p.limit, compareCandidates), eventlog.NewWindow(p.limit, compareCandidates)
	for topic, t := range topics {
		backlog, rank := t.sumNeeded(u), t.sumSpare(u)+t.sumNeeded(u)
		p.forEachEvent(topic, func(e eventlog.Stored, c class) {
			switch {
			case c == delivered || p.isOld(e, c):
			case c == forInactive:
				spare.Add(newCandidate(e, c, metrics.TrimMaxEvents, rank))
				rank -= measureEvent(e)[u]
			case backlog > share && (!e.IsAdmitted || c == forSlow && !t.isBehind(u)):
				needed.Add(newCandidate(e, c, metrics.TrimMaxEvents, backlog))
				backlog -= measureEvent(e)[u]
			}
		})
	}
	var spareCut, neededCut amount
	spareCut[u], neededCut[u] = plan.spare, plan.needed
	p.takeCandidates(spare, spareCut)
	p.takeCandidates(needed, neededCut)
}

// takeCandidates chooses the first candidates of w until they cover cut in each unit, or the pass is full.
func (p *pass) takeCandidates(w *eventlog.Window[candidate], cut amount) {
	first, _ := w.First()
	var taken amount
	for i := 0; i < len(first) && !p.more && cut.exceeds(taken); i++ {
		taken.add(first[i].size)
		p.chosen = append(p.chosen, first[i])
		p.more = len(p.chosen) == p.limit
	}
}

// listDeletions groups the chosen events by their reason.
func (p *pass) listDeletions() []deletionList {
	slices.SortFunc(p.chosen, func(a, b candidate) int { return a.at.Compare(b.at) })
	p.chosen = slices.Compact(p.chosen) // an old event may be chosen for two limits
	all := []deletionList{{reason: metrics.TrimPassed}, {reason: metrics.TrimMaxRetention}, {reason: metrics.TrimMaxEvents}}
	for _, e := range p.chosen {
		d := &all[slices.IndexFunc(all, func(d deletionList) bool { return d.reason == e.reason })]
		d.events = append(d.events, e)
	}
	return all
}

// runPass deletes the events that are due. more reports that another pass is needed.
func (t *trimmer) runPass(ctx context.Context) (more bool, err error) {
	p := t.newPass()
	if err := p.updateIndex(ctx); err != nil {
		return false, err
	}
	var total amount
	total[inEvents], total[inBytes], _ = p.index.CountTotal()
	if !t.isContinued {
		p.shortfall, t.lossErr = t.updateBudget(ctx, total[inBytes]), nil
	}
	p.budget, p.space = t.budget, t.space
	p.deliveredBudget = amount{inBytes: t.budget[inBytes], inEvents: t.spec.findMaxDelivered()}
	if !total.exceeds(p.deliveredBudget) && total[inBytes] <= findMinBytes(p.space) && p.shortfall == 0 && !t.hasOverdue && p.retentionRev <= t.trimmedRev {
		t.isContinued = false
		return false, nil
	}
	if p.consumers, err = loadConsumers(ctx, t.env.Etcd); err != nil {
		return false, err
	}
	p.chooseEvents()
	for _, d := range p.listDeletions() {
		if err := t.deleteEvents(ctx, d); err != nil {
			return false, err
		}
	}
	if t.isContinued = p.more; !p.more {
		t.trimmedRev, t.hasOverdue = p.retentionRev, p.hasOverdue
	}
	return p.more, nil
}

// newPass returns a pass with the present ages.
func (t *trimmer) newPass() *pass {
	return &pass{
		index: t.env.Topics.Inventory(), limit: t.perPass,
		maxRetentionRev: t.ages.revOlderThan(time.Duration(t.spec.MaxRetention)),
		retentionRev:    t.ages.revOlderThan(time.Duration(t.spec.Retention)),
		recentRev:       max(t.ages.revOlderThan(recentAge), t.recentAges.revOlderThan(recentAge)),
	}
}

// updateBudget sets t.budget for a log that has logBytes, and returns etcd's shortfall.
//
// While etcd stays short of space, the budget stays as it was when the shortage began, unless etcd is so full that
// topics are closed. A deletion frees space only when etcd compacts, so each round until then would subtract the same
// shortfall from an ever smaller log.
func (t *trimmer) updateBudget(ctx context.Context, logBytes int64) (shortfall int64) {
	space, err := t.env.Etcd.Space(ctx) // the user may lack the permission; the Gate and drm doctor report that
	if err != nil && t.isShort {
		return 0
	}
	closed, shortfall := judgeSpace(space)
	if !t.isShort || shortfall == 0 || closed != closesNone {
		t.budget = newBudget(t.spec, space, logBytes)
	}
	t.isShort, t.space = shortfall > 0, space
	return shortfall
}

// updateIndex waits until the index has the last pass's deletions, and the size of each event.
func (p *pass) updateIndex(ctx context.Context) error {
	if err := p.index.CatchUp(ctx); err != nil {
		return fmt.Errorf("follow the log of events: %w", err)
	}
	return p.index.Measure(ctx)
}
