package websocket

import (
	"cmp"
	"errors"
	"fmt"
	"reflect"
	"slices"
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

// buffered is the result of putting one message into the buffer.
type buffered struct {
	items      uint64 // offered to the buffer
	incomplete bool   // an item had no room, or an expression failed
}

// pass applies items, filter, transform and id to a message, and puts the result into the sink's buffer.
func (s *session) pass(m received, values terms) (buffered, error) {
	if m.alive {
		return buffered{}, nil
	}
	all, failed := s.spec.appendItems(make([]item, 0, 1), m, values)
	b := buffered{items: uint64(len(all)), incomplete: failed != nil}
	if m.expectedBy != nil && b == (buffered{}) {
		return b, nil
	}
	s.meter.Rates.Record(s.key(), s.epoch, s.heard, "", m.data)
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
			b.incomplete = true
		case err != nil:
			return b, err
		}
	}
	return b, nil
}

// appendItems appends the items of a message for the sink. An error is the reason why some are missing.
func (s *spec) appendItems(all []item, m received, values terms) ([]item, error) {
	from := &resources.Original{Raw: m.data, Value: values.Data}
	if s.Items.Empty() && m.expectedBy == nil {
		i := item{data: m.data}
		if !m.text {
			i.content = resources.ContentBytes
		}
		return s.appendShaped(all, i, from, values)
	}
	list, err := s.listItems(m, values)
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

// listItems evaluates items. For a greeting it returns only the data that came with it.
func (s *spec) listItems(m received, values terms) ([]any, error) {
	if s.Items.Empty() {
		return nil, nil
	}
	found, err := s.Items.Eval(values)
	list, isList := resources.List(found)
	switch {
	case m.expectedBy != nil: // items is written for data, and may well fail on a greeting
		return m.expectedBy.removeGreeting(list, values), nil
	case err != nil:
		return nil, fmt.Errorf("evaluate items: %w", err)
	case !isList && found != nil:
		return []any{found}, nil
	}
	return list, nil
}

// removeGreeting returns the items of an expected message without the greeting. The greeting is the message itself or,
// if the message is a list, the first item that would have satisfied the step alone.
func (s *step) removeGreeting(items []any, values terms) []any {
	_, isList := resources.List(values.Data)
	for i, one := range items {
		alone, _ := s.Expect.Eval(terms{Data: []any{one}, Resume: values.Resume})
		if isList && alone || reflect.DeepEqual(one, values.Data) {
			return slices.Concat(items[:i], items[i+1:])
		}
	}
	return items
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
