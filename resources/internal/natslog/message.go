package natslog

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/internal/base/cloudevent"
	"github.com/drm-cluster/drm/internal/eventlog"
	"github.com/drm-cluster/drm/resources/internal/fence"
)

// message is a stored message as the JetStream API returns it.
type message struct {
	Subject string    `json:"subject"`
	Seq     uint64    `json:"seq"`
	Header  []byte    `json:"hdrs"` // in wire format
	Data    []byte    `json:"data"`
	Time    time.Time `json:"time"` // when it was stored

	header nats.Header
}

// getRequest requests the message at Seq or, if Next is set, the first message from Seq on whose subject matches Next.
type getRequest struct {
	Seq  uint64 `json:"seq"`
	Next string `json:"next_by_subj,omitempty"`
}

// getMessage requests a message from the stream's leader. It returns nil if there is none.
func (s *Stream) getMessage(ctx context.Context, nc *nats.Conn, req getRequest) (*message, error) {
	body, err := json.Marshal(req)
	if err != nil {
		return nil, err
	}
	reply, err := nc.RequestWithContext(ctx, s.spec.apiPrefix()+"STREAM.MSG.GET."+s.spec.Stream, body)
	if err != nil {
		return nil, fmt.Errorf("read message %d of stream %s: %w", req.Seq, s.spec.Stream, fence.PreferCause(ctx, err))
	}
	var resp struct {
		Message *message            `json:"message"`
		Error   *jetstream.APIError `json:"error"`
	}
	err = json.Unmarshal(reply.Data, &resp)
	switch {
	case err == nil && resp.Error != nil && resp.Error.ErrorCode == jetstream.JSErrCodeMessageNotFound:
		return nil, nil
	case err == nil && resp.Error != nil:
		err = resp.Error
	case err == nil && resp.Message == nil:
		err = errors.New("the response has neither message nor error")
	case err == nil && len(resp.Message.Header) > 0:
		resp.Message.header, err = nats.DecodeHeadersMsg(resp.Message.Header)
	}
	if err != nil {
		return nil, fmt.Errorf("read message %d of stream %s: %w", req.Seq, s.spec.Stream, err)
	}
	return resp.Message, nil
}

// nextMessage returns the first message at or after seq that matches s.subjects, or nil if there is none.
func (s *Stream) nextMessage(ctx context.Context, nc *nats.Conn, seq uint64) (first *message, err error) {
	subjects := s.subjects
	if len(subjects) == 0 {
		subjects = []string{">"}
	}
	for _, subject := range subjects {
		m, err := s.getMessage(ctx, nc, getRequest{Seq: seq, Next: subject})
		if err != nil {
			return nil, err
		}
		if m != nil && (first == nil || m.Seq < first.Seq) {
			first = m
		}
	}
	return first, nil
}

// Get reads an event again by its ref. It returns eventlog.ErrGone if the event is no longer in the stream.
// It fails for a message whose subject the spec doesn't select.
func (s *Stream) Get(ctx context.Context, ref string) (events.Event, error) {
	_, id, at, err := eventlog.ParseRef(ref)
	if err != nil {
		return events.Event{}, err
	}
	ctx, cancel := withRequestTimeout(ctx)
	defer cancel()
	nc, err := s.conn.Get(ctx)
	if err != nil {
		return events.Event{}, err
	}
	m, err := s.getMessage(ctx, nc, getRequest{Seq: uint64(at.Rev)})
	if m == nil && err == nil {
		m, err = s.getRefetched(ctx, nc, uint64(at.Rev))
	}
	if err != nil {
		return events.Event{}, err
	}
	if m != nil {
		e := s.toEvent(m)
		s.restoreFallbackID(&e, m, id)
		if e.Ref() == ref {
			if err := s.checkSubject(ctx, m.Subject); err != nil {
				return events.Event{}, err
			}
			return e, nil
		}
	}
	return events.Event{}, fmt.Errorf("read message %d of stream %s: %w", at.Rev, s.spec.Stream, eventlog.ErrGone)
}

// toEvent converts m to an event. The ID is the publisher's: JetStream's deduplication header, or else the CloudEvents
// ID. Without either, it is fallbackID.
func (s *Stream) toEvent(m *message) events.Event {
	e := eventlog.OfMessage(eventlog.TopicOf(m.Subject), int64(m.Seq), m.header, m.Data)
	id := cmp.Or(m.header.Get(jetstream.MsgIDHeader), e.OwnID)
	if id == "" {
		eventlog.AssignID(&e, s.fallbackID(m))
	} else {
		eventlog.AssignID(&e, cloudevent.IDOf(id))
	}
	if e.Time.IsZero() {
		e.Time = m.Time
	}
	return e
}

// fallbackID returns the ID for a message without a publisher's ID. It is unique even if the stream is recreated.
func (s *Stream) fallbackID(m *message) string {
	return cloudevent.IDOf(fmt.Sprintf("%s/%d/%d", s.spec.Stream, m.Seq, m.Time.UnixNano()))
}
