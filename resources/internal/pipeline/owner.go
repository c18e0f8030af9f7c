package pipeline

import (
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/limit"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/metrics"
	"github.com/drm-cluster/drm/resources/internal/sink"
)

// owner has the methods through which a sink.Buffer calls its Feed. They are not for kinds.
type owner Feed

var (
	errFullWithoutCPU = errors.New("the buffer is full, and the node lacks CPU time; give it more CPU or add nodes, and check the sink")
	errStopped        = errors.New("the resource had to stop before the sink accepted them; repair a failing sink before you stop its feed, and raise --drain-timeout for a slow one")
)

// The memory that a message keeps alive until it is settled: a checkpoint with a map of captured values, and an
// acknowledgement with a short text.
const checkpointBytes, ackBytes = 512, 128

// Overhead implements sink.Owner.
func (o *owner) Overhead() (n int) {
	if o.config.OnSettled != nil {
		n += checkpointBytes
	}
	if o.config.Acks != nil {
		n += ackBytes
	}
	return n
}

// Overflowed accounts for a message that the full buffer has dropped.
func (o *owner) Overflowed(cause error) {
	o.overflowedAt.Store(o.settled.Load() + 1)
	if !o.sinkFails.Load() && limit.FindCPU(o.ctx).IsShort() {
		cause = errFullWithoutCPU
	}
	(*Feed)(o).CountLoss(metrics.DropBufferFull, 1, cause)
}

// Origin implements sink.Owner.
func (o *owner) Origin() sink.Message {
	return sink.Message{Source: "drm/" + o.key.String(), Epoch: o.epoch, Node: o.node.Value()}
}

// Missed implements sink.Owner.
func (o *owner) Missed(g sink.Gap) bool {
	o.env.Meter.Miss(o.key.Kind, g.Length())
	return o.config.EmitGaps
}

// Discarded counts n messages that the end of the run has left undelivered, and shows them as lost unless the source
// replays them. A feed that replays and has no buffer counts nothing, because its next run simply reads them again.
func (o *owner) Discarded(n int) {
	if n == 0 || o.config.Buffer == nil && o.replays.Load() {
		return
	}
	o.env.Meter.Drop(o.key.Kind, metrics.DropStopped, n)
	if o.replays.Load() {
		o.discarded.Add(int32(n))
	} else {
		(*Feed)(o).ShowDiscardedAsLost(n)
		o.buffer.Hooks.AddLost(n)
	}
}

// Abandoned accounts for messages that the sink has rejected or not accepted in time. The sink has counted them.
func (o *owner) Abandoned(n int, reason error) {
	o.abandoned.Store(o.lastLost)
	(*Feed)(o).recordLoss(n, fmt.Errorf("%w; correct the receiver or transform, or keep such messages with sink.on_error dead_letter", reason))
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
