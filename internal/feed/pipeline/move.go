package pipeline

import (
	"context"
	"sync"
	"time"

	"github.com/drm-cluster/drm/internal/base/stall"
)

// WatchConnection names the connection from which the feed now reads. isOpen must not block. It should also know of an
// end that the reader has not reached, because that may be waiting for the sink.
func (f *Feed) WatchConnection(isOpen func() bool) { f.isOpen.Store(&isOpen) }

// DescribeBacklog returns the facts by which the buffer judges an optional move.
func (o *owner) DescribeBacklog() stall.Backlog {
	settled, replays, isOpen := o.settled.Load(), o.replays.Load(), o.isOpen.Load()
	return stall.Backlog{
		Queued: o.queued.Load(), Settled: settled,
		Replayable:    replays && (o.config.IsReplaySure == nil || o.config.IsReplaySure()),
		Overflows:     o.overflowedAt.Load() > settled,
		Unread:        !replays && o.readLag.isBehind(),
		Disconnected:  isOpen != nil && !(*isOpen)(),
		HadBadMessage: o.abandoned.Load() > 0,
	}
}

// awaitFlushEnd waits for as long as the node lets a stopped run deliver for an optional move. held is Claim.Held.
func awaitFlushEnd(held context.Context) {
	if end := stall.FindGuard(held).FindFlushEnd(); end != nil {
		select {
		case <-end:
		case <-held.Done():
		}
	}
}

const (
	// longFlush is the duration of a Flush after which a connection counts as behind.
	longFlush = 2 * time.Second
	// idleWait is the time without a Flush after which a connection counts as caught up.
	idleWait = 250 * time.Millisecond
)

// readLag tracks whether messages have piled up in the connection of one feed without a buffer. Such a feed doesn't
// read during Flush, so after a sink's outage most of its backlog is in the connection. A nil *readLag is never behind.
type readLag struct {
	mu        sync.Mutex
	changedAt time.Time // when the last Flush began or ended
	flushing  bool
	behind    bool // at changedAt
}

// setFlushing records the start or the end of a Flush.
func (l *readLag) setFlushing(flushing bool) {
	if l != nil {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.behind = l.isBehindLocked()
		l.flushing, l.changedAt = flushing, time.Now()
	}
}

// recordItem records a queued item. Only a connection that has caught up gives its items a start; see Watermark.
func (l *readLag) recordItem(i *Item) {
	if l != nil && !i.Since.IsZero() {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.behind = false
	}
}

func (l *readLag) isBehind() bool {
	if l == nil {
		return false
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.isBehindLocked()
}

func (l *readLag) isBehindLocked() bool {
	if l.flushing {
		return l.behind || time.Since(l.changedAt) > longFlush
	}
	return l.behind && time.Since(l.changedAt) < idleWait
}
