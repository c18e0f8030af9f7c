package cluster

import (
	"encoding/json"
	"errors"
	"time"

	"github.com/drm-cluster/drm/internal/base/stall"
	"github.com/drm-cluster/drm/internal/base/times"
)

// A feed's buffer is only in memory. So a planned stop gives the run time to deliver it or, after an edit that changes
// only where and how it is delivered, passes it on to the next run.

// leftover is the buffer of a hold between two runs.
type leftover struct {
	*stall.Leftover
	spec json.RawMessage // of the run that has read the messages
}

// readSame reports whether two specs differ at most in how their messages are delivered.
func readSame(a, b []byte) bool {
	return hashWork(a, "sink", "buffer") == hashWork(b, "sink", "buffer")
}

// findFlushTime returns how long a run that stops now may deliver its buffer. That leaves the stop budget for its last
// writes and, on a node that leaves, a second for the hand-off: 19 s or 18 s of the default DrainTimeout. An optional move
// has at least the default, because nobody waits for it.
func (l *Loop) findFlushTime(isOptional bool, now Instant) time.Duration {
	left := l.cfg.DrainTimeout
	if l.leaving {
		left = l.leaveDeadline.Sub(now) - time.Second
	} else if isOptional {
		left = max(left, DefaultDrainTimeout)
	}
	return left - l.term.timing.stop
}

// grantStop sets the terms on which the hold's run stops for the given cause.
func (l *Loop) grantStop(h *hold, why error, now Instant) {
	stop := h.run.hooks.FindStop()
	stop.FlushUntil = time.Now().Add(l.findFlushTime(stop.IsOptional, now))
	stop.KeepsBuffer = errors.Is(why, ErrChanged) && l.keepsBuffer(h)
	h.run.hooks.SetStop(stop)
}

// hurryStop turns the stop for an optional move into an ordinary one, once an operator is waiting for the run.
func (l *Loop) hurryStop(h *hold, now Instant) {
	if h.run == nil {
		return
	}
	if stop := h.run.hooks.FindStop(); stop.IsOptional && l.mustStop(h) {
		h.run.hooks.SetStop(stall.Stop{FlushUntil: times.Earlier(stop.FlushUntil, time.Now().Add(l.findFlushTime(false, now)))})
	}
}

// isFlushing reports whether the hold's run is a feed that takes longer than a usual stop to deliver its buffer.
func (l *Loop) isFlushing(h *hold, now Instant) bool {
	r := h.run
	return r != nil && r.stopCause != nil && r.hooks.HasJudge() && now.Sub(r.stopAt) > l.term.timing.stop
}

// announceFlush emits Flushing, once for a run.
func (l *Loop) announceFlush(h *hold, now Instant) {
	if l.isFlushing(h, now) && !h.run.flushes {
		h.run.flushes = true
		l.emit(Event{Type: Flushing, Key: h.key, Epoch: h.run.epoch, Reason: stopReason(h.run.stopCause, nil)})
	}
}

// keepsBuffer reports whether h is passing a buffer from one run to the next, or is about to, and may stay on this node.
func (l *Loop) keepsBuffer(h *hold) bool {
	passes := h.leftover != nil || h.run != nil && h.specChanged && h.run.hooks.HasJudge() && readSame(h.run.spec, h.spec)
	return passes && !l.mustLeave(h)
}

// collectLeftover takes the buffer and the losses that the returned run r has left, or has been stopped too early to take.
func (h *hold) collectLeftover(r *run) {
	h.lostAtStop = r.hooks.TakeLost()
	if left := r.hooks.TakeLeftover(); left != nil {
		h.leftover = &leftover{left, r.spec}
	}
}

// passLeftover gives r the losses of the last run, and its buffer unless another edit has changed what the resource reads.
func (h *hold) passLeftover(r *run) {
	if h.leftover != nil && readSame(h.leftover.spec, r.spec) {
		r.hooks.PutLeftover(h.leftover.Leftover)
		h.leftover = nil
	}
	h.discardLeftover()
	r.hooks.AddLost(h.lostAtStop)
}

// discardLeftover gives up the buffer of the last run, if the hold has one.
func (h *hold) discardLeftover() {
	if h.leftover != nil {
		h.leftover.Discard()
		h.lostAtStop += h.leftover.Count
		h.leftover = nil
	}
}
