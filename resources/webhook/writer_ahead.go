package webhook

import "time"

// In mode at_least_once, the first attempt of an event may be sent ahead of the ledger, without an intent. The event is
// after the stored cursor until the next write, so the next holder would read and send it again. That write stores the
// outcome or, if the request is still open, the intent.
const (
	// maxAhead limits the events of a webhook that are sent but not in the ledger, all of which a crash repeats. The
	// write starts at half of that, so that sending can continue meanwhile.
	maxAhead = 256
	// aheadInterval is the longest that the write waits, and how long it may then take before sending stops.
	aheadInterval = 100 * time.Millisecond
)

// admitAhead reports whether the admitted delivery d may be sent without an intent, and if so counts it. The first
// attempt of a run may not: its write stores where a new webhook starts, and counts the attempt of an event that crashes
// every holder.
func (w *writer) admitAhead(d *delivery, now time.Time) bool {
	stalled := w.busy && (w.refusal != nil || now.Sub(w.startedAt) >= aheadInterval)
	if !w.hasStoredIntent || stalled || w.writing.numAhead+w.pending.numAhead >= maxAhead || w.lane.needsIntent(d) {
		return false
	}
	if w.pending.numAhead == 0 {
		// All webhooks write at multiples of the interval, so that they share etcd requests.
		w.pending.dueAt = now.Add(aheadInterval - time.Duration(now.UnixNano())%aheadInterval)
	}
	w.pending.numAhead++
	w.lane.addIntent(d)
	return true
}

// deferredUntil returns until when the next transaction may wait for requests that are connecting, or for more events
// that are sent ahead, or zero if it may not wait. Intents, failures and answers to operators wait only for the former.
func (w *writer) deferredUntil() time.Time {
	if w.numConnecting > 0 && !w.pending.connectBy.IsZero() && !w.pending.isLate {
		if len(w.pending.intents) == 0 { // no intent slot is idle meanwhile
			return w.pending.connectBy.Add(min(w.lastDuration, maxBatchDelay))
		}
		return w.pending.connectBy
	}
	urgent := len(w.pending.intents) > 0 || len(w.lane.changes) > 0 || len(w.answers) > 0 || w.lane.disabled != nil
	if urgent || w.pending.numAhead == 0 || w.pending.numAhead >= maxAhead/2 {
		return time.Time{}
	}
	return earlier(w.pending.dueAt, w.lane.cursorFlushAt())
}
