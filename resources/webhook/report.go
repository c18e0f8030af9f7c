package webhook

import (
	"container/heap"
	"errors"
	"maps"
	"slices"
	"time"
)

// A run that loses its claim can't write to the ledger any more, so the next holder finds its intents without outcomes
// and holds those events in doubt. If the process survives, it knows better: it reports the outcomes in an ask, which
// needs no claim. The holder applies each outcome only if the event is still in doubt because of that very run.

// actionReport is the action of such an ask.
const actionReport Action = "report"

// report is the value of such an ask.
type report struct {
	Do       Action     `json:"do"`
	Epoch    int64      `json:"epoch,string"` // of the run
	Outcomes []reported `json:"outcomes"`
}

// reported is the latest outcome of one event.
type reported struct {
	Event  string `json:"event"`  // its ref
	Result string `json:"result"` // a key of reportedVerdicts, or resultUnsent
	Status int    `json:"status,omitempty"`
	Reason string `json:"reason,omitempty"`
	Abort  bool   `json:"abort,omitempty"` // the receiver wants no other attempt
	Wait   int64  `json:"retry_after_ms,omitempty"`
}

// resultUnsent means that the attempt never began.
const resultUnsent = "unsent"

var reportedVerdicts = []string{notSent: "failed", delivered: "delivered", refused: "refused", inDoubt: "in_doubt", unfit: "unfit"}

func newReported(a attempt) reported {
	o := a.outcome
	r := reported{
		Event: a.delivery.ref, Result: reportedVerdicts[o.verdict], Status: o.status, Abort: o.word == wordAbort, Wait: o.retryAfter.Milliseconds(),
	}
	if o.err != nil {
		r.Reason = o.err.Error()
	}
	if a.unread != nil {
		r.Result = resultUnsent
	}
	return r
}

// reportUnrecorded passes the outcomes that are not in the ledger on to the next holder. All attempts have ended.
func (h *heldHook) reportUnrecorded() {
	for len(h.ended) > 0 {
		if a := <-h.ended; !a.probe {
			h.unrecorded = append(h.unrecorded, a)
		}
	}
	latest := map[string]reported{}
	for _, a := range slices.Concat(h.recording, h.unrecorded) {
		latest[a.delivery.ref] = newReported(a)
	}
	for _, d := range slices.Concat(h.awaiting, h.begun) {
		latest[d.ref] = reported{Event: d.ref, Result: resultUnsent}
	}
	if len(latest) > 0 {
		h.page.AskNextHolder(encode(report{actionReport, h.claim.Epoch, slices.Collect(maps.Values(latest))}))
	}
}

// applyReport settles the events that a run had left without an outcome.
func (l *lane) applyReport(r report, now time.Time) {
	for _, one := range r.Outcomes {
		v := slices.Index(reportedVerdicts, one.Result)
		if r.Epoch == 0 || v < 0 && one.Result != resultUnsent {
			continue
		}
		d := l.claimLeftover(one.Event, r.Epoch)
		if d == nil {
			continue
		}
		if one.Result == resultUnsent {
			l.withdraw(d, now)
			l.rouse(d, now)
			continue
		}
		o := outcome{verdict: verdict(v), status: one.Status, retryAfter: time.Duration(one.Wait) * time.Millisecond}
		if o.verdict != delivered {
			o.err = errors.New(one.Reason)
		}
		if one.Abort {
			o.word = wordAbort
		}
		l.remember(d, o, now)
		l.settle(d, o, now)
	}
}

// claimLeftover returns the delivery that the run with the epoch left without an outcome, and takes it off the schedule.
// It returns nil if the event was sent again, or an operator has decided about it.
func (l *lane) claimLeftover(ref string, epoch int64) *delivery {
	d := l.kept[ref]
	switch {
	case d == nil && l.notes.byRef[ref].Epoch == epoch: // in_doubt is "drop"
		d = &delivery{ref: ref, key: ref, attempt: 1} // a key of its own: it is late for any order
		l.eraseNote(ref)
		l.line(d)
	case d == nil || d.leftBy != epoch || l.active[ref] != nil:
		return nil
	}
	if i := slices.Index(l.due, d); i >= 0 {
		heap.Remove(&l.due, i)
	}
	d.leftBy = 0
	return d
}
