package webhook

import (
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/notice"
	"github.com/drm-cluster/drm/internal/rates"
	"github.com/drm-cluster/drm/internal/tokens"
	"github.com/drm-cluster/drm/resources"
)

// The states of a webhook.
const (
	stateReady    = "ready"
	stateFailing  = "failing"  // the last attempt failed, or nothing can be sent
	stateMissed   = "missed"   // events were deleted before they were delivered, and nothing has been delivered since
	stateInDoubt  = "in_doubt" // an operator must decide about deliveries that may have reached the receiver
	stateDisabled = "disabled" // nothing is sent until the spec is put again
)

// statusReporter makes the state of a run visible: in the resource's status, metrics, log messages and notices. Only
// the loop's goroutine may call its methods.
type statusReporter struct {
	*scope
	lane    *lane
	notices *notice.Outbox

	reported   string // state and error of the last condition reported
	gauges     gauges // as last set in the meter
	gapErr     error  // why events were missed; set until the next delivery
	numEvicted int    // dead letters deleted under dead_letter.max since there was last room for more

	notifiedFailing  bool
	notifiedDisabled bool
	unauthorized     bool // the last attempt got 401 or 403, or its login was refused
}

// gauges are a run's contribution to the node's gauge metrics.
type gauges struct {
	numInDoubt int
	disabled   bool
	breaker    string
}

// setGauges updates the meter by the difference from the previous values.
func (s *statusReporter) setGauges(g gauges) {
	s.meter.InDoubt(g.numInDoubt - s.gauges.numInDoubt)
	if g.disabled != s.gauges.disabled {
		s.meter.Disable(g.disabled)
	}
	s.meter.Breaker(s.gauges.breaker, g.breaker)
	s.gauges = g
}

// recordFate counts the fate of an event. For a dead letter, it also logs a warning and sends the copies.
func (s *statusReporter) recordFate(fate string, d *delivery) {
	s.meter.Delivery(fate)
	if fate == resources.FateDelivered {
		s.meter.Rates.Count(s.claim.Key, rates.Deliveries, 1)
	}
	if fate == resources.FateDead {
		s.runLogger().Warn("an event was given up", "event", d.ref, "attempts", d.attempt, "err", d.deadReason)
		s.copyDeadLetter(d)
	}
}

// recordGap logs and counts a gap in the log. The status shows it until the next delivery.
func (s *statusReporter) recordGap(err error) {
	s.runLogger().Error("events are lost to this webhook", "err", err)
	s.meter.Gap()
	s.gapErr = fmt.Errorf("deliver: %w", err)
}

// recordDelivery clears a gap from the status, and measures the lag of a delivered event that has a time.
func (s *statusReporter) recordDelivery(eventTime, now time.Time) {
	s.gapErr = nil
	if !eventTime.IsZero() {
		s.meter.Lag(now.Sub(eventTime))
	}
}

var errHostLimit = errors.New("deliver: it waits for its turn, for host_limit lets the webhooks of this receiver send no more at present; raise it if that takes too long")

// report updates the gauges, and reports the webhook's condition to the cluster if it has changed. stalled is the error
// that keeps the run from writing, validating or reading, if any. hostDelayed means that host_limit holds the run up.
func (s *statusReporter) report(stalled error, hostDelayed bool) {
	s.setGauges(gauges{s.lane.numInDoubt, s.lane.disabled != nil, s.lane.pacer.breakerState(time.Now())})
	c := cluster.Condition{State: stateReady}
	switch l := s.lane; {
	case stalled != nil:
		c = cluster.Condition{State: stateFailing, Err: stalled}
	case l.disabled != nil:
		c = cluster.Condition{State: stateDisabled, Err: fmt.Errorf("deliver: disabled since %s: %s; once that is mended, have it tried again: drm retry %s",
			l.disabled.Since.UTC().Format(time.RFC3339), l.disabled.Reason, s.claim.Key)}
	case l.pacer.isOpen():
		c = cluster.Condition{State: stateFailing, Err: fmt.Errorf("deliver: the breaker is open: %w", l.lastErr)}
	case l.pacer.failures > 0:
		c = cluster.Condition{State: stateFailing, Err: fmt.Errorf("deliver: nothing was taken since %s: %w", l.pacer.failingSince.UTC().Format(time.RFC3339), l.lastErr)}
	case hostDelayed:
		c = cluster.Condition{State: stateReady, Err: errHostLimit}
	case s.numEvicted > 0:
		c = cluster.Condition{State: stateMissed}
	case s.gapErr != nil:
		c = cluster.Condition{State: stateMissed, Err: s.gapErr}
	case l.numInDoubt > 0:
		c = cluster.Condition{State: stateInDoubt, Err: fmt.Errorf("deliver: %d in doubt: the receiver may have them; drm deliveries %s shows why, drm replay or drm drop decides",
			l.numInDoubt, s.claim.Key)}
	}
	if c.State == stateFailing && strings.Contains(c.Err.Error(), tokens.ErrRefused.Error()) { // the ledger stores errors as text
		c.State = resources.StateAuthFailed
	}
	c.Err = s.addWarnings(c.Err)
	summary := c.State
	if c.Err != nil {
		summary += c.Err.Error()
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
			err = fmt.Errorf("deliver: %s; %s", warning, strings.TrimPrefix(err.Error(), "deliver: "))
		}
	}
	if s.lane.isFull() {
		add("no new event is taken up, because too many wait or are in doubt")
	}
	if s.numEvicted > 0 {
		add(fmt.Sprintf("%d dead letters were deleted, since dead_letter.max is %d (raise it, or see drm deliveries %s)",
			s.numEvicted, s.spec.DeadLetter.Max, s.claim.Key))
	}
	return err
}
