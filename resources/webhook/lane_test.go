package webhook

import (
	"fmt"
	"testing"

	"github.com/drm-cluster/drm/internal/testing/long"
)

// Under random failures and failovers, an event that may have been accepted is not sent again unless the mode allows
// it, every event is delivered or in the ledger, and the order is kept.
func TestLaneKeepsItsPromises(t *testing.T) {
	t.Parallel()
	for _, mode := range []string{modeOnce, modeEffectively, modeAtLeast} {
		for _, policy := range []string{doubtHold, doubtDrop, doubtProbe} {
			for _, order := range []string{orderNone, orderKey, orderStrict} {
				t.Run(fmt.Sprintf("%s/%s/%s", mode, policy, order), func(t *testing.T) {
					for seed := range uint64(long.Count(4, long.ForRace(12, 60))) {
						w := newSimulation(t, seed, func(s *spec) { s.Delivery, s.InDoubt, s.Ordering = mode, policy, order })
						for range 500 {
							w.step()
						}
						w.runUntilIdle()
						w.checkNoEventLost(seed)
						if t.Failed() {
							return
						}
					}
				})
			}
		}
	}
}

// A run ends only when its lane is idle, and no timer wakes it while it stops. So it must not postpone the cursor
// write for filtered events then.
func TestStopRecordsFilteredEvents(t *testing.T) {
	t.Parallel()
	w := newSimulation(t, 0, func(*spec) {})
	w.lane.nextTransaction(w.now)
	w.lane.skip(w.log[0], w.now)
	if r := w.lane.nextTransaction(w.now); r.hasCursor {
		t.Fatal("a running webhook writes its cursor for a single filtered event")
	}
	(&writer{lane: w.lane}).prepareStop()
	if r := w.lane.nextTransaction(w.now); !r.hasCursor || !w.lane.isIdle() {
		t.Errorf("cursor written: %t, idle: %t; the run would never end", r.hasCursor, w.lane.isIdle())
	}
}

// checkNoEventLost checks that every selected event was accepted or is in the ledger, and was not accepted twice unless
// the mode allows it.
func (w *simulation) checkNoEventLost(seed uint64) {
	for _, e := range w.log {
		ref := e.Ref()
		h := w.sent[ref]
		_, doubt := w.ledger[doubtDir+ref]
		_, dead := w.ledger[deadDir+ref]
		switch {
		case !passesFilter(e):
			if h.last != notSent || doubt || dead {
				w.t.Errorf("seed %d: %s was not wanted and came as far as %+v", seed, ref, *h)
			}
		case w.spec.Ordering != orderNone && w.isBlocked(e.Ref()):
			// It is still in the log, or behind an event in doubt.
		case h.taken == 0 && !doubt && !dead && !h.dropped:
			w.t.Errorf("seed %d: %s was neither taken nor is it on record: %+v", seed, ref, *h)
		case w.spec.Delivery != modeAtLeast && h.taken > 1:
			w.t.Errorf("seed %d: %s was taken %d times", seed, ref, h.taken)
		}
	}
}

// isBlocked reports whether an event is behind one that is in doubt.
func (w *simulation) isBlocked(ref string) bool {
	for _, e := range w.log {
		_, doubt := w.ledger[doubtDir+e.Ref()]
		if doubt && e.Ref() < ref && w.keyOf(e.Ref()) == w.keyOf(ref) {
			return true
		}
	}
	return false
}
