package webhook

import (
	"errors"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/stall"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/metrics"
	"github.com/drm-cluster/drm/metrics/rates"
	"github.com/drm-cluster/drm/resources/internal/notice"
	"github.com/drm-cluster/drm/resources/internal/tokens"
)

// The states of a webhook.
const (
	stateReady    = "ready"
	stateFailing  = "failing"  // the last attempt failed, or nothing can be sent
	stateMissed   = "missed"   // events were deleted or skipped undelivered; see gapErr and lossWarning
	stateInDoubt  = "in_doubt" // an operator must decide about deliveries that may have reached the receiver
	stateDisabled = "disabled" // nothing is sent until the spec is put again
)

// statusReporter makes the state of a run visible: in the resource's status, metrics, log messages and notices. Only
// the loop's goroutine may call its methods.
type statusReporter struct {
	*scope
	lane    *lane
	notices *notice.Outbox
	copier  *copier // nil until the first dead letter

	reported   string // state and error of the last condition reported
	gauges     gauges // as last set in the meter
	gapErr     error  // why events were skipped; set until the next delivery
	numEvicted int    // dead letters deleted under dead_letter.max since there was last room for more

	lossWarning string    // describes the stored losses, until missedPeriod after the next delivery
	lossCheckAt time.Time // when to look for new losses, or zero

	blocker blocker // as of the last call of notifyBlocked
	doubts  doubtReview

	notifiedFailing  bool
	notifiedAuth     bool
	notifiedDisabled bool
	unauthorized     bool // the last attempt's login was refused, or it had none and got 401 or 403
}

// gauges are a run's contribution to the node's gauge metrics.
type gauges struct {
	numInDoubt int
	disabled   bool
	breaker    string
}

// setGauges updates the meter by the difference from the previous values.
func (s *statusReporter) setGauges(g gauges) {
	s.env.Meter.InDoubt(g.numInDoubt - s.gauges.numInDoubt)
	if g.disabled != s.gauges.disabled {
		s.env.Meter.Disable(g.disabled)
	}
	s.env.Meter.Breaker(s.gauges.breaker, g.breaker)
	s.gauges = g
}

// recordFate counts the fate of an event. For a dead letter, it also logs a warning and sends the copies.
func (s *statusReporter) recordFate(fate string, d *delivery) {
	s.env.Meter.Delivery(fate)
	if fate == metrics.FateDelivered {
		s.env.Meter.Rates.Count(s.claim.Key, rates.Deliveries, 1)
	}
	if fate == metrics.FateDead {
		s.runLogger().Warn("an event became a dead letter", "event", d.ref, "attempts", d.attempt, "err", d.deadReason)
		if s.copier == nil {
			s.copier = newCopier(s.scope)
		}
		s.copier.copyDeadLetter(d)
	}
}

// recordGap logs and counts skipped events. The status shows them until the next delivery.
func (s *statusReporter) recordGap(err error) {
	s.runLogger().Error("the webhook has missed events", "err", err)
	s.env.Meter.Gap()
	s.gapErr = fmt.Errorf("deliver: %w", err)
}

// recordDelivery clears a gap from the status, starts the missedPeriod of a loss, and measures the lag of a delivered
// event that has a time.
func (s *statusReporter) recordDelivery(eventTime, now time.Time) {
	s.gapErr = nil
	if s.lossWarning != "" && s.lane.losses.own.DeliveredAt.IsZero() {
		s.lane.editLosses().DeliveredAt = now.UTC()
	}
	if !eventTime.IsZero() {
		s.env.Meter.Lag(now.Sub(eventTime))
	}
}

var errHostLimit = errors.New("deliver: waiting for host_limit, which the webhooks of this receiver have reached; raise it if the wait is too long")

// report updates the gauges, and reports the webhook's condition to the cluster if it has changed. stalled is the error
// that keeps the run from writing, validating or reading, if any. hostDelayed means that host_limit holds the run up.
// outage comes from loop.describeStall.
func (s *statusReporter) report(stalled error, hostDelayed bool, outage stall.Error) {
	s.setGauges(gauges{s.lane.numInDoubt, s.lane.disabled != nil, s.lane.throttle.breakerState(time.Now())})
	c := cluster.Condition{State: stateReady}
	switch l := s.lane; {
	case stalled != nil:
		c = cluster.Condition{State: stateFailing, Err: stalled}
	case l.disabled != nil:
		c = cluster.Condition{State: stateDisabled, Err: fmt.Errorf("deliver: disabled since %s: %s; after fixing the cause, run: drm retry %s",
			l.disabled.Since.UTC().Format(time.RFC3339), l.disabled.Reason, s.claim.Key)}
	case l.throttle.blind != nil:
		c = cluster.Condition{State: stateFailing, Err: fmt.Errorf("deliver: the breaker is open: %w; each try leaves an event in doubt, "+
			"so they get rarer, down to one an hour; once the receiver works, run: drm retry %s", l.lastErr, s.claim.Key)}
	case l.throttle.isOpen():
		c = cluster.Condition{State: stateFailing, Err: fmt.Errorf("deliver: the breaker is open: %w", l.lastErr)}
	case l.throttle.failures > 0, !l.throttle.failingSince.IsZero() && l.lastErr != nil: // the latter under an earlier holder
		c = cluster.Condition{State: stateFailing, Err: fmt.Errorf("deliver: no event was accepted since %s: %w", l.throttle.failingSince.UTC().Format(time.RFC3339), l.lastErr)}
	case hostDelayed:
		c = cluster.Condition{State: stateReady, Err: errHostLimit}
	case s.numEvicted > 0:
		c = cluster.Condition{State: stateMissed}
	case s.gapErr != nil:
		c = cluster.Condition{State: stateMissed, Err: s.gapErr}
	case s.blocker.delivery != nil:
		c = cluster.Condition{State: stateInDoubt, Err: fmt.Errorf("deliver: %d in doubt in all: see drm deliveries %s", l.numInDoubt, s.claim.Key)}
	case l.numInDoubt > 0:
		c = cluster.Condition{State: stateInDoubt, Err: errors.New("deliver: " + s.explainDoubts())}
	}
	if c.State == stateReady && s.lossWarning != "" {
		c.State = stateMissed
	}
	if c.State == stateFailing && strings.Contains(c.Err.Error(), tokens.ErrRefused.Error()) { // the ledger stores errors as text
		c.State = control.StateAuthFailed
	}
	c.Err = s.addWarnings(c.Err)
	summary := c.State
	if c.Err != nil {
		summary += c.Err.Error()
	}
	if c.Err != nil && outage.Unanswered.HasBegun() {
		outage.Err = c.Err
		c.Err = new(outage)
		summary += fmt.Sprint(outage.Unanswered.HasLasted(stall.TrialAfter), outage.Pinned)
	}
	if summary != s.reported {
		s.reported = summary
		s.claim.Report(c)
	}
}

// addWarnings adds to a condition's error the problems that no other state may hide.
func (s *statusReporter) addWarnings(err error) error {
	add := func(warning string) {
		if err == nil {
			err = errors.New("deliver: " + warning)
		} else {
			// %.0w wraps err without repeating its text
			err = fmt.Errorf("deliver: %s; %s%.0w", warning, strings.TrimPrefix(err.Error(), "deliver: "), err)
		}
	}
	if s.lossWarning != "" {
		add(s.lossWarning)
	}
	if s.blocker.delivery != nil {
		add(s.blocker.reason)
	}
	if s.lane.isFull() {
		add("new events stay in the log, because too many are waiting or in doubt")
	}
	if s.numEvicted > 0 {
		add(fmt.Sprintf("%d dead letters were deleted because dead_letter.max is %d (raise it, or see drm deliveries %s)",
			s.numEvicted, s.spec.DeadLetter.Max, s.claim.Key))
	}
	return err
}

// notifyTransition logs and publishes the change of state that the outcome o has caused: the webhook is disabled, has
// started to fail, or has recovered. wasFailing and since describe the state before o.
func (s *statusReporter) notifyTransition(wasFailing bool, since time.Time, o outcome, now time.Time) {
	denied := o.status == http.StatusUnauthorized || o.status == http.StatusForbidden
	s.unauthorized = denied && !s.spec.Auth.NeedsToken() || errors.Is(o.err, tokens.ErrRefused) && !errors.Is(o.err, tokens.ErrUnconfirmed)
	switch {
	case s.lane.disabled != nil:
		if !s.notifiedDisabled {
			s.notifiedDisabled = true
			s.runLogger().Error("the webhook is disabled", "err", s.lane.disabled.Reason)
			s.notifyDisabled()
		}
	case s.lane.throttle.failures > 0:
		if !wasFailing {
			s.runLogger().Warn("the webhook is failing", "err", o.err)
		}
	case o.effect != delivered: // throttled, which is neither a failure nor a recovery
	// an earlier holder has published the failure
	case s.notifiedFailing || !since.IsZero() && now.Sub(since) >= time.Duration(s.spec.Breaker.OpenFor):
		s.notifiedFailing = false
		s.runLogger().Info("the webhook has recovered", "since", since)
		s.notifyRecovered(since)
	default: // an earlier run may have published a failure
		s.notifyRecovered(time.Time{})
	}
}

// notifyRecovered queues a recovery notice, unless an event still blocks others or the status shows a loss. since is
// zero if the notice only ends an earlier one.
func (s *statusReporter) notifyRecovered(since time.Time) {
	if s.lossWarning != "" {
		return
	}
	if s.blocker.delivery == nil {
		s.notices.Add(notice.Recovered, notice.Data{State: stateReady, Since: since})
	}
}

// notifyDisabled queues a notice if the webhook is disabled.
func (s *statusReporter) notifyDisabled() {
	if off := s.lane.disabled; off != nil && !s.precedesLoss(off.Since) {
		s.notices.Add(notice.Disabled, notice.Data{State: stateDisabled, Since: off.Since, Reason: off.Reason})
	}
}

// notifyFailing queues a failure notice if the breaker is open or the webhook has been failing for breaker.open_for. It
// returns when to call it again, or zero for never.
func (s *statusReporter) notifyFailing(now time.Time) (at time.Time) {
	th := s.lane.throttle
	if th.failures == 0 || s.lane.disabled != nil {
		return time.Time{}
	}
	if at = th.failingSince.Add(time.Duration(s.spec.Breaker.OpenFor)); !th.isOpen() && now.Before(at) {
		return at
	}
	// The Outbox knows only the last notice, and would repeat this one after that of a loss.
	isRepeat := (s.precedesLoss(at) || s.notifiedFailing && s.precedesLoss(th.failingSince)) && (s.notifiedAuth || !s.unauthorized)
	s.notifiedFailing = true
	if isRepeat {
		return time.Time{}
	}
	s.notifiedAuth = s.unauthorized
	d := notice.Data{State: stateFailing, Since: th.failingSince, Reason: s.lane.lastErr.Error()}
	s.notices.Add(notice.Failing, d)
	if s.unauthorized {
		s.notices.Add(notice.AuthFailed, d)
	}
	return time.Time{}
}

// recordEvictions counts the dead letters that were deleted under dead_letter.max. The status shows their number until
// there is room again. Only the first deletion in that time is logged, because errors have no rate limit.
func (s *statusReporter) recordEvictions() {
	n, limit := s.lane.numEvicted, s.spec.DeadLetter.Max
	if s.lane.deadLetters.count() < limit {
		s.numEvicted = 0
	}
	if n == 0 {
		return
	}
	s.lane.numEvicted = 0
	if s.numEvicted == 0 {
		s.runLogger().Error("dead letters were deleted because dead_letter.max is exceeded", "deleted", n, "max", limit)
	}
	s.numEvicted += n
	s.env.Meter.Gap()
}
