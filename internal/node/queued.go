package node

import (
	"context"
	"sync"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/times"
	"github.com/drm-cluster/drm/internal/control"
)

const (
	// minQueuedTime is how long a run waits for its turn before the store says so. An ordinary failover then writes
	// nothing.
	minQueuedTime = 3 * time.Second
	// maxQueuedReports is how many waits a node records in a second. It leaves half of the Reporter's writes for
	// deleting the records of runs that have had their turn.
	maxQueuedReports = 2 * cluster.MaxCommit
	// minQueuedReports applies instead while the store is slow. The runs may be waiting for it, and their records would
	// nearly double its load.
	minQueuedReports = 2
)

// queuedRuns tracks the runs of built-in kinds that wait for their turn, and records the long waits, so that every
// interface shows those resources as pending. A run waits until it first reports a condition, and in the state waiting.
// A stop that waits for a feed's sink is recorded within the same limits, as the state stopping.
type queuedRuns struct {
	reporter *control.Reporter
	wake     chan struct{} // signals that runs is no longer empty

	mu   sync.Mutex
	runs map[cluster.Key]queuedRun
}

type queuedRun struct {
	epoch  int64
	since  time.Time // zero once the wait is recorded
	isStop bool      // the run waits for its sink, and not for its turn
}

func newQueuedRuns(reporter *control.Reporter) *queuedRuns {
	return &queuedRuns{reporter: reporter, wake: make(chan struct{}, 1)}
}

// track returns runner with its waits tracked.
func (q *queuedRuns) track(runner cluster.Runner) cluster.Runner {
	tracked := &queuedRunner{runner, q}
	if opener, ok := runner.(cluster.Opener); ok {
		return &queuedOpener{tracked, opener}
	}
	return tracked
}

type queuedRunner struct {
	cluster.Runner
	runs *queuedRuns
}

type queuedOpener struct {
	*queuedRunner
	cluster.Opener
}

// Run implements cluster.Runner.
func (r *queuedRunner) Run(ctx context.Context, c cluster.Claim) error {
	c.Report = r.runs.begin(c.Key, c.Epoch, c.Report)
	return r.Runner.Run(ctx, c)
}

// begin tracks a run that has just started, and returns its Claim.Report.
func (q *queuedRuns) begin(key cluster.Key, epoch int64, report func(cluster.Condition)) func(cluster.Condition) {
	q.setWaiting(key, queuedRun{epoch: epoch}, true)
	return func(c cluster.Condition) {
		report(c)
		q.setWaiting(key, queuedRun{epoch: epoch}, c.State == control.StateWaiting && c.Err == nil && c.NextTry.IsZero())
	}
}

// observe begins the wait of a stop that delivers a buffer, and ends any wait of a run that has stopped.
func (q *queuedRuns) observe(e cluster.Event) {
	if e.Type == cluster.Flushing || e.Type == cluster.Stopped {
		q.setWaiting(e.Key, queuedRun{epoch: e.Epoch, isStop: true}, e.Type == cluster.Flushing)
	}
}

// setWaiting begins or ends a wait. That of a stop replaces one for a turn, and outlasts the run's own reports.
func (q *queuedRuns) setWaiting(key cluster.Key, wait queuedRun, waiting bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	switch run, known := q.runs[key]; {
	case waiting && (!known || wait.isStop):
		if q.runs == nil {
			q.runs = map[cluster.Key]queuedRun{}
			select {
			case q.wake <- struct{}{}:
			default:
			}
		}
		wait.since = time.Now()
		q.runs[key] = wait
	case !waiting && known && run.epoch == wait.epoch && (wait.isStop || !run.isStop):
		delete(q.runs, key)
		q.reporter.Set(key, run.epoch, "")
	}
}

// run records the long waits once a second while there are any, until ctx ends.
func (q *queuedRuns) run(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-q.wake:
		}
		for waiting := true; waiting && times.Sleep(ctx, time.Second) == nil; {
			waiting = q.recordLongWaits()
		}
	}
}

// recordLongWaits passes the stops, and the waits that have lasted minQueuedTime, to the reporter. It reports whether any
// run waits.
func (q *queuedRuns) recordLongWaits() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.runs) == 0 {
		q.runs = nil // a map never shrinks
		return false
	}
	left, before := maxQueuedReports, time.Now().Add(-minQueuedTime)
	if q.reporter.IsStoreSlow() {
		left = minQueuedReports
	}
	for key, run := range q.runs {
		switch {
		case left == 0 || run.since.IsZero() || !run.isStop && run.since.After(before):
			continue
		case run.isStop:
			q.reporter.Set(key, run.epoch, control.StateStopping)
		default:
			q.reporter.SetQueued(key, run.epoch)
		}
		run.since = time.Time{}
		q.runs[key] = run
		left--
	}
	return true
}
