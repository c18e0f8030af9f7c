package pipeline

import (
	"context"
	"log/slog"
	"time"

	"github.com/drm-cluster/drm/internal/base/limit"
	"github.com/drm-cluster/drm/internal/base/stall"
	"github.com/drm-cluster/drm/internal/base/timeouts"
	"github.com/drm-cluster/drm/metrics"
	"github.com/drm-cluster/drm/resources/internal/fence"
	"github.com/drm-cluster/drm/resources/internal/sink"
)

// CloseBuffer delivers the queue for as long as the stop allows, or passes it to the next run if only sink or buffer
// was edited and the source can't replay. completeUntil is the time up to which the kind has queued all that the source
// sent; see sink.Buffer.Close. Afterwards the kind may acknowledge the messages up to Settled, and store that position.
func (f *Feed) CloseBuffer(completeUntil *time.Time) {
	left := f.buffer.Close(completeUntil)
	if left == nil {
		return
	}
	if f.config.FindPlace != nil {
		left.Place = f.config.FindPlace(f.limitToFailure(f.Position()))
	}
	f.Hooks().PutLeftover(&stall.Leftover{Messages: left, Count: left.Count(), Discard: func() {
		f.env.Meter.Drop(f.key.Kind, metrics.DropStopped, left.Count())
		f.Log(slog.LevelWarn, "messages lost", "count", left.Count(), "err", errStopped)
	}})
}

// restoreLeftover shows the messages that the last run's stop has lost, and queues those that it has left to this run.
func (f *Feed) restoreLeftover() {
	if lost := f.Hooks().TakeLost(); lost > 0 {
		f.status.addTrouble(lost, errStopped) // the last run has logged and counted them
	}
	left := f.Hooks().TakeLeftover()
	if left == nil {
		return
	}
	kept := left.Messages.(*sink.Leftover)
	f.queued.Add(uint64(len(kept.Messages)))
	f.buffer.Restore(kept)
	f.inherited, kept.Messages = kept, nil // the queue frees each message as it is delivered
}

// InheritedPlace returns the result of the last run's Config.FindPlace, or nil. Until the kind queues something, that is
// the place after Position.
func (f *Feed) InheritedPlace() any {
	if f.inherited == nil {
		return nil
	}
	return f.inherited.Place
}

// extendForGrace returns the context in which a feed without a buffer delivers, and a function to call once the sink is
// open. That context is the run's, unless Config.HasGrace is set. It then lasts until held (Claim.Held) or awaitGrace
// ends it, so that the kind can queue the rest of a long response. sink.Buffer.Close would refuse those messages.
func (f *Feed) extendForGrace(held context.Context) (_ context.Context, begin func()) {
	if !f.config.HasGrace || f.env.Sample != nil {
		return f.ctx, func() {}
	}
	extended, cancel := fence.WithCancel(held)
	return extended, func() { context.AfterFunc(f.ctx, func() { f.awaitGrace(extended, cancel) }) }
}

// awaitGrace waits for the queue of a stopped run to be delivered, and calls end at once if the sink fails. Otherwise
// it calls end after timeouts.SinkFlush (500 ms), or starts over if the stop leaves time and the kind has queued more.
// In an optional stop, for which nobody waits, it starts over even if nothing was queued.
func (f *Feed) awaitGrace(extended context.Context, end func()) {
	f.buffer.AwaitDelivery()
	if f.sinkFails.Load() {
		end()
		return
	}
	position := f.Position()
	limit.CallAfter(extended, timeouts.SinkFlush.Duration(), func() {
		stop := f.Hooks().FindStop()
		if stop.MayFlush() && extended.Err() == nil && (stop.IsOptional || f.Position() > position) {
			f.awaitGrace(extended, end)
		} else {
			end()
		}
	})
}

// Hooks returns the run's Hooks.
func (f *Feed) Hooks() *stall.Hooks { return f.buffer.Hooks }

// DeliveryContext returns a context that ends when the feed may send nothing more.
func (f *Feed) DeliveryContext() context.Context { return f.deliveryCtx }
