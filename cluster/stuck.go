package cluster

import (
	"cmp"
	"fmt"
	"time"
)

// A runner is stuck if it was cancelled long ago and has not returned. While its lease is trusted that is safe, but the
// resource can be neither restarted nor moved.

// isStuck reports whether the hold's runner is stuck.
func (h *hold) isStuck() bool { return h.run != nil && h.run.stuck != nil }

// detectStuckRunner marks the hold's runner as stuck if it has taken far too long over a planned stop.
func (l *Loop) detectStuckRunner(h *hold, now Instant) {
	if h.run == nil || h.run.stopCause == nil || h.isStuck() {
		return
	}
	timeout := 5*l.term.timing.stop + l.cfg.StopGrace
	if h.run.hooks.HasJudge() {
		timeout += max(l.cfg.DrainTimeout, DefaultDrainTimeout)
	}
	if now.Sub(h.run.stopAt) >= timeout {
		l.markStuck(h, timeout, "the resource can't restart or move until it returns, or the process is restarted")
	}
}

// detectStuckAtExit marks the runners as stuck that keep a node from leaving, before the watchdog ends the process.
func (l *Loop) detectStuckAtExit(now Instant) {
	if l.leftAt == 0 || now.Sub(l.leftAt) < l.term.timing.stop {
		return
	}
	l.leftAt = 0
	for _, h := range l.holds {
		if h.run != nil {
			l.markStuck(h, l.term.timing.stop, "unless it returns before the leases run out, the shutdown ends with exit code 70")
		}
	}
}

// markStuck emits Stuck, and makes that the resource's error. It abandons the hold's move, so that other moves need not
// wait for it.
func (l *Loop) markStuck(h *hold, waited time.Duration, effect string) {
	h.run.stuck = fmt.Errorf("stop resource: its run was cancelled (%w) and has not returned for %v, as when a handler ignores its context; %s",
		cmp.Or(h.run.stopCause, ErrLeaving), waited, effect)
	h.move = nil
	l.emit(Event{Type: Stuck, Key: h.key, Epoch: h.run.epoch, Err: h.run.stuck})
}
