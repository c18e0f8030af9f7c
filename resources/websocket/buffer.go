package websocket

import (
	"log/slog"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/resources"
	"github.com/drm-cluster/drm/sink"
)

// item is a message that the sink is to have.
type item struct {
	data    []byte
	content string // its type; empty: what it looks like
	id      string // that the spec gives it; empty: the buffer does
}

// What the buffer asks of its owner: see sink.Owner.

// Size implements sink.Owner.
func (h *heldSocket) Size(i *item) int { return len(i.data) }

// Origin implements sink.Owner.
func (h *heldSocket) Origin() sink.Message {
	return sink.Message{Source: "drm/" + h.key().String(), Epoch: h.epoch, Node: h.node.Value()}
}

// Fill implements sink.Owner.
func (h *heldSocket) Fill(m *sink.Message, i *item) bool {
	m.ID, m.Type, m.Data, m.ContentType = i.id, "drm.websocket.message", i.data, i.content
	return true
}

// Missed implements sink.Owner.
func (h *heldSocket) Missed(g resources.Gap) bool {
	h.meter.Miss(Kind, g)
	return h.spec.EmitGaps
}

// Dropped implements sink.Owner.
func (h *heldSocket) Dropped(reason string, n int) { h.meter.Drop(Kind, reason, n) }

// Refused implements sink.Owner.
func (h *heldSocket) Refused(err *sink.RefusedError) {
	h.logAt(slog.LevelWarn, "messages refused by the sink", "err", err)
}

// Report implements sink.Owner.
func (h *heldSocket) Report(c cluster.Condition) {
	h.meter.Connection(Kind, h.shown, c.State)
	h.shown = c.State
	h.report(c)
}

// Sent implements sink.Owner.
func (h *heldSocket) Sent(seq uint64) {
	h.memory.sent(seq)
	h.acks.markDelivered(seq)
}

// Lost is called by the buffer with the numbers of items that the sink will never have.
func (h *heldSocket) Lost(first, last uint64) { h.acks.markLost(first, last) }
