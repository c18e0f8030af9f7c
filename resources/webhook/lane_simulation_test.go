package webhook

import (
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/internal/state"
	"github.com/drm-cluster/drm/metrics"
)

// simulation is a log, a ledger and a receiver in memory, with one lane after another as holders stop or crash at
// random points. It tracks what really happened, and fails the test if a guarantee is broken.
type simulation struct {
	t      testing.TB
	rand   *rand.Rand
	spec   *spec
	now    time.Time
	log    []events.Event
	ledger map[string][]byte
	sent   map[string]*eventTruth
	// acked holds the refs that were acknowledged to the log.
	acked     map[string]bool
	specRev   int64 // the revision of the spec
	epoch     int64
	faultFree bool // every attempt succeeds, and no holder stops

	admission *admission
	lane      *lane
	read      int         // the number of events that this holder has read
	dialing   []*delivery // admitted, but without a connection
	begun     []*delivery // connected, but their intents are not stored yet
	inFlight  []*delivery
}

// eventTruth records what really happened to one event.
type eventTruth struct {
	last    effect // of the last attempt that was sent; notSent if none was
	taken   int    // how often the receiver accepted it
	settled bool
	dropped bool
	dialed  bool // an attempt has had a connection
}

var errTest = errors.New("no")

func newSimulation(t testing.TB, seed uint64, change func(*spec)) *simulation {
	s := defaultSpec()
	s.Topics = []string{"t"}
	s.Concurrency = 3
	s.Retry.Schedule = s.Retry.Schedule[:3]
	s.Disable.FailingFor = 0
	change(&s)
	w := &simulation{
		t: t, rand: rand.New(rand.NewPCG(seed, 1)), spec: &s, now: time.Unix(1_700_000_000, 0),
		ledger: map[string][]byte{}, sent: map[string]*eventTruth{}, acked: map[string]bool{},
	}
	for i := range 30 {
		// Some share a revision, as those of one transaction do.
		e := events.Event{Topic: "t", ID: fmt.Sprint("e", i), At: events.Position{Rev: int64(10 + i/2), Name: fmt.Sprintf("t/e%02d", i)}}
		if i%3 > 0 { // only events with a time are sent ahead
			e.Time = w.now
		}
		w.log = append(w.log, e)
		w.sent[e.Ref()] = &eventTruth{}
	}
	w.failOver()
	return w
}

// failOver starts a new holder, which knows only the ledger.
func (w *simulation) failOver() {
	for _, d := range w.inFlight {
		if d.dir != doubtDir { // it was sent, and no holder will learn the outcome
			w.sent[d.ref].last = inDoubt
			w.sent[d.ref].taken += w.rand.IntN(2)
		}
	}
	w.epoch++
	w.admission = newAdmission(&scope{spec: w.spec}, nil)
	w.lane = newLane(w.spec, &w.admission.throttle, w.specRev, w.epoch, w.onFate)
	w.lane.restore(w.readLedger(), w.now)
	w.dialing, w.begun, w.inFlight = nil, nil, nil
	w.read, _ = slices.BinarySearchFunc(w.log, w.lane.position, func(e events.Event, at events.Position) int {
		if e.At.Compare(at) <= 0 {
			return -1
		}
		return 1
	})
}

// readLedger returns the ledger as a new holder would read it.
func (w *simulation) readLedger() ledger {
	var records []state.Record
	for _, name := range slices.Sorted(maps.Keys(w.ledger)) {
		records = append(records, state.Record{Name: name, Value: w.ledger[name]})
	}
	found, err := parseLedger(records)
	if err != nil {
		w.t.Fatal(err)
	}
	return found
}

func (w *simulation) onFate(fate string, d *delivery) {
	if fate == metrics.FateDelivered || fate == metrics.FateDead || fate == metrics.FateDropped {
		w.sent[d.ref].settled = true
	}
	if fate == metrics.FateInDoubt && !w.faultFree && !w.sent[d.ref].dialed {
		w.t.Fatalf("%s is in doubt, but has never had a connection", d.ref)
	}
	w.sent[d.ref].dropped = w.sent[d.ref].dropped || fate == metrics.FateDropped
}

// step performs one random action.
func (w *simulation) step() {
	switch w.rand.IntN(10) {
	case 8, 9:
		w.connectOne()
	case 0, 1:
		w.passEvents()
	case 2:
		begun, _ := w.admit()
		for _, d := range begun {
			switch {
			case d.needsProbe():
				w.inFlight = append(w.inFlight, d) // a probe needs no stored intent
			case w.lane.needsIntent(d):
				w.dialing = append(w.dialing, d)
			default:
				w.lane.addIntent(d)
				w.send(d)
			}
		}
	case 3, 4:
		w.commit()
	case 5, 6:
		w.finishOne()
	case 7:
		w.now = w.now.Add(time.Duration(w.rand.IntN(1_000_000)) * time.Millisecond)
		if !w.faultFree {
			w.maybeStop()
		}
	}
	if n := len(w.lane.active); n > w.spec.Concurrency {
		w.t.Fatalf("%d attempts at a time; %d is the most", n, w.spec.Concurrency)
	}
}

// connectOne gives a random admitted delivery its connection, or lets it fail without one.
func (w *simulation) connectOne() {
	if len(w.dialing) == 0 {
		return
	}
	i := w.rand.IntN(len(w.dialing))
	d := w.dialing[i]
	w.dialing = slices.Delete(w.dialing, i, i+1)
	if !w.faultFree && w.rand.IntN(5) == 0 {
		w.lane.finishAttempt(d, outcome{effect: notSent, err: errTest}, w.now)
		return
	}
	w.lane.addIntent(d)
	w.begun, w.sent[d.ref].dialed = append(w.begun, d), true
}

// commit writes the lane's next transaction. The holder may crash before the write, or after it and before it learns
// the result.
func (w *simulation) commit() {
	r := w.lane.nextTransaction(w.now)
	if len(r.changes) == 0 {
		return
	}
	if !w.faultFree && w.rand.IntN(20) == 0 {
		w.failOver()
		return
	}
	names := map[string]bool{}
	for _, c := range r.changes {
		if names[c.Name] {
			w.t.Fatalf("%s is written twice in one transaction", c.Name)
		}
		names[c.Name] = true
		if c.Delete {
			delete(w.ledger, c.Name)
			continue
		}
		w.ledger[c.Name] = c.Value
	}
	w.ackSettled(r.settled)
	if !w.faultFree && w.rand.IntN(20) == 0 {
		w.failOver()
		return
	}
	if r.hasCursor {
		for _, d := range w.begun {
			w.send(d)
		}
		w.begun = nil
	}
}

// send starts an attempt whose intent is stored or not needed, and checks that the order and the mode allow it.
func (w *simulation) send(d *delivery) {
	w.inFlight = append(w.inFlight, d)
	h := w.sent[d.ref]
	if w.spec.Ordering != orderNone {
		for _, e := range w.log {
			if ref := e.Ref(); ref < d.ref && passesFilter(e) && w.keyOf(ref) == w.keyOf(d.ref) && !w.sent[ref].settled {
				w.t.Fatalf("%s is sent while %s, with the same key, is not settled", d.ref, ref)
			}
		}
	}
	allowed := h.last == notSent || h.last == refused && w.spec.Delivery == modeEffectively
	if w.spec.Delivery != modeAtLeast && !allowed {
		w.t.Fatalf("%s is sent again in mode %s, the last attempt being %v", d.ref, w.spec.Delivery, h.last)
	}
}

// finishOne ends a random attempt or probe that is in flight.
func (w *simulation) finishOne() {
	if len(w.inFlight) == 0 {
		return
	}
	i := w.rand.IntN(len(w.inFlight))
	d := w.inFlight[i]
	w.inFlight = slices.Delete(w.inFlight, i, i+1)
	h := w.sent[d.ref]
	if d.dir == doubtDir {
		known := probeResult(w.rand.IntN(3))
		if w.faultFree || known != probeUnknown {
			known = probeUnseen
			if h.taken > 0 {
				known = probeSeen
			}
		}
		if known == probeUnseen {
			h.last = notSent // the probe has resolved the doubt
		}
		w.lane.finishProbe(d, known, errTest, w.now)
		return
	}
	o := outcome{effect: delivered, status: 200}
	if !w.faultFree {
		o = []outcome{
			{effect: delivered, status: 200},
			{effect: notSent, err: errTest},
			{effect: refused, status: 503, err: errTest},
			{effect: inDoubt, err: errTest},
			{effect: refused, status: 404, err: errTest},
		}[w.rand.IntN(5)]
	}
	if o.effect != notSent {
		h.last = o.effect
	}
	if o.effect == delivered || o.effect == inDoubt && w.rand.IntN(2) == 0 {
		h.taken++
	}
	if !w.faultFree && w.rand.IntN(20) == 0 { // the holder crashes before it handles the outcome
		w.failOver()
		return
	}
	w.lane.finishAttempt(d, o, w.now)
}

// maybeStop sometimes replaces the holder, after a graceful stop in half of the cases.
func (w *simulation) maybeStop() {
	if w.rand.IntN(10) > 0 {
		return
	}
	if w.rand.IntN(2) == 0 {
		for _, d := range slices.Concat(w.dialing, w.begun) {
			w.lane.withdraw(d, w.now)
		}
		w.dialing, w.begun = nil, nil
		w.faultFree = true
		for i := 0; len(w.inFlight) > 0 || !w.lane.isIdle(); i++ {
			w.finishOne()
			w.commit()
			w.now = w.now.Add(time.Second)
			if i > 1000 {
				w.t.Fatal("a lane that is to end is never idle")
			}
		}
		w.faultFree = false
	}
	w.failOver()
}

// runUntilIdle runs without faults until no work is left.
func (w *simulation) runUntilIdle() {
	w.faultFree = true
	for range 20_000 {
		w.step()
		w.now = w.now.Add(time.Minute)
		rest := w.read == len(w.log) && len(w.lane.queue) == 0 || w.spec.Ordering == orderStrict && w.lane.numInDoubt > 0
		if rest && len(w.lane.due)+len(w.inFlight) == 0 && w.lane.isIdle() {
			return
		}
	}
	w.t.Fatalf("never at rest: %d of %d read, %d queued, %d due, %d active", w.read, len(w.log), len(w.lane.queue), len(w.lane.due), len(w.lane.active))
}

// admit returns the deliveries that may start now, given a connection for each.
func (w *simulation) admit() (admitted []*delivery, wake time.Time) {
	return w.admission.admitUpTo(w.lane, w.spec.Concurrency, w.now)
}

// passesFilter excludes every fifth event, as a filter would.
func passesFilter(e events.Event) bool { return e.At.Rev%5 != 0 }

// keyOf returns one of three ordering keys for an event.
func (w *simulation) keyOf(ref string) string {
	if w.spec.Ordering == orderKey {
		return fmt.Sprint(int(ref[len(ref)-1]) % 3)
	}
	return ""
}

// passEvents passes the next events of the log to the lane, and sometimes redelivers an unacknowledged one.
func (w *simulation) passEvents() {
	if w.read > 0 && w.rand.IntN(4) == 0 {
		e := w.log[w.rand.IntN(w.read)]
		if !w.acked[e.Ref()] && !w.lane.isRedelivery(e) {
			w.t.Fatalf("%s was read before, and is taken for new", e.Ref())
		}
	}
	for n := 1 + w.rand.IntN(4); n > 0 && w.read < len(w.log) && w.lane.wantsEvents(); n-- {
		e := w.log[w.read]
		w.read++
		switch {
		case w.lane.isRedelivery(e):
			w.t.Fatalf("%s is new, and is taken for one that was read before", e.Ref())
		case passesFilter(e):
			w.lane.enqueue(e, w.keyOf(e.Ref()), w.now)
		default:
			w.lane.skip(e, w.now)
		}
	}
}

// ackSettled acknowledges events to the log, and checks that the ledger no longer needs them.
func (w *simulation) ackSettled(refs []string) {
	c := w.readLedger()
	for _, ref := range refs {
		w.acked[ref] = true
		i := slices.IndexFunc(w.log, func(e events.Event) bool { return e.Ref() == ref })
		_, waits := c.entries[waitingDir][ref]
		_, doubted := c.entries[doubtDir][ref]
		inFlight := slices.ContainsFunc(c.cursor.Flight, func(f intent) bool { return f.Event == ref })
		ahead := w.log[i].At.Compare(c.cursor.At) > 0
		if passesFilter(w.log[i]) && (waits || doubted || inFlight || ahead || !w.sent[ref].settled) {
			w.t.Fatalf("the log may forget %s, which on record is waiting (%t), in doubt (%t), on its way (%t) or not taken up (%t)", ref, waits, doubted, inFlight, ahead)
		}
	}
}
