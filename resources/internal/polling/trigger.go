package polling

import (
	"slices"
	"time"

	"github.com/drm-cluster/drm/internal/base/limit"
	"github.com/drm-cluster/drm/internal/base/times"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/state"
	"github.com/drm-cluster/drm/resources/internal/fence"
)

// triggers follows the requests of drm trigger. A request is deleted after a poll that has begun after it, so it
// survives a move, and one that arrives during a poll causes another. The zero value has none.
type triggers struct {
	runState  *state.RunState
	asked     <-chan struct{}
	servedRev int64     // of the last request that has had its poll; the run state may still list it
	isOwed    bool      // a request has arrived during failures
	notBefore time.Time // by min_interval, and by the delay that the server has requested
}

// UseTriggers makes Run poll when drm trigger asks for it. The caller closes runState when the run ends.
func (l *Loop) UseTriggers(runState *state.RunState) {
	l.triggers.runState, l.triggers.asked = runState, runState.WatchAsks()
}

// pending returns the request that waits for a poll, if there is one.
func (t *triggers) pending() (state.Ask, bool) {
	if t.runState == nil {
		return state.Ask{}, false
	}
	asks := t.runState.Pending()
	if i := slices.IndexFunc(asks, func(a state.Ask) bool { return a.Name == control.TriggerName && a.Rev > t.servedRev }); i >= 0 {
		return asks[i], true
	}
	return state.Ask{}, false
}

// awaitPoll waits until the next poll is due or triggered.
func (l *Loop) awaitPoll() error {
	timer := time.NewTimer(time.Until(l.nextPollAt))
	defer timer.Stop()
	for {
		if _, isAsked := l.triggers.pending(); isAsked && !l.isStreaming() {
			timer.Reset(time.Until(times.Earlier(l.nextPollAt, l.triggers.notBefore)))
		}
		select {
		case <-l.ctx.Done():
			return fence.Cause(l.ctx)
		case <-timer.C:
			limit.PaceStep(l.ctx)
			return nil
		case <-l.triggers.asked:
		}
	}
}

// pollAndAnswer is Poll, and then deletes the request that the poll has served. The first poll to succeed after a failure
// may only have read the remaining pages, so a request from that time gets another.
func (l *Loop) pollAndAnswer(poll func(began time.Time) (Outcome, error)) error {
	t := &l.triggers
	ask, isAsked := t.pending()
	t.isOwed = t.isOwed || isAsked && l.schedule.failures > 0 && !l.isStreaming()
	err := l.Poll(poll)
	if t.isOwed && l.schedule.failures == 0 {
		t.isOwed, l.nextPollAt = false, times.Earlier(l.nextPollAt, t.notBefore)
	}
	if err != nil || !isAsked {
		return err
	}
	t.servedRev = ask.Rev
	return t.runState.CompleteAsk(l.claim.Held, ask)
}
