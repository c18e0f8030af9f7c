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
	// trialRarest is the longest time between such trials. They are a tenth of the present outage apart.
	trialRarest = 5 * time.Minute
	// A receiver that is back gets what has waited over this time: so much for each event, so much at most.
	reviveEach = 20 * time.Millisecond
	reviveMost = 30 * time.Second
)

// plan sets when the next trial is made.
func (p *pace) plan(now time.Time) {
	p.trial = now.Add(max(time.Duration(p.breaker.OpenFor), min(now.Sub(p.since)/10, trialRarest)))
}

// trial returns the delivery that is due next, if it is time for a trial. A trial doesn't use up an attempt of
// retry.schedule.
func (l *lane) trial(now time.Time) *delivery {
	if l.trialAt().IsZero() || l.trialAt().After(now) {
		return nil
	}
	l.pace.plan(now) // also when there is nothing to try it with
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
	d.early = d.due
	return d
}

// trialAt is when the receiver is to be tried; zero for never.
func (l *lane) trialAt() time.Time {
	if l.pace.breaker.Failures == 0 || !l.pace.outage || len(l.due) == 0 {
		return time.Time{}
	}
	return l.pace.trial
}

// revive makes the events that failed in an outage due soon, spread out. Each is revived only once, and not before the
// first step of the schedule has passed; after a long outage, breaker.open_for is enough.
func (l *lane) revive(outage *pace, now time.Time) {
	least, openFor := l.spec.Retry.pause(1), time.Duration(outage.breaker.OpenFor)
	if outage.open() || now.Sub(outage.since) >= openFor {
		least = min(least, openFor)
	}
	spread := min(time.Duration(len(l.due))*reviveEach, reviveMost)
	for _, d := range l.due {
		soon := times.Later(now.Add(rand.N(spread+1)), d.failed.Add(least))
		if d.dir == waitingDir && !d.rejected && !d.revived && !d.failed.Before(outage.since) && soon.Before(d.due) {
			d.due, d.revived = soon, true
		}
	}
	heap.Init(&l.due)
}
