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
	// positionsTTL is how long the last look at the webhooks' positions counts while a topic is long.
	positionsTTL = 10 * time.Second
	// minRefreshInterval is the shortest time between two such looks; askPart keeps looking to one part in so many of the time.
	minRefreshInterval = time.Second
	refreshCostFactor  = 20

	// spaceTTL is how long the last answer to how full etcd is counts.
	spaceTTL = 5 * time.Second
	// A full etcd takes no claims either, and everything stands still. So publishers wait while less than a tenth is
	// free, or less than etcd's file may grow at once.
	minFreeDivisor = 10
	minFreeBytes   = 24 << 20
)

// Gate says when publishers have to wait: while etcd is nearly full, and while no webhook that delivers a topic keeps
// up. A webhook that is paused, disabled, failing or slower than another holds up nobody. The gate uses this node's own
// index of the log, and asks the store for the webhooks' positions only when a topic is longer than allowed. All
// methods may be called concurrently.
type Gate struct {
	log        *events.Log
	store      *lease.Store
	maxBacklog int
	logger     *slog.Logger
	refreshSem chan struct{} // holds a token while somebody asks the store
	positions  atomic.Pointer[positionSnapshot]

	spaceMu sync.Mutex // held while somebody asks how full etcd is
	space   atomic.Pointer[spaceCheck]
}

// positionSnapshot is what was found out last about how far webhooks are.
type positionSnapshot struct {
	consumers     *consumers // nil: it could not be read
	takenAt       time.Time
	nextRefreshAt time.Time // not to be asked again before
}

// spaceCheck is how full etcd was.
type spaceCheck struct {
	checkedAt time.Time
	err       error // it was too full
}

// NewGate returns a gate that stops a topic when even its quickest webhook has more than most events to deliver; 0:
// never.
func NewGate(log *events.Log, store *lease.Store, maxBacklog int, logger *slog.Logger) *Gate {
	g := &Gate{log: log, store: store, maxBacklog: maxBacklog, logger: logger, refreshSem: make(chan struct{}, 1)}
	g.positions.Store(&positionSnapshot{})
	g.space.Store(&spaceCheck{})
	return g
}

// Full returns an error that says what to do when a topic takes no more events for now, else nil. It may ask the store,
// at most once a second; what it can't find out in time keeps nobody from publishing.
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
	return fmt.Errorf("no webhook keeps up with topic %s: each has more than %d of its events to deliver; try again when that is less, and see drm get webhook for what is behind",
		topic, g.maxBacklog)
}

// checkSpace returns an error while etcd is nearly full. One caller at a time asks; the others go by the last answer.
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
		g.logger.Warn("how full etcd is can't be told", "err", err)
	case space.Quota > 0 && space.Quota-space.Used < min(max(space.Quota/minFreeDivisor, minFreeBytes), space.Quota/2):
		now.err = fmt.Errorf("etcd is nearly full: %d of %d MiB are in use, and the rest is for who holds what; try again when there is room: "+
			"have it compact its history, let trim/topics keep less, or raise --quota-backend-bytes", space.Used>>20, space.Quota>>20)
	}
	g.space.Store(now)
	return now.err
}

// isBacklogged tells whether all webhooks that deliver a topic are too far behind.
func (g *Gate) isBacklogged(s *positionSnapshot, topic string) bool {
	if s.consumers == nil {
		return false
	}
	at, ok := s.consumers.fastestActive(topic)
	return ok && g.log.Exceeds(topic, at, g.maxBacklog)
}

// refreshPositions finds out what webhooks have passed, unless that was done just now.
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
		g.logger.Warn("whether webhooks are behind is not known", "err", err)
	}
	s = &positionSnapshot{consumers: r, takenAt: began, nextRefreshAt: began.Add(max(minRefreshInterval, refreshCostFactor*time.Since(began)))}
	g.positions.Store(s)
	return s
}
