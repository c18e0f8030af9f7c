package webhook

import (
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"time"

	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/internal/times"
	"github.com/drm-cluster/drm/resources"
	"github.com/drm-cluster/drm/resources/post"
	"github.com/drm-cluster/drm/state"
)

// ended takes the outcome of an attempt and decides what becomes of the event.
func (l *lane) ended(d *delivery, o outcome, now time.Time) {
	delete(l.active, d.ref)
	l.stale = true
	before := l.pace
	if o.verdict == delivered {
		l.pace.recordDelivery()
	} else {
		l.pace.recordFailure(o, l.spec.classifyFailure(o), now)
	}
	if before.outage && !l.pace.outage {
		l.revive(&before, now)
	}
	l.remember(d, o, now)
	l.settle(d, o, now)
	failing, most := l.pace.since, time.Duration(l.spec.Disable.FailingFor)
	if l.off == nil && most > 0 && !failing.IsZero() && now.Sub(failing) >= most {
		l.disable(fmt.Sprintf("nothing was delivered since %s: %v", failing.UTC().Format(time.RFC3339), o.err), now)
	}
}

// settle decides by the outcome of an attempt what becomes of the event.
func (l *lane) settle(d *delivery, o outcome, now time.Time) {
	switch o.verdict {
	case delivered:
		l.done(d, resources.FateDelivered, now)
		if o.word == wordDisable {
			l.disable("the receiver took an event and answered with "+headerWord+": disable", now)
		}
	case notSent:
		l.again(d, o, now)
	case inDoubt:
		l.doubted(d, o, now)
	case refused:
		l.refused(d, o, now)
	case unfit:
		l.bury(d, o, "it can't be sent before the spec changes", now)
	}
}

// refused decides about an event that the receiver answered and didn't take.
func (l *lane) refused(d *delivery, o outcome, now time.Time) {
	switch {
	case o.word == wordDisable:
		l.disable(o.err.Error(), now)
		l.wait(d, o, now)
	case o.word == wordAbort:
		l.bury(d, o, "the receiver wants no other attempt", now)
	case l.spec.Delivery == modeOnce:
		l.bury(d, o, "in mode once an answer is final", now)
	case o.status == 410:
		l.bury(d, o, "what is gone does not come back", now)
	case !l.spec.Retry.retries(o.status):
		l.bury(d, o, fmt.Sprintf("retry.on_status does not have %d", o.status), now)
	case o.status == http.StatusTooManyRequests:
		d.early = times.Later(d.early, l.pace.rest)
		l.notYet(d, o, now)
	default:
		l.again(d, o, now)
	}
}

// doubted decides about an event that may have reached the receiver.
func (l *lane) doubted(d *delivery, o outcome, now time.Time) {
	policy := l.spec.InDoubt
	switch {
	case l.spec.Delivery == modeAtLeast:
		policy = doubtRetry
	case l.spec.Delivery == modeOnce && policy == doubtRetry:
		policy = doubtHold
	}
	switch policy {
	case doubtRetry:
		l.again(d, o, now)
	case doubtDrop:
		l.drop(d, fmt.Sprintf(`in_doubt is "drop": %v`, o.err), now)
	case doubtProbe:
		d.due = now
		l.put(d, doubtDir, entry{Since: now, Next: now, Status: o.status, Reason: o.err.Error()})
		l.rouse(d, now)
		l.tell(resources.FateInDoubt, d)
	default:
		d.due = time.Time{}
		l.put(d, doubtDir, entry{Since: now, Status: o.status, Reason: l.explainDoubt(o)})
		l.tell(resources.FateInDoubt, d)
	}
}

// explainDoubt returns the reason for an event that waits for an operator. After a hang-up it names the remedies.
func (l *lane) explainDoubt(o outcome) string {
	switch {
	case !o.hungUp:
		return o.err.Error()
	case l.spec.Connection == post.ExpectContinue:
		return o.err.Error() + "; the receiver hung up despite connection: expect_continue; in_doubt: probe would ask it"
	}
	return o.err.Error() + "; the receiver hung up: connection: expect_continue avoids such doubt, and in_doubt: probe resolves it"
}

// maxProbes is how often a receiver is asked about an event before that is left to a person.
const maxProbes = 20

var errUnseen = errors.New("the receiver says that it does not have it")

// probed takes what the receiver said when it was asked whether it has an event.
func (l *lane) probed(d *delivery, k knowledge, err error, now time.Time) {
	delete(l.active, d.ref)
	switch k {
	case seen:
		l.done(d, resources.FateDelivered, now)
	case unseen:
		l.again(d, outcome{err: errUnseen}, now)
	default:
		e := entry{Since: now, Reason: fmt.Sprintf("ask the receiver whether it has the event: %v", err)}
		d.due = time.Time{}
		if d.probes++; d.probes < maxProbes {
			d.due = now.Add(min(time.Second<<d.probes, 5*time.Minute))
		}
		e.Next = d.due
		l.put(d, doubtDir, e)
		l.rouse(d, now)
	}
}

// again has an event tried once more, by the schedule and no sooner than the receiver asked for.
func (l *lane) again(d *delivery, o outcome, now time.Time) {
	if !d.early.IsZero() {
		l.notYet(d, o, now)
		return
	}
	if d.attempt > len(l.spec.Retry.Schedule) {
		l.bury(d, o, fmt.Sprintf("%d attempts are what retry.schedule allows", d.attempt), now)
		return
	}
	l.wait(d, o, now)
}

// wait keeps an event for another attempt.
func (l *lane) wait(d *delivery, o outcome, now time.Time) {
	l.keep(d, o, now.Add(max(l.spec.Retry.pause(d.attempt), o.retryAfter)), now)
}

// notYet keeps an event until d.early without counting its attempt, which was a trial or was answered with 429.
func (l *lane) notYet(d *delivery, o outcome, now time.Time) {
	d.attempt--
	l.keep(d, o, times.Later(d.early, now.Add(o.retryAfter)), now)
}

func (l *lane) keep(d *delivery, o outcome, due, now time.Time) {
	d.due, d.early, d.failed = due, time.Time{}, now
	l.put(d, waitingDir, entry{Since: now, Next: due, Status: o.status, Reason: o.err.Error()})
	if l.first(d) {
		l.rouse(d, now)
	}
	l.tell(resources.FateWaiting, d)
}

// reject gives up an event that the spec can't be applied to.
func (l *lane) reject(e events.Event, why error, now time.Time) {
	d := &delivery{ref: e.Ref(), event: &e, through: e.At}
	l.skip(e, now)
	d.why = why.Error()
	l.put(d, deadDir, entry{Since: now, Reason: d.why})
	l.tell(resources.FateDead, d)
}

// bury gives an event up, where a person finds it.
func (l *lane) bury(d *delivery, o outcome, why string, now time.Time) {
	d.why = fmt.Sprintf("%v; %s", o.err, why)
	l.put(d, deadDir, entry{Since: now, Status: o.status, Reason: d.why})
	l.depart(d, resources.FateDead, now)
}

// done settles an event without keeping anything of it.
func (l *lane) done(d *delivery, fate string, now time.Time) {
	l.unput(d)
	l.depart(d, fate, now)
}

// drop settles an event that was not delivered.
func (l *lane) drop(d *delivery, reason string, now time.Time) {
	l.writeNote(d.ref, note{State: Dropped, Since: now, Reason: reason, Epoch: d.leftBy})
	l.done(d, resources.FateDropped, now)
}

func (l *lane) depart(d *delivery, fate string, now time.Time) {
	l.settled = append(l.settled, d.ref)
	d.event = nil // whatever becomes of it is on record
	l.unline(d, now)
	l.tell(fate, d)
}

// withdraw takes back an attempt before anything was sent, so that the next holder makes it at once.
func (l *lane) withdraw(d *delivery, now time.Time) {
	delete(l.active, d.ref)
	d.attempt--
	l.stale = true
	d.due = now
	l.put(d, waitingDir, entry{Since: now, Next: now, Reason: "the resource was let go before it was sent"})
}

// postpone takes back an attempt because the log can't be read at present. It doesn't count as one: a missing log is no
// reason to give up on a receiver.
func (l *lane) postpone(d *delivery, why error, now time.Time) {
	delete(l.active, d.ref)
	d.due = now.Add(unreadPause)
	if d.dir != doubtDir {
		d.attempt--
		l.stale = true
		l.put(d, waitingDir, entry{Since: now, Next: d.due, Reason: why.Error()})
	}
	l.rouse(d, now)
}

// disable stops all sending. Unsettled events stay where they are.
func (l *lane) disable(reason string, now time.Time) {
	l.off = &Disabled{Reason: reason, Since: now, Spec: l.specRev}
	l.stale = true
}

// expire forgets dead letters that are too old or too many, the oldest first, and returns when to look again.
func (l *lane) expire(now time.Time) (next time.Time) {
	limit := l.spec.DeadLetter
	for len(l.dead) > 0 && len(l.changes) < maxChanges {
		oldest := l.dead[0]
		next = oldest.since.Add(time.Duration(limit.Retention))
		if len(l.dead) <= limit.Max && next.After(now) {
			return next
		}
		reason := "a dead letter for longer than dead_letter.retention"
		if next.After(now) {
			l.fallen++
			reason = "a dead letter beyond dead_letter.max"
		}
		l.unbury(oldest.ref)
		l.writeNote(oldest.ref, note{State: Dropped, Since: now, Reason: reason})
		l.tell(resources.FateDropped, &delivery{ref: oldest.ref})
	}
	return time.Time{}
}

// remember keeps an attempt for people to look at: successful ones in the cursor, failed ones in entries of their own,
// the newest in place of the oldest.
func (l *lane) remember(d *delivery, o outcome, now time.Time) {
	a := Attempt{Event: d.ref, Attempt: d.attempt, Time: now.Add(-o.took), Took: o.took.Round(time.Millisecond).String(), Status: o.status}
	if o.err == nil {
		if len(l.taken) == takenKept {
			l.taken = slices.Delete(l.taken, 0, 1)
		}
		l.taken = append(l.taken, a)
		return
	}
	a.Error, a.Response = o.err.Error(), o.body
	l.trouble = o.err
	name := attemptsDir + strconv.Itoa(l.place)
	l.place = (l.place + 1) % attemptsKept
	l.changes[name] = append(l.changes[name], state.Change{Name: name, Value: encode(a)})
}

// pause returns how long to wait after an attempt, counted from 1: its step of the schedule, with jitter.
func (r *retrySpec) pause(attempt int) time.Duration {
	if len(r.Schedule) == 0 {
		return 0
	}
	step := time.Duration(r.Schedule[min(max(attempt, 1), len(r.Schedule))-1])
	spread := time.Duration(r.Jitter * float64(step))
	return resources.Jitter(step-spread, step+spread)
}

// forsake makes dead letters of all that waits or is in doubt: the webhook was removed and put again, and is to begin
// with what is new.
func (l *lane) forsake(now time.Time) {
	for _, ref := range slices.Sorted(maps.Keys(l.kept)) {
		l.bury(l.kept[ref], outcome{err: errAnew}, `"start" is "now"`, now)
	}
	l.due = nil
}

var errAnew = errors.New("the webhook was removed and put again")
