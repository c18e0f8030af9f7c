package polling

import (
	"cmp"
	"fmt"
	"log/slog"
	"strings"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/specs"
	"github.com/drm-cluster/drm/resources/internal/httpx"
)

// behindThreshold is the number of consecutive polls that must exceed the interval before StateBehind is reported. The
// state is also reported when one poll waits that many intervals for host_limit.
const behindThreshold = 3

// checkPollDuration returns the condition after a successful poll that took the given time: StateReady, or StateBehind
// with advice if polls cannot keep up with the interval.
func (l *Loop) checkPollDuration(took time.Duration) cluster.Condition {
	interval := time.Duration(l.spec.Interval)
	if took <= interval {
		l.slowPolls = 0
		return cluster.Condition{State: control.StateReady}
	}
	l.slowPolls++
	switch {
	case l.slowPolls < behindThreshold && l.queueTime < behindThreshold*interval:
		return cluster.Condition{State: control.StateReady}
	case took-l.queueTime <= interval:
		return l.hostLimitCondition()
	}
	return l.behindCondition("each poll and its processing take longer than that; raise interval")
}

// hostLimitCondition returns the StateBehind condition for polls that host_limit delays.
func (l *Loop) hostLimitCondition() cluster.Condition {
	var limits []string
	if n := l.spec.HostLimit.Concurrency; n > 0 {
		limits = append(limits, fmt.Sprintf("concurrency is %d", n))
	}
	if rate := l.spec.HostLimit.Rate; rate != (specs.Rate{}) {
		limits = append(limits, fmt.Sprintf("rate is %d in %s", rate.N, rate.Per))
	}
	return l.behindCondition(fmt.Sprintf("they are queued for the host %s; raise host_limit (%s), or interval", l.group, strings.Join(limits, ", ")))
}

// behindCondition returns a StateBehind condition with the given reason.
func (l *Loop) behindCondition(reason string) cluster.Condition {
	return cluster.Condition{State: control.StateBehind, Err: fmt.Errorf("polls are made less often than every %s, since %s", time.Duration(l.spec.Interval), reason)}
}

// logAndSetCondition calls setCondition, and logs the error of c if it is new or belongs to a failed attempt.
func (l *Loop) logAndSetCondition(c cluster.Condition) {
	c.Err = l.secrets.HideError(c.Err)
	if c.Err != nil && (c.Attempts > 0 || l.condition.Err == nil || l.condition.Err.Error() != c.Err.Error()) {
		nextIn := max(0, time.Until(l.nextPollAt).Round(time.Millisecond)) // a poll may be waiting for host_limit
		(*reporter)(l).Log(slog.LevelWarn, "poll", "state", c.State, "next_in", nextIn, "err", c.Err)
	}
	l.setCondition(c)
}

// reporter has the methods through which a pipeline.Connector calls its Loop.
type reporter Loop

// Show implements pipeline.Reporter.
func (r *reporter) Show(c cluster.Condition) { (*Loop)(r).setCondition(c) }

// ShowTrying implements pipeline.Reporter. A poll shows only that it waits.
func (r *reporter) ShowTrying(state string, reason error) {
	if (*Loop)(r).isStreaming() || state == control.StateWaiting {
		r.Show(cluster.Condition{State: state, Err: cmp.Or(reason, r.condition.Err), Attempts: r.condition.Attempts})
	}
}

// Log implements pipeline.Reporter.
func (r *reporter) Log(level slog.Level, message string, args ...any) {
	if log := r.env.Log; log.Enabled(r.ctx, level) {
		names := []any{"kind", r.claim.Key.Kind, "resource", r.claim.Key.ID, "epoch", r.claim.Epoch, "url", httpx.RedactURL(r.spec.URL.Outline)}
		log.Log(r.ctx, level, message, append(names, r.secrets.HideArgs(args)...)...)
	}
}

// setCondition stores and reports c, unless it repeats the current error-free state.
func (l *Loop) setCondition(c cluster.Condition) {
	if c.Err == nil && l.condition.Err == nil && c.State == l.condition.State && l.hasReported {
		return
	}
	l.condition, l.hasReported = c, true
	l.report(c)
}

// report publishes c as the resource's condition and updates the connection metrics.
func (l *Loop) report(c cluster.Condition) {
	l.countConnection(c.State)
	l.claim.Report(c)
}
