package webhook

import (
	"container/heap"
	"slices"
	"time"

	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/internal/times"
	"github.com/drm-cluster/drm/state"
)

const (
	// maxUnsettled limits the events that wait or are in doubt. At the limit no more are taken from the log, which keeps the
	// rest. Rejected events don't hold up others until there are maxKeptWithRejected in all.
	maxUnsettled             = 1000
	maxUnsettledWithRejected = 10_000
	// maxChanges is how many entries one transaction writes, beside the cursor.
	maxChanges = 90
	// rereadDelay is how long an event waits if the log can't be read at present.
	rereadDelay = time.Second
	// maxUnwrittenSkips and skipPause bound how often the cursor is written only because events were filtered out.
	maxUnwrittenSkips = 1000
	skipFlushDelay    = time.Second
)

// delivery is an event on its way to the receiver.
type delivery struct {
	ref            string
	event          *events.Event   // nil: to be read again
	through        events.Position // the position in the log once this one is taken up
	key            string          // events with the same key are delivered in order
	attempt        int             // attempts begun
	firstAttemptAt time.Time       // when the first attempt began: the time of an event that has none
	dir            string          // where its entry lies; "" for nowhere
	dueAt          time.Time       // when it is tried, or asked about, again
	probes         int             // how often the receiver was asked whether it has this one
	failedAt       time.Time       // when the last attempt was in vain
	scheduledAt    time.Time       // when it would be due, if it is tried before that
	expedited      bool            // it was tried early since the receiver was back
	rejected       bool            // its entry records that the receiver rejected it
	orphanEpoch    int64           // the epoch of the run that left its last attempt without an outcome, or 0
	deadReason     string          // it was given up
}

// needsProbe reports whether the request for d is a probe instead of an attempt, because d is in doubt.
func (d *delivery) needsProbe() bool { return d.dir == doubtDir }

// lane holds what is to be sent to one receiver. It decides what to send next, what becomes of each event, and what to
// write down. It does none of this itself, and knows no clock. It belongs to one goroutine.
//
//	feed ─▶ queue ─▶ active ─▶ settled
//	          │       │  ▲
//	  (behind │       ▼  │ due
//	  its key)└────▶ waiting ─────▶ dead
//	                  doubt ──ask──▶
type lane struct {
	spec         *spec
	pacer        *pacer          // belongs to the admission; the lane records outcomes in it and schedules retries by it
	position     events.Position // the log is taken up to here
	queue        []*delivery     // read from the log, not taken up yet
	active       map[string]*delivery
	due          dueHeap
	unsettled    map[string]*delivery   // those with an entry in waiting or doubt, active ones too
	byKey        map[string][]*delivery // with an ordering: by key, the first is active, waiting or in doubt and the others wait for it
	numInDoubt   int
	numRejected  int                  // among kept
	deadLetters  []deadLetter         // oldest first
	firstAttempt map[string]time.Time // when the dead, by ref, were first to be sent
	numEvicted   int                  // dead letters deleted because there were too many, of which nobody was told yet
	disabled     *Disabled

	recentDeliveries []Attempt   // the last ones, newest last
	askResults       []askResult // to the last asks, newest last
	asides           []Aside     // the last ones, newest last
	nextFailureSlot  int         // where in the ledger the next failed attempt is written
	lastErr          error       // why the last one was

	changes     map[string][]state.Change // by ref; not yet written
	settled     []string                  // refs of events that are done with once the changes are written
	cursorDirty bool                      // the stored cursor is behind
	numSkipped  int                       // filtered events since the cursor was last written
	firstSkipAt time.Time                 // when the first of them was
	needsSeek   bool                      // the log is to be read again from at
	replay      *replayRange              // the part of the log that a replay wants again; nil: none

	history        history
	historyChanged bool // since it was written
	notes          notes

	specRev int64 // when the spec was put
	epoch   int64
	onFate  func(fate string, d *delivery)
}

type deadLetter struct {
	ref   string
	since time.Time
}

func newLane(s *spec, p *pacer, specRev, epoch int64, onFate func(string, *delivery)) *lane {
	return &lane{
		spec: s, pacer: p, specRev: specRev, epoch: epoch, onFate: onFate,
		active: map[string]*delivery{}, unsettled: map[string]*delivery{}, firstAttempt: map[string]time.Time{}, byKey: map[string][]*delivery{},
		changes: map[string][]state.Change{}, notes: notes{byRef: map[string]note{}},
	}
}

// wantsEvents tells whether more of the log is to be read: early enough for it to come before it is needed.
func (l *lane) wantsEvents() bool {
	return l.disabled == nil && len(l.queue) < 2*l.spec.Concurrency && !l.isFull()
}

// isFull reports whether too many events are unsettled to take up another.
func (l *lane) isFull() bool {
	return len(l.unsettled)-l.numRejected >= maxUnsettled || len(l.unsettled) >= maxUnsettledWithRejected
}

// isRedelivery tells whether an event was read before. A log delivers an event again if it doesn't know that it is settled.
func (l *lane) isRedelivery(e events.Event) bool {
	through := l.position
	if n := len(l.queue); n > 0 {
		through = l.queue[n-1].through
	}
	if e.At.Compare(through) > 0 {
		return false
	}
	ref := e.Ref()
	queued := slices.ContainsFunc(l.queue, func(d *delivery) bool { return d.ref == ref })
	if !queued && l.unsettled[ref] == nil && l.active[ref] == nil {
		l.settled = append(l.settled, ref)
	}
	return true
}

// enqueue puts an event into the queue, unless it is on its way already, as may be when the log is read again.
func (l *lane) enqueue(e events.Event, key string, now time.Time) {
	ref := e.Ref()
	if l.unsettled[ref] != nil || l.active[ref] != nil {
		l.advancePast(e, now)
		return
	}
	l.queue = append(l.queue, &delivery{ref: ref, event: &e, through: e.At, key: key})
}

// recordAside notes what was put aside of an event.
func (l *lane) recordAside(e events.Event) {
	if len(l.asides) == maxAsides {
		l.asides = slices.Delete(l.asides, 0, 1)
	}
	l.asides = append(l.asides, Aside{e.Ref(), e.Aside})
}

// skip passes over an event that is not to be delivered.
func (l *lane) skip(e events.Event, now time.Time) {
	l.settled = append(l.settled, e.Ref())
	l.advancePast(e, now)
}

// advancePast moves the position in the log past an event: at once, or together with the last event in the queue.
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

// canActivate reports whether the lane can hand out a delivery: the webhook is enabled, and the next transaction has room.
func (l *lane) canActivate() bool { return l.disabled == nil && len(l.changes) < maxChanges }

// numQueued returns the number of deliveries that are new or scheduled, whether or not they are due.
func (l *lane) numQueued() int { return len(l.queue) + len(l.due) }

// activateNext makes the next delivery active and returns it, or returns nil if none is ready. Unless the delivery
// needs a probe, it counts the attempt and adds the intent to the next cursor.
func (l *lane) activateNext(now time.Time) *delivery {
	d := l.popNext(now)
	if d == nil {
		d = l.popTrial(now)
	}
	if d == nil {
		return nil
	}
	l.active[d.ref] = d
	if !d.needsProbe() {
		d.attempt++
		d.orphanEpoch = 0
		if d.firstAttemptAt.IsZero() {
			d.firstAttemptAt = now.UTC().Truncate(time.Millisecond)
		}
		l.cursorDirty = true
	}
	return d
}

// nextDueAt returns when the next scheduled delivery or trial is due, or zero if none is scheduled.
func (l *lane) nextDueAt() time.Time {
	if len(l.due) == 0 {
		return time.Time{}
	}
	return earlier(l.due[0].dueAt, l.trialAt())
}

// hasReady tells whether there is something to send or to ask about now.
func (l *lane) hasReady(now time.Time) bool {
	at := l.trialAt()
	return l.canDequeue() || len(l.due) > 0 && !l.due[0].dueAt.After(now) || !at.IsZero() && !at.After(now)
}

// popNext takes the next delivery: first one that is due again, then a new one. An open breaker is probed with a new
// event, because one that has failed may fail for its own reasons.
func (l *lane) popNext(now time.Time) *delivery {
	due := len(l.due) > 0 && !l.due[0].dueAt.After(now)
	if !due || l.pacer.isOpen() {
		if d := l.popNew(now); d != nil || !due {
			return d
		}
	}
	return heap.Pop(&l.due).(*delivery)
}

// popNew takes up events from the queue, and returns the first that may be sent.
func (l *lane) popNew(now time.Time) *delivery {
	for l.canDequeue() {
		d := l.queue[0]
		busy := len(l.byKey[d.key]) > 0 && l.spec.Ordering != orderNone
		l.queue = l.queue[1:]
		l.position, l.cursorDirty = d.through, true
		if l.unsettled[d.ref] != nil || l.active[d.ref] != nil {
			continue // an operator has replayed it by name meanwhile
		}
		d.firstAttemptAt = l.deleteDeadLetter(d.ref) // only now: until here, a dead letter or a note is the event's only record
		l.deleteNote(d.ref)
		l.addToKeyQueue(d)
		if !busy {
			return d
		}
		l.putEntry(d, waitingDir, entry{Since: now, Reason: "an event before it with the same key is not settled"})
	}
	return nil
}

// canDequeue tells whether the first of the queue is to be taken up.
func (l *lane) canDequeue() bool {
	if len(l.queue) == 0 || l.isFull() || len(l.changes) >= maxChanges {
		return false
	}
	return l.spec.Ordering != orderStrict || len(l.byKey[l.queue[0].key]) == 0
}

// addToKeyQueue puts a delivery behind those that it must be in order with.
func (l *lane) addToKeyQueue(d *delivery) {
	if l.spec.Ordering != orderNone {
		l.byKey[d.key] = append(l.byKey[d.key], d)
	}
}

// removeFromKeyQueue takes the first of a line out: it is settled, and the next one may go.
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

// isFirstOfKey tells whether no other delivery must be settled before this one.
func (l *lane) isFirstOfKey(d *delivery) bool {
	return l.spec.Ordering == orderNone || l.byKey[d.key][0] == d
}

// schedule makes a delivery due: to be sent, or asked about. One in doubt that is not to be asked about waits for a
// person.
func (l *lane) schedule(d *delivery, now time.Time) {
	if d.dir == doubtDir && d.dueAt.IsZero() {
		return
	}
	d.dueAt = times.Later(d.dueAt, now)
	heap.Push(&l.due, d)
}

// putEntry moves the entry of a delivery into a directory.
func (l *lane) putEntry(d *delivery, dir string, e entry) {
	l.deleteEntry(d)
	d.event = nil // whatever becomes of it is on record
	e.Attempt, e.Key, e.First, e.Epoch = d.attempt, d.key, d.firstAttemptAt, d.orphanEpoch
	l.changes[d.ref] = append(l.changes[d.ref], state.Change{Name: dir + d.ref, Value: mustMarshal(e)})
	if dir == deadDir {
		l.deadLetters = append(l.deadLetters, deadLetter{d.ref, e.Since})
		l.firstAttempt[d.ref] = d.firstAttemptAt
		return
	}
	l.trackUnsettled(d, dir, e.Status)
}

// trackUnsettled counts a delivery whose entry lies in waitingDir or doubtDir.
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

// deleteEntry deletes the entry of a delivery.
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

// deleteDeadLetter deletes a dead letter, if there is one, and returns when it was first to be sent.
func (l *lane) deleteDeadLetter(ref string) (first time.Time) {
	first, dead := l.firstAttempt[ref]
	if dead {
		delete(l.firstAttempt, ref)
		l.deadLetters = slices.DeleteFunc(l.deadLetters, func(b deadLetter) bool { return b.ref == ref })
		l.queueDelete(ref, deadDir)
	}
	return first
}

// queueDelete deletes an entry. If a transaction has several changes of one name, the last one counts.
func (l *lane) queueDelete(ref, dir string) {
	l.changes[ref] = append(l.changes[ref], state.Change{Name: dir + ref, Delete: true})
}

// isIdle tells whether nothing is under way and all that is known is on record.
func (l *lane) isIdle() bool {
	return len(l.active) == 0 && len(l.changes) == 0 && !l.cursorDirty && l.numSkipped == 0
}

// dueHeap holds what is to be tried or asked about again, the earliest first, and of those due at once in the order of
// the log.
type dueHeap []*delivery

func (h dueHeap) Len() int { return len(h) }

func (h dueHeap) Less(i, j int) bool {
	if h[i].dueAt.Equal(h[j].dueAt) {
		return h[i].ref < h[j].ref
	}
	return h[i].dueAt.Before(h[j].dueAt)
}

func (h dueHeap) Swap(i, j int) { h[i], h[j] = h[j], h[i] }

// Push is for package heap.
func (h *dueHeap) Push(x any) { *h = append(*h, x.(*delivery)) }

// Pop is for package heap.
func (h *dueHeap) Pop() any {
	last := len(*h) - 1
	d := (*h)[last]
	(*h)[last] = nil
	*h = (*h)[:last]
	return d
}
