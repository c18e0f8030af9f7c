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
	// maxKept limits the events that wait or are in doubt. At the limit no more are taken from the log, which keeps the
	// rest. Rejected events don't hold up others until there are maxKeptWithRejected in all.
	maxKept             = 1000
	maxKeptWithRejected = 10_000
	// maxChanges is how many entries one transaction writes, beside the cursor.
	maxChanges = 90
	// unreadPause is how long an event waits if the log can't be read at present.
	unreadPause = time.Second
	// skipsKept and skipPause bound how often the cursor is written only because events were filtered out.
	skipsKept = 1000
	skipPause = time.Second
)

// delivery is an event on its way to the receiver.
type delivery struct {
	ref      string
	event    *events.Event   // nil: to be read again
	through  events.Position // the position in the log once this one is taken up
	key      string          // events with the same key are delivered in order
	attempt  int             // attempts begun
	first    time.Time       // when the first attempt began: the time of an event that has none
	dir      string          // where its entry lies; "" for nowhere
	due      time.Time       // when it is tried, or asked about, again
	probes   int             // how often the receiver was asked whether it has this one
	failed   time.Time       // when the last attempt was in vain
	early    time.Time       // when it would be due, if it is tried before that
	revived  bool            // it was tried early since the receiver was back
	rejected bool            // its entry records that the receiver rejected it
	leftBy   int64           // the epoch of the run that left its last attempt without an outcome, or 0
	why      string          // it was given up
}

// lane holds what is to be sent to one receiver. It decides what to send next, what becomes of each event, and what to
// write down. It does none of this itself, and knows no clock. It belongs to one goroutine.
//
//	feed ─▶ queue ─▶ active ─▶ settled
//	          │       │  ▲
//	  (behind │       ▼  │ due
//	  its key)└────▶ waiting ─────▶ dead
//	                  doubt ──ask──▶
type lane struct {
	spec     *spec
	pace     pace
	at       events.Position // the log is taken up to here
	queue    []*delivery     // read from the log, not taken up yet
	active   map[string]*delivery
	due      dueHeap
	kept     map[string]*delivery   // those with an entry in waiting or doubt, active ones too
	lines    map[string][]*delivery // with an ordering: by key, the first is active, waiting or in doubt and the others wait for it
	doubt    int
	rejected int                  // among kept
	dead     []buried             // oldest first
	graves   map[string]time.Time // when the dead, by ref, were first to be sent
	fallen   int                  // dead letters deleted because there were too many, of which nobody was told yet
	off      *Disabled

	taken   []Attempt // the last ones, newest last
	answers []answer  // to the last asks, newest last
	aside   []Aside   // the last ones, newest last
	place   int       // where in the ledger the next failed attempt is written
	trouble error     // why the last one was

	changes map[string][]state.Change // by ref; not yet written
	settled []string                  // refs of events that are done with once the changes are written
	stale   bool                      // the stored cursor is behind
	skips   int                       // filtered events since the cursor was last written
	skipped time.Time                 // when the first of them was
	rewound bool                      // the log is to be read again from at
	rerun   *rerun                    // the part of the log that a replay wants again; nil: none
	room    int                       // how many may be under way by the connections that there are for them
	cramped bool                      // something waits for one
	turns   int                       // that host_limit leaves, if there is one
	short   bool                      // something waits for a turn under host_limit

	history        history
	historyChanged bool // since it was written
	notes          notes

	specRev int64 // when the spec was put
	epoch   int64
	tell    func(fate string, d *delivery)
}

type buried struct {
	ref   string
	since time.Time
}

func newLane(s *spec, specRev, epoch int64, tell func(string, *delivery)) *lane {
	return &lane{
		spec: s, pace: newPace(s), specRev: specRev, epoch: epoch, tell: tell, room: s.Concurrency,
		active: map[string]*delivery{}, kept: map[string]*delivery{}, graves: map[string]time.Time{}, lines: map[string][]*delivery{},
		changes: map[string][]state.Change{}, notes: notes{byRef: map[string]note{}},
	}
}

// hungry tells whether more of the log is to be read: early enough for it to come before it is needed.
func (l *lane) hungry() bool {
	return l.off == nil && len(l.queue) < 2*l.spec.Concurrency && !l.full()
}

// full reports whether too many events are unsettled to take up another.
func (l *lane) full() bool {
	return len(l.kept)-l.rejected >= maxKept || len(l.kept) >= maxKeptWithRejected
}

// known tells whether an event was read before. A log delivers an event again if it doesn't know that it is settled.
func (l *lane) known(e events.Event) bool {
	through := l.at
	if n := len(l.queue); n > 0 {
		through = l.queue[n-1].through
	}
	if e.At.Compare(through) > 0 {
		return false
	}
	ref := e.Ref()
	queued := slices.ContainsFunc(l.queue, func(d *delivery) bool { return d.ref == ref })
	if !queued && l.kept[ref] == nil && l.active[ref] == nil {
		l.settled = append(l.settled, ref)
	}
	return true
}

// take puts an event into the queue, unless it is on its way already, as may be when the log is read again.
func (l *lane) take(e events.Event, key string, now time.Time) {
	ref := e.Ref()
	if l.kept[ref] != nil || l.active[ref] != nil {
		l.pass(e, now)
		return
	}
	l.queue = append(l.queue, &delivery{ref: ref, event: &e, through: e.At, key: key})
}

// noteAside notes what was put aside of an event.
func (l *lane) noteAside(e events.Event) {
	if len(l.aside) == asideKept {
		l.aside = slices.Delete(l.aside, 0, 1)
	}
	l.aside = append(l.aside, Aside{e.Ref(), e.Aside})
}

// skip passes over an event that is not to be delivered.
func (l *lane) skip(e events.Event, now time.Time) {
	l.settled = append(l.settled, e.Ref())
	l.pass(e, now)
}

// pass moves the position in the log past an event: at once, or together with the last event in the queue.
func (l *lane) pass(e events.Event, now time.Time) {
	if n := len(l.queue); n > 0 {
		l.queue[n-1].through = e.At
		return
	}
	l.at = e.At
	if l.skips++; l.skips == 1 {
		l.skipped = now
	}
}

// begin returns the deliveries to begin now, and when to call it again if nothing happens before; zero: never. Nothing
// may be sent before the intent is on record.
func (l *lane) begin(now time.Time) (begun []*delivery, wake time.Time) {
	l.cramped, l.short = false, false
	for l.off == nil && len(l.active) < l.spec.Concurrency && len(l.changes) < maxChanges {
		at, never := l.pace.next(now, len(l.active))
		if never {
			break
		}
		if at.After(now) {
			if len(l.due)+len(l.queue) == 0 {
				at = time.Time{}
			}
			return begun, at
		}
		if l.short = !l.spec.HostLimit.none() && l.turns == 0 && l.ready(now); l.short {
			return begun, time.Time{}
		}
		if l.cramped = len(l.active) >= l.room && l.ready(now); l.cramped {
			return begun, time.Time{}
		}
		d := l.next(now)
		if d == nil {
			d = l.trial(now)
		}
		if d == nil {
			if len(l.due) > 0 {
				wake = l.due[0].due
			}
			if at := l.trialAt(); !at.IsZero() && at.Before(wake) {
				wake = at
			}
			break
		}
		l.active[d.ref] = d
		l.turns--
		if d.dir != doubtDir {
			d.attempt++
			d.leftBy = 0
			if d.first.IsZero() {
				d.first = now.UTC().Truncate(time.Millisecond)
			}
			l.stale = true
			l.pace.begun(now)
		}
		begun = append(begun, d)
	}
	return begun, wake
}

// ready tells whether there is something to send or to ask about now.
func (l *lane) ready(now time.Time) bool {
	at := l.trialAt()
	return l.mayTakeNext() || len(l.due) > 0 && !l.due[0].due.After(now) || !at.IsZero() && !at.After(now)
}

// next takes the next delivery: first one that is due again, then a new one. An open breaker is probed with a new
// event, because one that has failed may fail for its own reasons.
func (l *lane) next(now time.Time) *delivery {
	due := len(l.due) > 0 && !l.due[0].due.After(now)
	if !due || l.pace.open() {
		if d := l.takeNew(now); d != nil || !due {
			return d
		}
	}
	return heap.Pop(&l.due).(*delivery)
}

// takeNew takes up events from the queue, and returns the first that may be sent.
func (l *lane) takeNew(now time.Time) *delivery {
	for l.mayTakeNext() {
		d := l.queue[0]
		busy := len(l.lines[d.key]) > 0 && l.spec.Ordering != orderNone
		l.queue = l.queue[1:]
		l.at, l.stale = d.through, true
		if l.kept[d.ref] != nil || l.active[d.ref] != nil {
			continue // an operator has replayed it by name meanwhile
		}
		d.first = l.unbury(d.ref) // only now: until here, a dead letter or a note is the event's only record
		l.eraseNote(d.ref)
		l.line(d)
		if !busy {
			return d
		}
		l.put(d, waitingDir, entry{Since: now, Reason: "an event before it with the same key is not settled"})
	}
	return nil
}

// mayTakeNext tells whether the first of the queue is to be taken up.
func (l *lane) mayTakeNext() bool {
	if len(l.queue) == 0 || l.full() || len(l.changes) >= maxChanges {
		return false
	}
	return l.spec.Ordering != orderStrict || len(l.lines[l.queue[0].key]) == 0
}

// line puts a delivery behind those that it must be in order with.
func (l *lane) line(d *delivery) {
	if l.spec.Ordering != orderNone {
		l.lines[d.key] = append(l.lines[d.key], d)
	}
}

// unline takes the first of a line out: it is settled, and the next one may go.
func (l *lane) unline(d *delivery, now time.Time) {
	line := l.lines[d.key]
	if l.spec.Ordering == orderNone || len(line) == 0 || line[0] != d {
		return
	}
	if line = line[1:]; len(line) == 0 {
		delete(l.lines, d.key)
		return
	}
	l.lines[d.key] = line
	l.rouse(line[0], now)
}

// first tells whether no other delivery must be settled before this one.
func (l *lane) first(d *delivery) bool { return l.spec.Ordering == orderNone || l.lines[d.key][0] == d }

// rouse makes a delivery due: to be sent, or asked about. One in doubt that is not to be asked about waits for a
// person.
func (l *lane) rouse(d *delivery, now time.Time) {
	if d.dir == doubtDir && d.due.IsZero() {
		return
	}
	d.due = times.Later(d.due, now)
	heap.Push(&l.due, d)
}

// put moves the entry of a delivery into a directory.
func (l *lane) put(d *delivery, dir string, e entry) {
	l.unput(d)
	d.event = nil // whatever becomes of it is on record
	e.Attempt, e.Key, e.First, e.Epoch = d.attempt, d.key, d.first, d.leftBy
	l.changes[d.ref] = append(l.changes[d.ref], state.Change{Name: dir + d.ref, Value: encode(e)})
	if dir == deadDir {
		l.dead = append(l.dead, buried{d.ref, e.Since})
		l.graves[d.ref] = d.first
		return
	}
	l.track(d, dir, e.Status)
}

// track counts a delivery whose entry lies in waitingDir or doubtDir.
func (l *lane) track(d *delivery, dir string, status int) {
	d.dir, d.rejected = dir, dir == waitingDir && l.spec.classifyStatus(status) == causeEvent
	l.kept[d.ref] = d
	if dir == doubtDir {
		l.doubt++
	}
	if d.rejected {
		l.rejected++
	}
}

// unput deletes the entry of a delivery.
func (l *lane) unput(d *delivery) {
	if d.dir == "" {
		return
	}
	l.erase(d.ref, d.dir)
	if d.dir == doubtDir {
		l.doubt--
	}
	if d.rejected {
		l.rejected--
	}
	delete(l.kept, d.ref)
	d.dir, d.rejected = "", false
}

// unbury deletes a dead letter, if there is one, and returns when it was first to be sent.
func (l *lane) unbury(ref string) (first time.Time) {
	first, dead := l.graves[ref]
	if dead {
		delete(l.graves, ref)
		l.dead = slices.DeleteFunc(l.dead, func(b buried) bool { return b.ref == ref })
		l.erase(ref, deadDir)
	}
	return first
}

// erase deletes an entry. If a transaction has several changes of one name, the last one counts.
func (l *lane) erase(ref, dir string) {
	l.changes[ref] = append(l.changes[ref], state.Change{Name: dir + ref, Delete: true})
}

// idle tells whether nothing is under way and all that is known is on record.
func (l *lane) idle() bool {
	return len(l.active) == 0 && len(l.changes) == 0 && !l.stale && l.skips == 0
}
