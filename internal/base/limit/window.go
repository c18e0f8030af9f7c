package limit

import (
	"cmp"
	"context"
	"math"
	"sync"
	"time"

	"github.com/drm-cluster/drm/internal/base/times"
)

const (
	// minSize is the number of attempts that may always be in flight. A server that can't complete that many of each node
	// in a timeout never works off the attempts that were given up.
	minSize = 4
	// maxQueueing is how much slower than the fastest a prompt answer may be, unless a quarter of its timeout is less.
	maxQueueing = 2 * time.Second
	// maxGrowth limits a window to this multiple of the attempts that the server has completed in one round trip.
	maxGrowth = 8
	// maxTimeout is the longest timeout on which a window relies, because gateways have their own.
	maxTimeout = time.Minute

	// While attempts wait, a window is reviewed once in each reviewInterval, and grows by reviewGrowth.
	reviewInterval, reviewGrowth = time.Second / 4, 1.0 / 32
	// probeInterval separates the attempts that a silent server gets beyond its window. A timeout doubles it.
	probeInterval = time.Second
)

// Window decides how many attempts one node may have in flight at one server. Its owner queues the attempts, and admits
// them by Size. It is safe for concurrent use.
//
// A slow answer is no proof of a queue, and a missing one may concern a single account. So the rules are:
//
//  1. A prompt answer opens the window by Little's law. If an attempt takes 1 s, the server completes 30 in that time,
//     and the fastest has taken 0.1 s, then 30/s × (0.1 s + maxQueueing) = 63 may be in flight.
//  2. While attempts wait, the window grows by an eighth each second. After a slow answer it grows only up to what the
//     server completes in three quarters of a timeout, and after a timeout not until the next answer.
//  3. A timeout, or an answer after it, shrinks the window to what the server has completed in that time. That costs a
//     server that works in parallel nothing. An outage takes the unused places away.
//  4. An attempt that takes unusually long loses its place once the server has answered a later one. To find that out,
//     a silent server gets one more attempt in each probeInterval, which is called a probe.
type Window struct {
	initial, maximum float64
	onReview         func(probe bool)

	mu        sync.Mutex
	size      float64
	ceiling   float64 // of rule 2; 0 after a timeout
	inFlight  int     // turns that have begun and not ended
	placeless int     // those among them that have lost their place
	newest    *Turn   // the end of their list
	reviewDue bool
	probedAt  time.Time

	answers     int
	fastest     time.Duration // latency, since the window was last idle; 0 if unknown
	usual       time.Duration // the moving average of the latency
	silentSince time.Time     // the last answer, or the end of idleness
	leadBegan   time.Time     // when the newest attempt began that was answered
}

// NewWindow returns a Window with the given initial size, which never grows beyond maximum. onReview is called after
// each review. It should admit the newest waiters that fit now, and if probe is set, at least one. The oldest waiters
// have arrived together with the attempts that hang, and are the most likely to hang too.
func NewWindow(initial, maximum int, onReview func(probe bool)) *Window {
	size, most := float64(initial), float64(maximum)
	return &Window{initial: size, maximum: most, size: size, ceiling: most, silentSince: time.Now(), onReview: onReview}
}

// NewRetryWindow is NewWindow for the resources whose last attempt at the server went unanswered; see AttemptHistory.
// In a window of their own they delay only each other. It begins as after a timeout.
func NewRetryWindow(maximum int, onReview func(probe bool)) *Window {
	return &Window{initial: minSize, maximum: float64(maximum), size: minSize, silentSince: time.Now(), onReview: onReview}
}

// Size returns how many attempts may be in flight, including those that have lost their place.
func (w *Window) Size() int {
	w.mu.Lock()
	defer w.mu.Unlock()
	return int(w.size) + w.placeless
}

// Track begins the Turn of an attempt that the owner has admitted. Its timeout is the Timeout of ctx. Without one,
// Track returns nil.
func (w *Window) Track(ctx context.Context, h *AttemptHistory) *Turn {
	timeout := findTimeout(ctx)
	if timeout == nil {
		return nil
	}
	t := &Turn{window: w, Timeout: timeout.length, History: h}
	t.Begin(ctx)
	return t
}

// ScheduleReview makes sure that a review follows. The owner calls it whenever it leaves attempts waiting.
func (w *Window) ScheduleReview() {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.reviewDue {
		w.reviewDue = true
		time.AfterFunc(reviewInterval, func() { w.onReview(w.review()) })
	}
}

// review applies rules 2 and 4, and reports whether a probe is due.
func (w *Window) review() (probe bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.reviewDue = false
	now, patience := time.Now(), w.findPatience()
	if now.Sub(w.silentSince) > patience {
		if w.ceiling > 0 { // the slow answer is outdated
			w.ceiling = w.maximum
		}
		if since := now.Sub(w.probedAt); since >= 2*probeInterval || since >= probeInterval && w.ceiling > 0 {
			probe, w.probedAt = true, now
		}
	}
	w.growTo(min(w.size*(1+reviewGrowth), w.ceiling))
	for t := w.newest; t != nil; t = t.older {
		if t.began.Before(w.leadBegan) && now.Sub(t.began) > patience {
			t.losePlace()
		}
	}
	return probe
}

// growTo and shrinkTo change the size in one direction only, and keep it within its bounds. The caller holds w.mu.
func (w *Window) growTo(size float64)   { w.size = max(w.size, min(size, w.maximum)) }
func (w *Window) shrinkTo(size float64) { w.size = min(w.size, max(size, minSize)) }

// findPatience returns the time after which an attempt, or a silence, is unusually long. The caller holds w.mu.
func (w *Window) findPatience() time.Duration { return 2*w.usual + 2*reviewInterval }

// findTarget returns the latency up to which an attempt counts as prompt. The caller holds w.mu.
func (w *Window) findTarget(t *Turn) time.Duration {
	return min(w.fastest+min(maxQueueing, t.Timeout/4), t.Timeout*9/10)
}

// recordAnswer adapts the size to an attempt that the server has completed now. The caller holds w.mu.
func (w *Window) recordAnswer(t *Turn) {
	took := max(time.Since(t.began), time.Microsecond)
	w.answers++
	w.fastest, w.usual = min(cmp.Or(w.fastest, took), took), (7*cmp.Or(w.usual, took)+took)/8
	w.silentSince, w.leadBegan = time.Now(), times.Later(w.leadBegan, t.began)
	completed := float64(w.answers - t.answersBefore)
	fit := func(latency time.Duration) float64 { return math.Ceil(completed * float64(latency) / float64(took)) }
	switch target := w.findTarget(t); {
	case took <= target:
		w.ceiling = w.maximum
		w.growTo(min(fit(target), maxGrowth*completed))
	case took <= t.Timeout:
		w.ceiling = fit(min(t.Timeout, maxTimeout) * 3 / 4)
	default:
		w.ceiling = 0
		w.shrinkTo(fit(t.Timeout))
	}
}

// recordFailure adapts the size to an attempt that has failed now, and reports whether that counts as a timeout. A
// gateway's own timeout may be shorter than the attempt's, so any failure does that has taken longer than an answer,
// unless the server holds requests on purpose. The caller holds w.mu.
func (w *Window) recordFailure(t *Turn) (timedOut bool) {
	took := time.Since(t.began)
	if took > t.Timeout*9/10 || !t.Continuous && took > max(w.findTarget(t), w.usual) {
		w.ceiling = 0
		w.shrinkTo(float64(w.answers - t.answersBefore))
		return true
	}
	if time.Since(w.leadBegan) > w.findPatience() { // a server that was down may return slower than it was
		w.shrinkTo(max(w.initial, float64(w.inFlight-w.placeless)))
	}
	return false
}

// measureSilence returns for how long the server has had attempts, and answered none.
func (w *Window) measureSilence() time.Duration {
	w.mu.Lock()
	defer w.mu.Unlock()
	return time.Since(w.silentSince)
}

// retire adapts the size of a window that has become idle, and reports whether it is worth keeping. That is so if its
// server is both prompt and distant, because a failover would otherwise spend several round trips on finding that out
// again. At 300 ms, a size of up to 3,000 is kept, and at 3 ms none.
func (w *Window) retire() (keep bool) {
	const maxRate = 10_000 // more attempts a second than a node can make
	w.mu.Lock()
	defer w.mu.Unlock()
	w.shrinkTo(w.fastest.Seconds() * maxRate)
	return w.size > w.initial && w.ceiling == w.maximum
}
