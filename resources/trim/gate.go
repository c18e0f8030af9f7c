package trim

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"math"
	"sync"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/internal/eventlog"
	"github.com/drm-cluster/drm/lease"
)

// minReadInterval is the shortest time between two reads of the same thing from etcd.
const minReadInterval = time.Second

// Gate applies backpressure to the publishers of a node. It closes
//
//   - the largest topics with which no working webhook keeps up, while the log can't be trimmed to its budget; for
//     the number of events, only once that has lasted for a round of trim (see overflow),
//   - the largest topics at once, while the log has outgrown the nodes' index (see findOvergrownTopics),
//   - a topic whose active webhooks are all more than maxBacklog events behind, and
//   - large topics when etcd fills up, and all topics when only its reserve is left.
//
// The Gate uses this node's index of the log, and reads the webhooks' positions from the store only if the log or a
// topic is longer than allowed. It is safe for concurrent use.
type Gate struct {
	log        *eventlog.Log
	store      *lease.Store
	maxBacklog int
	logger     *slog.Logger

	limits    reading[limits]
	sizes     reading[struct{}]
	positions reading[*consumers] // nil if the read has failed
	verdicts  reading[topicVerdicts]
	overflow  overflow
}

// overflow measures for how long backlogs have exceeded the budget in events. That limit applies in trim's rounds, so a
// burst that is delivered before the next one needs no backpressure. It is safe for concurrent use.
type overflow struct {
	mu              sync.Mutex
	beganAt, seenAt time.Time // zero while there is no overflow
}

// record notes whether backlogs exceed the budget now, and reports whether their topics must close. An overflow ends
// only after a whole round without one, so that a lasting flood gets no second start.
func (o *overflow) record(isExceeded bool, s *spec, now time.Time) (mustClose bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	round := time.Duration(s.Every)
	if isExceeded && !s.Paused {
		o.beganAt, o.seenAt = cmp.Or(o.beganAt, now), now
		return now.Sub(o.beganAt) >= round
	}
	if now.Sub(o.seenAt) >= round {
		o.beganAt = time.Time{}
	}
	return false
}

// limits is what the log is compared with.
type limits struct {
	spec  *spec // nil before the first read
	space lease.Space
}

// topicVerdicts is the result of judgeTopics.
type topicVerdicts struct {
	positions *consumers
	full      map[string]error // by topic
}

// NewGate returns a Gate. A maxBacklog of 0 leaves only the budget as the limit of a topic.
func NewGate(log *eventlog.Log, store *lease.Store, maxBacklog int, logger *slog.Logger) *Gate {
	g := &Gate{log: log, store: store, maxBacklog: maxBacklog, logger: logger}
	g.limits = reading[limits]{read: g.readLimits, minAge: minReadInterval}
	g.sizes = reading[struct{}]{read: g.readSizes, minAge: minReadInterval}
	g.positions = reading[*consumers]{read: g.readPositions, minAge: minReadInterval, maxCost: time.Second}
	g.verdicts = reading[topicVerdicts]{read: g.judgeTopics, maxCost: 100 * time.Millisecond}
	log.Slack.Provide(g.findSlack)
	return g
}

// findSlack returns how far the stored cursors of this node's webhooks may be behind skipped events, which count as
// needed until then. Of the budget, that is the room that backlogs have even beside dead subscribers and floods.
func (g *Gate) findSlack() eventlog.Slack {
	l := g.limits.getValue(context.Background(), true)
	return eventlog.Slack{
		Age:     time.Duration(min(max(l.spec.Retention, l.spec.Every), l.spec.MaxRetention)) / 2,
		Backlog: cmp.Or(int64(g.maxBacklog), math.MaxInt64) / 4,
		Events:  l.spec.findMaxDelivered() / 2 / minRoomDivisor,
		Bytes:   findMinBytes(l.space) / 2 / minRoomDivisor,
	}
}

// Full returns an error with advice if a topic accepts no events at present, and otherwise nil. It may read from the
// store, at most once a second. If that read fails, publishing is not blocked.
func (g *Gate) Full(ctx context.Context, topic string) error {
	if g.limits.getLast().spec != nil && g.judgeTopic(ctx, topic, false) == nil {
		return nil
	}
	return g.judgeTopic(ctx, topic, true) // old positions make a backlog seem longer
}

// judgeTopic returns why a topic is full, or nil. isUrgent is that of reading.getValue.
func (g *Gate) judgeTopic(ctx context.Context, topic string, isUrgent bool) error {
	index, l := g.log.Inventory(), g.limits.getValue(ctx, isUrgent)
	if l.spec == nil {
		return nil
	}
	closed, shortfall := judgeSpace(l.space)
	if closed == closesAll {
		return describeFullStore(l.space, "claims")
	}
	numEvents, _, unmeasured := index.CountTotal()
	if unmeasured > 0 && shortfall > 0 {
		g.sizes.getValue(ctx, false)
	}
	isShort := numEvents > l.spec.findMaxEvents() || shortfall > 0
	if !isShort {
		g.overflow.record(false, l.spec, time.Now())
	}
	if !isShort && !g.exceedsBacklog(topic, events.Position{}) {
		return nil
	}
	c := g.positions.getValue(ctx, isUrgent)
	if c == nil {
		return nil
	}
	if active := c.findProgress(topic).active; active.count > 0 && g.exceedsBacklog(topic, active.fastest) {
		return fmt.Errorf("no webhook keeps up with topic %s: each has a backlog of more than %d events; retry later, and see drm top for the backlogs",
			topic, g.maxBacklog)
	}
	if !isShort {
		return nil
	}
	if g.verdicts.getLast().positions != c {
		g.verdicts.expire()
	}
	return g.verdicts.getValue(ctx, isUrgent).full[topic]
}

// exceedsBacklog reports whether a topic has more than maxBacklog events after a position.
func (g *Gate) exceedsBacklog(topic string, after events.Position) bool {
	return g.maxBacklog > 0 && g.log.Exceeds(topic, after, g.maxBacklog)
}

// judgeTopics returns the topics that the budget or etcd's space closes. It reads only memory.
func (g *Gate) judgeTopics(context.Context, topicVerdicts) topicVerdicts {
	index, l, c := g.log.Inventory(), g.limits.getLast(), g.positions.getLast()
	if c == nil {
		return topicVerdicts{}
	}
	_, logBytes, _ := index.CountTotal()
	budget := newBudget(l.spec, l.space, logBytes)
	closed, _ := judgeSpace(l.space)
	topics, full := map[string]*usage{}, map[string]error{}
	for _, topic := range index.ListTopics() {
		var t usage
		for e, class := range c.classifyEvents(index, topic) {
			t[class].add(measureEvent(e))
		}
		if closed != closesNone && isLargeTopic(l.space, t.sumSpare(inBytes)+t.sumNeeded(inBytes)) {
			full[topic] = describeFullStore(l.space, "smaller topics than "+topic)
		}
		topics[topic] = &t
	}
	for _, topic := range findOvergrownTopics(topics, l.spec) {
		full[topic] = fmt.Errorf("the nodes' index of the event log is full, and topic %s is among the largest; "+
			"retry after the next round of trim/topics, or raise its max_events, if the nodes have the memory", topic)
	}
	topics = omitDelivered(topics) // delivered events otherwise close no topic: they are soon old
	remedies := [numUnits]string{inBytes: "etcd's --quota-backend-bytes", inEvents: "max_events of trim/topics, if the nodes have the memory"}
	for u := range numUnits {
		names := findFullTopics(topics, u, budget[u])
		if u == inEvents && !g.overflow.record(len(names) > 0, l.spec, time.Now()) {
			continue
		}
		for _, topic := range names {
			full[topic] = fmt.Errorf("the event log is full, and topic %s has one of its largest backlogs, with %d events; "+
				"retry later, and see drm top for the slow webhooks, or raise %s", topic, topics[topic].sumNeeded(inEvents), remedies[u])
		}
	}
	return topicVerdicts{c, full}
}

func describeFullStore(space lease.Space, reservedFor string) error {
	return fmt.Errorf("etcd is nearly full: %d of %d MiB are in use, and the rest is reserved for %s; retry after freeing space: "+
		"compact etcd's history, lower the retention of trim/topics, or raise --quota-backend-bytes", space.Used>>20, space.Quota>>20, reservedFor)
}

// readLimits reads the spec of trim/topics and etcd's free space. The last valid spec stays in use, as for its holder.
func (g *Gate) readLimits(ctx context.Context, last limits) limits {
	next := limits{spec: last.spec}
	var spaceErr error
	var asking sync.WaitGroup // so that an outage of etcd costs a publisher one timeout
	asking.Go(func() { next.space, spaceErr = g.store.Space(ctx) })
	found, err := g.store.Read(ctx, cluster.ResourcePath(Key))
	asking.Wait()
	if next.spec == nil || err == nil && found[0].Deleted {
		next.spec = new(defaultSpec())
	}
	if err == nil && !found[0].Deleted {
		if s, err := parseSpec(found[0].Value); err == nil || cluster.IsTolerated(err) {
			next.spec = s
		}
	}
	if spaceErr != nil && (last.spec == nil || last.space != lease.Space{}) {
		g.logger.Warn("etcd's free space can't be checked", "err", spaceErr)
	}
	return next
}

func (g *Gate) readSizes(ctx context.Context, none struct{}) struct{} {
	if err := g.log.Inventory().Measure(ctx); err != nil {
		g.logger.Warn("the size of the event log can't be read", "err", err)
	}
	return none
}

func (g *Gate) readPositions(ctx context.Context, _ *consumers) *consumers {
	c, err := loadConsumers(ctx, g.store)
	if err != nil {
		g.logger.Warn("the backlogs of webhooks can't be read", "err", err)
	}
	return c
}
