// Package stream reads HTTP responses that don't end: server-sent events and JSON Lines.
//
//	response ─▶ Stream.Detect ─▶ Stream.Read ─▶ events ─▶ Identifier: message ids
//	   ▲                              │ closed, lost or silent
//	   └─── pipeline.Connector ◀──────┘
//
// Package polling makes the requests and reports the state. Package httppoll delivers the events and stores the
// position.
package stream

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"mime"
	"net"
	"net/http"
	"os"
	"strings"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/footprint"
	"github.com/drm-cluster/drm/internal/base/scan"
	"github.com/drm-cluster/drm/resources/internal/pacing"
	"github.com/drm-cluster/drm/resources/internal/pipeline"
	"github.com/drm-cluster/drm/resources/internal/sink"
)

// The values of Options.Mode. SSE and Lines are also the values of Stream.Framing.
const (
	Auto  = "auto"
	SSE   = "sse"
	Lines = "lines"
	Never = "never"
)

// MediaType is the media type of server-sent events.
const MediaType = "text/event-stream"

const (
	// probeTime is how long a response of JSON Lines must stay open to count as a stream.
	probeTime = 3 * time.Second
	// minRetry is the shortest reconnection time that a server can set.
	minRetry = 100 * time.Millisecond
	// The read buffer is small while a stream is idle, and grows while reads fill it.
	minBuffer, maxBuffer = 512, 64 << 10
)

// Options holds the spec fields that configure streams. Start from Defaults.
type Options struct {
	Mode         string              `json:"stream" oneof:"auto sse lines never"`
	IdleTimeout  cluster.Duration    `json:"idle_timeout" min:"0s" max:"8760h"`
	Reconnect    pacing.Reconnect    `json:"reconnect"`
	ConnectLimit pacing.ConnectLimit `json:"connect_limit"`
}

// Defaults returns the defaults of the fields that a spec omits. They match those of the websocket kind.
func Defaults() Options {
	return Options{Mode: Auto, Reconnect: pacing.DefaultReconnect(time.Second, time.Minute), ConnectLimit: pacing.DefaultConnectLimit()}
}

// Limits bound a response.
type Limits struct {
	Timeout time.Duration // the longest time without receiving a byte
	MaxSize int           // the size limit of an event
}

// Stream is the state of one run's stream across its connections. It is not for concurrent use.
type Stream struct {
	*Options
	Framing string // SSE or Lines; empty while the responses are ordinary ones
	// JSONLines means that the spec expects JSON Lines, whatever the media type. Finite means that the last such
	// response was complete, so that a slow one is not taken for a stream.
	JSONLines, Finite bool

	Gap       *sink.Gap          // not yet delivered to the sink, and without its end; nil: there is none
	Watermark pipeline.Watermark // of the current connection
	Gauge     *pipeline.Gauge    // counts the connection in the metrics; optional
	Feed      *pipeline.Feed     // is told of each connection, and has the memory for what is read; optional
	LastID    string             // the id to resume after, once the events that Read has passed on are delivered

	// Memory lets large responses take turns, also ordinary ones. If it is nil, they take none.
	Memory *footprint.Reservation

	routine       bool          // the server has closed the last connection after a new id or a retry field, which is no failure
	probed        bool          // Framing is a guess about the current response
	maybeFinite   bool          // that response ended soon enough to be an ordinary one
	firstLineHash uint64        // the hash of its first line
	retry         time.Duration // the server's reconnection time
	openFor       time.Duration // how long the last connection was open
}

// New returns the Stream of a run. framing is the Framing that the previous run has stored.
func New(spec *Options, framing string) *Stream {
	s := &Stream{Options: spec, Framing: framing}
	switch spec.Mode {
	case SSE, Lines:
		s.Framing = spec.Mode
	case Never:
		s.Framing = ""
	}
	return s
}

// ContentTypeError describes a response that came in place of the expected stream, as after the end of a session.
type ContentTypeError string

func (e ContentTypeError) Error() string { return string(e) }

// Detect sets Framing from the headers of a successful response. It reports whether the response may be a stream of
// lines, which the caller must then determine with Probe.
func (s *Stream) Detect(header http.Header) (probe bool, err error) {
	media, _, _ := mime.ParseMediaType(header.Get("Content-Type"))
	s.probed = false
	switch {
	case s.Mode == Never:
	case s.Framing != "" && media == "text/html":
		return false, ContentTypeError("the response is an HTML page, not a stream")
	case s.Mode != Auto:
	case media == MediaType:
		s.Framing = SSE
	case s.Framing == SSE:
		return false, ContentTypeError(fmt.Sprintf(`the content type is %q, not %s as before; to poll it, set stream to "never"`, media, MediaType))
	case s.maybeFinite:
		return true, nil
	case s.Framing == "" && !s.Finite && header.Get("Content-Length") == "":
		return s.JSONLines || strings.HasSuffix(media, "ndjson") || strings.Contains(media, "jsonl") || media == "application/stream+json", nil
	}
	return false, nil
}

// Probe sets Framing to Lines if a body is still open after a short time. A slow download looks the same, but ends, and
// the next response begins with the same line; that sets Framing back. Probe returns a reader of the whole body. The
// caller must call stop after it has cancelled the request. s.Memory spools what exceeds footprint.LargeBody, with
// await.
func (s *Stream) Probe(ctx context.Context, body io.Reader, limits Limits, await func(int, bool) error) (whole io.Reader, stop func()) {
	from, to := net.Pipe() // unlike a response body, it can still be read after a deadline
	end, done := &errorReader{}, make(chan struct{})
	go func() {
		defer close(done)
		defer to.Close()
		_, end.err = io.CopyBuffer(to, body, make([]byte, 4<<10))
	}()
	stop = func() {
		_ = from.Close()
		<-done
	}
	deadline := time.Now().Add(min(probeTime, limits.Timeout/2))
	_ = from.SetReadDeadline(deadline) // it fails only after the body's end
	limited := io.LimitReader(from, int64(limits.MaxSize)+1)
	head, err := io.ReadAll(io.LimitReader(limited, footprint.LargeBody))
	spooled := io.MultiReader()
	if len(head) == footprint.LargeBody {
		spooled, _, err = s.Memory.Spool(ctx, limited, limits.MaxSize, func(length int, needsTurn bool) error {
			left := time.Until(deadline)
			err := await(length, needsTurn)
			deadline = time.Now().Add(left) // the wait is not the server's
			_ = from.SetReadDeadline(deadline)
			return err
		})
	}
	_ = from.SetReadDeadline(time.Time{})
	line, _, _ := bytes.Cut(head, []byte("\n"))
	start := hashEvent(Event{Data: line})
	s.Framing = ""
	if errors.Is(err, os.ErrDeadlineExceeded) && (!s.maybeFinite || start != s.firstLineHash) {
		s.Framing, s.probed = Lines, !s.maybeFinite
	}
	s.maybeFinite, s.firstLineHash = false, start
	return io.MultiReader(bytes.NewReader(head), spooled, from, end), stop
}

// errorReader returns err, or io.EOF if that is nil.
type errorReader struct{ err error }

func (r *errorReader) Read([]byte) (int, error) {
	if r.err == nil {
		return 0, io.EOF
	}
	return 0, r.err
}

// The reasons why Read ends a stream, beside the errors of the connection.
var (
	ErrClosed = errors.New("the server has closed the stream")
	ErrSilent = errors.New("silent")
)

// Read passes the events of a body to deliver as they arrive, until the body ends. It calls deliver without events at
// the start, and when only LastID has changed. It calls abort to interrupt a read that takes too long; the time spent
// in deliver doesn't count. Read returns the reason for the end, and has opened a Gap.
func (s *Stream) Read(body io.Reader, limits Limits, abort func(), deliver func([]Event) error) (err error) {
	p := &parser{sse: s.Framing == SSE, limit: limits.MaxSize, lastID: s.LastID, retry: s.retry}
	opened, firstID := time.Now(), s.LastID
	s.Watermark = pipeline.NewWatermark(opened)
	s.Watermark.Replays = firstID != ""
	defer func() {
		s.retry, s.openFor = p.retry, time.Since(opened)
		s.recordEnd(err, limits, s.LastID != firstID)
	}()
	if err := deliver(nil); err != nil {
		return err
	}
	in := timedReader{body: body, abort: abort, timeout: limits.Timeout, idleTimeout: time.Duration(s.IdleTimeout)}
	for {
		began := time.Now()
		chunk, readErr := in.readChunk()
		s.Watermark.RecordRead(began, time.Now(), len(chunk) > 0, p.line != nil || p.next.Data != nil)
		held := p.measurePartial() + len(chunk)
		if f := s.Feed; f != nil {
			f.Pace()
			if err := f.AwaitRoom(f.DeliveryContext(), held+in.findNextSize(), limits.MaxSize+2*maxBuffer); err != nil {
				return err
			}
		}
		events, parseErr := p.parseChunk(chunk)
		if errors.Is(readErr, ErrClosed) && !p.sse && scan.Valid(p.line) {
			events = p.parseLine(events, p.line) // the last line needs no line end
		}
		if len(events) > 0 {
			in.idle = 0
		}
		if id := UsableID(p.lastID); len(events) > 0 || id != s.LastID {
			s.LastID = id
			s.Feed.Hold(held)
			if err := deliver(events); err != nil {
				return err
			}
		}
		if partial := p.measurePartial(); len(events) > 0 || partial == 0 { // an unfinished event keeps what it was granted
			s.Feed.Hold(partial)
		}
		if parseErr != nil {
			return parseErr
		}
		if readErr != nil {
			return readErr
		}
	}
}

// recordEnd records why a connection ended, and opens a gap unless one is open. advanced means that the
// connection changed LastID.
func (s *Stream) recordEnd(reason error, limits Limits, advanced bool) {
	closed := errors.Is(reason, ErrClosed)
	s.maybeFinite = closed && s.probed && s.openFor < limits.Timeout
	s.routine = closed && (advanced || s.retry > 0)
	if s.Gap == nil {
		s.Gap = &sink.Gap{From: s.Watermark.FindGapStart(), Reason: fmt.Sprint(reason)}
	}
}

// DescribeEnd adds what the last connection has shown to the failure that has ended it or the attempt after it.
// maxRetry limits the server's reconnection time.
func (s *Stream) DescribeEnd(f *pipeline.Failure, maxRetry time.Duration) {
	f.Uptime, f.Suggested = s.openFor, min(s.retry, maxRetry)
	if s.routine && errors.Is(f, ErrClosed) {
		f.Retry = pipeline.RetryRoutine
	}
	s.openFor, s.routine = 0, false
}

// timedReader reads a body, and aborts the request when the server is silent.
type timedReader struct {
	body                 io.Reader
	abort                func()
	timeout, idleTimeout time.Duration

	idle   time.Duration // spent in reads since the last event
	buffer []byte
	last   int // bytes that the last read returned
}

// findNextSize returns the size of the buffer for the next read.
func (r *timedReader) findNextSize() int { return min(max(minBuffer, 4*r.last), maxBuffer) }

// readChunk returns the next bytes, which are valid until the next call.
func (r *timedReader) readChunk() (chunk []byte, err error) {
	if size := r.findNextSize(); size > len(r.buffer) || size < len(r.buffer)/8 {
		r.buffer = make([]byte, size)
	}
	limit := r.timeout
	if r.idleTimeout > 0 {
		limit = min(limit, r.idleTimeout-r.idle)
	}
	began, timer := time.Now(), time.AfterFunc(limit, r.abort)
	r.last, err = r.body.Read(r.buffer)
	expired := !timer.Stop()
	r.idle += time.Since(began)
	switch {
	case expired && limit < r.timeout:
		err = fmt.Errorf("%w: no event for %s (idle_timeout)", ErrSilent, r.idleTimeout)
	case expired:
		err = fmt.Errorf("%w: no data for %s; set timeout above the server's keep-alive interval", ErrSilent, limit)
	case errors.Is(err, io.EOF):
		err = ErrClosed
	case err != nil:
		err = fmt.Errorf("connection lost: %w", err)
	}
	return r.buffer[:r.last], err
}

// BrowserName is the name that browsers give to a server-sent event without one. In expressions, such an event has "".
const BrowserName = "message"
