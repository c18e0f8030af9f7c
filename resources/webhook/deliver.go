package webhook

import (
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/internal/rates"
	"github.com/drm-cluster/drm/internal/tokens"
	"github.com/drm-cluster/drm/resources"
)

// send makes one attempt. Its intent is stored.
func (h *heldHook) send(d *delivery) {
	h.hands.run(func() {
		e, err := h.event(d)
		happened := e.Time
		switch {
		case errors.Is(err, events.ErrGone):
			h.ended <- attemptResult{delivery: d, outcome: outcome{verdict: refused, directive: directiveAbort, err: err}}
			return
		case err != nil:
			h.ended <- attemptResult{delivery: d, unsentErr: err}
			return
		case h.spec.Payload == payloadStandard && e.Time.IsZero():
			e.Time = d.firstAttemptAt // its receivers expect a time
		}
		o := h.sender.attempt(h.claim.Held, e, d.attempt, h.claim.Epoch)
		h.meter.Attempt(o.metricLabel(), o.duration)
		if o.verdict != delivered {
			h.meter.Rates.Count(h.claim.Key, rates.Errors, 1)
		} else {
			h.meter.Rates.Record(h.claim.Key, h.claim.Epoch, time.Now(), e.ID, e.Data)
		}
		h.ended <- attemptResult{delivery: d, outcome: o, eventTime: happened}
	})
}

// probe asks the receiver whether it has an event.
func (h *heldHook) probe(d *delivery) {
	h.hands.run(func() {
		e, err := h.event(d)
		known := probeUnknown
		switch {
		case err == nil:
			known, err = h.sender.probe(h.claim.Held, e, h.claim.Epoch)
		case !errors.Is(err, events.ErrGone):
			h.ended <- attemptResult{delivery: d, isProbe: true, unsentErr: err}
			return
		}
		h.ended <- attemptResult{delivery: d, isProbe: true, probeResult: known, outcome: outcome{err: err}}
	})
}

// event returns the event of a delivery, and reads it again if it isn't in memory.
func (h *heldHook) event(d *delivery) (events.Event, error) {
	if d.event != nil {
		return *d.event, nil
	}
	e, err := h.source.Get(h.ctx, d.ref)
	if err != nil {
		return e, fmt.Errorf("read event %s again: %w", d.ref, err)
	}
	return e, nil
}

// end takes in how an attempt or a probe has ended.
func (h *heldHook) end(e attemptResult) {
	now := time.Now()
	h.over()
	h.hands.markIdle()
	h.stirred = true
	if !e.isProbe {
		h.unrecorded = append(h.unrecorded, e)
	}
	switch {
	case resources.Ended(h.claim.Held):
		// The outcome can't be written to the ledger; reportUnrecorded passes it on.
	case e.unsentErr != nil:
		h.lane.postpone(e.delivery, e.unsentErr, now)
	case e.isProbe:
		h.lane.finishProbe(e.delivery, e.probeResult, e.outcome.err, now)
	default:
		if e.outcome.verdict == delivered {
			h.missed = nil
			if !e.eventTime.IsZero() {
				h.meter.Lag(now.Sub(e.eventTime))
			}
		}
		failing, since := h.lane.pacer.failures > 0, h.lane.pacer.failingSince
		h.lane.finishAttempt(e.delivery, e.outcome, now)
		h.turned(failing, since, e.outcome, now)
	}
	h.places.Share(len(h.lane.active))
}

// tell counts what became of an event.
func (h *heldHook) tell(fate string, d *delivery) {
	h.meter.Delivery(fate)
	if fate == resources.FateDelivered {
		h.meter.Rates.Count(h.claim.Key, rates.Deliveries, 1)
	}
	if fate == resources.FateDead {
		h.logged().Warn("an event was given up", "event", d.ref, "attempts", d.attempt, "err", d.deadReason)
		h.copyDead(d)
	}
}

// count has the meter show how many deliveries are in doubt, whether the webhook is disabled, and its breaker.
func (h *heldHook) count(doubt int, off bool, breaker string) {
	h.meter.InDoubt(doubt - h.doubt)
	if off != h.off {
		h.meter.Disable(off)
	}
	h.meter.Breaker(h.breaker, breaker)
	h.doubt, h.off, h.breaker = doubt, off, breaker
}

// metricLabel is what an attempt came to, as metrics name it.
func (o outcome) metricLabel() string {
	switch {
	case o.verdict == inDoubt:
		return resources.AttemptInDoubt
	case o.status == 0:
		return resources.AttemptNotSent
	case o.status == 429:
		return resources.Attempt429
	case o.status/100 == 2:
		return resources.Attempt2xx
	case o.status/100 == 4:
		return resources.Attempt4xx
	case o.status/100 == 5:
		return resources.Attempt5xx
	}
	return resources.Attempt3xx
}

// ask does what operators ask. They get their answer when the result is stored. What can't be done is logged.
func (h *heldHook) ask() {
	now := time.Now()
	for _, a := range h.page.Pending() {
		if a.Rev <= h.askedTo {
			continue // it is about to be answered, or was a moment ago
		}
		h.askedTo = a.Rev
		if t := (testAsk{}); json.Unmarshal(a.Value, &t) == nil && t.Do == actionTest {
			h.startTest(a, t)
			continue
		}
		if err := h.lane.handleAsk(a, now); err != nil {
			h.logged().Warn("an operator asked for what can't be done", "ask", string(a.Value), "err", err)
		}
		h.asked = append(h.asked, a)
	}
}

// The states of a webhook.
const (
	stateReady    = "ready"
	stateFailing  = "failing"  // the last attempt failed, or nothing can be sent
	stateMissed   = "missed"   // events were deleted before they were delivered, and nothing has been delivered since
	stateInDoubt  = "in_doubt" // somebody must say what to do with deliveries that may have reached the receiver
	stateDisabled = "disabled" // nothing is sent until the spec is put again
)

// show reports how the webhook fares.
func (h *heldHook) show() {
	h.count(h.lane.numInDoubt, h.lane.disabled != nil, h.lane.pacer.breakerState(time.Now()))
	c := cluster.Condition{State: stateReady}
	switch l := h.lane; {
	case h.unwritten != nil:
		c = cluster.Condition{State: stateFailing, Err: fmt.Errorf("deliver: nothing is sent that can't be written down: %w", h.unwritten)}
	case h.refusal != nil:
		c = cluster.Condition{State: stateFailing, Err: h.refusal}
	case h.unread != nil:
		c = cluster.Condition{State: stateFailing, Err: fmt.Errorf("read events: %w", h.unread)}
	case l.disabled != nil:
		c = cluster.Condition{State: stateDisabled, Err: fmt.Errorf("deliver: disabled since %s: %s; once that is mended, have it tried again: drm retry %s",
			l.disabled.Since.UTC().Format(time.RFC3339), l.disabled.Reason, h.claim.Key)}
	case l.pacer.isOpen():
		c = cluster.Condition{State: stateFailing, Err: fmt.Errorf("deliver: the breaker is open: %w", l.lastErr)}
	case l.pacer.failures > 0:
		c = cluster.Condition{State: stateFailing, Err: fmt.Errorf("deliver: nothing was taken since %s: %w", l.pacer.failingSince.UTC().Format(time.RFC3339), l.lastErr)}
	case h.turns.long:
		c = cluster.Condition{State: stateReady, Err: errHostLimit}
	case h.fallen > 0:
		c = cluster.Condition{State: stateMissed}
	case h.missed != nil:
		c = cluster.Condition{State: stateMissed, Err: h.missed}
	case l.numInDoubt > 0:
		c = cluster.Condition{State: stateInDoubt, Err: fmt.Errorf("deliver: %d in doubt: the receiver may have them; drm deliveries %s shows why, drm replay or drm drop decides",
			l.numInDoubt, h.claim.Key)}
	}
	if c.State == stateFailing && strings.Contains(c.Err.Error(), tokens.ErrRefused.Error()) { // the ledger stores errors as text
		c.State = resources.StateAuthFailed
	}
	c.Err = h.addWarnings(c.Err)
	shown := c.State
	if c.Err != nil {
		shown += c.Err.Error()
	}
	if shown != h.shown {
		h.shown = shown
		h.claim.Report(c)
	}
}

// addWarnings adds to a condition's error the problems that no other state may hide.
func (h *heldHook) addWarnings(err error) error {
	add := func(warning string) {
		if err == nil {
			err = errors.New("deliver: " + warning)
		} else {
			err = fmt.Errorf("deliver: %s; %s", warning, strings.TrimPrefix(err.Error(), "deliver: "))
		}
	}
	if h.lane.isFull() {
		add("no new event is taken up, because too many wait or are in doubt")
	}
	if h.fallen > 0 {
		add(fmt.Sprintf("%d dead letters were deleted, since dead_letter.max is %d (raise it, or see drm deliveries %s)",
			h.fallen, h.spec.DeadLetter.Max, h.claim.Key))
	}
	return err
}

// logged returns the logger with what tells the resources apart.
func (h *heldHook) logged() *slog.Logger {
	return h.logger.With("kind", Kind, "resource", h.claim.Key.ID, "epoch", h.claim.Epoch, "url", resources.RedactURL(h.spec.URL))
}
