package stall

import (
	"sync"
	"time"
)

// sign is what a report says about a handler.
type sign int

const (
	silent  sign = iota // nothing shows whether the handler works
	opening             // it is trying to connect
	working
	failing
)

// SilenceProof is how long a run must go without an error, if nothing else shows that its earlier failure has ended.
const SilenceProof = time.Minute

// proofTimes has how long a run must show a sign before its earlier failures are forgotten. A handler that reports
// success and fails at once must still back off. An attempt to connect can take minutes, as when packets are dropped.
var proofTimes = [...]time.Duration{working: 5 * time.Second, silent: SilenceProof, opening: 5 * time.Minute}

// findSign returns what a report says. An unknown state says nothing: "logging in" and "streaming" look alike.
func findSign(state string, err error) sign {
	switch {
	case err != nil:
		return failing
	case state == "connecting" || state == "reconnecting" || state == "dialing":
		return opening
	case state == "connected" || state == "running" || state == "ready":
		return working
	}
	return silent
}

// Health follows the reports of one run of a user's handler. Built-in kinds have none, because they count their own
// attempts. The methods may be called concurrently.
type Health struct {
	mu    sync.Mutex
	sign  sign
	since time.Time // of the last report
	// lasted has the time with each sign before that. The time of working counts from the first error in err's series,
	// and that of the other signs from the last.
	lasted    [failing + 1]time.Duration
	hasWorked bool

	err                         error // the last error, until the run is healthy again
	firstErrorAt, latestErrorAt time.Time
}

// Assessment is a Health at one moment.
type Assessment struct {
	HasWorked bool // the run was healthy at some time, so earlier failures no longer count
	IsOpening bool // the run is trying to connect, which doesn't end an error
	// Err is the last error, and FailingFor the time from the first to the last. Both are zero once the run is healthy
	// again. A single error lasts no time, because the handler may not have tried again.
	Err        error
	FailingFor time.Duration
}

// TrackHealth returns a new Health, by which the node judges the run from now on. hooks may be nil.
func (hooks *Hooks) TrackHealth() *Health {
	h := &Health{since: time.Now()}
	if hooks != nil {
		hooks.health.Store(h)
	}
	return h
}

// AssessHealth returns the state of the run's Health. isTracked is false if the run has none.
func (hooks *Hooks) AssessHealth() (a Assessment, isTracked bool) {
	h := hooks.health.Load()
	if h == nil {
		return a, false
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.checkProof(time.Now())
	a = Assessment{HasWorked: h.hasWorked, IsOpening: h.sign == opening, Err: h.err}
	if h.err != nil {
		a.FailingFor = h.latestErrorAt.Sub(h.firstErrorAt)
	}
	return a, true
}

// RecordReport records the handler's state and its current error, if any.
func (h *Health) RecordReport(state string, err error) {
	next := findSign(state, err)
	h.mu.Lock()
	defer h.mu.Unlock()
	now := time.Now()
	h.checkProof(now)
	h.lasted[h.sign] += now.Sub(h.since)
	h.since = now
	if next != silent || h.sign != working { // a handler that waits after a job without an error still works
		h.sign = next
	}
	if err == nil {
		return
	}
	if h.err == nil {
		h.firstErrorAt, h.lasted[working] = now, 0
	}
	h.err, h.latestErrorAt = err, now
	h.lasted[silent], h.lasted[opening] = 0, 0
}

// checkProof forgets the run's errors if its sign has lasted long enough. Periods add up, so that a handler counts as
// working if it changes its state often, or reports a few failed messages among many.
func (h *Health) checkProof(now time.Time) {
	if h.sign != failing && h.lasted[h.sign]+now.Sub(h.since) >= proofTimes[h.sign] {
		h.hasWorked, h.err = true, nil
	}
}
