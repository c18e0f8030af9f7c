package websocket

import (
	"bytes"
	"cmp"
	"compress/flate"
	"compress/gzip"
	"compress/zlib"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"reflect"
	"slices"
	"time"
	"unicode/utf8"

	"github.com/gorilla/websocket"

	"github.com/drm-cluster/drm/internal/base/times"
	"github.com/drm-cluster/drm/internal/feed/rates"
	"github.com/drm-cluster/drm/resources"
	"github.com/drm-cluster/drm/sink"
)

// received is one message from the server.
type received struct {
	data   []byte
	text   bool
	isPong bool // it matches ping.pong and carries no data

	expectedBy *handshakeStep // the handshake step that consumes it as a greeting; nil for other messages
}

// readMessage returns the next message and its expression variables, or errIdle if none arrived within the poll
// timeout.
func (s *session) readMessage() (received, exprEnv, error) {
	before := s.heardAt
	kind, reader, err := s.conn.NextReader()
	if err != nil {
		return received{}, exprEnv{}, err
	}
	if s.reader.wasIdle() {
		return received{}, exprEnv{}, errIdle
	}
	data, err := s.readAll(reader)
	if errors.Is(err, errSkipped) {
		return s.readMessage()
	}
	if err != nil {
		return received{}, exprEnv{}, err
	}
	text := kind == websocket.TextMessage
	if data, text, err = s.spec.inflate(data, text); err != nil {
		s.logExprError(err)
	}
	var values exprEnv
	if s.parses {
		values = exprEnv{Data: resources.ParseData(data), Resume: s.resume.values()}
	}
	if s.isPong(values) {
		s.heardAt = before // pongs do not reset idle_timeout
		return received{data: data, text: text, isPong: true}, values, nil
	}
	s.meter.Receive(Kind)
	s.meter.Rates.Count(s.key(), rates.Messages, 1)
	if text && s.spec.ValidateUTF8 && !utf8.Valid(data) {
		s.meter.Drop(Kind, resources.DropInvalidUTF8, 1)
		s.sendClose(websocket.CloseInvalidFramePayloadData)
		return received{}, exprEnv{}, newFailure(retryMax, "received a text message that is not valid UTF-8; set validate_utf8 to false to accept it")
	}
	return received{data: data, text: text}, values, nil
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

// readAll reads one message and enforces its size limit. The library's own limit counts only bytes on the wire, and a
// few hundred kilobytes of compressed zeros expand to hundreds of megabytes.
func (s *session) readAll(r io.Reader) ([]byte, error) {
	limit := int(s.spec.messageLimit())
	data := make([]byte, 0, s.sizeHint+1) // one spare byte to detect EOF without growing
	for {
		if len(data) == cap(data) {
			data = append(data, 0)[:len(data)]
		}
		n, err := r.Read(data[len(data):cap(data)])
		data = data[:len(data)+n]
		s.heardAt = s.transport.readAt
		switch {
		case len(data) > limit && s.spec.Resume != nil:
			return nil, s.skipMessage(r)
		case len(data) > limit:
			s.sendClose(websocket.CloseMessageTooBig)
			return nil, websocket.ErrReadLimit
		case errors.Is(err, io.EOF):
			s.sizeHint = min(max(len(data), 63), 4<<10)
			return data, nil
		case err != nil:
			return nil, err
		}
	}
}

var errSkipped = errors.New("a message was skipped")

// skipMessage discards an oversized message and reports a gap. Disconnecting instead would make a resuming server
// resend it forever.
func (s *session) skipMessage(r io.Reader) error {
	began := time.Now()
	if _, err := io.Copy(io.Discard, r); err != nil {
		return err
	}
	s.meter.Drop(Kind, resources.DropTooBig, 1)
	s.seq++
	cause := fmt.Sprintf("a message of more than %d bytes was skipped; see max_message_size and max_decompressed_size", s.spec.messageLimit())
	s.buffer.Note(resources.Gap{From: began, To: time.Now(), Reason: cause})
	s.logAt(slog.LevelWarn, cause)
	return errSkipped
}

// handlePing replies to a ping from the server. It may have to wait for a message that is being written.
func (s *session) handlePing(payload string) error {
	if err := s.conn.WriteControl(websocket.PongMessage, []byte(payload), s.writeDeadline()); err != nil {
		s.recordWriteError("reply to a ping", err)
	}
	return nil
}

// readDeadline returns the deadline for the next byte. Time spent waiting for a slow sink does not count against the
// server.
func (s *session) readDeadline() time.Time {
	if !s.stepDeadline.IsZero() {
		return s.stepDeadline
	}
	var deadline time.Time
	if s.spec.Ping.Type != pingNone {
		deadline = times.Later(s.transport.readAt, s.waitingSince).Add(s.pingInterval() + time.Duration(s.spec.Ping.Timeout))
	}
	if idle := time.Duration(s.spec.IdleTimeout); idle > 0 {
		if idleDeadline := times.Later(s.heardAt, s.waitingSince).Add(idle); deadline.IsZero() || idleDeadline.Before(deadline) {
			deadline = idleDeadline
		}
	}
	return deadline
}

// extendDeadlines postpones the handshake step's deadline and the final read deadline by d, the time that the reader
// was blocked on a full buffer.
func (s *session) extendDeadlines(d time.Duration) {
	s.transport.extendLimit(d)
	if !s.stepDeadline.IsZero() {
		s.stepDeadline = s.stepDeadline.Add(d)
	}
}

// prepareIdle releases the read buffer, and sets the read deadline to the earlier of readDeadline and the next task.
func (s *session) prepareIdle() error {
	s.transport.releaseBuffer()
	deadline := s.readDeadline()
	if at := s.nextTaskAt(); !at.IsZero() && (deadline.IsZero() || at.Before(deadline)) {
		deadline = at
	}
	return s.transport.SetReadDeadline(deadline)
}

// wakeError filters the error of an idle wait. It returns nil if the wait timed out only because a task is due.
func (s *session) wakeError(err error) error {
	if at := s.nextTaskAt(); !at.IsZero() && isTimeout(err) && !time.Now().Before(at) {
		return nil
	}
	return err
}

// nextTaskAt returns when a resubscription or a rate-limited send is due, or the zero time if none is pending.
func (s *session) nextTaskAt() time.Time {
	at := s.resub.nextAt()
	if len(s.sendQueue) > 0 && s.limiter != nil && (at.IsZero() || s.limiter.reservedAt.Before(at)) {
		at = s.limiter.reservedAt
	}
	return at
}

var errNoID = errors.New("the result is empty")

// needsParsing reports whether any expression of the spec reads the messages.
func (s *spec) needsParsing() bool {
	return len(s.Handshake)+len(s.Control) > 0 || s.Resume != nil || s.Reply != nil || !s.Ping.Pong.Empty() || !s.Ping.From.Empty() ||
		!s.Filter.Empty() || !s.Transform.Empty() || !s.ID.Empty() || !s.Items.Empty()
}

// bufferResult is the result of putting one message into the buffer.
type bufferResult struct {
	items      uint64 // offered to the buffer
	incomplete bool   // an item had no room, or an expression failed
}

// bufferMessage applies items, filter, transform and id to a message, and pushes the results into the sink's buffer.
func (s *session) bufferMessage(m received, values exprEnv) (bufferResult, error) {
	if m.isPong {
		return bufferResult{}, nil
	}
	all, failed := s.spec.appendItems(make([]item, 0, 1), m, values)
	b := bufferResult{items: uint64(len(all)), incomplete: failed != nil}
	if m.expectedBy != nil && b == (bufferResult{}) {
		return b, nil
	}
	s.meter.Rates.Record(s.key(), s.epoch, s.heardAt, "", m.data)
	s.buffer.Judge(failed)
	if failed != nil {
		s.logExprError(failed)
	}
	for _, i := range all {
		s.seq++ // mirrors the buffer's numbering
		begun := time.Now()
		err := s.buffer.Push(s.ctx, i)
		s.extendDeadlines(time.Since(begun))
		switch {
		case errors.Is(err, sink.ErrFull) && s.spec.Buffer.OnFull != sink.FullDisconnect:
			b.incomplete = true
		case err != nil:
			return b, err
		}
	}
	return b, nil
}

// appendItems appends the items of a message for the sink. A non-nil error explains why some are missing.
func (s *spec) appendItems(all []item, m received, values exprEnv) ([]item, error) {
	from := &resources.Original{Raw: m.data, Value: values.Data}
	if s.Items.Empty() && m.expectedBy == nil {
		i := item{data: m.data}
		if !m.text {
			i.contentType = resources.ContentBytes
		}
		return s.appendShaped(all, i, from, values)
	}
	list, err := s.listItems(m, values)
	for _, one := range list {
		var i item
		var failed error
		i.data, i.contentType, failed = from.Write(one)
		if failed == nil {
			values.Data = one
			all, failed = s.appendShaped(all, i, from, values)
		}
		err = cmp.Or(err, failed)
	}
	return all, err
}

// listItems evaluates items. For a greeting it returns only the data that came with it.
func (s *spec) listItems(m received, values exprEnv) ([]any, error) {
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
func (s *handshakeStep) removeGreeting(items []any, values exprEnv) []any {
	_, isList := resources.List(values.Data)
	for i, one := range items {
		alone, _ := s.Expect.Eval(exprEnv{Data: []any{one}, Resume: values.Resume})
		if isList && alone || reflect.DeepEqual(one, values.Data) {
			return slices.Concat(items[:i], items[i+1:])
		}
	}
	return items
}

// appendShaped applies filter, transform and id to a message or one of its items, and appends the result unless it is
// filtered out.
func (s *spec) appendShaped(all []item, i item, from *resources.Original, values exprEnv) ([]item, error) {
	if wanted, err := s.Wants(values); !wanted {
		return all, err
	}
	if err := s.MakeOf(from, values, &i.data, &i.contentType); err != nil {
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

// Values of decompress, for services that compress payloads themselves. This is independent of WebSocket compression.
const (
	inflateAuto    = "auto" // decompress gzip if expressions read the messages
	inflateNone    = "none"
	inflateGzip    = "gzip"
	inflateDeflate = "deflate" // with or without a zlib header
)

var gzipMagic = []byte{0x1f, 0x8b}

// inflate decompresses a message according to the decompress field, and reports whether the result is text. If that
// fails, it returns the original message and an error.
func (s *spec) inflate(data []byte, text bool) ([]byte, bool, error) {
	isGzip := bytes.HasPrefix(data, gzipMagic)
	if text || s.Decompress == inflateNone || s.Decompress == inflateAuto && !(isGzip && s.needsParsing()) {
		return data, text, nil
	}
	var from io.Reader
	var err error
	switch {
	case s.Decompress != inflateDeflate:
		from, err = gzip.NewReader(bytes.NewReader(data))
	case len(data) > 1 && data[0]&0x0f == 8 && (int(data[0])<<8|int(data[1]))%31 == 0: // RFC 1950, section 2.2
		from, err = zlib.NewReader(bytes.NewReader(data))
	default:
		from = flate.NewReader(bytes.NewReader(data))
	}
	var inflated []byte
	if err == nil {
		inflated, err = io.ReadAll(io.LimitReader(from, int64(s.MaxDecompressedSize)+1))
	}
	switch {
	// many servers omit the final block
	case err != nil && !(errors.Is(err, io.ErrUnexpectedEOF) && s.Decompress == inflateDeflate && len(inflated) > 0):
		return data, text, fmt.Errorf("decompress a message: %w", err)
	case len(inflated) > int(s.MaxDecompressedSize):
		return data, text, fmt.Errorf("decompress a message: it has more than %d bytes; see max_decompressed_size", s.MaxDecompressedSize)
	}
	return inflated, utf8.Valid(inflated), nil
}
