// Package logs has drm's log handlers, and turns cluster events into log lines.
package logs

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/callback"
)

// linesPerSecond is the rate limit for log lines about single resources. A node that takes over thousands of resources
// logs the rest at level debug, and summarises them in one line.
const linesPerSecond = 100

// Events writes a line for each cluster event. The node's loop calls it, so its log must go through a Queue.
type Events struct {
	log           *slog.Logger
	ConfiguredTTL time.Duration // the configured TTL; set it before the first event
	// Outage, if set, logs outages of etcd in place of the events that they cause.
	Outage *OutageLogger
	// OutageErrors are the errors that every runner may return in an outage. They are logged at level info.
	OutageErrors []error

	staleInOutage bool // the last ViewStale was logged as an outage or a lack of CPU time; only the loop uses it

	mu         sync.Mutex
	lines      int                       // lines about single resources in this second
	suppressed map[cluster.EventType]int // lines over the limit in this second
	summary    *time.Timer               // ends this second; nil before its first line
}

// NewEvents returns an Events that writes to log. Close must be called.
func NewEvents(log *slog.Logger) *Events {
	return &Events{log: log, suppressed: map[cluster.EventType]int{}}
}

// Close logs the pending summary of suppressed lines.
func (l *Events) Close() { l.logSummary() }

// Observe logs one event, at level debug if the rate limit is exceeded. It may be called concurrently, but not after
// Close.
func (l *Events) Observe(e cluster.Event) {
	level := min(eventLevel(e), l.trackOutage(e))
	if e.Key != (cluster.Key{}) && level > slog.LevelDebug && level < slog.LevelError && !l.allowLine(e.Type) {
		level = slog.LevelDebug
	}
	var hint []slog.Attr
	if e.Type == cluster.TermStarted && e.TTL > l.ConfiguredTTL {
		level = slog.LevelWarn
		hintText := "the TTL was raised: the configured one is below etcd's minimum, or too short for the safety margin"
		if e.Election > time.Second {
			hintText = fmt.Sprintf("the TTL was raised to outlast a leader election, since etcd's election timeout is about %v; "+
				"failover from a lost machine takes longer", e.Election.Truncate(time.Second))
		}
		hint = append(hint, slog.Duration("asked", l.ConfiguredTTL), slog.String("hint", hintText))
	}
	isLate := e.Type == cluster.Stuck || e.Type == cluster.LostLease || e.Type == cluster.TermEnded && e.Reason == "fenced"
	if isLate && l.Outage != nil && !l.Outage.Active() && l.Outage.shortage.ExplainDelay() {
		hint = append(hint, slog.String("hint", LacksCPU))
	}
	if l.log.Enabled(context.Background(), level) {
		l.log.LogAttrs(context.Background(), level, string(e.Type), append(eventAttrs(e), hint...)...)
	}
}

// trackOutage passes an event on to l.Outage, and returns the highest level for the event: the effects of an outage are
// not warnings of their own.
func (l *Events) trackOutage(e cluster.Event) slog.Level {
	if l.Outage == nil {
		return slog.LevelError
	}
	quiet, level := false, slog.LevelDebug
	switch e.Type {
	case cluster.ViewStale:
		if e.Reason != "paused" {
			l.Outage.RecordFailure(e.Err)
		}
		l.staleInOutage = l.Outage.Active() || l.Outage.shortage.ExplainDelay()
		quiet = l.staleInOutage
	case cluster.ViewFresh:
		l.Outage.RecordAnswer()
		quiet = l.staleInOutage
	case cluster.Stuck, cluster.LostLease: // they may precede ViewStale
		quiet = e.Key == (cluster.Key{}) && l.Outage.Silent()
	case cluster.TermEnded:
		quiet = l.Outage.Active()
		if e.Reason != "error" { // that one repeats with each attempt to join
			level = slog.LevelInfo
		}
	case cluster.Stopped, cluster.Failed:
		quiet, level = slices.ContainsFunc(l.OutageErrors, func(target error) bool { return errors.Is(e.Err, target) }), slog.LevelInfo
	}
	if quiet {
		return level
	}
	return slog.LevelError
}

// allowLine counts a line about a single resource, and reports whether this second's limit allows it.
func (l *Events) allowLine(event cluster.EventType) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.summary == nil {
		l.summary = time.AfterFunc(time.Second, l.logSummary)
	}
	l.lines++
	if l.lines > linesPerSecond {
		l.suppressed[event]++
	}
	return l.lines <= linesPerSecond
}

// logSummary logs how many lines of each event type were suppressed, and starts a new second.
func (l *Events) logSummary() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.summary != nil {
		l.summary.Stop()
		l.summary = nil
	}
	for event, count := range l.suppressed {
		l.log.Info(string(event)+", and more", "count", count, "hint", "level debug shows each")
	}
	clear(l.suppressed)
	l.lines = 0
}

// eventLevel returns the log level of an event.
func eventLevel(e cluster.Event) slog.Level {
	switch e.Type {
	case cluster.Stuck:
		return slog.LevelError
	case cluster.TermEnded:
		if e.Reason != "leaving" || e.Err != nil {
			return slog.LevelWarn
		}
		return slog.LevelInfo
	case cluster.Divided, cluster.Ailed, cluster.Stopped, cluster.NodeJoined:
		if e.Err != nil {
			return slog.LevelWarn
		}
		return slog.LevelInfo
	case cluster.TermWaiting, cluster.Failed, cluster.Quarantined, cluster.Invalid, cluster.LostClaim,
		cluster.LostLease, cluster.Malformed, cluster.Overlooked, cluster.FoundLost, cluster.ViewStale:
		return slog.LevelWarn
	case cluster.TermStarted, cluster.NodeLeaving, cluster.NodeGone, cluster.Started, cluster.Flushing,
		cluster.Balanced, cluster.Tried, cluster.ViewFresh:
		return slog.LevelInfo
	}
	return slog.LevelDebug
}

// eventAttrs returns the fields of an event that are set, under the keys that all of drm's log lines use.
func eventAttrs(e cluster.Event) []slog.Attr {
	var attrs []slog.Attr
	add := func(set bool, a slog.Attr) {
		if set {
			attrs = append(attrs, a)
		}
	}
	add(e.Key.Kind != "", slog.String("kind", e.Key.Kind))
	add(e.Key.ID != "", slog.String("resource", e.Key.ID))
	add(e.Epoch != 0, slog.Int64("epoch", e.Epoch))
	add(e.Reason != "", slog.String("reason", e.Reason))
	add(e.Node != "", slog.String("peer", e.Node))
	add(e.Term != 0, slog.String("term", cluster.LeaseID(e.Term).String()))
	add(e.Lease != 0, slog.String("lease", e.Lease.String()))
	add(e.Path != "", slog.String("path", e.Path))
	add(e.TTL != 0, slog.Duration("ttl", e.TTL))
	add(e.Margin != 0, slog.Duration("margin", e.Margin))
	add(e.Count != 0, slog.Int("count", e.Count))
	add(e.Drift != 0, slog.Int("drift", e.Drift))
	add(e.Gap > 0, slog.Duration("gap", e.Gap))
	add(e.Gap > 0 && e.Reason == cluster.ChangeTakeover, slog.Bool("gap_is_upper_bound", true))
	add(e.Err != nil, slog.Any("err", errors.Join(e.Err))) // Join hides a MarshalJSON, so that err is always text
	add(callback.LastLine(e.Err) != "", slog.String("last_line", callback.LastLine(e.Err)))
	return attrs
}

// OutageAfter is how long etcd must not have answered for a failure to count as an outage.
const OutageAfter = 2 * time.Second

// OutageLogger logs one line when etcd becomes unreachable, and one when it is back. Its methods may be called
// concurrently.
type OutageLogger struct {
	log      *slog.Logger
	shortage *Shortage

	mu       sync.Mutex
	answered time.Time // when etcd last responded
	active   bool
}

// NewOutageLogger returns an OutageLogger that writes to log, which must not block.
func NewOutageLogger(log *slog.Logger, shortage *Shortage) *OutageLogger {
	return &OutageLogger{log: log, shortage: shortage, answered: time.Now()}
}

// RecordFailure begins an outage, unless etcd has recently responded to another request, or the node may have been
// too busy to read the response.
func (o *OutageLogger) RecordFailure(err error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if !o.active && time.Since(o.answered) >= OutageAfter && !o.shortage.ExplainDelay() {
		o.active = true
		o.log.Warn("etcd is unreachable; resources and locks stop when their leases run out, and the node keeps trying", "err", err.Error())
	}
}

// RecordAnswer ends an outage.
func (o *OutageLogger) RecordAnswer() {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.active {
		o.log.Info("etcd is back")
	}
	o.active, o.answered = false, time.Now()
}

// Active reports whether an outage was logged and has not ended.
func (o *OutageLogger) Active() bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.active
}

// Silent reports whether etcd has not answered for OutageAfter, whether or not a failure was recorded yet.
func (o *OutageLogger) Silent() bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return time.Since(o.answered) >= OutageAfter
}
