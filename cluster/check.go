package cluster

import (
	"cmp"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/drm-cluster/drm/internal/base/callback"
)

// Runner.Check is user code: it may panic, be slow or never return. The loop therefore queues checks, goroutines run
// them, and the verdicts return to the loop as results, like the store's responses.

const (
	// checkTimeout limits one call of Check, without its wait for a goroutine, as a checkTimer measures it. After that
	// the spec counts as invalid until Check returns.
	checkTimeout = 5 * time.Second
	// addCheckersInterval is how long no check of a batch must have returned for its goroutines to be doubled. Checks
	// that only compute therefore share one goroutine, however many there are, and one that blocks delays the rest of
	// its batch by about this long.
	addCheckersInterval = 10 * time.Millisecond
)

var errCheckOverdue = fmt.Errorf("check spec: Check has not returned for %v", checkTimeout)

// specCheck is one call of Runner.Check.
type specCheck struct {
	key  Key
	spec []byte
	// apply is called on the loop with the verdict. If Check is slow, it is called twice: first with errCheckOverdue.
	apply    func(err error)
	returned atomic.Bool // Check has returned

	// Owned by the loop.
	verdict error
	decided bool // verdict is set
	applied bool // apply was called
}

// checkResult is a verdict on its way to the loop.
type checkResult struct {
	check *specCheck
	err   error
}

// checkQueue holds the spec checks of one term.
type checkQueue struct {
	queued  []*specCheck
	busy    bool                 // a batch has checks that have not begun
	pending map[Key][]*specCheck // not applied yet, oldest first
}

// checkTimer finds the overdue checks of a batch. It counts ticks instead of reading the clock: a process that gets no
// CPU drops ticks, so that time is not held against a valid spec.
type checkTimer struct {
	batch   []*specCheck
	begun   []int // how many checks had begun at each tick of the last checkTimeout
	expired int   // how many checks began before those ticks
}

// countTick counts one addCheckersInterval, after which the first begun checks of the batch have begun. It returns a
// verdict for each check that has now become overdue.
func (t *checkTimer) countTick(begun int) (overdue []checkResult) {
	t.begun = append(t.begun, min(begun, len(t.batch)))
	if len(t.begun) <= int(checkTimeout/addCheckersInterval) {
		return nil
	}
	for _, c := range t.batch[t.expired:t.begun[0]] {
		if !c.returned.Load() {
			overdue = append(overdue, checkResult{c, errCheckOverdue})
		}
	}
	t.expired, t.begun = t.begun[0], t.begun[1:]
	return overdue
}

// checkSpec queues a check of spec, which must not change afterwards. The verdicts on one resource's specs are applied
// in the order in which they were queued.
func (l *Loop) checkSpec(key Key, spec []byte, apply func(err error)) {
	c := &specCheck{key: key, spec: spec, apply: apply}
	if l.checks.pending == nil {
		l.checks.pending = map[Key][]*specCheck{}
	}
	l.checks.pending[key] = append(l.checks.pending[key], c)
	l.checks.queued = append(l.checks.queued, c)
}

// awaitsCheck reports whether a verdict on one of the resource's specs is outstanding.
func (l *Loop) awaitsCheck(key Key) bool { return len(l.checks.pending[key]) > 0 }

// startChecks starts the queued checks as one batch, once all checks of the previous batch have begun.
func (l *Loop) startChecks() {
	if batch := l.checks.queued; len(batch) > 0 && !l.checks.busy {
		l.checks.queued, l.checks.busy = nil, true
		ended := l.term.ctx.Done()
		l.work.Go(func() { l.runChecks(batch, ended) })
	}
}

// runChecks runs a batch and sends the verdicts to the loop, until all are sent or the term has ended. It doesn't join
// the goroutines that call Check: one that never returns must not keep the node from leaving.
func (l *Loop) runChecks(batch []*specCheck, ended <-chan struct{}) {
	results := make(chan checkResult, len(batch))
	var next, returned atomic.Int64
	work := func() {
		for i := next.Add(1) - 1; i < int64(len(batch)); i = next.Add(1) - 1 {
			c := batch[i]
			err := l.callCheck(c.key, c.spec)
			c.returned.Store(true)
			returned.Add(1)
			results <- checkResult{c, err}
		}
	}
	go work()
	tick := time.NewTicker(addCheckersInterval)
	defer tick.Stop()
	timer := checkTimer{batch: batch}
	var ready []checkResult
	for left, checkers, busy, returnedBefore := len(batch), 1, true, int64(0); left > 0; {
		select {
		case r := <-results:
			ready = append(ready, r)
			if left--; left > 0 {
				continue
			}
		case <-tick.C:
			ready = append(ready, timer.countTick(int(next.Load()))...)
			if n := returned.Load(); n > returnedBefore {
				returnedBefore = n
				break
			}
			for range min(checkers, len(batch)-int(next.Load())) {
				checkers++
				go work()
			}
		case <-ended:
			return
		}
		verdicts, allBegun := ready, busy && next.Load() >= int64(len(batch))
		if ready = nil; allBegun {
			busy = false
		}
		if len(verdicts) > 0 || allBegun {
			l.results <- func() {
				l.checks.busy = l.checks.busy && !allBegun
				l.applyVerdicts(verdicts)
			}
		} else if timer.expired == len(batch) {
			tick.Reset(tickInterval) // only overdue checks are left
		}
	}
}

// callCheck validates a spec's shared fields and calls its kind's Check. It may be called from any goroutine.
func (l *Loop) callCheck(key Key, spec []byte) error {
	if runner := l.cfg.Runners[key.Kind]; runner != nil {
		return callback.Call("Check", func() error { return CheckSpec(runner, spec) })
	}
	_, err := ReadShared(spec)
	return cmp.Or(err, errUnknownKind)
}

// CheckSpec validates the fields of a spec that belong to r's kind, and then those that all kinds share.
func CheckSpec(r Runner, spec []byte) error {
	_, err := ReadShared(spec)
	return cmp.Or(r.Check(spec), err)
}

// applyVerdicts records verdicts, and applies each as soon as the earlier ones on its resource are applied.
func (l *Loop) applyVerdicts(results []checkResult) {
	for _, r := range results {
		c := r.check
		if c.applied {
			c.apply(r.err)
			continue
		}
		c.verdict, c.decided = r.err, true
		for l.awaitsCheck(c.key) && l.checks.pending[c.key][0].decided {
			first := l.checks.pending[c.key][0]
			l.checks.pending[c.key] = l.checks.pending[c.key][1:]
			first.applied = true
			first.apply(first.verdict)
		}
		if !l.awaitsCheck(c.key) {
			delete(l.checks.pending, c.key)
		}
		if h := l.holds[c.key]; h != nil {
			l.markDirty(h)
		}
	}
	if len(l.checks.pending) == 0 {
		l.checks.pending = nil // a map never shrinks
	}
}

// checkHoldSpec checks a spec of a hold and applies the verdict to the hold. then, if not nil, is called once after
// that.
func (l *Loop) checkHoldSpec(h *hold, spec []byte, rev int64, then func()) {
	spec = append([]byte{}, spec...)
	l.checkSpec(h.key, spec, func(err error) {
		if l.holds[h.key] != h {
			return
		}
		l.onSpec(h, spec, rev, err)
		if then != nil {
			then()
			then = nil
		}
	})
}

// reportMalformed emits the Malformed event for an unusable key. If the key is a spec, its kind's Check runs first,
// because it may return a more precise error.
func (l *Loop) reportMalformed(v *view, m malformedRecord) {
	place, err := ParsePath(m.Path)
	if err != nil || place.Family != "resources" {
		l.emit(Event{Type: Malformed, Path: m.Path, Err: m.err})
		return
	}
	l.checkSpec(place.Key, m.Value, func(err error) {
		err = cmp.Or(err, m.err)
		if v.unusable[m.Path].rev == m.Rev {
			v.unusable[m.Path] = unusableKey{m.Rev, err.Error()}
		}
		l.emit(Event{Type: Malformed, Path: m.Path, Err: err})
	})
}
