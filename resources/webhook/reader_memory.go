package webhook

import (
	"time"

	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/internal/base/footprint"
)

// The events that a run has queued or is reading count against the memory budget of the process, and against a smaller
// one for the node's webhooks: an event can wait at its source, so reading far ahead gains nothing.
//
//   - A run reads as many events as fit into its share, and always one if it could send that.
//   - A run that is blocked drops the data of the queued events beyond its share, and so does any run once the reserve is
//     used up. Such an event keeps its place, and is read again for its attempt.
//
// Requests in flight can't be dropped, so they have a budget of their own, which hanging receivers can fill without
// taking memory from feeds. A run may always make one request, and as many more as fit into its share.
const (
	// maxQueueBytes limits the share of one run.
	maxQueueBytes = 4 << 20
	// blockedAfter is how long a queue must stand still for its run to count as blocked.
	blockedAfter = 5 * time.Second
	// eventOverhead is about the memory of an event without its content.
	eventOverhead = 400
)

// measureEvent returns about how many bytes e takes.
func measureEvent(e *events.Event) int64 {
	size := eventOverhead + len(e.Data) + len(e.OwnID) + len(e.Type) + len(e.Source) + len(e.Subject) + len(e.Schema)
	for name, value := range e.Extensions {
		size += len(name) + len(value)
	}
	return int64(size)
}

// memoryUse is the part of a reader that keeps to the budgets.
type memoryUse struct {
	charge    int64 // as recorded in the budgets
	eventSize int64 // the largest of the recent events; 0 before the first
	requested int   // events that were asked for and are not in the lane yet; a stream's pull outlasts a read
	reserved  int64 // for those of them that the source is known to have

	requestCharge int64 // as recorded in the budget of requests

	position events.Position // of the lane
	movedAt  time.Time       // when the position last changed, or the charge was 0
	checkAt  time.Time       // when the run will count as blocked, or zero
}

// recordSize adapts eventSize to an event that was read.
func (u *memoryUse) recordSize(size int64) { u.eventSize = max(size, u.eventSize-u.eventSize/16) }

// estimateRequest returns about how many bytes a request takes: those of its event, and of its body.
func (u *memoryUse) estimateRequest() int64 { return 2 * max(u.eventSize, eventOverhead) }

// judgeReceiver returns the state that decides the run's share.
func (r *reader) judgeReceiver(now time.Time) footprint.SinkState {
	switch l := r.lane; {
	case l.disabled != nil || l.throttle.failures > 0 || now.Sub(r.use.movedAt) >= blockedAfter:
		return footprint.Blocked
	case len(l.recentDeliveries) == 0:
		return footprint.Untried
	}
	return footprint.Working
}

// findShare returns the bytes that the run may hold ahead. The result is not positive if a reserve is used up.
func (r *reader) findShare(state footprint.SinkState) int64 {
	share := int64(maxQueueBytes)
	for _, b := range r.memory {
		share = min(share, max(b.Size()-b.Used()+r.use.charge, b.FindShare(state)))
	}
	return share
}

// limitRequests sets the lane's concurrency to what the run's share allows. The caller then admits deliveries, and calls
// chargeRequests.
func (r *reader) limitRequests(now time.Time) {
	b := r.requestMemory
	// A run takes its share at once, and the whole share of the reserve can be all that is left.
	share := max(b.Size()-b.Used()+r.use.requestCharge, b.FindShare(r.judgeReceiver(now))/2, 0)
	r.lane.concurrency = int(min(1+share/r.use.estimateRequest(), int64(r.spec.Concurrency)))
}

// chargeRequests records in the budget that the run has n requests in flight. The first is free.
func (r *reader) chargeRequests(n int) {
	charge := int64(max(n-1, 0)) * r.use.estimateRequest()
	r.requestMemory.RecordUse(r.use.requestCharge, charge)
	r.use.requestCharge = charge
}

// setCharge records the run's use in the budgets.
func (r *reader) setCharge(bytes int64) {
	if bytes == r.use.charge {
		return
	}
	for _, b := range r.memory {
		b.RecordUse(r.use.charge, bytes)
	}
	r.use.charge = bytes
}

// chargeQueue charges the budgets for the queue, after dropping the data that the run may not keep.
func (r *reader) chargeQueue(now time.Time) {
	u, queue := &r.use, r.lane.queue
	if u.charge == 0 || u.position != r.lane.position {
		u.position, u.movedAt = r.lane.position, now
	}
	state := r.judgeReceiver(now)
	if state == footprint.Blocked && r.stream == nil && u.reserved > 0 && !r.hasBacklog() {
		u.reserved = 0 // the read has skipped all events
	}
	held := u.reserved
	for _, d := range queue {
		held += d.queuedBytes
	}
	keep := r.findShare(state)
	if state != footprint.Blocked {
		keep = held
		for _, b := range r.memory {
			keep = min(keep, u.charge+max(b.FindFree(), 0))
		}
	}
	for i := len(queue) - 1; i >= 0 && held > keep; i-- {
		held -= queue[i].queuedBytes
		queue[i].event, queue[i].queuedBytes = nil, 0
	}
	r.setCharge(held)
}

// planMemoryCheck sets when chargeQueue must be called again, because the run may be blocked or its read idle by then.
func (r *reader) planMemoryCheck(now time.Time) {
	switch u := &r.use; {
	case u.charge > 0 && now.Sub(u.movedAt) < blockedAfter:
		u.checkAt = u.movedAt.Add(blockedAfter)
	case u.reserved > 0:
		u.checkAt = now.Add(blockedAfter)
	default:
		u.checkAt = time.Time{}
	}
}

// reserveRead returns how many events the next read may return, which may be none, and charges the budgets for them.
func (r *reader) reserveRead(now time.Time) int {
	u, l := &r.use, r.lane
	if u.requested > 0 {
		return u.requested
	}
	room := max(r.findShare(r.judgeReceiver(now))-u.charge, 0)
	count := 1 // for the startGate, and to learn the size
	if u.eventSize > 0 {
		count = int(min(room/u.eventSize, int64(4*r.spec.Concurrency)))
	}
	if len(l.queue) == 0 && len(l.active) < l.concurrency {
		count = max(count, 1)
	}
	expected := count
	if backlog := l.checkpoints.current.Backlog; r.stream != nil {
		count, expected = min(count, backlog+r.spec.Concurrency), min(count, backlog)
	} else if r.isDrained() {
		expected = 0
	}
	u.requested, u.reserved = count, min(int64(expected)*u.eventSize, room)
	r.setCharge(u.charge + u.reserved)
	return count
}

// finishRead learns the size of events from a read, and ends its reservation, except for the rest of a stream's pull.
func (r *reader) finishRead(res readResult) {
	u := &r.use
	for i := range res.events {
		u.recordSize(measureEvent(&res.events[i]))
	}
	if res.checkpoint == nil || r.lane.needsSeek {
		u.requested, u.reserved = 0, 0
		return
	}
	u.requested -= len(res.events)
	u.reserved = int64(min(u.requested, res.checkpoint.Backlog)) * u.eventSize
}
