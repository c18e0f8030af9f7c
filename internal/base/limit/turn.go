package limit

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/drm-cluster/drm/internal/base/times"
)

// Attempt describes the work for which a Turn is requested.
type Attempt struct {
	// Timeout is the time limit of the attempt, which the caller enforces.
	Timeout time.Duration
	// History is that of the resource at the server, and is updated when the turn ends. It may be nil.
	History *AttemptHistory
	// Deferred lets all other attempts go first. It is for background work.
	Deferred bool
	// Continuous means that the resource has a request open nearly all the time, as a long poll does. Such attempts have
	// a window of their own, which is fully open at first.
	Continuous bool
}

// AttemptHistory counts how often in a row one resource's attempts at a server have gone unanswered. A quick failure,
// such as a refused connection, leaves the count as it is. The zero value is ready to use, and safe for concurrent use.
type AttemptHistory struct{ unanswered atomic.Int32 }

// CountUnanswered returns that count, in which concurrent attempts are one. h may be nil.
func (h *AttemptHistory) CountUnanswered() int {
	if h == nil {
		return 0
	}
	return int(h.unanswered.Load())
}

func (h *AttemptHistory) setUnanswered(n int) {
	if h != nil {
		h.unanswered.Store(int32(n))
	}
}

// Turn is the place of one attempt in a Window. The caller calls Begin and then End, or Cancel at any time. The methods
// do nothing on a nil Turn or one that has ended, and are safe for concurrent use.
type Turn struct {
	Attempt
	window *Window
	onEnd  func(unanswered bool) // may be nil
	outer  *Turn                 // the turn that this one has interrupted under the same Timeout, as a login interrupts a request
	ended  atomic.Bool

	// Guarded by Window.mu.
	began            time.Time // zero before Begin
	isPlaceless      bool
	answersBefore    int // Window.answers at Begin
	unansweredBefore int // the History at Begin
	older, newer     *Turn
	progressAt       time.Time // the last answer that is progress for this turn and all newer ones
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
	t.older, t.began, t.answersBefore, t.unansweredBefore = w.newest, time.Now(), w.answers, t.History.CountUnanswered()
	if t.older != nil {
		t.older.newer = t
	} else if !w.reviewDue { // the window was idle
		w.silentSince, w.fastest = t.began, 0
	}
	w.newest = t
	w.inFlight++
}

// Discount takes a time for which the attempt has waited for something else out of the server's latency.
func (t *Turn) Discount(waited time.Duration) {
	if t != nil {
		t.window.mu.Lock()
		defer t.window.mu.Unlock()
		t.began = t.began.Add(waited)
	}
}

// Bind returns a child of ctx for the steps of an attempt that has begun. The child is a Timeout without a time limit,
// through which each Timeout that is made from it follows the server's progress.
func (t *Turn) Bind(ctx context.Context) context.Context {
	return &Timeout{Context: ctx, parent: ctx, outer: findTimeout(ctx), turn: t}
}

// End ends the turn. served means that the server has done the attempt's work, whatever it has answered. It is false if
// there was no response, or one that means "try later".
func (t *Turn) End(served bool) {
	t.finish(func() (unanswered bool) {
		if served {
			t.recordProgress()
			t.window.recordAnswer(t)
			t.History.setUnanswered(0)
		} else if unanswered = t.window.recordFailure(t); unanswered {
			t.History.setUnanswered(t.unansweredBefore + 1)
		}
		return unanswered
	})
}

// Cancel ends a turn that says nothing about its server, because the attempt was not made.
func (t *Turn) Cancel() { t.finish(func() bool { return false }) }

// finish calls record under the window's lock if t has begun, and removes t from the window.
func (t *Turn) finish(record func() (unanswered bool)) {
	if t == nil || t.ended.Swap(true) {
		return
	}
	w, unanswered := t.window, false
	w.mu.Lock()
	if !t.began.IsZero() {
		unanswered = record()
		t.unlink()
		if w.inFlight--; t.isPlaceless {
			w.placeless--
		}
		if w.inFlight == 0 && !w.reviewDue && w.size < w.initial { // the resources that have shrunk it are among the retries now
			w.size, w.ceiling = w.initial, w.maximum
		}
	}
	w.mu.Unlock()
	if t.onEnd != nil {
		t.onEnd(unanswered)
	}
}

// losePlace lets another attempt have the place of t, which is in flight. The caller holds Window.mu.
func (t *Turn) losePlace() {
	if !t.isPlaceless {
		t.isPlaceless = true
		t.window.placeless++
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

// recordProgress records the answer to t for the turns that may be behind it in the server's queue. Those include the
// ones that began just before t, within a sixteenth of its latency, because a burst arrives in any order. The caller
// holds Window.mu.
func (t *Turn) recordProgress() {
	now, first := time.Now(), t
	earliest := t.began.Add(-now.Sub(t.began) / 16)
	for first.older != nil && first.older.began.After(earliest) {
		first = first.older
	}
	first.progressAt = now
}

// findProgress returns when the server last completed an attempt that began before t or together with it, or the zero
// time. The caller holds Window.mu.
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
