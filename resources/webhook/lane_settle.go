package webhook

import (
	"container/heap"
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"strconv"
	"time"

	"github.com/drm-cluster/drm/internal/base/times"
	"github.com/drm-cluster/drm/internal/state"
	"github.com/drm-cluster/drm/metrics"
)

// finishAttempt records the outcome of an attempt in the throttle and the ledger, and applies it to the event. It
// disables the webhook if that has been failing for disable.failing_for.
func (l *lane) finishAttempt(d *delivery, o outcome, now time.Time) {
	delete(l.active, d.ref)
	l.cursorDirty = true
	l.updateThrottle(o, now)
	l.recordAttempt(d, o, now)
	l.applyOutcome(d, o, now)
	if limit := time.Duration(l.spec.Disable.FailingFor); l.disabled == nil && limit > 0 && l.throttle.failedFor >= limit {
		l.disable(fmt.Sprintf("nothing was delivered since %s: %v", l.throttle.failingSince.UTC().Format(time.RFC3339), l.lastErr), now)
	}
}

// updateThrottle records an outcome in the throttle, and moves the retries forward if it ends an outage.
func (l *lane) updateThrottle(o outcome, now time.Time) {
	before := *l.throttle
	if o.effect == delivered {
		l.throttle.recordDelivery()
	} else {
		l.throttle.recordFailure(o, l.spec.classifyFailure(o), now)
	}
	if before.inOutage && !l.throttle.inOutage {
		l.expediteRetries(&before, now)
	}
}

// applyOutcome moves an event to its next state according to the outcome of its attempt.
func (l *lane) applyOutcome(d *delivery, o outcome, now time.Time) {
	switch o.effect {
	case delivered:
		l.settleWithoutEntry(d, metrics.FateDelivered, now)
		if o.directive == directiveDisable {
			l.disable("the receiver accepted an event and answered with "+headerDirective+": disable", now)
		}
	case notSent:
		l.retryOrDeadLetter(d, o, now)
	case inDoubt:
		l.handleInDoubt(d, o, now)
	case refused:
		l.handleRefused(d, o, now)
	case unsendable:
		l.deadLetter(d, o, "the event can't be sent until the spec changes", now)
	}
}

// handleRefused schedules a retry for an event that the receiver has refused, or makes it a dead letter.
func (l *lane) handleRefused(d *delivery, o outcome, now time.Time) {
	switch {
	case o.directive == directiveDisable:
		l.disable(o.err.Error(), now)
		l.scheduleRetry(d, o, now)
	case o.directive == directiveAbort:
		l.deadLetter(d, o, "the receiver requested no further attempt", now)
	case l.spec.Delivery == modeOnce:
		l.deadLetter(d, o, "delivery mode once allows no retry after a response", now)
	case o.status == 410:
		l.deadLetter(d, o, "status 410 is never retried", now)
	case !l.spec.Retry.isRetryable(o.status):
		l.deadLetter(d, o, fmt.Sprintf("retry.on_status does not include %d", o.status), now)
	case o.status == http.StatusTooManyRequests:
		d.scheduledAt = times.Later(d.scheduledAt, l.throttle.pausedUntil)
		l.retryUncounted(d, o, now)
	default:
		l.retryOrDeadLetter(d, o, now)
	}
}

// retryOrDeadLetter schedules the next attempt for d, or makes d a dead letter if retry.schedule is exhausted. A failed
// early retry does not count.
func (l *lane) retryOrDeadLetter(d *delivery, o outcome, now time.Time) {
	if !d.scheduledAt.IsZero() {
		l.retryUncounted(d, o, now)
		return
	}
	if d.attempt > len(l.spec.Retry.Schedule) {
		l.deadLetter(d, o, fmt.Sprintf("retry.schedule is exhausted after %d attempts", d.attempt), now)
		return
	}
	l.scheduleRetry(d, o, now)
}

// scheduleRetry stores d as waiting, for the delay of retry.schedule or of Retry-After, whichever is longer.
func (l *lane) scheduleRetry(d *delivery, o outcome, now time.Time) {
	l.waitUntil(d, o, now.Add(max(l.spec.Retry.delayAfter(d.attempt), o.retryAfter)), now)
}

// retryUncounted stores d as waiting until d.scheduledAt without counting its attempt, which was an early retry or got
// a 429.
func (l *lane) retryUncounted(d *delivery, o outcome, now time.Time) {
	d.attempt--
	l.waitUntil(d, o, times.Later(d.scheduledAt, now.Add(o.retryAfter)), now)
}

// waitUntil stores d as waiting after a failed attempt, and schedules it for due unless an earlier event blocks it.
func (l *lane) waitUntil(d *delivery, o outcome, due, now time.Time) {
	d.dueAt, d.scheduledAt, d.failedAt = due, time.Time{}, now
	l.putEntry(d, waitingDir, entry{Since: now, Next: due, Status: o.status, Reason: o.err.Error()})
	if l.isFirstOfKey(d) {
		l.schedule(d, now)
	}
	l.onFate(metrics.FateWaiting, d)
}

// deadLetter settles d as a dead letter, which an operator can inspect and replay.
func (l *lane) deadLetter(d *delivery, o outcome, reason string, now time.Time) {
	d.deadReason = fmt.Sprintf("%v; %s", o.err, reason)
	l.putEntry(d, deadDir, entry{Since: now, Status: o.status, Reason: d.deadReason})
	l.markSettled(d, metrics.FateDead, now)
}

// settleWithoutEntry settles d and deletes its ledger entry.
func (l *lane) settleWithoutEntry(d *delivery, fate string, now time.Time) {
	l.deleteEntry(d)
	l.markSettled(d, fate, now)
}

// drop settles an event that was not delivered, and stores a note with the reason.
func (l *lane) drop(d *delivery, reason string, now time.Time) {
	l.writeNote(d.ref, note{State: Dropped, Since: now, Reason: reason, Epoch: d.orphanEpoch})
	l.settleWithoutEntry(d, metrics.FateDropped, now)
}

// markSettled queues the acknowledgement of d, unblocks the next event with its ordering key, and reports its fate.
func (l *lane) markSettled(d *delivery, fate string, now time.Time) {
	l.queueAck(d.ref)
	d.event = nil // frees memory; the event is read again if needed
	l.removeFromKeyQueue(d, now)
	l.onFate(fate, d)
}

// withdraw cancels an attempt of which nothing was sent, and stores the event as due, so that the next holder sends it
// immediately.
func (l *lane) withdraw(d *delivery, now time.Time) {
	delete(l.active, d.ref)
	d.attempt--
	l.cursorDirty = true
	d.dueAt = now
	l.putEntry(d, waitingDir, entry{Since: now, Next: now, Reason: errStopped.Error()})
}

// postpone cancels an attempt or a probe because the event can't be read at present, and repeats it after rereadDelay.
// The attempt does not count, because the receiver is not at fault.
func (l *lane) postpone(d *delivery, cause error, now time.Time) {
	delete(l.active, d.ref)
	d.dueAt = now.Add(rereadDelay)
	if d.dir != doubtDir {
		d.attempt--
		l.cursorDirty = true
		l.putEntry(d, waitingDir, entry{Since: now, Next: d.dueAt, Reason: cause.Error()})
	}
	l.schedule(d, now)
}

// disable stops all sending. Unsettled events stay in the ledger.
func (l *lane) disable(reason string, now time.Time) {
	l.disabled = &Disabled{Reason: reason, Since: now, Spec: l.specRev}
	l.cursorDirty = true
}

// expireDeadLetters deletes the oldest dead letters while they exceed dead_letter.retention or dead_letter.max. It
// returns when the next one expires, or zero.
func (l *lane) expireDeadLetters(now time.Time) (next time.Time) {
	limit := l.spec.DeadLetter
	for l.deadLetters.count() > 0 && len(l.changes) < maxChanges {
		oldest := l.deadLetters.oldest()
		next = oldest.since.Add(time.Duration(limit.Retention))
		if l.deadLetters.count() <= limit.Max && next.After(now) {
			return next
		}
		reason := "a dead letter for longer than dead_letter.retention"
		if next.After(now) {
			l.numEvicted++
			reason = "a dead letter beyond dead_letter.max"
		}
		l.deleteDeadLetter(oldest.ref)
		l.drop(&delivery{ref: oldest.ref}, reason, now)
	}
	return time.Time{}
}

// recordAttempt retains an attempt for operators: a successful one in the cursor, a failed one in attemptsDir. The
// newest replaces the oldest.
func (l *lane) recordAttempt(d *delivery, o outcome, now time.Time) {
	a := Attempt{Event: d.ref, Attempt: d.attempt, Time: now.Add(-o.duration), Took: o.duration.Round(time.Millisecond).String(), Status: o.status}
	if o.err == nil {
		if len(l.recentDeliveries) == maxRecentDeliveries {
			l.recentDeliveries = slices.Delete(l.recentDeliveries, 0, 1)
		}
		l.recentDeliveries = append(l.recentDeliveries, a)
		return
	}
	a.Error, a.Response = o.err.Error(), o.body
	l.lastErr = o.err
	name := attemptsDir + strconv.Itoa(l.nextFailureSlot)
	l.nextFailureSlot = (l.nextFailureSlot + 1) % maxRecentFailures
	l.changes[name] = append(l.changes[name], state.Change{Name: name, Value: mustMarshal(a)})
}

// popEarlyRetry removes and returns the waiting delivery that is due first, if an early retry is due, and otherwise
// returns nil. An early retry does not use up an attempt of retry.schedule.
func (l *lane) popEarlyRetry(now time.Time) *delivery {
	if l.earlyRetryAt().IsZero() || l.earlyRetryAt().After(now) {
		return nil
	}
	l.throttle.scheduleEarlyRetry(now) // even if there is no event for this early retry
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

// earlyRetryAt returns the time of the next early retry, or zero if none is needed.
func (l *lane) earlyRetryAt() time.Time {
	if l.throttle.breaker.Failures == 0 || !l.throttle.inOutage || len(l.due) == 0 {
		return time.Time{}
	}
	return l.throttle.earlyRetryAt
}

// expediteRetries moves the retries of the events that failed in an outage forward to a random time soon after now.
// outage is the throttle's state before the recovery. Each event is expedited only once, and still waits for the first
// step of retry.schedule; after a long outage, breaker.open_for is enough.
func (l *lane) expediteRetries(outage *throttle, now time.Time) {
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

// During an outage of the endpoint, one event is periodically sent ahead of its schedule, as an early retry, to detect
// the end of the outage. After that, all events that failed because of the outage are retried soon. Rejected events
// keep to their schedule.
const (
	// maxEarlyRetryInterval caps the interval between early retries, which is otherwise a tenth of the outage so far.
	maxEarlyRetryInterval = 5 * time.Minute
	// After an outage, the retries are spread over recoverySpreadPerEvent for each event, up to maxRecoverySpread.
	recoverySpreadPerEvent = 20 * time.Millisecond
	maxRecoverySpread      = 30 * time.Second
)
