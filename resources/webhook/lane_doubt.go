package webhook

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/drm-cluster/drm/internal/base/times"
	"github.com/drm-cluster/drm/metrics"
	"github.com/drm-cluster/drm/resources/internal/httpclient"
)

// isBlocker reports whether later events wait until an operator decides about d. An event that was replayed after it
// had been settled is its own ordering key, so no event waits behind it.
func (l *lane) isBlocker(d *delivery) bool {
	return d.needsOperator() && l.isFirstOfKey(d) && (l.spec.Ordering != orderNone && d.key != d.ref || l.numInDoubt >= maxUnsettled)
}

// findBlocker returns the delivery with which the blocking began, or nil. With an ordering, that is the oldest blocker.
// Without one it is the newest, which has filled the lane. Every holder finds the same delivery.
func (l *lane) findBlocker() *delivery {
	if l.numInDoubt == 0 || l.spec.Ordering == orderNone && l.numInDoubt < maxUnsettled {
		return nil
	}
	var blockers []*delivery
	for _, d := range l.unsettled {
		if l.isBlocker(d) {
			blockers = append(blockers, d)
		}
	}
	switch {
	case len(blockers) == 0:
		return nil
	case l.spec.Ordering == orderNone:
		return slices.MaxFunc(blockers, compareDoubts)
	}
	return slices.MinFunc(blockers, compareDoubts)
}

// findDoubtsAfter searches the events that were left to an operator after a time. It returns the oldest, or nil, and
// the time of the newest.
func (l *lane) findDoubtsAfter(after time.Time) (oldest *delivery, newest time.Time) {
	for _, d := range l.unsettled {
		if !d.needsOperator() || !d.failedAt.After(after) {
			continue
		}
		if oldest == nil || compareDoubts(d, oldest) < 0 {
			oldest = d
		}
		newest = times.Later(newest, d.failedAt)
	}
	return oldest, newest
}

// handleInDoubt applies the spec's policy to an event that may have reached the receiver.
func (l *lane) handleInDoubt(d *delivery, o outcome, now time.Time) {
	switch l.spec.chooseDoubtPolicy() {
	case doubtRetry:
		l.retryOrDeadLetter(d, o, now)
	case doubtDrop:
		l.drop(d, fmt.Sprintf(`in_doubt is "drop": %v`, o.err), now)
	case doubtProbe:
		d.dueAt = now
		l.putEntry(d, doubtDir, entry{Since: now, Next: now, Status: o.status, Reason: o.err.Error()})
		l.schedule(d, now)
		l.onFate(metrics.FateInDoubt, d)
	default:
		d.dueAt, d.failedAt = time.Time{}, now
		l.putEntry(d, doubtDir, entry{Since: now, Status: o.status, Reason: l.explainDoubt(o)})
		l.onFate(metrics.FateInDoubt, d)
	}
}

// explainDoubt returns the reason to store for an event that waits for an operator. If the receiver closed the
// connection, the reason names the remedies.
func (l *lane) explainDoubt(o outcome) string {
	switch {
	case !o.hungUp:
		return o.err.Error()
	case l.spec.Connection == httpclient.ExpectContinue:
		return o.err.Error() + "; the receiver hung up despite connection: expect_continue; in_doubt: probe would ask it"
	}
	return o.err.Error() + "; the receiver hung up: connection: expect_continue reduces such doubt, and in_doubt: probe resolves it"
}

// maxProbes is the number of inconclusive probes after which an event is left to an operator.
const maxProbes = 20

var errUnseen = errors.New("the probe found that the receiver does not have the event")

// finishProbe applies the result of a probe. An event that the receiver has is delivered, and one that it lacks is
// retried. An inconclusive probe is repeated with backoff.
func (l *lane) finishProbe(d *delivery, result probeResult, err error, now time.Time) {
	delete(l.active, d.ref)
	switch result {
	case probeSeen:
		l.updateThrottle(outcome{effect: delivered}, now)
		l.settleWithoutEntry(d, metrics.FateDelivered, now)
	case probeUnseen:
		l.retryOrDeadLetter(d, outcome{err: errUnseen}, now)
	default:
		e := entry{Since: now, Reason: fmt.Sprintf("query the receiver for the event: %v", err)}
		d.dueAt, d.failedAt = time.Time{}, now
		d.probes++
		if d.probes < maxProbes {
			d.dueAt = now.Add(min(time.Second<<d.probes, 5*time.Minute))
		}
		e.Next = d.dueAt
		l.putEntry(d, doubtDir, e)
		l.schedule(d, now)
	}
}

// compareDoubts orders events in doubt by the time at which they were left to an operator, and then by position.
func compareDoubts(a, b *delivery) int {
	return cmp.Or(a.failedAt.Compare(b.failedAt), cmp.Compare(a.ref, b.ref))
}
