package webhook

import "time"

// A transaction costs as much as a request, so what is sent together is written down together: the intents, and the
// outcomes with the intents that come next.

// start has the lane begin what there are connections for. Only then is an intent written: whatever is on record when
// the node dies is in doubt.
func (h *heldHook) start(now time.Time) (begun []*delivery, wake time.Time) {
	l := h.lane
	for {
		l.room = h.places.Count()
		more, next := l.begin(now)
		begun, wake = append(begun, more...), next
		h.started = h.started || len(more) > 0
		if !l.cramped || !h.places.Ask(h.placesWanted()) {
			h.places.Keep(len(l.active))
			return begun, wake
		}
	}
}

// placesWanted is how many more connections the lane could use. A run begins with one: of a thousand webhooks that are
// taken over, each gets to its receiver before any catches up.
func (h *heldHook) placesWanted() int {
	if !h.started {
		return 1
	}
	return min(h.spec.Concurrency-len(h.lane.active), len(h.lane.queue)+len(h.lane.due))
}

// maxBatchDelay is how long an outcome waits for others at the most.
const maxBatchDelay = 250 * time.Millisecond

// gather takes in the outcomes of attempts that end soon after another. An outcome waits no longer than it takes to
// write it down.
func (h *heldHook) gather() {
	if !h.stirred || h.writing || h.hands.busy == 0 {
		return
	}
	late := time.NewTimer(min(h.wroteIn, maxBatchDelay))
	defer late.Stop()
	for h.hands.busy > 0 {
		select {
		case e := <-h.ended:
			h.end(e)
		case <-late.C:
			return
		case <-h.claim.Held.Done():
			return
		}
	}
}
