package limit

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/drm-cluster/drm/internal/base/times"
)

// Attempt describes the work for which a Turn is requested.
type Attempt struct {
	// Timeout is the time after which the attempt counts as failed and loses its place, even if it goes on.
	Timeout time.Duration
	// Deferred lets all other attempts go first. It is for background work, and for the retry of an attempt that got no
	// response, because some URLs of a server may hang while the others work.
	Deferred bool
	// MayBeHeld means that a healthy server may hold its response back, as for a long poll. See NoteSent.
	MayBeHeld bool
}

// Turn is the place of one attempt in a Window. The caller calls Begin and then End, or Cancel at any time. The methods
// do nothing on a nil Turn or one that has ended, and are safe for concurrent use.
type Turn struct {
	Attempt
	window  *Window
	onEnd   func() // may be nil
	refusal error  // set instead of a grant
	outer   *Turn  // the turn that this one has interrupted under the same Timeout, as a login interrupts a request
	ended   atomic.Bool

	// Guarded by Window.mu.
	released        bool
	began           time.Time
	timer           *time.Timer // calls expire; nil before Begin
	sentAt          time.Time   // see NoteSent; zero before
	pauses          int         // see Pause
	pausedAt        time.Time
	endsAt          time.Time // Timeout after began, plus the time of all pauses
	successesBefore int       // Window.successes at Begin
	older, newer    *Turn
	progressAt      time.Time // the last success of the ended turns between older and this one
}

// Begin records that the attempt begins now. The Timeout of ctx, if there is one, then follows the server's progress.
func (t *Turn) Begin(ctx context.Context) {
	if t == nil {
		return
	}
	if timeout := findTimeout(ctx); timeout != nil {
		t.outer = timeout.findTurn()
		timeout.mu.Lock()
		timeout.turn = t
		timeout.mu.Unlock()
	}
	w := t.window
	w.mu.Lock()
	defer w.mu.Unlock()
	t.older = w.newest
	if t.older != nil {
		t.older.newer = t
	}
	w.newest, t.began, t.successesBefore = t, time.Now(), w.successes
	t.endsAt, t.timer = t.began.Add(t.Timeout), time.AfterFunc(t.Timeout, t.expire)
}

// addPauses begins or ends a pause of t and the turns that it has interrupted. t may be nil.
func (t *Turn) addPauses(n int) {
	for ; t != nil; t = t.outer {
		t.window.mu.Lock()
		if t.pauses == 0 {
			t.pausedAt = time.Now()
		}
		if t.pauses += n; t.pauses == 0 && t.timer != nil && !t.released {
			t.endsAt = t.endsAt.Add(time.Since(t.pausedAt))
			t.timer.Reset(time.Until(t.findExpiry(time.Time{})))
		}
		t.window.mu.Unlock()
	}
}

type turnKey struct{}

// Bind returns a child of ctx for the steps of an attempt that has begun. Each Timeout that is made from it follows the
// server's progress.
func (t *Turn) Bind(ctx context.Context) context.Context { return context.WithValue(ctx, turnKey{}, t) }

// End ends the turn. served means that the server has done the attempt's work, whatever it has answered. It is false if
// there was no response, or one that means "try later".
func (t *Turn) End(served bool) {
	t.finish(func(w *Window) {
		switch {
		case served:
			t.progressAt = time.Now()
			if !t.released || t.sentAt.IsZero() { // a response that was held back says nothing about the server's speed
				w.recordSuccess(t)
			}
		case !t.released:
			w.recordFailure(t)
		}
	})
}

// Cancel ends a turn whose attempt was not made.
func (t *Turn) Cancel() { t.finish(func(*Window) {}) }

// finish calls record under the window's lock, and removes t from the window.
func (t *Turn) finish(record func(*Window)) {
	if t == nil || t.ended.Swap(true) {
		return
	}
	w := t.window
	w.mu.Lock()
	if t.timer != nil {
		t.timer.Stop()
		record(w)
		t.unlink()
	}
	w.release(t)
	if t.onEnd == nil && w.inFlight == 0 { // otherwise Servers.release does this
		w.fastest = 0
	}
	w.mu.Unlock()
	if t.onEnd != nil {
		t.onEnd()
	}
}

// unlink removes t from the window's list, and passes its progressAt on. The caller holds Window.mu.
func (t *Turn) unlink() {
	if t.older != nil {
		t.older.newer = t.newer
	}
	if t.newer == nil {
		t.window.newest = t.older
	} else {
		t.newer.older, t.newer.progressAt = t.older, times.Later(t.newer.progressAt, t.progressAt)
	}
	t.older, t.newer = nil, nil
}

// findProgress returns when the server last completed an attempt that began before t, or the zero time. The caller
// holds Window.mu.
func (t *Turn) findProgress() (at time.Time) {
	for ; t != nil; t = t.older {
		at = times.Later(at, t.progressAt)
	}
	return at
}

// extend returns the time before which a timeout of the given length must not end the attempt: half of it after the
// server's last progress. The attempt is then still in the server's queue, and a retry would only join the end of that.
func (t *Turn) extend(length time.Duration) time.Time {
	if t == nil {
		return time.Time{}
	}
	t.window.mu.Lock()
	defer t.window.mu.Unlock()
	return t.findProgress().Add(length / 2)
}

// NoteSent records that the request of the Turn under ctx has been sent. If the server may hold the response back, the
// attempt gives up its place once the server has made no progress for twice the target latency, which is 4 s at first.
// The window then grows by one, so that it doubles in that time if the server holds all responses back.
func NoteSent(ctx context.Context) {
	t := findTimeout(ctx).findTurn()
	if t == nil || !t.MayBeHeld {
		return
	}
	t.window.mu.Lock()
	defer t.window.mu.Unlock()
	if t.sentAt.IsZero() && !t.ended.Load() {
		t.sentAt = time.Now()
		t.timer.Reset(time.Until(t.findExpiry(time.Time{})))
	}
}

// findExpiry returns when t loses its place, given the server's last progress. The caller holds Window.mu.
func (t *Turn) findExpiry(progress time.Time) time.Time {
	if t.sentAt.IsZero() {
		return times.Later(t.endsAt, progress.Add(t.Timeout/2))
	}
	return times.Later(t.sentAt, progress).Add(2 * t.window.findTarget(t))
}

// expire is the timer's callback. It takes the place from an attempt whose time is up.
func (t *Turn) expire() {
	w := t.window
	w.mu.Lock()
	defer w.mu.Unlock()
	switch left := time.Until(t.findExpiry(t.findProgress())); {
	case t.released || t.pauses > 0 && t.sentAt.IsZero():
	case left > 0:
		t.timer.Reset(left)
	case t.sentAt.IsZero():
		w.recordFailure(t)
	default:
		if w.regular.Len()+w.deferred.Len() > 0 {
			w.size = min(w.size+1, w.maximum)
		}
		w.release(t)
	}
}
