package redis

import (
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/resources"
	"github.com/drm-cluster/drm/sink"
)

// item is a message of a channel, an entry of a stream or an element of a list. Its expressions are evaluated only when
// it leaves the buffer, so that they hold up nobody else on the connection.
type item struct {
	channel string // or the key of the stream
	pattern string
	id      string // of an entry
	data    []byte
}

// terms are what the expressions of a spec may name.
type terms struct {
	Channel string    `expr:"channel"` // or the key of the stream
	Pattern string    `expr:"pattern"` // that the channel matched, of mode pattern
	ID      string    `expr:"id"`      // of an entry, of mode stream
	Time    time.Time `expr:"time"`    // when it came in
	Data    any       `expr:"data"`    // as JSON has it; text when it is none
}

func termsOf(i *item, at time.Time) terms {
	return terms{Channel: i.channel, Pattern: i.pattern, ID: i.id, Time: at, Data: resources.ParseData(i.data)}
}

// shape completes what is to be passed on of an item, if anything is.
func (s *spec) shape(i *item, m *sink.Message) (wanted bool, err error) {
	m.Data = i.data
	if s.Filter.Empty() && s.Transform.Empty() {
		return true, nil
	}
	values := termsOf(i, m.Time)
	if wanted, err := s.Wants(values); !wanted {
		return false, err
	}
	err = s.MakeOf(&resources.Original{Raw: i.data, Value: values.Data}, values, &m.Data, &m.ContentType)
	return err == nil, err
}

// What the buffer asks of its owner: see sink.Owner.

// Size implements sink.Owner.
func (h *heldFeed) Size(i *item) int { return len(i.data) }

// Origin implements sink.Owner.
func (h *heldFeed) Origin() sink.Message {
	return sink.Message{Source: "drm/" + h.claim.Key.String(), Epoch: h.claim.Epoch, Node: h.claim.Node}
}

// Fill implements sink.Owner. An entry keeps the id that redis gave it: it is the same in every attempt, of every
// holder.
func (h *heldFeed) Fill(m *sink.Message, i *item) bool {
	m.ID, m.Type, m.Subject = i.id, "drm.redis.message", i.channel
	wanted, err := h.spec.shape(i, m)
	h.buffer.Judge(err)
	if err != nil {
		h.logged().Warn("message dropped", "subject", i.channel, "err", err)
	}
	return wanted
}

// Missed implements sink.Owner.
func (h *heldFeed) Missed(g resources.Gap) bool {
	h.meter.Miss(Kind, g)
	return h.spec.EmitGaps
}

// Dropped implements sink.Owner.
func (h *heldFeed) Dropped(reason string, n int) { h.meter.Drop(Kind, reason, n) }

// Refused implements sink.Owner.
func (h *heldFeed) Refused(err *sink.RefusedError) {
	h.logged().Warn("messages refused by the sink", "err", err)
}

// Report implements sink.Owner.
func (h *heldFeed) Report(c cluster.Condition) { h.claim.Report(c) }

// Sent implements sink.Owner.
func (h *heldFeed) Sent(uint64) {}
