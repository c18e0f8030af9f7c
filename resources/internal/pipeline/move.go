package pipeline

import (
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
		Queued: o.queued.Load(), Settled: settled, CanWait: replays && o.config.Buffer == nil,
		Replayable:    replays && (o.config.IsReplaySure == nil || o.config.IsReplaySure()),
		Overflows:     o.overflowedAt.Load() > settled,
		Unread:        !replays && o.readLag.Load().isBehind(),
		Disconnected:  isOpen != nil && !(*isOpen)(),
		HadBadMessage: o.abandoned.Load() > 0,
	}
}

const (
	// longFlush is the duration of a Flush after which a connection counts as behind.
	longFlush = 2 * time.Second
	// idleWait is the time without a Flush after which a connection counts as caught up.
	idleWait = 250 * time.Millisecond
)

// readLag is the time in which messages have piled up in the connection of a feed without a buffer. Such a feed doesn't
// read during Flush, so after a sink's outage most of its backlog is in the connection.
type readLag struct{ from, until time.Time } // until is zero during a Flush

// isBehind reports whether that time is now. l may be nil.
func (l *readLag) isBehind() bool {
	return l != nil && time.Now().After(l.from) && (l.until.IsZero() || time.Now().Before(l.until))
}

// trackReadLag records the start of a Flush, and returns the function that records its end.
func (f *Feed) trackReadLag() (end func()) {
	from := time.Now().Add(longFlush)
	if last := f.readLag.Load(); last.isBehind() {
		from = last.from
	}
	f.readLag.Store(&readLag{from: from})
	return func() { f.readLag.Store(&readLag{from, time.Now().Add(idleWait)}) }
}
