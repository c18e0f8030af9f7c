package logs

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/drm-cluster/drm/internal/base/callback"
)

const (
	// queueLength is how many records may wait for a slow log.
	queueLength = 8192
	// flushTimeout is how long Flush waits.
	flushTimeout = time.Second
	// exitTimeout is how long FlushBeforeFencing waits: another node may start the same work meanwhile.
	exitTimeout = 50 * time.Millisecond
)

// Queue is a slog.Handler that never blocks. A goroutine passes its records to another handler, in order. While that
// handler blocks, as on a full pipe, up to queueLength records wait; further records are dropped and counted.
//
// Every log of drm goes through a Queue, so that no renewal, reconnect or kill waits for a log line.
type Queue struct {
	next slog.Handler
	*backlog
}

// backlog is the state that a Queue shares with the handlers derived from it.
type backlog struct {
	root    slog.Handler // receives the report of dropped records
	dropped atomic.Int64

	mu           sync.Mutex
	waiting      []entry
	unreported   int           // records dropped since the last report
	idle         chan struct{} // closed when the writing goroutine ends; nil: there is none
	writingSince time.Time     // when the current write began
}

type entry struct {
	ctx     context.Context
	handler slog.Handler
	record  slog.Record
}

// NewQueue returns a Queue in front of next, or next itself if that is a Queue. A Queue needs no closing: its goroutine
// runs only while records wait.
func NewQueue(next slog.Handler) Queue {
	if q, ok := next.(Queue); ok {
		return q
	}
	return Queue{next, &backlog{root: next}}
}

// Enabled implements slog.Handler.
func (q Queue) Enabled(ctx context.Context, level slog.Level) (enabled bool) {
	defer func() { _ = recover() }() // a handler that panics is disabled
	return q.next.Enabled(ctx, level)
}

// WithAttrs implements slog.Handler.
func (q Queue) WithAttrs(attrs []slog.Attr) slog.Handler {
	return Queue{q.next.WithAttrs(attrs), q.backlog}
}

// WithGroup implements slog.Handler.
func (q Queue) WithGroup(name string) slog.Handler { return Queue{q.next.WithGroup(name), q.backlog} }

// Handle implements slog.Handler.
func (q Queue) Handle(ctx context.Context, r slog.Record) error {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.waiting) >= queueLength {
		q.dropped.Add(1)
		q.unreported++
		return nil
	}
	q.waiting = append(q.waiting, entry{context.WithoutCancel(ctx), q.next, r.Clone()})
	if q.idle == nil {
		q.idle, q.writingSince = make(chan struct{}), time.Now()
		go q.writeAll()
	}
	return nil
}

// writeAll passes the queued records to their handlers until the queue is empty.
func (b *backlog) writeAll() {
	for e, ok := b.pop(); ok; e, ok = b.pop() {
		if callback.Call("log handler", func() error { return e.handler.Handle(e.ctx, e.record) }) != nil {
			b.dropped.Add(1)
		}
	}
}

// pop returns the next record to write. If there is none, it marks the backlog as idle.
func (b *backlog) pop() (e entry, ok bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.writingSince = time.Now()
	switch {
	case b.unreported > 0 && len(b.waiting) < queueLength/2:
		e = entry{context.Background(), b.root, slog.NewRecord(time.Now(), slog.LevelWarn, "log lines were dropped: the log was blocked or too slow", 0)}
		e.record.AddAttrs(slog.Int("count", b.unreported))
		b.unreported = 0
	case len(b.waiting) > 0:
		e, b.waiting[0] = b.waiting[0], entry{}
		b.waiting = b.waiting[1:]
	default:
		close(b.idle)
		b.idle, b.waiting = nil, nil
		return e, false
	}
	return e, true
}

// Dropped returns how many records found no room, or were not written because the handler failed.
func (b *backlog) Dropped() int64 { return b.dropped.Load() }

// Flush waits until all records are written, for up to a second. The time for which the current write has already
// blocked counts against that second, so repeated calls on a blocked log return immediately.
func (b *backlog) Flush() { b.flush(flushTimeout) }

// FlushBeforeFencing is a much shorter Flush, for a process that must exit because its leases are no longer trusted.
func (b *backlog) FlushBeforeFencing() { b.flush(exitTimeout) }

// flush waits until the queue is empty, or until the current write has blocked for timeout.
func (b *backlog) flush(timeout time.Duration) {
	b.mu.Lock()
	idle, blocked := b.idle, time.Since(b.writingSince)
	b.mu.Unlock()
	if idle == nil {
		return
	}
	timer := time.NewTimer(timeout - blocked)
	defer timer.Stop()
	select {
	case <-idle:
	case <-timer.C:
	}
}
