package webhook

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/resources"
)

// readResult is what reading the log came to.
type readResult struct {
	events []events.Event
	err    error
}

// begin starts reading the log from where it was taken up to.
func (h *heldHook) begin() {
	h.source.Seek(h.lane.position)
	h.reading, h.stopReading = context.WithCancel(h.ctx)
}

// read reads on in the log, on another goroutine, if there is room for more.
func (h *heldHook) read(now time.Time) {
	if !now.Before(h.unreadAgain) {
		h.unreadAgain = time.Time{}
	}
	if h.lane.needsSeek {
		h.stopReading()
	}
	if h.fetching {
		return
	}
	if h.lane.needsSeek {
		h.begin()
		h.lane.needsSeek = false
	}
	if !h.lane.wantsEvents() || !h.unreadAgain.IsZero() || h.gateOpens != nil {
		return
	}
	most := 4 * h.spec.Concurrency
	if !h.fetchedAny {
		most = 1 // see startup.go
	}
	h.fetching, h.fetchedAny = true, true
	h.group.Go(func() {
		es, err := h.source.Next(h.reading, most)
		h.fetched <- readResult{es, err}
	})
}

// take takes in what was read from the log.
func (h *heldHook) take(f readResult) error {
	h.fetching, h.fresh = false, false
	switch {
	case h.lane.needsSeek || f.err != nil && resources.Cause(h.ctx) != nil:
		return nil // it will be read again
	case errors.Is(f.err, events.ErrClosed):
		return fmt.Errorf("read events: %w", f.err)
	case errors.Is(f.err, events.ErrGap), errors.Is(f.err, events.ErrAnother):
		h.logged().Error("events are lost to this webhook", "err", f.err)
		h.meter.Gap()
		h.missed = fmt.Errorf("deliver: %w", f.err)
		if errors.Is(f.err, events.ErrAnother) {
			h.lane.restartLog()
		}
		return nil
	case f.err != nil:
		h.unread = f.err
		h.unreadAgain = time.Now().Add(h.patience.Next(0))
		h.logged().Warn("events can't be read; trying again", "in", time.Until(h.unreadAgain).Round(time.Millisecond), "err", f.err)
		return nil
	}
	h.unread = nil
	h.patience.Reset()
	for _, e := range f.events {
		h.sort(e, time.Now())
	}
	return nil
}

// sort decides whether an event is to be delivered, and with which key it is kept in order.
func (h *heldHook) sort(e events.Event, now time.Time) {
	if h.lane.isRedelivery(e) {
		return
	}
	if h.lane.history.current().findMask(e.Topic, e.At) != nil {
		h.lane.advancePast(e, now)
		return
	}
	if e.Aside != "" {
		h.logged().Warn("a part of an event is put aside", "event", e.Ref(), "reason", e.Aside)
		h.lane.recordAside(e)
	}
	wanted, err := h.spec.selects(&e)
	var key string
	if err == nil && wanted && h.spec.Ordering == orderKey {
		key, err = h.spec.orderingKeyOf(&e)
	}
	switch {
	case err != nil:
		h.lane.deadLetterUnfiltered(e, err, now)
	case wanted:
		h.lane.enqueue(e, key, now)
	default:
		h.lane.skip(e, now)
	}
}

// settled tells the log which events it need not keep for this webhook any more.
func (h *heldHook) settled(refs []string) {
	if k, ok := h.source.(acker); ok && len(refs) > 0 {
		h.group.Go(func() { k.Settled(refs) })
	}
}
