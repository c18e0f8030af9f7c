package webhook

import (
	"container/heap"
	"slices"
	"time"

	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/internal/base/times"
	"github.com/drm-cluster/drm/internal/state"
)

const (
	// maxUnsettled limits the events that are waiting or in doubt. At the limit, further events stay in the log. Events
	// that the receiver has rejected don't count, until the total reaches maxUnsettledWithRejected.
	maxUnsettled             = 1000
	maxUnsettledWithRejected = 10_000
	// maxChanges is the most entries that one transaction writes, apart from the cursor, selections and losses.
	maxChanges = 90
	// rereadDelay is how long an attempt is postponed if its event can't be read from the source.
	rereadDelay = time.Second
	// If only filtered events have moved the cursor, it is written after maxUnwrittenSkips of them or after
	// skipFlushDelay. reader_lazy.go keeps most filtered events of topics from the lane.
	maxUnwrittenSkips = 1000
	skipFlushDelay    = time.Second
)

// delivery is the in-memory state of one event that is to be sent to the receiver.
type delivery struct {
	ref            string
	event          *events.Event   // nil if it must be read from the source again
	queuedBytes    int64           // the memory of event, while the delivery is in the queue
	through        events.Position // the lane's position once this event is dequeued
	key            string          // the ordering key: events with the same key are delivered in order
	match          match           // how the event was selected
	attempt        int             // the number of attempts started
	firstAttemptAt time.Time       // also serves as the time of an event that has none
	dir            string          // the ledger directory of its entry, or "" if it has none
	since          time.Time       // of that entry
	dueAt          time.Time       // the time of the next attempt or probe
	probes         int             // the number of inconclusive probes
	failedAt       time.Time       // when the last attempt or probe failed
	scheduledAt    time.Time       // the regular due time, during an attempt that doesn't count
	expedited      bool            // its retry was moved forward once, after an outage
	rejected       bool            // its entry records that the receiver rejected it
	orphanEpoch    int64           // the epoch of the run that left its last attempt without an outcome, or 0
	deadReason     string          // why it became a dead letter

	loginErr error // of the login for the current attempt, which then fails without a request
	maySend  bool  // the current attempt may be sent, so each cursor that is written until it ends has its intent
}

// needsProbe reports whether the request for d is a probe instead of an attempt, because d is in doubt.
func (d *delivery) needsProbe() bool { return d.dir == doubtDir }

// needsOperator reports whether d is in doubt, and no probe will resolve that.
func (d *delivery) needsOperator() bool { return d.dir == doubtDir && d.dueAt.IsZero() }

// lane is the state machine for the deliveries of one webhook. It decides which event is next, what follows from each
// outcome, and what to write to the ledger. It does no I/O and reads no clock, and leaves it to admission whether a
// request may start. Only one goroutine may use it.
//
//	read ─▶ queue ─▶ active ─▶ settled: delivered or dropped
//	          │       ▲  ├───▶ dead
//	  (behind │   due │  ├───▶ doubt: until a probe, the last holder or an operator decides
//	  its key)│       │  ▼
//	          └─────▶ waiting
//
// An operator's replay makes a dead letter or an event in doubt wait again, and a drop settles it.
//
// The lane's methods are in this file and in lane_*.go; the package comment gives the subject of each.
type lane struct {
	spec        *spec
	throttle    *throttle       // belongs to the admission; the lane records outcomes in it and schedules retries by it
	position    events.Position // the log is consumed up to here
	queue       []*delivery     // read from the log, but not consumed yet
	active      map[string]*delivery
	due         dueHeap
	unsettled   map[string]*delivery   // by ref: those with an entry in waitingDir or doubtDir, even if active
	byKey       map[string][]*delivery // by ordering key: the first is active, waiting or in doubt, and blocks the others
	numInDoubt  int
	numRejected int // how many of unsettled the receiver has rejected
	deadLetters deadLetters
	numEvicted  int // dead letters deleted under dead_letter.max and not logged yet
	disabled    *Disabled

	recentDeliveries []Attempt   // the most recent, newest last
	askResults       []askResult // of the most recent operator requests, newest last
	asides           []Aside     // the most recent, newest last
	nextFailureSlot  int         // the entry in attemptsDir for the next failed attempt
	lastErr          error       // the error of the last failed attempt

	changes     map[string][]state.Change // by ref; not written yet
	settled     []string                  // refs of the events to acknowledge once the changes are written
	cursorDirty bool                      // the stored cursor is out of date
	numSkipped  int                       // filtered events since the cursor was last written
	firstSkipAt time.Time                 // when the first of them was skipped
	needsSeek   bool                      // the reader must continue from position
	replay      *replayRange              // the range of a bounded replay, or nil

	concurrency int // the spec's, or less while the memory for requests is short

	isLazy       bool  // see cursor.Lazy
	skippedUntil int64 // earlier runs may have skipped events up to this revision without storing that

	checkpoints checkpoints // of a JetStream source

	history        selectionHistory
	historyChanged bool // since it was last written
	notes          notes
	losses         losses
	hasLeftLog     func(ref string) bool // asks the index of the topics in memory; always false for a stream

	specRev int64 // the revision of the spec
	epoch   int64
	rule    match  // of the events that this run selects
	account string // see cursor.Account
	onFate  func(fate string, d *delivery)
}

// newLane returns an empty lane. It calls onFate with one of the metrics.Fate constants whenever an event is
// delivered, dropped, or stored as waiting, in doubt or dead.
func newLane(s *spec, th *throttle, specRev, epoch int64, onFate func(string, *delivery)) *lane {
	return &lane{
		spec: s, concurrency: s.Concurrency, throttle: th, specRev: specRev, epoch: epoch, onFate: onFate, hasLeftLog: func(string) bool { return false },
		active: map[string]*delivery{}, unsettled: map[string]*delivery{}, byKey: map[string][]*delivery{},
		changes: map[string][]state.Change{}, notes: notes{byRef: map[string]note{}}, isLazy: s.hasLazyCursor(), rule: s.hashRule(),
	}
}

// wantsEvents reports whether more events should be read. It becomes true early enough for them to arrive before the
// queue is empty.
func (l *lane) wantsEvents() bool {
	return l.disabled == nil && len(l.queue) < 2*l.spec.Concurrency && !l.isFull()
}

// isFull reports whether too many events are unsettled to dequeue another.
func (l *lane) isFull() bool {
	return len(l.unsettled)-l.numRejected >= maxUnsettled || len(l.unsettled) >= maxUnsettledWithRejected
}

// isRedelivery reports whether e was read before. A source may return an event again until it is acknowledged. If e is
// settled, isRedelivery queues another acknowledgement.
func (l *lane) isRedelivery(e events.Event) bool {
	through := l.position
	if n := len(l.queue); n > 0 {
		through = l.queue[n-1].through
	}
	if e.At.Compare(through) > 0 {
		return false
	}
	ref := e.Ref()
	if !slices.ContainsFunc(l.queue, func(d *delivery) bool { return d.ref == ref }) {
		l.queueAck(ref)
	}
	return true
}

// queueAck queues the acknowledgement of an event, unless the lane may still need it. That includes a dead letter, if
// the stream would delete it.
func (l *lane) queueAck(ref string) {
	if l.unsettled[ref] == nil && l.active[ref] == nil && (!l.isDead(ref) || l.checkpoints.current.KeepsAcked) {
		l.settled = append(l.settled, ref)
	}
}

// isDead reports whether the event ref is a dead letter.
func (l *lane) isDead(ref string) bool {
	_, dead := l.deadLetters.find(ref)
	return dead
}

// enqueue appends e to the queue. It skips an event that is already active or unsettled, which happens when the log is
// read again.
func (l *lane) enqueue(e events.Event, key string, now time.Time) {
	ref := e.Ref()
	if l.unsettled[ref] != nil || l.active[ref] != nil {
		l.advancePast(e, now)
		return
	}
	l.queue = append(l.queue, &delivery{ref: ref, event: &e, queuedBytes: measureEvent(&e), through: e.At, key: key, match: l.rule})
}

// recordAside records in the cursor that a part of e was ignored.
func (l *lane) recordAside(e events.Event) {
	if len(l.asides) == maxAsides {
		l.asides = slices.Delete(l.asides, 0, 1)
	}
	l.asides = append(l.asides, Aside{e.Ref(), e.Aside})
}

// skip settles an event that is not to be delivered.
func (l *lane) skip(e events.Event, now time.Time) {
	l.queueAck(e.Ref())
	l.advancePast(e, now)
}

// advancePast moves the lane's position past e: immediately if the queue is empty, and otherwise when the last queued
// event is dequeued.
func (l *lane) advancePast(e events.Event, now time.Time) {
	if n := len(l.queue); n > 0 {
		l.queue[n-1].through = e.At
		return
	}
	l.position = e.At
	l.numSkipped++
	if l.numSkipped == 1 {
		l.firstSkipAt = now
	}
}

// canActivate reports whether the lane can hand out a delivery: the webhook is enabled, and the next transaction has
// room.
func (l *lane) canActivate() bool { return l.disabled == nil && len(l.changes) < maxChanges }

// numQueued returns the number of deliveries that are new or scheduled, whether or not they are due.
func (l *lane) numQueued() int { return len(l.queue) + len(l.due) }

// activateNext makes the next delivery active and returns it, or returns nil if none is ready. Unless the delivery
// needs a probe, it counts the attempt.
func (l *lane) activateNext(now time.Time) *delivery {
	d := l.popNext(now)
	if d == nil {
		d = l.popEarlyRetry(now)
	}
	if d == nil {
		return nil
	}
	l.active[d.ref] = d
	if !d.needsProbe() {
		d.attempt++
		d.orphanEpoch, d.maySend = 0, false
		if d.firstAttemptAt.IsZero() {
			d.firstAttemptAt = now.UTC().Truncate(time.Millisecond)
		}
	}
	return d
}

// addIntent adds the intent for the active attempt of d to the next cursor.
func (l *lane) addIntent(d *delivery) { d.maySend, l.cursorDirty = true, true }

// nextDueAt returns when the next scheduled delivery or early retry is due, or zero if none is scheduled.
func (l *lane) nextDueAt() time.Time {
	if len(l.due) == 0 {
		return time.Time{}
	}
	return earlier(l.due[0].dueAt, l.earlyRetryAt())
}

// hasReady reports whether a new event, a retry, a probe or an early retry is ready at now.
func (l *lane) hasReady(now time.Time) bool {
	at := l.earlyRetryAt()
	return l.canDequeue() || len(l.due) > 0 && !l.due[0].dueAt.After(now) || !at.IsZero() && !at.After(now)
}

// popNext removes and returns the next delivery, or nil. A due retry goes before a new event, except while the breaker
// is open: an event that has failed may fail again for reasons of its own, so a new one tests the receiver better.
func (l *lane) popNext(now time.Time) *delivery {
	due := len(l.due) > 0 && !l.due[0].dueAt.After(now)
	if !due || l.throttle.isOpen() {
		if d := l.popNew(now); d != nil || !due {
			return d
		}
	}
	return heap.Pop(&l.due).(*delivery)
}

// popNew dequeues events until it finds one that may be sent, and returns it, or nil. It stores as waiting those that
// are behind another event with the same ordering key.
func (l *lane) popNew(now time.Time) *delivery {
	for l.canDequeue() {
		d := l.queue[0]
		busy := len(l.byKey[d.key]) > 0 && l.spec.Ordering != orderNone
		l.queue = l.queue[1:]
		l.position = d.through // stored with the event's intent, outcome or entry
		if l.unsettled[d.ref] != nil || l.active[d.ref] != nil {
			l.cursorDirty = true
			continue // an operator has replayed it by name meanwhile
		}
		if l.isCountedAsLost(d) {
			l.editLosses().Sent++
		}
		// An event that is read again keeps its dead letter or note while it is queued, because the queue isn't stored.
		d.firstAttemptAt = l.deleteDeadLetter(d.ref)
		l.deleteNote(d.ref)
		l.addToKeyQueue(d)
		if !busy {
			return d
		}
		l.putEntry(d, waitingDir, entry{Since: now, Reason: "an earlier event with the same ordering key is not settled"})
	}
	return nil
}

// canDequeue reports whether the first event of the queue may be dequeued now.
func (l *lane) canDequeue() bool {
	if len(l.queue) == 0 || l.isFull() || len(l.changes) >= maxChanges {
		return false
	}
	return l.spec.Ordering != orderStrict || len(l.byKey[l.queue[0].key]) == 0
}

// addToKeyQueue puts d behind the unsettled events with the same ordering key, if the spec has an ordering.
func (l *lane) addToKeyQueue(d *delivery) {
	if l.spec.Ordering != orderNone {
		l.byKey[d.key] = append(l.byKey[d.key], d)
	}
}

// removeFromKeyQueue removes the settled delivery d from the head of its key's queue, and schedules the next one.
func (l *lane) removeFromKeyQueue(d *delivery, now time.Time) {
	line := l.byKey[d.key]
	if l.spec.Ordering == orderNone || len(line) == 0 || line[0] != d {
		return
	}
	if line = line[1:]; len(line) == 0 {
		delete(l.byKey, d.key)
		return
	}
	l.byKey[d.key] = line
	l.schedule(line[0], now)
}

// isFirstOfKey reports whether no other delivery must be settled before d.
func (l *lane) isFirstOfKey(d *delivery) bool {
	return l.spec.Ordering == orderNone || l.byKey[d.key][0] == d
}

// schedule adds d to the due heap for an attempt or a probe, at d.dueAt or now, whichever is later. A delivery in doubt
// without a due time is left for an operator.
func (l *lane) schedule(d *delivery, now time.Time) {
	if d.needsOperator() {
		return
	}
	d.dueAt = times.Later(d.dueAt, now)
	heap.Push(&l.due, d)
}

// putEntry queues the write of d's ledger entry in dir, and the deletion of its previous entry.
func (l *lane) putEntry(d *delivery, dir string, e entry) {
	l.deleteEntry(d)
	d.event = nil // frees memory; the event is read again if needed
	e.Attempt, e.Key, e.First, e.Epoch = d.attempt, d.key, d.firstAttemptAt, d.orphanEpoch
	e.Match, d.since = d.match, e.Since
	l.changes[d.ref] = append(l.changes[d.ref], state.Change{Name: dir + d.ref, Value: mustMarshal(e)})
	if dir == deadDir {
		l.deadLetters.add(deadLetter{d.ref, e.Since, d.firstAttemptAt, d.match})
		return
	}
	l.trackUnsettled(d, dir, e.Status)
}

// trackUnsettled counts a delivery whose entry is in waitingDir or doubtDir.
func (l *lane) trackUnsettled(d *delivery, dir string, status int) {
	d.dir, d.rejected = dir, dir == waitingDir && l.spec.classifyStatus(status) == causeEvent
	l.unsettled[d.ref] = d
	if dir == doubtDir {
		l.numInDoubt++
	}
	if d.rejected {
		l.numRejected++
	}
}

// deleteEntry queues the deletion of d's entry in waitingDir or doubtDir, if it has one.
func (l *lane) deleteEntry(d *delivery) {
	if d.dir == "" {
		return
	}
	l.queueDelete(d.ref, d.dir)
	if d.dir == doubtDir {
		l.numInDoubt--
	}
	if d.rejected {
		l.numRejected--
	}
	delete(l.unsettled, d.ref)
	d.dir, d.rejected = "", false
}

// deleteDeadLetter deletes the dead letter ref, if there is one, and returns the time of its first attempt.
func (l *lane) deleteDeadLetter(ref string) (first time.Time) {
	b, dead := l.deadLetters.find(ref)
	if dead {
		l.deadLetters.remove(ref)
		l.queueDelete(ref, deadDir)
	}
	return b.firstAttemptAt
}

// queueDelete queues the deletion of the ledger entry of ref in dir. Of several queued changes to one entry, the last
// one applies.
func (l *lane) queueDelete(ref, dir string) {
	l.changes[ref] = append(l.changes[ref], state.Change{Name: dir + ref, Delete: true})
}

// isIdle reports whether no delivery is active and no change is waiting to be written.
func (l *lane) isIdle() bool {
	return len(l.active) == 0 && len(l.changes) == 0 && !l.cursorDirty && l.numSkipped == 0
}

// needsIntent reports whether the intent of d must be stored before d is sent. Without one, the next holder would send
// the event again as if it were new. That is wrong in these cases:
//
//   - The delivery mode is not at_least_once, so the event must not simply be repeated.
//   - The spec has an ordering. Only the last event of a key may then be repeated: 1 2 2, but not 1 2 1 2.
//   - The event has a ledger entry, which must count its attempts and keep to retry.schedule.
//   - The event has no time. It gets that of its first attempt, which must be the same in a repeat.
func (l *lane) needsIntent(d *delivery) bool {
	return l.spec.Delivery != modeAtLeast || l.spec.Ordering != orderNone || d.dir != "" || d.event == nil || l.spec.lacksTime(d.event)
}

// dueHeap is a min-heap of the deliveries scheduled for an attempt or a probe, ordered by due time and then by log
// position.
type dueHeap []*delivery

func (h dueHeap) Len() int { return len(h) }

func (h dueHeap) Less(i, j int) bool {
	if h[i].dueAt.Equal(h[j].dueAt) {
		return h[i].ref < h[j].ref
	}
	return h[i].dueAt.Before(h[j].dueAt)
}

func (h dueHeap) Swap(i, j int) { h[i], h[j] = h[j], h[i] }

// Push implements heap.Interface.
func (h *dueHeap) Push(x any) { *h = append(*h, x.(*delivery)) }

// Pop implements heap.Interface.
func (h *dueHeap) Pop() any {
	last := len(*h) - 1
	d := (*h)[last]
	(*h)[last] = nil
	*h = (*h)[:last]
	return d
}
