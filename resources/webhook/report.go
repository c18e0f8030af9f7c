package webhook

import (
	"container/heap"
	"errors"
	"slices"
	"time"
)

// A run that loses its claim can't write to the ledger any more, so the next holder finds its intents without outcomes
// and holds those events in doubt. If the process survives, it knows better: it reports the outcomes in an ask, which
// needs no claim. The holder applies each outcome only if the event is still in doubt because of that very run.

// actionReport is the action of such an ask.
const actionReport Action = "report"

// outcomeReport is the value of such an ask.
type outcomeReport struct {
	Do       Action            `json:"do"`
	Epoch    int64             `json:"epoch,string"` // of the run
	Outcomes []reportedOutcome `json:"outcomes"`
}

// reportedOutcome is the latest outcome of one event.
type reportedOutcome struct {
	Event  string `json:"event"`  // its ref
	Result string `json:"result"` // a key of reportedVerdicts, or resultUnsent
	Status int    `json:"status,omitempty"`
	Reason string `json:"reason,omitempty"`
	Abort  bool   `json:"abort,omitempty"` // the receiver wants no other attempt
	Wait   int64  `json:"retry_after_ms,omitempty"`
}

// resultUnsent means that the attempt never began.
const resultUnsent = "unsent"

var reportedVerdicts = []string{notSent: "failed", delivered: "delivered", refused: "refused", inDoubt: "in_doubt", unsendable: "unfit"}

func newReportedOutcome(a attemptResult) reportedOutcome {
	o := a.outcome
	r := reportedOutcome{
		Event: a.delivery.ref, Result: reportedVerdicts[o.verdict], Status: o.status, Abort: o.directive == directiveAbort, Wait: o.retryAfter.Milliseconds(),
	}
	if o.err != nil {
		r.Reason = o.err.Error()
	}
	if a.unsentErr != nil {
		r.Result = resultUnsent
	}
	return r
}

// applyReport settles the events that a run had left without an outcome.
func (l *lane) applyReport(r outcomeReport, now time.Time) {
	for _, one := range r.Outcomes {
		v := slices.Index(reportedVerdicts, one.Result)
		if r.Epoch == 0 || v < 0 && one.Result != resultUnsent {
			continue
		}
		d := l.takeOrphan(one.Event, r.Epoch)
		if d == nil {
			continue
		}
		if one.Result == resultUnsent {
			l.withdraw(d, now)
			l.schedule(d, now)
			continue
		}
		o := outcome{verdict: verdict(v), status: one.Status, retryAfter: time.Duration(one.Wait) * time.Millisecond}
		if o.verdict != delivered {
			o.err = errors.New(one.Reason)
		}
		if one.Abort {
			o.directive = directiveAbort
		}
		l.recordAttempt(d, o, now)
		l.applyOutcome(d, o, now)
	}
}

// takeOrphan returns the delivery that the run with the epoch left without an outcome, and takes it off the schedule.
// It returns nil if the event was sent again, or an operator has decided about it.
func (l *lane) takeOrphan(ref string, epoch int64) *delivery {
	d := l.unsettled[ref]
	switch {
	case d == nil && l.notes.byRef[ref].Epoch == epoch: // in_doubt is "drop"
		d = &delivery{ref: ref, key: ref, attempt: 1} // a key of its own: it is late for any order
		l.deleteNote(ref)
		l.addToKeyQueue(d)
	case d == nil || d.orphanEpoch != epoch || l.active[ref] != nil:
		return nil
	}
	if i := slices.Index(l.due, d); i >= 0 {
		heap.Remove(&l.due, i)
	}
	d.orphanEpoch = 0
	return d
}
