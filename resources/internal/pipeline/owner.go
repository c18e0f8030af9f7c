package pipeline

import (
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/limit"
	"github.com/drm-cluster/drm/internal/base/stall"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/metrics"
	"github.com/drm-cluster/drm/resources/internal/sink"
)

// owner has the methods through which a sink.Buffer calls its Feed. They are not for kinds.
type owner Feed

var (
	errBufferFull     = errors.New("the sink is too slow, and the buffer is full; repair the sink, or remove buffer.max_bytes and buffer.max_messages")
	errFullWithoutCPU = errors.New("the buffer is full, and the node lacks CPU time; give it more CPU or add nodes, and check the sink")
	errStopped        = errors.New("the resource had to stop before the sink accepted them; repair a failing sink before you stop its feed, and raise --drain-timeout for a slow one")
)

// Size implements sink.Owner.
func (o *owner) Size(i *sink.Item) int { return len(i.Data) }

// The memory that a message keeps alive until it is settled: a checkpoint with a map of captured values, and an
// acknowledgement with a short text.
const checkpointBytes, ackBytes = 512, 128

// MeasureMemory returns the bytes on the heap that a queued item keeps alive. An eighth is added to its own, because the
// allocator rounds sizes up.
func (o *owner) MeasureMemory(i *sink.Item) int {
	n := cap(i.Data) + len(i.ID) + len(i.Subject)
	if n += n / 8; o.config.OnSettled != nil {
		n += checkpointBytes
	}
	if o.config.Acks != nil {
		n += ackBytes
	}
	return n
}

// DroppedOverBudget accounts for a message for which the node had no memory.
func (o *owner) DroppedOverBudget(cause error) {
	o.env.Meter.Drop(o.key.Kind, metrics.DropBufferFull, 1)
	o.recordOverflow(1, cause)
}

// recordOverflow shows that the full buffer has dropped n messages.
func (o *owner) recordOverflow(n int, cause error) {
	o.overflowedAt.Store(o.settled.Load() + 1)
	if !o.sinkFails.Load() && limit.FindCPU(o.ctx).IsShort() {
		cause = errFullWithoutCPU
	}
	(*Feed)(o).recordLoss(n, cause)
}

// Since returns the start of the gap for an item that is lost.
func (o *owner) Since(i *sink.Item, _ time.Time) time.Time { return i.Since }

// Origin implements sink.Owner.
func (o *owner) Origin() sink.Message {
	return sink.Message{Source: "drm/" + o.key.String(), Epoch: o.epoch, Node: o.node.Value()}
}

// Fill implements sink.Owner. It skips no item, so the buffer's sequence numbers are the Feed's positions.
func (o *owner) Fill(m *sink.Message, i *sink.Item) bool {
	m.ID, m.Type, m.Subject, m.Data, m.ContentType, m.IsChange = i.ID, i.Type, i.Subject, i.Data, i.ContentType, i.IsChange
	return true
}

// Missed implements sink.Owner.
func (o *owner) Missed(g sink.Gap) bool {
	o.env.Meter.Miss(o.key.Kind, g.Length())
	return o.config.EmitGaps
}

// Dropped implements sink.Owner.
func (o *owner) Dropped(reason string, n int) {
	stopped := reason == metrics.DropStopped
	if n == 0 || stopped && o.config.Buffer == nil && o.replays.Load() {
		return
	}
	o.env.Meter.Drop(o.key.Kind, reason, n)
	switch {
	case !stopped:
		o.recordOverflow(n, errBufferFull)
	case o.replays.Load():
		o.discarded.Add(int32(n))
	default:
		(*Feed)(o).ShowDiscardedAsLost(n)
		stall.FindGuard(o.ctx).AddLost(n)
	}
}

// Abandoned accounts for messages that the sink has rejected or not accepted in time. The sink has counted them.
func (o *owner) Abandoned(refused *sink.RefusedError) {
	o.abandoned.Store(o.lastLost)
	(*Feed)(o).recordLoss(refused.Messages,
		fmt.Errorf("%w; correct the receiver or transform, or keep such messages with sink.on_error dead_letter", refused.Err))
}

// DeadLettered shows that messages have gone to the dead-letter topic.
func (o *owner) DeadLettered(reason error) {
	(*Feed)(o).Warn(fmt.Errorf("messages went to sink.dead_letter.topic: %w", reason))
}

// Overtaken implements sink.Owner.
func (o *owner) Overtaken() {
	if o.config.OnOvertaken != nil {
		o.config.OnOvertaken()
	}
}

// Report implements sink.Owner. It logs a blocked sink at most once per troubleDuration.
func (o *owner) Report(c cluster.Condition) {
	o.sinkFails.Store(c.State == control.StateSinkBlocked && !errors.Is(c.Err, limit.ErrSlow))
	c.Err = o.Tokens.Secrets.HideError(c.Err)
	blocked := c.State == control.StateSinkBlocked
	if blocked && (o.blockLoggedAt == nil || time.Since(*o.blockLoggedAt) >= troubleDuration) {
		o.blockLoggedAt = new(time.Now())
		(*Feed)(o).Log(slog.LevelWarn, "the sink is blocked", "err", c.Err)
	}
	o.Gauge.setBlocked(blocked)
	o.socket.SetBlocked(blocked)
	o.status.report(c)
}

// Sent implements sink.Owner.
func (o *owner) Sent(position uint64) {
	o.settled.Store(position)
	position = (*Feed)(o).limitToFailure(position)
	if o.config.OnSettled != nil {
		o.config.OnSettled(position)
	}
	o.config.Acks.markSettled(position)
}

// MayBlock reports whether Sent may block, which it does while it writes an acknowledgement.
func (o *owner) MayBlock() bool { return o.config.Acks != nil }

// Lost discards the acknowledgements of messages that will never reach the sink.
func (o *owner) Lost(first, last uint64) {
	o.lastLost = last
	if o.config.OnLost != nil {
		o.config.OnLost(first, last)
	}
	o.config.Acks.markLost(first, last)
}
