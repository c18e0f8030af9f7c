package webhook

import (
	"context"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/internal/eventlog"
)

// When thousands of webhooks share a topic, nearly all of them skip each event. The goroutine of the read does that
// without waking the loop, and the cursor is lazy: it is written with the next delivery, operator request or stop, and
// otherwise
//
//   - before it is so far behind that trim or backpressure would notice (eventlog.Slack), or by maxLazySkips, and
//   - when it is the oldest of its topic on this node and the topic has its turn. So a few cursors are all written within
//     seconds, and a publisher that a node with other limits has refused can soon continue.
//
// ledger_exclusion.go handles the events that a stored cursor has not passed for this reason.
const (
	// maxLazySkips limits the skipped events that the next holder reads again after a crash.
	maxLazySkips = 2000
	// reviewInterval is how often a node looks for lazy cursors that are due.
	reviewInterval = time.Second
	// crowdSize is the number of lazy cursors from which a topic takes a share of the slack. A topic with n of them has
	// its turn in every nth review, and at least in every crowdSize-th.
	crowdSize = 10
	// reviewsPerSlack is for how many reviews a slack is used, because finding it reads from etcd.
	reviewsPerSlack = 5
)

// lag describes the events that one run has skipped, and of which its lane doesn't know yet.
type lag struct {
	through       events.Position // of the last one
	topic         string          // of the last one
	since         time.Time
	events, bytes int64
	tolerance     float64 // the part of each limit that applies; random, so that the writes don't come in one burst
}

// exceeds reports whether the lag has used up the slack that it shares with the given number of topics.
func (g *lag) exceeds(s eventlog.Slack, topics int64, now time.Time) bool {
	reaches := func(value, limit int64) bool { return float64(value) >= g.tolerance*float64(limit) }
	return reaches(g.events, min(maxLazySkips, s.Backlog, s.Events/topics)) || reaches(g.bytes, s.Bytes/topics) ||
		reaches(int64(now.Sub(g.since)), int64(s.Age))
}

// dueSignal receives when the lazy cursor of a run must be written. It also identifies the run.
type dueSignal chan struct{}

func (d dueSignal) notify() {
	select {
	case d <- struct{}{}:
	default:
	}
}

// lazyCursors decides when the lazy cursors of a node are written. It is safe for concurrent use.
type lazyCursors struct {
	findSlack func() eventlog.Slack

	mu        sync.Mutex
	lags      map[dueSignal]*lag
	isPlanned bool // a review is planned or in progress

	// Only review uses these.
	slack   eventlog.Slack
	reviews int
}

func newLazyCursors(findSlack func() eventlog.Slack) *lazyCursors {
	return &lazyCursors{findSlack: findSlack, lags: map[dueSignal]*lag{}}
}

// addSkip adds e to the lag of a run.
func (c *lazyCursors) addSkip(run dueSignal, e *events.Event) {
	c.mu.Lock()
	defer c.mu.Unlock()
	g := c.lags[run]
	if g == nil {
		g = &lag{since: time.Now(), tolerance: (1 + rand.Float64()) / 2}
		c.lags[run] = g
	}
	g.through, g.topic, g.events, g.bytes = e.At, e.Topic, g.events+1, g.bytes+measureEvent(e)
	if !c.isPlanned {
		c.isPlanned = true
		time.AfterFunc(reviewInterval, c.review)
	}
}

// takeLag removes and returns the lag of a run, or nil.
func (c *lazyCursors) takeLag(run dueSignal) *lag {
	c.mu.Lock()
	defer c.mu.Unlock()
	g := c.lags[run]
	delete(c.lags, run)
	return g
}

// review notifies the runs whose cursors are due, and plans the next review, unless no run has a lag.
func (c *lazyCursors) review() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.lags) == 0 {
		c.isPlanned, c.reviews = false, 0
		return
	}
	if c.reviews%reviewsPerSlack == 0 {
		c.mu.Unlock()
		c.slack = c.findSlack()
		c.mu.Lock()
	}
	c.reviews++
	c.notifyDue(time.Now())
	time.AfterFunc(reviewInterval, c.review)
}

// notifyDue applies the two rules above. The caller holds c.mu.
func (c *lazyCursors) notifyDue(now time.Time) {
	counts, oldest := map[string]int{}, map[string]dueSignal{}
	for run, g := range c.lags {
		if counts[g.topic]++; counts[g.topic] == 1 || g.since.Before(c.lags[oldest[g.topic]].since) {
			oldest[g.topic] = run
		}
	}
	var crowded int64
	for topic, n := range counts {
		if n >= crowdSize {
			crowded++
		}
		if c.reviews%min(n, crowdSize) == 0 {
			oldest[topic].notify()
		}
	}
	for run, g := range c.lags {
		if g.exceeds(c.slack, max(crowded, 1), now) {
			run.notify()
		}
	}
}

// readTopics returns up to count events. If the cursor is lazy, it first skips those that the spec excludes. It runs on
// the read's goroutine.
func (r *reader) readTopics(ctx context.Context, count int) ([]events.Event, error) {
	for ctx.Err() == nil {
		batch, err := r.source.Next(ctx, count)
		for r.cursorDue != nil && len(batch) > 0 {
			if r.pacer.Pace(ctx); !r.spec.excludesEvent(&batch[0]) {
				break
			}
			r.lazy.addSkip(r.cursorDue, &batch[0])
			batch = batch[1:]
		}
		if len(batch) > 0 || err != nil {
			return batch, r.explainGap(ctx, err)
		}
		count = max(count, r.spec.Concurrency)
	}
	return nil, context.Cause(ctx)
}

// adoptSkips moves the lane past the events that readTopics has skipped.
func (r *reader) adoptSkips() {
	if r.cursorDue == nil {
		return
	}
	if g := r.lazy.takeLag(r.cursorDue); g != nil && !r.lane.needsSeek {
		r.lane.advancePast(events.Event{At: g.through}, time.Now())
	}
}

// flushSkips has the next transaction store the skipped events.
func (r *reader) flushSkips() {
	r.adoptSkips()
	r.lane.cursorDirty = r.lane.cursorDirty || r.lane.numSkipped > 0
}

// finishSkips makes the cursor of a stopping run exact. The cursor stays lazy if an earlier run may have skipped events
// that this one has not reached.
func (r *reader) finishSkips() {
	if r.busy {
		return // prepareStop waits for the read
	}
	r.flushSkips()
	l := r.lane
	if l.isLazy && (l.position.Rev >= l.skippedUntil || len(l.queue) == 0 && r.isDrained()) {
		l.isLazy, l.cursorDirty = false, true
	}
}
