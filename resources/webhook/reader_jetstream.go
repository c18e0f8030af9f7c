package webhook

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/internal/base/limit"
	"github.com/drm-cluster/drm/internal/eventlog"
	"github.com/drm-cluster/drm/resources/internal/natslog"
)

// lastSurveyTimeout is how long a run that stops waits for its last look at the stream.
const lastSurveyTimeout = 250 * time.Millisecond

// streamReading is the part of a reader that only a JetStream source needs.
type streamReading struct {
	stream     *natslog.Stream // nil for topics
	surveyAt   time.Time       // when to survey the stream if the lane wants no events
	fullErr    error           // set while dead letters keep the consumer at max_ack_pending
	isStopping bool            // the last survey has started
}

// pollStream reads up to count events, or only surveys the stream if count is 0. It runs on the read's goroutine.
func (r *reader) pollStream(ctx context.Context, count int, consumed events.Position) readResult {
	batch, reached, err := r.stream.Poll(ctx, count, consumed)
	if err != nil && !errors.Is(err, eventlog.ErrGap) {
		return readResult{err: err}
	}
	return readResult{events: batch, err: err, checkpoint: &reached}
}

// wakeAt returns when readAhead has to be called again, or zero for never.
func (r *reader) wakeAt() time.Time {
	if r.busy || !r.retryAt.IsZero() {
		return earlier(r.retryAt, r.use.checkAt)
	}
	return earlier(r.surveyAt, r.use.checkAt)
}

// adoptCheckpoint passes the checkpoint of a read to the lane. That of a loss is stored together with the loss, so that
// the next run doesn't report it again.
func (r *reader) adoptCheckpoint(res readResult) {
	l, c := r.lane, res.checkpoint
	if c == nil || l.needsSeek {
		return
	}
	l.checkpoints.current, r.surveyAt = *c, c.SurveyAt
	l.cursorDirty = l.cursorDirty || res.err != nil || len(res.events) == 0 && c.ShouldReplace(l.checkpoints.stored, r.isStopping)
	for _, ref := range c.Deselected {
		l.settleDeselected(ref, time.Now())
	}
	r.fullErr = nil
	if c.FullAt > 0 && !c.KeepsAcked && l.deadLetters.count() > 0 && len(res.events)+len(l.queue)+len(l.active) == 0 {
		r.fullErr = fmt.Errorf("new messages stay in the stream, because max_ack_pending (%d) is reached and dead letters are not "+
			"acknowledged; see drm deliveries %s, then run drm replay or drm drop, or raise max_ack_pending", c.FullAt, r.claim.Key)
	}
	r.env.Meter.Rates.SetStreamBacklog(r.claim.Key, c.Backlog)
	r.startRemovals()
}

// prepareStop surveys the stream a last time, so that the next holder knows which messages were not for this webhook.
// It reports whether the reader has finished.
func (r *reader) prepareStop() (done bool) {
	if r.stream == nil {
		return r.cursorDue == nil || !r.busy
	}
	if !r.busy && !r.isStopping && r.lastErr == nil && !r.lane.needsSeek {
		r.busy, r.isStopping = true, true
		consumed := r.lane.position
		r.group.Go(func() {
			ctx, cancel := limit.WithTimeout(r.claim.Held, lastSurveyTimeout, nil).FixDeadline()
			defer cancel()
			r.results <- r.pollStream(ctx, 0, consumed)
		})
	}
	return !r.busy
}
