package webhook

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/resources"
)

// reader reads events from the source, one batch at a time on another goroutine, and queues the selected ones in the
// lane. Only the loop's goroutine may call its methods.
type reader struct {
	*scope
	lane    *lane
	onGap   func(error) // called when events were deleted before they were read
	results chan readResult

	readCtx    context.Context // of reads since the last seek
	cancelRead context.CancelFunc
	busy       bool // a read is in progress
	hasRead    bool // a read of this run has returned

	lastErr error     // why the source can't be read at present
	retryAt time.Time // when to read again after lastErr, or zero
	backoff resources.Backoff
}

// readResult is the result of one source.Next.
type readResult struct {
	events []events.Event
	err    error
}

func newReader(sc *scope, l *lane, onGap func(error)) *reader {
	return &reader{
		scope: sc, lane: l, onGap: onGap, results: make(chan readResult, 1),
		backoff: resources.Backoff{Initial: 100 * time.Millisecond, Max: 30 * time.Second},
	}
}

// seek moves the source to the lane's position. No read may be in progress.
func (r *reader) seek() {
	r.source.Seek(r.lane.position)
	r.readCtx, r.cancelRead = context.WithCancel(r.ctx)
}

// stop cancels the read in progress, if any.
func (r *reader) stop() { r.cancelRead() }

// readAhead starts the next read if the lane wants events, unless paused is set or a retry is not due yet. If the lane
// was rewound, it first cancels the read in progress and seeks.
func (r *reader) readAhead(paused bool, now time.Time) {
	if !now.Before(r.retryAt) {
		r.retryAt = time.Time{}
	}
	if r.lane.needsSeek {
		r.stop()
	}
	if r.busy {
		return
	}
	if r.lane.needsSeek {
		r.seek()
		r.lane.needsSeek = false
	}
	if !r.lane.wantsEvents() || !r.retryAt.IsZero() || paused {
		return
	}
	limit := 4 * r.spec.Concurrency
	if !r.hasRead {
		limit = 1 // see startGate
	}
	r.busy = true
	r.group.Go(func() {
		batch, err := r.source.Next(r.readCtx, limit)
		r.results <- readResult{batch, err}
	})
}

// hasBacklog reports whether a read of topics is in progress and will find events.
func (r *reader) hasBacklog() bool {
	topics, ok := r.source.(*topicSource)
	return ok && r.busy && !topics.feed.IsDrained()
}

// handleResult passes the events of a read to the lane, or handles its error. It returns an error only if the source is
// closed.
func (r *reader) handleResult(res readResult) error {
	r.busy, r.hasRead = false, true
	switch {
	case r.lane.needsSeek || res.err != nil && resources.Cause(r.ctx) != nil:
		return nil // the events will be read again
	case errors.Is(res.err, events.ErrClosed):
		return fmt.Errorf("read events: %w", res.err)
	case errors.Is(res.err, events.ErrGap), errors.Is(res.err, events.ErrAnother):
		r.onGap(res.err)
		if errors.Is(res.err, events.ErrAnother) {
			r.lane.restartLog()
		}
		return nil
	case res.err != nil:
		r.lastErr = res.err
		r.retryAt = time.Now().Add(r.backoff.Next(0))
		r.runLogger().Warn("events can't be read; trying again", "in", time.Until(r.retryAt).Round(time.Millisecond), "err", res.err)
		return nil
	}
	r.lastErr = nil
	r.backoff.Reset()
	for _, e := range res.events {
		r.routeEvent(e, time.Now())
	}
	return nil
}

// routeEvent queues e under its ordering key if the spec selects it, and otherwise skips it. If the filter or the
// ordering key can't be evaluated, e becomes a dead letter.
func (r *reader) routeEvent(e events.Event, now time.Time) {
	if r.lane.isRedelivery(e) {
		return
	}
	if r.lane.history.current().findMask(e.Topic, e.At) != nil {
		r.lane.advancePast(e, now)
		return
	}
	if e.Aside != "" {
		r.runLogger().Warn("a part of an event is put aside", "event", e.Ref(), "reason", e.Aside)
		r.lane.recordAside(e)
	}
	selected, err := r.spec.selects(&e)
	var key string
	if err == nil && selected && r.spec.Ordering == orderKey {
		key, err = r.spec.orderingKeyOf(&e)
	}
	switch {
	case err != nil:
		r.lane.deadLetterUnfiltered(e, err, now)
	case selected:
		r.lane.enqueue(e, key, now)
	default:
		r.lane.skip(e, now)
	}
}

// err returns why the source can't be read at present, or nil.
func (r *reader) err() error {
	if r.lastErr == nil {
		return nil
	}
	return fmt.Errorf("read events: %w", r.lastErr)
}

// loadEvent returns the event of d, and reads it from the source again if it is no longer in memory.
func (sc *scope) loadEvent(d *delivery) (events.Event, error) {
	if d.event != nil {
		return *d.event, nil
	}
	e, err := sc.source.Get(sc.ctx, d.ref)
	if err != nil {
		return e, fmt.Errorf("read event %s again: %w", d.ref, err)
	}
	return e, nil
}
