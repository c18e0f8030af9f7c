package node

import (
	"context"
	"fmt"
	"log/slog"
	"time"

	"github.com/drm-cluster/drm/internal/control"
)

const (
	// scrapeTimeout bounds all requests of one scrape together. Prometheus waits ten seconds by default.
	scrapeTimeout = 3 * time.Second
	// scrapeReuse is how long the result of a read serves further scrapes, so that their number doesn't affect etcd.
	scrapeReuse = time.Second
)

// scheduleReader reads the reports of schedules for the metrics. It makes requests only during a scrape.
type scheduleReader struct {
	node *Node

	busy      chan struct{} // a semaphore that guards the fields below; under synctest, a mutex would stop the clock
	schedules []control.Schedule
	known     bool
	readAt    time.Time // when the last read ended
}

func newScheduleReader(n *Node) *scheduleReader {
	return &scheduleReader{node: n, busy: make(chan struct{}, 1)}
}

// readSchedules returns reports that were read at most scrapeReuse ago, or false if etcd doesn't provide them in time.
// Concurrent calls share one read. The caller must not modify the reports.
func (r *scheduleReader) readSchedules() (schedules []control.Schedule, known bool) {
	if r.node.checkOpen() != nil || r.node.stats().Stale != nil {
		return nil, false
	}
	r.busy <- struct{}{}
	defer func() { <-r.busy }()
	if time.Since(r.readAt) < scrapeReuse {
		return r.schedules, r.known
	}
	schedules, err := r.fetchSchedules()
	if err != nil {
		level := slog.LevelDebug
		if len(r.schedules) > 0 { // only the first failure, and only in a cluster that has schedules
			level = slog.LevelWarn
		}
		r.node.log.Log(context.Background(), level, "the metrics omit the schedules until they can be read again", "err", err)
	}
	r.schedules, r.known, r.readAt = schedules, err == nil, time.Now()
	return r.schedules, r.known
}

// fetchSchedules reads the reports from the store. It gives up after probeTimeout if etcd is down, and after
// scrapeTimeout if etcd is slow: a report takes three requests, and one more for each run in progress.
func (r *scheduleReader) fetchSchedules() ([]control.Schedule, error) {
	ctx, cancel := context.WithTimeout(context.Background(), scrapeTimeout)
	defer cancel()
	ctx, abort := context.WithCancelCause(ctx)
	defer abort(nil)
	silence := time.AfterFunc(probeTimeout, func() { abort(errNoAnswer) })
	defer silence.Stop()
	schedules, err := r.node.api.WithCheck(func(context.Context) error {
		silence.Reset(probeTimeout)
		return nil
	}).Schedules(ctx)
	if err != nil && ctx.Err() != nil {
		err = fmt.Errorf("read schedules: %w", context.Cause(ctx))
	}
	return schedules, err
}
