package pipeline

import (
	"context"

	"github.com/drm-cluster/drm/internal/base/limit"
	"github.com/drm-cluster/drm/internal/base/timeouts"
	"github.com/drm-cluster/drm/resources/internal/fence"
)

// extendForGrace returns the context in which a feed without a buffer delivers. With Config.HasGrace, that context
// outlasts the run as sink.Buffer.Close does: by the flush for an optional move, and by timeouts.SinkFlush unless the
// sink is failing. Close alone would not do, because it takes no further messages, and a long response is queued in
// parts. held is Claim.Held.
func (f *Feed) extendForGrace(held context.Context) context.Context {
	if !f.config.HasGrace || f.observer != nil {
		return f.ctx
	}
	extended, cancel := fence.WithCancel(held)
	context.AfterFunc(f.ctx, func() {
		if awaitFlushEnd(held); f.sinkFails.Load() {
			cancel()
		} else {
			limit.CallAfter(extended, timeouts.SinkFlush.Duration(), cancel)
		}
	})
	return extended
}

// DeliveryContext returns a context that ends when the feed may send nothing more.
func (f *Feed) DeliveryContext() context.Context { return f.deliveryCtx }
