package websocket

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"
	"unicode/utf8"
	"weak"

	"github.com/gorilla/websocket"

	"github.com/drm-cluster/drm/internal/base/cloudevent"
	"github.com/drm-cluster/drm/internal/base/footprint"
	"github.com/drm-cluster/drm/internal/base/times"
	"github.com/drm-cluster/drm/metrics"
	"github.com/drm-cluster/drm/resources/internal/expr"
	"github.com/drm-cluster/drm/resources/internal/pipeline"
	"github.com/drm-cluster/drm/resources/internal/sink"
)

// received is one message from the server.
type received struct {
	data    []byte
	text    bool
	isPong  bool // it matches ping.pong and carries no data
	values  exprEnv
	endTurn func() // of pipeline.Feed.AwaitParsing; makeItems calls it

	expectedBy *handshakeStep // the handshake step that consumes it as a greeting; nil for other messages
}

// frames is a message as it has arrived.
type frames struct {
	data   []byte
	text   bool
	before time.Time // session.heardAt before it
}

// readFrames waits for the next message that is not skipped. An idle connection waits here, so the callers must keep
// their stack frames small. The runtime halves an 8 KiB stack only while less than 2 KiB of it is in use.
func (s *session) readFrames() (frames, error) {
	for {
		before := s.heardAt
		s.feed.Hold(0) // the last message is queued
		kind, reader, err := s.conn.NextReader()
		if err != nil {
			return frames{}, err
		}
		s.greeted, s.transport.inMessage = true, true
		data, err := s.readAll(reader, kind == websocket.TextMessage)
		if s.transport.inMessage = err != nil && !errors.Is(err, errSkipped); !errors.Is(err, errSkipped) {
			return frames{data, kind == websocket.TextMessage, before}, err
		}
	}
}

// readMessage waits for the next message, and decodes it.
func (s *session) readMessage() (received, error) {
	f, err := s.readFrames()
	if err != nil {
		return received{}, err
	}
	return s.decodeMessage(f), nil
}

// decodeMessage decompresses, parses and counts a message.
func (s *session) decodeMessage(f frames) (m received) {
	var err error
	if m.data, m.text, err = s.spec.inflate(f.data, f.text); err != nil {
		s.logExprError(err)
	}
	s.feed.Hold(len(m.data))
	if m.endTurn = func() {}; s.spec.parses {
		m.values.Resume = s.resume.values()
		s.parseMessage(&m)
	}
	if m.isPong = s.isPong(m.values); m.isPong {
		s.heardAt = f.before // pongs do not reset idle_timeout
		return m
	}
	s.feed.CountMessage()
	return m
}

// isPong reports whether a message matches ping.pong. An expression error counts as false and is not logged, because
// data messages may have a different type than pongs.
func (s *session) isPong(values exprEnv) bool {
	pong := s.spec.Ping.Pong
	if pong.Empty() {
		return false
	}
	is, err := pong.Eval(values)
	return err == nil && is
}

// readAll reads one message, or skips it and returns errSkipped. The size limit counts decompressed bytes, because a few
// hundred kilobytes of compressed zeros expand to hundreds of megabytes.
func (s *session) readAll(r io.Reader, isText bool) ([]byte, error) {
	limit := int(s.spec.messageLimit())
	var data []byte
	for {
		if len(data) == cap(data) {
			more := max(s.sizeHint+1-len(data), 1) // one spare byte to detect EOF without growing
			if err := s.awaitRoom(len(data) + more); err != nil {
				return nil, err
			}
			data = slices.Grow(data, more)
		}
		n, err := r.Read(data[len(data):cap(data)])
		data = data[:len(data)+n]
		s.heardAt = s.transport.watermark.ReadAt
		switch {
		case len(data) > limit:
			return nil, s.skipOversized(r)
		case errors.Is(err, io.EOF) && isText && s.spec.ValidateUTF8 && !utf8.Valid(data):
			s.reportSkipped(metrics.DropInvalidUTF8, errInvalidUTF8)
			return nil, errSkipped
		case errors.Is(err, io.EOF):
			s.sizeHint = min(max(len(data), 63), 4<<10)
			if cap(data) > 4*s.sizeHint && cap(data) > 2*len(data) { // a buffer would keep the spare capacity alive
				data = bytes.Clone(data)
			}
			return data, nil
		case err != nil:
			return nil, err
		}
	}
}

// awaitRoom waits until the node has memory for size bytes of a message. That time doesn't count against the server.
func (s *session) awaitRoom(size int) error {
	limit := int(s.spec.messageLimit())
	if s.transport.busy && s.feed.IsShort() { // the next read takes a chunk, which a feed keeps if it then waits
		size, limit = size+readAhead, limit+readAhead
	}
	if s.feed.TryRoom(size, limit) {
		return nil
	}
	begun := time.Now()
	err := s.feed.AwaitRoom(s.ctx, size, limit)
	s.waitingSince = time.Now()
	s.extendDeadlines(s.waitingSince.Sub(begun))
	return err
}

var (
	errSkipped     = errors.New("a message was skipped")
	errInvalidUTF8 = errors.New("a text message that is not valid UTF-8 was skipped; set validate_utf8 to false to accept it")
)

// skipOversized reports a message as lost, and then discards its rest, which may never end.
func (s *session) skipOversized(r io.Reader) error {
	s.reportSkipped(metrics.DropTooBig,
		fmt.Errorf("a message of more than %d bytes was skipped; see max_message_size and max_decompressed_size", s.spec.messageLimit()))
	s.feed.Hold(0)
	chunk := chunkPool.Get().(*[readAhead]byte)
	defer chunkPool.Put(chunk)
	for {
		_, err := r.Read(chunk[:])
		s.heardAt = s.transport.watermark.ReadAt
		if errors.Is(err, io.EOF) {
			return errSkipped
		} else if err != nil {
			return err
		}
	}
}

// reportSkipped queues a gap in place of a message, which gets no reply. The connection stays open: closing it would
// lose the messages that follow, and a server that resumes would send the same one again.
func (s *session) reportSkipped(reason string, cause error) {
	s.stepMu.Lock()
	defer s.stepMu.Unlock()
	s.reportGapBeforeItems()
	s.feed.Drop(reason, cause, s.transport.watermark.FindGapStart())
}

// handlePing replies to a ping from the server. It may have to wait for a message that is being written.
func (s *session) handlePing(payload string) error {
	if err := s.conn.WriteControl(websocket.PongMessage, []byte(payload), s.writeDeadline()); err != nil {
		s.recordWriteError("reply to a ping", err)
	}
	return nil
}

// readDeadline returns the deadline for the next byte. Time spent waiting for a slow sink does not count against the
// server, and ping.timeout begins when the ping has left.
func (s *session) readDeadline(time.Time) time.Time {
	if !s.stepDeadline.IsZero() {
		return s.stepDeadline
	}
	var deadline time.Time
	if s.spec.Ping.Type != pingNone {
		pingedAt := time.Now()
		if after := s.transport.pingedAfter.Load(); after != 0 {
			pingedAt = s.openedAt.Add(time.Duration(after))
		}
		dueAt := times.Later(s.transport.watermark.ReadAt, s.waitingSince).Add(s.pingInterval())
		deadline = times.Later(dueAt, pingedAt).Add(time.Duration(s.spec.Ping.Timeout))
	}
	if idle := time.Duration(s.spec.IdleTimeout); idle > 0 {
		if idleDeadline := times.Later(s.heardAt, s.waitingSince).Add(idle); deadline.IsZero() || idleDeadline.Before(deadline) {
			deadline = idleDeadline
		}
	}
	return deadline
}

// extendDeadlines postpones the handshake step's deadline and the final read deadline by d, the time that the reader
// waited for room or for a turn.
func (s *session) extendDeadlines(d time.Duration) {
	s.transport.extendLimit(d)
	if !s.stepDeadline.IsZero() {
		s.stepDeadline = s.stepDeadline.Add(d)
	}
}

// listProtocolExpressions returns the sources of the expressions that the session itself applies to each message.
func (s *spec) listProtocolExpressions() []string {
	sources := []string{s.Ping.Pong.String(), s.Ping.From.String()}
	for _, c := range s.Control {
		sources = append(sources, c.When.String())
	}
	if s.Resume != nil {
		for _, capture := range s.Resume.Capture {
			sources = append(sources, capture.String())
		}
	}
	return slices.DeleteFunc(sources, func(source string) bool { return source == "" })
}

// needsParsing reports whether any expression of the spec reads the messages.
func (s *spec) needsParsing() bool {
	return len(s.Handshake) > 0 || s.Reply != nil || s.NeedsData() || len(s.listProtocolExpressions()) > 0
}

// listMembers returns the members of a message that the spec needs after the handshake, or nil for all.
func (s *spec) listMembers() []string {
	if s.Reply != nil {
		return nil // its templates may use any member
	}
	return s.ListMembers(s.listProtocolExpressions()...)
}

// parseMessage parses m into the variable data of expressions. A message of 8 KiB or more first waits for its share of
// the node's memory for parsing, which the caller must give back with m.endTurn.
func (s *session) parseMessage(m *received) {
	if m.isLarge() {
		begun := time.Now()
		m.endTurn = s.feed.AwaitParsing(m.data)
		s.extendDeadlines(time.Since(begun))
	}
	if s.established {
		m.values.Data = expr.ParseData(m.data, s.spec.members...)
	} else {
		m.values.Data = expr.ParseData(m.data)
	}
}

func (m *received) isLarge() bool { return len(m.data) >= footprint.LargeMessage }

// makeItems returns the items of m for the sink, appended to the empty slice to. A greeting, which is a message that a
// handshake step expects, is not delivered itself. Only the other items that the expression items finds in it are.
func (s *session) makeItems(to []sink.Item, m *received) pipeline.Batch {
	defer m.endTurn()
	whole, values := sink.Item{Type: "drm.websocket.message", Data: m.data, Since: s.transport.watermark.FindGapStart()}, m.values
	if !m.text {
		whole.ContentType = cloudevent.ContentBytes
	}
	switch {
	case m.isPong, m.expectedBy != nil && s.spec.Items.Empty():
		return pipeline.Batch{}
	case m.expectedBy != nil:
		found, _ := s.spec.Items.Eval(values) // items is written for data, and may well fail on a greeting
		list, _ := expr.List(found)
		return s.spec.ApplyToItems(s.feed, to, whole, values.Data, values, m.expectedBy.removeGreeting(list, values))
	}
	return s.spec.Apply(s.feed, to, whole, values.Data, values)
}

// queued is the result of passing one message to the pipeline.
type queued struct {
	items    int
	complete bool // no item was lost
}

// queueItems passes the items of m to the pipeline. It blocks while the buffer is full, if the spec says so.
func (s *session) queueItems(m *received, b *pipeline.Batch) (q queued, err error) {
	q = queued{items: b.Len, complete: true}
	if m.isPong {
		return q, nil
	}
	if m.expectedBy == nil || !b.IsEmpty() {
		s.feed.RecordMessage(s.heardAt, "", m.data)
	}
	if m.isLarge() && m.values.Data != nil { // parsed, it is too large to be kept while the sink is awaited
		defer s.restoreValue(m, weak.Make(new(m.values.Data)))
		m.values.Data = nil
	}
	begun := time.Now()
	q.complete, err = s.feed.Queue(b)
	s.extendDeadlines(time.Since(begun))
	return q, err
}

// restoreValue puts the parsed value back into m, after queueItems has held it only weakly. If the garbage collector
// has freed it, m is parsed again, but only if the handshake, reply, control or ping.from may still read it.
func (s *session) restoreValue(m *received, parsed weak.Pointer[any]) {
	if value := parsed.Value(); value != nil {
		m.values.Data = *value
	} else if !s.established || len(s.spec.Reply)+len(s.spec.Control) > 0 || !s.spec.Ping.From.Empty() {
		s.parseMessage(m)
		m.endTurn()
	}
}
