package websocket

import (
	"errors"
	"time"
)

// A session has tasks beside reading: messages that wait for send_rate, subscriptions to send again, and the gap that
// ends once the subscriptions are sent. They run after each message, and from a timer while the reader waits.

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
	if err := errors.Join(s.resubscribeIfDue(), s.flushSends()); err != nil {
		return err
	}
	s.reportGapIfEnded()
	at := s.resub.nextAt()
	if len(s.sendQueue) > 0 && (at.IsZero() || s.limiter.reservedAt.Before(at)) {
		at = s.limiter.reservedAt
	}
	switch {
	case at.IsZero():
	case s.taskTimer == nil:
		s.taskTimer = time.AfterFunc(time.Until(at), func() {
			if err := s.runDueTasks(); err != nil {
				s.abort(s.classifyError(err))
			}
		})
	default:
		s.taskTimer.Reset(time.Until(at))
	}
	return nil
}

// reportGapIfEnded queues the open gap for the sink once all subscriptions are sent, unless the server may still show
// that it has resumed.
func (s *session) reportGapIfEnded() {
	if s.gap != nil && s.established && !s.evidence.awaited && len(s.sendQueue) == 0 && s.writeFailure.Load() == nil {
		s.feed.ReportGap(*s.gap)
		s.gap = nil
	}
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
