package trim

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/lease"
)

const (
	// positionsTTL is how long a snapshot of the webhooks' positions is used while a topic is long.
	positionsTTL = 10 * time.Second
	// minRefreshInterval is the shortest time between two snapshots. The interval is also at least refreshCostFactor
	// times as long as the last refresh took.
	minRefreshInterval = time.Second
	refreshCostFactor  = 20

	// spaceTTL is how long the result of a check of etcd's free space is used.
	spaceTTL = 5 * time.Second
	// A full etcd refuses claims too, which stops the cluster. Publishers are therefore refused while less than a tenth
	// of the quota is free, or less than etcd's file may grow in one step.
	minFreeDivisor = 10
	minFreeBytes   = 24 << 20
)

// Gate applies backpressure to publishers: while etcd is nearly full, and while no webhook of a topic keeps up. A
// webhook that is paused, disabled, failing or slower than another blocks no publisher. The Gate uses this node's index
// of the log, and reads the webhooks' positions from the store only if a topic is longer than allowed. It is safe for
// concurrent use.
type Gate struct {
	log        *events.Log
	store      *lease.Store
	maxBacklog int
	logger     *slog.Logger
	refreshSem chan struct{} // held while positions is refreshed
	positions  atomic.Pointer[positionSnapshot]

	spaceMu sync.Mutex // held while space is refreshed
	space   atomic.Pointer[spaceCheck]
}

// positionSnapshot is the result of reading the positions of all webhooks.
type positionSnapshot struct {
	consumers     *consumers // nil if the read failed
	takenAt       time.Time
	nextRefreshAt time.Time // no refresh before this time
}

// spaceCheck is the result of checking etcd's free space.
type spaceCheck struct {
	checkedAt time.Time
	err       error // set if etcd was nearly full
}

// NewGate returns a Gate that closes a topic when even its fastest webhook has more than maxBacklog events to deliver.
// A maxBacklog of 0 means no limit.
func NewGate(log *events.Log, store *lease.Store, maxBacklog int, logger *slog.Logger) *Gate {
	g := &Gate{log: log, store: store, maxBacklog: maxBacklog, logger: logger, refreshSem: make(chan struct{}, 1)}
	g.positions.Store(&positionSnapshot{})
	g.space.Store(&spaceCheck{})
	return g
}

// Full returns an error with advice if a topic accepts no events at present, and otherwise nil. It may read from the
// store, at most once a second. If that read fails or ctx ends, publishing is not blocked.
func (g *Gate) Full(ctx context.Context, topic string) error {
	if err := g.checkSpace(ctx); err != nil {
		return err
	}
	if g.maxBacklog == 0 || !g.log.Exceeds(topic, events.Position{}, g.maxBacklog) {
		return nil
	}
	s := g.positions.Load()
	if time.Since(s.takenAt) > positionsTTL || g.isBacklogged(s, topic) {
		s = g.refreshPositions(ctx)
	}
	if !g.isBacklogged(s, topic) {
		return nil
	}
	return fmt.Errorf("no webhook keeps up with topic %s: each has a backlog of more than %d events; retry later, and see drm top for the backlogs",
		topic, g.maxBacklog)
}

// checkSpace returns an error while etcd is nearly full. One caller at a time queries etcd, and the others use the
// cached result.
func (g *Gate) checkSpace(ctx context.Context) error {
	last := g.space.Load()
	if time.Since(last.checkedAt) < spaceTTL || !g.spaceMu.TryLock() {
		return last.err
	}
	defer g.spaceMu.Unlock()
	now := &spaceCheck{checkedAt: time.Now()}
	space, err := g.store.Space(ctx)
	switch {
	case err != nil:
		g.logger.Warn("etcd's free space can't be checked", "err", err)
	case space.Quota > 0 && space.Quota-space.Used < min(max(space.Quota/minFreeDivisor, minFreeBytes), space.Quota/2):
		now.err = fmt.Errorf("etcd is nearly full: %d of %d MiB are in use, and the rest is reserved for claims; retry after freeing space: "+
			"compact etcd's history, lower the retention of trim/topics, or raise --quota-backend-bytes", space.Used>>20, space.Quota>>20)
	}
	g.space.Store(now)
	return now.err
}

// isBacklogged reports whether, according to s, every active webhook of a topic is more than maxBacklog events behind.
// It is false if the topic has no active webhook.
func (g *Gate) isBacklogged(s *positionSnapshot, topic string) bool {
	if s.consumers == nil {
		return false
	}
	at, ok := s.consumers.fastestActive(topic)
	return ok && g.log.Exceeds(topic, at, g.maxBacklog)
}

// refreshPositions reads the webhooks' positions, unless the last snapshot is too recent, and returns the current
// snapshot.
func (g *Gate) refreshPositions(ctx context.Context) *positionSnapshot {
	select {
	case g.refreshSem <- struct{}{}:
		defer func() { <-g.refreshSem }()
	case <-ctx.Done():
		return g.positions.Load()
	}
	s := g.positions.Load()
	began := time.Now()
	if began.Before(s.nextRefreshAt) {
		return s
	}
	r, err := loadConsumers(ctx, g.store, nil)
	if err != nil {
		g.logger.Warn("the backlogs of webhooks can't be read", "err", err)
	}
	s = &positionSnapshot{consumers: r, takenAt: began, nextRefreshAt: began.Add(max(minRefreshInterval, refreshCostFactor*time.Since(began)))}
	g.positions.Store(s)
	return s
}
