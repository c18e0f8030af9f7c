package trim

import (
	"cmp"
	"math"
	"slices"

	"github.com/drm-cluster/drm/internal/eventlog"
	"github.com/drm-cluster/drm/lease"
)

// The event log has one budget for all topics. The trimmer deletes what exceeds it, and each node's Gate refuses the
// publishers of what can't be deleted. Both decide with planCuts, for each unit by itself.

// unit is what the budget counts.
type unit int

const (
	inBytes unit = iota
	inEvents
	numUnits
)

// amount is a size in each unit.
type amount [numUnits]int64

func measureEvent(e eventlog.Stored) amount { return amount{inBytes: e.Bytes, inEvents: 1} }

func (a *amount) add(other amount) {
	a[inBytes] += other[inBytes]
	a[inEvents] += other[inEvents]
}

// exceeds reports whether a is larger than limit in any unit.
func (a *amount) exceeds(limit amount) bool {
	return a[inBytes] > limit[inBytes] || a[inEvents] > limit[inEvents]
}

const (
	// quotaDivisor guarantees events a third of etcd's quota, whatever else fills it.
	quotaDivisor = 3
	// largeTopicDivisor is the part of the quota from which a topic is among the first to pay when etcd fills up.
	largeTopicDivisor = 30
	// A full etcd refuses claims too, which stops the cluster. A tenth of the quota is therefore reserved, and at least
	// as much as etcd's file may grow in one step.
	reserveDivisor  = 10
	minReserveBytes = 24 << 20
)

// newBudget returns the budget of a log that has logBytes. Bytes have a limit only while etcd is short of space, and
// thus never if etcd reports no quota.
func newBudget(s *spec, space lease.Space, logBytes int64) amount {
	budget := amount{inBytes: math.MaxInt64, inEvents: s.findMaxEvents()}
	if _, shortfall := judgeSpace(space); shortfall > 0 {
		budget[inBytes] = max(logBytes-shortfall, findMinBytes(space))
	}
	return budget
}

// findMinBytes returns the smallest budget in bytes that the log can have. Old delivered events never get more.
func findMinBytes(space lease.Space) int64 { return cmp.Or(space.Quota, math.MaxInt64) / quotaDivisor }

func isLargeTopic(space lease.Space, bytes int64) bool { return bytes > space.Quota/largeTopicDivisor }

// closure says which topics accept no events because etcd is filling up.
type closure int

const (
	closesNone  closure = iota
	closesLarge         // less than a twentieth of the quota is left above the reserve
	closesAll           // only the reserve is left
)

// judgeSpace returns the topics that etcd's space closes, and by how many bytes etcd has less than a tenth of its quota
// above the reserve. Deleted events take space until etcd compacts them, so the shortfall begins before any closure.
func judgeSpace(space lease.Space) (c closure, shortfall int64) {
	if space.Quota == 0 {
		return closesNone, 0
	}
	tenth := space.Quota / reserveDivisor
	free := space.Quota - space.Used - min(max(tenth, minReserveBytes), space.Quota/2)
	switch {
	case free < 0:
		c = closesAll
	case free < tenth/2:
		c = closesLarge
	}
	return c, max(tenth-free, 0)
}

// class says who needs an event.
type class int

const (
	delivered   class = iota // no webhook needs it
	forInactive              // only inactive webhooks need it
	forSlow                  // a working webhook needs it or has it as a dead letter, but the topic's fastest is past it
	forAll                   // every working webhook of its topic needs it
	numClasses
)

// usage is the size of a topic by class. It omits the delivered events that go before any topic pays.
type usage [numClasses]amount

// sumSpare returns the size of the events that no working webhook needs.
func (t *usage) sumSpare(u unit) int64 { return t[delivered][u] + t[forInactive][u] }

// sumNeeded returns the size of the events that a working webhook needs.
func (t *usage) sumNeeded(u unit) int64 { return t[forSlow][u] + t[forAll][u] }

// keepUpFactor is how many times smaller than the topic's backlog that of a webhook is if it keeps up.
const keepUpFactor = 10

// isBehind reports whether no working webhook keeps up with the topic. Its publishers then pay for its backlog, and
// otherwise its slow webhooks do.
func (t *usage) isBehind(u unit) bool { return t[forAll][u]*keepUpFactor >= t.sumNeeded(u) }

// cuts says what must go for the topics to fit into the budget. The largest topics pay first.
type cuts struct {
	spare  int64 // of the events that no working webhook needs
	needed int64 // of the others
	room   int64 // what the budget has left for those
}

// planCuts returns the cuts that bring topics down to limit.
//
// A topic pays with the spare events above its share. If that isn't enough, smaller topics pay only until spare events
// take half of the budget. So a flood can't take their events, and however many subscribers are dead, working webhooks
// have the other half.
func planCuts(topics map[string]*usage, u unit, limit int64) cuts {
	share := findShare(topics, limit, func(t *usage) int64 { return t.sumSpare(u) + t.sumNeeded(u) })
	var spare, needed, aboveShare int64
	for _, t := range topics {
		spare += t.sumSpare(u)
		needed += t.sumNeeded(u)
		aboveShare += min(t.sumSpare(u), max(t.sumSpare(u)+t.sumNeeded(u)-share, 0))
	}
	excess := max(spare+needed-limit, 0)
	cut := min(excess, max(aboveShare, spare-limit/2))
	return cuts{spare: cut, needed: excess - cut, room: limit - spare + cut}
}

// planRecentCut returns how much of their delivered events the topics pay for limit. The others stay beyond limit if
// necessary, until they are old: they take at most half of it, and must not displace an undelivered event.
func planRecentCut(topics map[string]*usage, u unit, limit int64) int64 {
	merged := make(map[string]*usage, len(topics))
	for name, t := range topics {
		merged[name] = &usage{delivered: t[delivered]}
		merged[name][forAll][u] = t[forInactive][u] + t.sumNeeded(u)
	}
	return planCuts(merged, u, limit).spare
}

// omitDelivered returns the topics that have undelivered events, with only those.
func omitDelivered(topics map[string]*usage) map[string]*usage {
	rest := map[string]*usage{}
	for name, t := range topics {
		undelivered := *t
		if undelivered[delivered] = (amount{}); undelivered != (usage{}) {
			rest[name] = &undelivered
		}
	}
	return rest
}

// findShare returns the largest size to which the larger topics can be cut so that all fit into limit.
func findShare(topics map[string]*usage, limit int64, measure func(*usage) int64) int64 {
	sizes := make([]int64, 0, len(topics))
	for _, t := range topics {
		sizes = append(sizes, measure(t))
	}
	slices.Sort(sizes)
	for i, size := range sizes {
		if share := limit / int64(len(sizes)-i); size > share {
			return share
		}
		limit -= size
	}
	return math.MaxInt64
}

// findBacklogShare is findShare for the events that working webhooks need.
func findBacklogShare(topics map[string]*usage, u unit, room int64) int64 {
	return findShare(topics, room, func(t *usage) int64 { return t.sumNeeded(u) })
}

// minRoomDivisor is the part of their room that backlogs keep however far it is exceeded, for the small topics.
const minRoomDivisor = 10

// findFullTopics returns the topics whose publishers must wait. A topic keeps what it has accepted when another one
// grows, so the shares shrink with the excess: otherwise each further flood would add a full share to it.
func findFullTopics(topics map[string]*usage, u unit, limit int64) (names []string) {
	c := planCuts(topics, u, limit)
	share := findBacklogShare(topics, u, max(c.room-c.needed, c.room/minRoomDivisor))
	for name, t := range topics {
		if t.sumNeeded(u) > share && t.isBehind(u) {
			names = append(names, name)
		}
	}
	return names
}

// maxOvergrowth is how far the log may outgrow the default budget until trim's next round. Without a limit, a minute of
// publishing could add a million events, which is all the memory of a sidecar.
const maxOvergrowth = eventlog.MaxIndexed / 8

// findOvergrownTopics returns the largest topics of a log that is too long for the nodes' index, whoever needs their
// events. With max_events, the user has sized the nodes.
func findOvergrownTopics(topics map[string]*usage, s *spec) (names []string) {
	if s.MaxEvents > 0 {
		return nil
	}
	count := func(t *usage) int64 { return t.sumSpare(inEvents) + t.sumNeeded(inEvents) }
	share := findShare(topics, eventlog.MaxIndexed+maxOvergrowth, count)
	for name, t := range topics {
		if count(t) > share {
			names = append(names, name)
		}
	}
	return names
}
