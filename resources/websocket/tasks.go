package websocket

import (
	"errors"
	"time"

	"github.com/drm-cluster/drm/internal/base/limit"
)

// A session has tasks beside reading: snapshots to queue, messages that wait for send_rate, subscriptions to send again,
// and the gap that ends once they have had time to work. They run after each message, and from a timer while the reader
// waits.

// step calls f and then runs the tasks that are due, while nothing else handles a message or runs a task.
func (s *session) step(f func() error) error {
	s.stepMu.Lock()
	defer s.stepMu.Unlock()
	if err := f(); err != nil || s.finished {
		return err
	}
	return s.runTasks()
}

// runDueTasks runs the tasks that are due, without a message.
func (s *session) runDueTasks() error { return s.step(func() error { return nil }) }

// runTasks runs the tasks that are due, and sets the timer for the next. The caller holds s.stepMu.
func (s *session) runTasks() error {
	if err := errors.Join(s.queueSnapshots(), s.resubscribeIfDue(), s.flushSends()); err != nil {
		return err
	}
	at := findSoonest(findSoonest(s.endGapIfDue(), s.resub.nextAt()), s.snapshots.nextAt())
	if len(s.sendQueue) > 0 {
		at = findSoonest(at, s.limiter.reservedAt)
	}
	switch {
	case at.IsZero():
	case s.taskTimer == nil:
		s.taskTimer = limit.AfterFunc(s.ctx, time.Until(at), func() {
			if err := s.runDueTasks(); err != nil {
				s.abort(s.classifyError(err))
			}
		})
	default:
		s.taskTimer.Reset(time.Until(at))
	}
	return nil
}

// findSoonest returns the earlier of two times, of which the zero time means never.
func findSoonest(a, b time.Time) time.Time {
	if a.IsZero() || !b.IsZero() && b.Before(a) {
		return b
	}
	return a
}

// stopTasks waits for a running task, and prevents further ones.
func (s *session) stopTasks() {
	s.stepMu.Lock()
	defer s.stepMu.Unlock()
	s.finished = true
	if s.taskTimer != nil {
		s.taskTimer.Stop()
	}
}
