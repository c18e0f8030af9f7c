package redis

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/rates"
	"github.com/drm-cluster/drm/internal/tokens"
	"github.com/drm-cluster/drm/resources"
	"github.com/drm-cluster/drm/sink"
)

// heldFeed is one resource for the time of one run.
type heldFeed struct {
	*Runner
	ctx    context.Context
	spec   *spec
	claim  cluster.Claim // without its spec
	buffer sink.Buffer[item]
	pauses resources.Pauses
	subs   []*sub

	refusals chan struct{} // one or more subs were refused

	mu      sync.Mutex        // protects what follows; only that of the buffer is locked after it
	refusal cluster.Condition // of the subs that were refused last
	stand   [standings]int    // how many subs stand so
	since   time.Time         // all are live
	over    resources.Gap     // that the sink is still to be told of; no reason: none

	heard   *time.Time // until when nothing is missing, when the run has ended; nil: the cursor of a stream tells
	counted string     // the state in the figures, of a stream; owned by the goroutine of Run
}

func (r *Runner) newHold(ctx context.Context, c cluster.Claim) (*heldFeed, error) {
	spec, err := readSpec(c.Spec)
	if err != nil && !cluster.IsOverlooked(err) {
		return nil, err
	}
	h := &heldFeed{Runner: r, ctx: ctx, spec: spec, claim: c, pauses: spec.Reconnect.Pauses(0), refusals: make(chan struct{}, 1)}
	if c.Past != nil {
		h.pauses.Failures = c.Past.Attempts
	}
	h.claim.Spec = nil // it is read; thousands of specs are not to be kept in memory twice
	h.buffer.Open(r.sinks, spec.Sink, &spec.Buffer, c, h)
	h.buffer.Sink.UseTokens(tokens.NewCache(ctx, r.book, c))
	return h, nil
}

// logged returns the logger with what tells the resources apart. It is made anew each time: kept, it would cost each
// resource some hundred bytes.
func (h *heldFeed) logged() *slog.Logger {
	return h.log.With("kind", Kind, "resource", h.claim.Key.ID, "epoch", h.claim.Epoch, "server", h.spec.Target.String())
}

// tooLong counts something that came in and is longer than the spec allows, and returns the gap that it leaves.
func (h *heldFeed) tooLong(at time.Time) *resources.Gap {
	h.meter.Drop(Kind, resources.DropTooBig, 1)
	return &resources.Gap{From: at, To: at, Reason: fmt.Sprintf("what came was longer than %d bytes (max_payload)", h.spec.MaxPayload)}
}

// countMessage counts a message that was read from a channel or key, and passes it to tails.
func (h *heldFeed) countMessage(source string, data []byte) {
	h.meter.Receive(Kind)
	h.meter.Rates.Count(h.claim.Key, rates.Messages, 1)
	h.meter.Rates.Record(h.claim.Key, h.claim.Epoch, time.Now(), source, data)
}

// receive takes a message that came in. It blocks only if the connection is this resource's own.
func (h *heldFeed) receive(i item) {
	h.countMessage(i.channel, i.data)
	h.mu.Lock()
	h.tellGap() // this may come before other channels are confirmed
	h.mu.Unlock()
	if i.data == nil || len(i.data) > int(h.spec.MaxPayload) {
		h.buffer.Note(*h.tooLong(time.Now()))
		return
	}
	_ = h.buffer.Push(h.ctx, i) // what is not kept is counted, and told as a gap
}
