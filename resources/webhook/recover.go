package webhook

import (
	"container/heap"
	"math/rand/v2"
	"time"

	"github.com/drm-cluster/drm/internal/times"
)

// During an outage of the endpoint, one event is tried early now and then, so that the end of the outage is noticed. Then
// all events that wait because of it are tried soon. Rejected events keep to their schedule.
const (
	// maxTrialInterval is the longest time between such trials. They are a tenth of the present outage apart.
	maxTrialInterval = 5 * time.Minute
	// A receiver that is back gets what has waited over this time: so much for each event, so much at most.
	recoverySpreadPerEvent = 20 * time.Millisecond
	maxRecoverySpread      = 30 * time.Second
)

// scheduleTrial sets when the next trial is made.
func (p *pacer) scheduleTrial(now time.Time) {
	p.trialAt = now.Add(max(time.Duration(p.breaker.OpenFor), min(now.Sub(p.failingSince)/10, maxTrialInterval)))
}

// popTrial returns the delivery that is due next, if it is time for a trial. A trial doesn't use up an attempt of
// retry.schedule.
func (l *lane) popTrial(now time.Time) *delivery {
	if l.trialAt().IsZero() || l.trialAt().After(now) {
		return nil
	}
	l.pacer.scheduleTrial(now) // also when there is nothing to try it with
	first := -1
	for i, d := range l.due {
		if d.dir == waitingDir && !d.rejected && (first < 0 || l.due.Less(i, first)) {
			first = i
		}
	}
	if first < 0 {
		return nil
	}
	d := heap.Remove(&l.due, first).(*delivery)
	d.scheduledAt = d.dueAt
	return d
}

// trialAt is when the receiver is to be tried; zero for never.
func (l *lane) trialAt() time.Time {
	if l.pacer.breaker.Failures == 0 || !l.pacer.inOutage || len(l.due) == 0 {
		return time.Time{}
	}
	return l.pacer.trialAt
}

// expediteRetries makes the events that failed in an outage due soon, spread out. Each is revived only once, and not before the
// first step of the schedule has passed; after a long outage, breaker.open_for is enough.
func (l *lane) expediteRetries(outage *pacer, now time.Time) {
	minDelay, openFor := l.spec.Retry.delayAfter(1), time.Duration(outage.breaker.OpenFor)
	if outage.isOpen() || now.Sub(outage.failingSince) >= openFor {
		minDelay = min(minDelay, openFor)
	}
	spread := min(time.Duration(len(l.due))*recoverySpreadPerEvent, maxRecoverySpread)
	for _, d := range l.due {
		soon := times.Later(now.Add(rand.N(spread+1)), d.failedAt.Add(minDelay))
		if d.dir == waitingDir && !d.rejected && !d.expedited && !d.failedAt.Before(outage.failingSince) && soon.Before(d.dueAt) {
			d.dueAt, d.expedited = soon, true
		}
	}
	heap.Init(&l.due)
}
