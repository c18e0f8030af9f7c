package websocket

import (
	"cmp"
	"errors"
	"fmt"
	"time"

	"github.com/drm-cluster/drm/resources"
	"github.com/drm-cluster/drm/sink"
)

var errNoID = errors.New("it gives nothing")

// listens tells whether messages are read for expressions.
func (s *spec) listens() bool {
	return len(s.Handshake)+len(s.Control) > 0 || s.Resume != nil || s.Reply != nil || !s.Ping.Pong.Empty() || !s.Ping.From.Empty() ||
		!s.Filter.Empty() || !s.Transform.Empty() || !s.ID.Empty() || !s.Items.Empty()
}

// pass applies items, filter, transform and id to a message, and puts the result into the sink's buffer. lost tells
// that something had no room there. If an expression fails, there is nothing to hand on, but the message may still be
// answered.
func (s *session) pass(m received, values terms) (lost bool, err error) {
	s.meter.Rates.Record(s.key(), s.epoch, s.heard, "", m.data)
	all, failed := s.spec.shape(m, values)
	s.buffer.Judge(failed)
	if failed != nil {
		s.doubt(failed)
	}
	for _, i := range all {
		s.seq++ // as the buffer will count it
		begun := time.Now()
		err := s.buffer.Push(s.ctx, i)
		s.pause(time.Since(begun))
		switch {
		case errors.Is(err, sink.ErrFull) && s.spec.Buffer.OnFull != sink.FullDisconnect:
			lost = true
		case err != nil:
			return lost, err
		}
	}
	return lost, nil
}

// shape returns what a message hands on to the sink. An error says why something is missing from that.
func (s *spec) shape(m received, values terms) (all []item, err error) {
	from := &resources.Original{Raw: m.data, Value: values.Data}
	if s.Items.Empty() {
		i := item{data: m.data}
		if !m.text {
			i.content = resources.ContentBytes
		}
		return s.appendShaped(nil, i, from, values)
	}
	found, err := s.Items.Eval(values)
	if err != nil {
		return nil, fmt.Errorf("evaluate items: %w", err)
	}
	list, isList := resources.List(found)
	if !isList && found != nil {
		list = []any{found}
	}
	for _, one := range list {
		var i item
		var failed error
		if i.data, i.content, failed = from.Write(one); failed == nil {
			values.Data = one
			all, failed = s.appendShaped(all, i, from, values)
		}
		err = cmp.Or(err, failed)
	}
	return all, err
}

// appendShaped appends what is to be passed on of one message, or one of its items, if anything is.
func (s *spec) appendShaped(all []item, i item, from *resources.Original, values terms) ([]item, error) {
	if wanted, err := s.Wants(values); !wanted {
		return all, err
	}
	if err := s.MakeOf(from, values, &i.data, &i.content); err != nil {
		return all, err
	}
	if !s.ID.Empty() {
		id, err := s.ID.Eval(values)
		if err != nil || id == nil || id == "" {
			return all, fmt.Errorf("evaluate id: %w", cmp.Or(err, errNoID))
		}
		i.id = fmt.Sprint(id)
	}
	return append(all, i), nil
}
