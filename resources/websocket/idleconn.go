package websocket

import (
	"context"
	"errors"
	"io"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/gorilla/websocket"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/resources"
)

const (
	closeFrameTimeout   = 50 * time.Millisecond // for the close frame, after which the connection is closed anyway
	maxHandshakeSize    = 256 << 10             // bytes of the handshake response, including certificates
	typicalResponseSize = 512                   // fits most handshake responses without TLS
)

var (
	errFenced          = errors.New("this node no longer holds the resource")
	errHandshakeTooBig = errors.New("the handshake response is too large")
)

// fencedConn is the TCP connection underneath a WebSocket and its TLS. It is closed when the run's context ends, and
// refuses writes from then on. Every byte passes through Write, including the library's own pongs and close frames, and
// Write checks ctx.Err each time. That matters after a pause (SIGSTOP, a frozen machine), when timers are due and
// frames await replies although another node may hold the resource by now.
type fencedConn struct {
	net.Conn
	ctx          context.Context
	slots        *dialSlots
	handoverCode int            // close code for a move or a spec change
	grace        *ackGraceState // nil if the spec has no acknowledgements

	closing    atomic.Bool // lets the close frame pass after ctx has ended
	unbind     func() bool
	shutdownWG sync.WaitGroup

	mu            sync.Mutex
	ws            *websocket.Conn // nil during the handshake
	finalDeadline *time.Time      // upper bound for read deadlines, or nil

	// Used only by the reading goroutine.
	setDeadline    func() error     // called before each read that may block; nil during the handshake
	pollTimeout    time.Duration    // timeout of the next read, or noWait; 0 means use setDeadline
	readAt         time.Time        // when the last byte was read
	caughtUpAt     time.Time        // when everything that the server had sent was last known to be read
	handshakeBytes int32            // bytes read during the handshake
	drained        bool             // the last read returned all available data
	wakeByte       [1]byte          // the byte read by awaitByte
	chunk          *[readAhead]byte // nil while the connection is idle
	ahead          []byte           // read from the socket, not yet returned by Read
}

// ackGraceState keeps a fencedConn writable after a planned stop, so that messages that the sink still accepts are
// acknowledged. The grace period ends with the claim, on release, or after ackGrace.
type ackGraceState struct {
	held     context.Context
	released chan struct{} // capacity 1
}

// readAhead is the size of the pooled read buffer. A connection holds one only while data arrives, so thousands of idle
// connections need none.
const readAhead = 16 << 10

var chunkPool = sync.Pool{New: func() any { return new([readAhead]byte) }}

// newFencedConn wraps conn so that it is closed when ctx ends. The caller must call release when done with it.
func newFencedConn(ctx context.Context, conn net.Conn, slots *dialSlots, code int, acks *ackQueue) *fencedConn {
	c := &fencedConn{Conn: conn, ctx: ctx, slots: slots, handoverCode: code}
	if acks != nil {
		c.grace = &ackGraceState{held: acks.held, released: make(chan struct{}, 1)}
	}
	c.setLinger(dropUnsent)
	c.shutdownWG.Add(1)
	c.unbind = context.AfterFunc(ctx, c.shutdown)
	return c
}

// SO_LINGER values, which control what the kernel does with unsent bytes on close. dropUnsent is set from the start,
// because a killed process cannot set it, and its bytes would arrive when another node holds the resource.
const (
	dropUnsent = 0
	sendUnsent = -1
)

func (c *fencedConn) setLinger(linger int) {
	if tcp, isTCP := c.Conn.(*net.TCPConn); isTCP {
		_ = tcp.SetLinger(linger) // fails only if the connection is closed
	}
}

// Close implements net.Conn. Unsent data is still transmitted, unless another node may hold the resource by now.
func (c *fencedConn) Close() error {
	if _, ok := c.closeCode(); ok {
		c.setLinger(sendUnsent)
	}
	return c.Conn.Close()
}

// release closes the connection and waits for a concurrent shutdown to finish.
func (c *fencedConn) release() {
	if c.grace != nil && len(c.grace.released) == 0 {
		c.grace.released <- struct{}{}
	}
	if c.unbind() {
		c.shutdownWG.Done()
	}
	c.shutdownWG.Wait()
	_ = c.Close() // may be closed already
}

// markOpen records that the WebSocket handshake is complete.
func (c *fencedConn) markOpen(conn *websocket.Conn) {
	c.mu.Lock()
	c.ws = conn
	c.mu.Unlock()
}

// shutdown closes the connection when ctx ends. It first waits out the ack grace period, if any, and sends a close
// frame if that is still permitted.
func (c *fencedConn) shutdown() {
	defer c.shutdownWG.Done()
	defer c.Close()
	c.mu.Lock()
	conn := c.ws
	c.mu.Unlock()
	released := conn != nil && c.inGrace() && c.awaitRelease()
	if code, ok := c.closeCode(); ok && conn != nil {
		c.closing.Store(true)
		_ = conn.WriteControl(websocket.CloseMessage, websocket.FormatCloseMessage(code, ""), time.Now().Add(closeFrameTimeout))
		if released { // closing with unread input would reset the connection, which can destroy the last acknowledgements
			_ = c.Conn.SetReadDeadline(time.Now().Add(closeFrameTimeout))
			_, _ = io.Copy(io.Discard, c.Conn)
		}
	}
}

// inGrace reports whether the run has ended, but acknowledgements may still be written.
func (c *fencedConn) inGrace() bool {
	if c.grace == nil || !resources.Ended(c.ctx) {
		return false
	}
	_, ok := c.closeCode()
	return ok
}

// awaitRelease interrupts the reader and waits for the end of the grace period. It reports whether release was called.
func (c *fencedConn) awaitRelease() bool {
	_ = c.SetReadDeadline(time.Now()) // fails only if the connection is closed
	select {
	case <-c.grace.released:
		return true
	case <-c.grace.held.Done():
	case <-time.After(ackGrace + closeFrameTimeout):
	}
	return false
}

// closeCode returns the code for the close frame. ok is false if another node may hold the resource by now, in which
// case nothing may be sent.
func (c *fencedConn) closeCode() (code int, ok bool) {
	switch cause := context.Cause(c.ctx); {
	case errors.Is(cause, cluster.ErrTrustEnded), errors.Is(cause, cluster.ErrClaimLost), c.grace != nil && c.grace.held.Err() != nil:
		return 0, false
	case errors.Is(cause, cluster.ErrMoving), errors.Is(cause, cluster.ErrLeaving), errors.Is(cause, cluster.ErrChanged):
		return c.handoverCode, true // another run will continue
	}
	return websocket.CloseGoingAway, true
}

// Write implements net.Conn. It returns errFenced once ctx has ended, except for the close frame and during the ack
// grace period.
func (c *fencedConn) Write(b []byte) (int, error) {
	if c.ctx.Err() != nil && !c.closing.Load() && !c.inGrace() {
		return 0, errFenced
	}
	return c.Conn.Write(b)
}

// SetReadDeadline implements net.Conn. The deadline is capped by finalDeadline, and expires immediately during the ack
// grace period.
func (c *fencedConn) SetReadDeadline(t time.Time) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.finalDeadline != nil && (t.IsZero() || t.After(*c.finalDeadline)) {
		t = *c.finalDeadline
	}
	if c.inGrace() {
		t = time.Now()
	}
	return c.Conn.SetReadDeadline(t)
}

// limitReading sets a final read deadline, unless one is set already.
func (c *fencedConn) limitReading(within time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.finalDeadline == nil {
		c.finalDeadline = new(time.Now().Add(within))
		_ = c.Conn.SetReadDeadline(*c.finalDeadline) // fails only if the connection is closed
	}
}

// extendLimit postpones the final read deadline by d, a time during which the reader was blocked.
func (c *fencedConn) extendLimit(d time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.finalDeadline != nil {
		*c.finalDeadline = c.finalDeadline.Add(d)
	}
}

// Read implements net.Conn.
func (c *fencedConn) Read(b []byte) (n int, err error) {
	switch {
	case len(c.ahead) > 0:
	case c.setDeadline == nil:
		err = c.fillHandshake(max(len(b), typicalResponseSize))
	default:
		err = c.fillBuffer()
	}
	if err != nil {
		return 0, err
	}
	n = copy(b, c.ahead)
	c.ahead = c.ahead[n:]
	return n, nil
}

// fillHandshake reads up to size bytes of the handshake response. It enforces maxHandshakeSize, because the library
// reads headers without a limit. It does not use a pooled buffer, because thousands of connections may wait here at the
// same time.
func (c *fencedConn) fillHandshake(size int) (err error) {
	b, n := make([]byte, size), 0
	c.slots.withoutSlot(c.ctx, func() { n, err = c.Conn.Read(b) })
	if n == 0 {
		return err
	}
	c.handshakeBytes += int32(n)
	if c.handshakeBytes > maxHandshakeSize {
		return errHandshakeTooBig
	}
	c.ahead, c.readAt, c.drained = b[:n], time.Now(), n < size
	return nil
}

// fillBuffer reads the available data into c.ahead. It waits for data according to c.pollTimeout.
func (c *fencedConn) fillBuffer() error {
	var err error
	switch {
	case c.pollTimeout == 0:
		err = c.setDeadline()
	case c.pollTimeout > 0:
		err = c.SetReadDeadline(time.Now().Add(c.pollTimeout))
	case c.drained:
		err = os.ErrDeadlineExceeded
	default: // more data is probably available, and an expired deadline would prevent reading it
		err = c.SetReadDeadline(time.Now().Add(idleDelay))
	}
	if err != nil {
		return err
	}
	if c.chunk == nil {
		c.chunk = chunkPool.Get().(*[readAhead]byte)
	}
	n, err := c.Conn.Read(c.chunk[:])
	if n == 0 {
		return err
	}
	if c.drained {
		c.caughtUpAt = c.readAt
	}
	c.readAt, c.drained = time.Now(), n < readAhead
	c.ahead = c.chunk[:n]
	return nil
}

// awaitByte blocks until the next byte arrives or the read deadline expires. It uses little stack, so that an idle
// connection's goroutine stays small.
func (c *fencedConn) awaitByte() error {
	if len(c.ahead) > 0 {
		return nil
	}
	n, err := c.Conn.Read(c.wakeByte[:])
	c.caughtUpAt = time.Now()
	if n == 0 {
		return err
	}
	c.ahead, c.readAt, c.drained = c.wakeByte[:n], c.caughtUpAt, false
	return nil
}

// releaseBuffer returns the read buffer to the pool. All of its data must have been consumed.
func (c *fencedConn) releaseBuffer() {
	if c.chunk != nil {
		chunkPool.Put(c.chunk)
	}
	c.chunk, c.ahead = nil, nil
}

// idleConn is the connection that the WebSocket library uses. It wraps a fencedConn, or TLS over one.
//
// The library blocks for a message deep in its call stack, which would be a third of an idle connection's memory. So if
// nothing arrives for a moment at a message boundary, Read injects an empty frame. The library then returns, and the
// session waits for the next byte on a small stack.
type idleConn struct {
	net.Conn
	transport   *fencedConn
	frames      frameTracker
	pollTimeout time.Duration // how long to wait for the next message; 0 means no injection
	request     *[]byte       // the buffered handshake request; nil once it is sent
	injected    bool          // the last frame was idleFrame
}

const (
	// idleDelay is how long a read waits inside the library. Messages that arrive more often incur no idle overhead.
	idleDelay = 10 * time.Millisecond
	// noWait is the poll timeout that reads only data that has already arrived.
	noWait time.Duration = -1
)

var (
	idleFrame = [2]byte{0x82, 0} // an empty binary message
	errIdle   = errors.New("the connection is idle")
)

// wasIdle reports whether the message being read is the injected idleFrame, and clears the flag.
func (i *idleConn) wasIdle() bool {
	injected := i.injected
	i.injected = false
	return injected
}

// requestPool holds buffers for handshake requests.
var requestPool = sync.Pool{New: func() any { return new([]byte) }}

func newIdleConn() *idleConn { return &idleConn{request: requestPool.Get().(*[]byte)} }

// Write implements net.Conn. The handshake request is buffered until the first Read.
func (i *idleConn) Write(b []byte) (int, error) {
	if i.request == nil {
		return i.Conn.Write(b)
	}
	*i.request = append(*i.request, b...)
	return len(b), nil
}

// WriteString implements io.StringWriter, which saves net/http a copy of each header.
func (i *idleConn) WriteString(text string) (int, error) {
	if i.request == nil {
		return i.Conn.Write([]byte(text))
	}
	*i.request = append(*i.request, text...)
	return len(text), nil
}

// WriteByte implements io.ByteWriter, so that net/http does not allocate its own 4 KiB buffer for each request.
func (i *idleConn) WriteByte(c byte) error {
	_, err := i.Write([]byte{c})
	return err
}

// sendRequest sends the buffered handshake request.
func (i *idleConn) sendRequest() error {
	_, err := i.Conn.Write(*i.request)
	*i.request = (*i.request)[:0]
	requestPool.Put(i.request)
	i.request = nil
	return err
}

// Read implements net.Conn.
func (i *idleConn) Read(b []byte) (int, error) {
	if i.request != nil {
		if err := i.sendRequest(); err != nil {
			return 0, err
		}
	}
	i.transport.pollTimeout = 0
	if i.frames.atBoundary() {
		i.transport.pollTimeout = i.pollTimeout
	}
	n, err := i.Conn.Read(b)
	if i.transport.pollTimeout != 0 && isTimeout(err) {
		if n == 0 {
			i.injected = true
			return copy(b, idleFrame[:]), nil
		}
		err = nil // TLS may return data together with a timeout
	}
	i.frames.advance(b[:n])
	return n, err
}

// frameTracker follows the incoming bytes to find message boundaries. It skips the headers of the handshake response
// and then parses frame headers (RFC 6455, section 5.2). It does not validate; the library does that.
type frameTracker struct {
	headersDone bool // the handshake response has ended
	begun       bool // a byte followed the handshake response
	inLine      bool // the current header line is not empty
	fragmented  bool // the current message has more frames to come

	header int    // bytes seen of the current frame header; 0 outside a header
	length int    // missing bytes of the extended payload length
	left   uint64 // missing bytes of the payload
}

// atBoundary reports whether the next byte starts a message or a control frame outside a fragmented message.
func (f *frameTracker) atBoundary() bool {
	return f.headersDone && f.header == 0 && f.left == 0 && !f.fragmented
}

// advance updates the tracker with the received bytes b.
func (f *frameTracker) advance(b []byte) {
	for i := 0; i < len(b); i++ {
		switch {
		case !f.headersDone:
			f.headersDone = b[i] == '\n' && !f.inLine
			f.inLine = b[i] != '\n' && (f.inLine || b[i] != '\r')
		case f.header > 0 || f.left == 0:
			f.headerByte(b[i])
		default:
			n := min(f.left, uint64(len(b)-i))
			f.left -= n
			i += int(n) - 1
		}
	}
}

// headerByte processes one byte of a frame header.
func (f *frameTracker) headerByte(b byte) {
	f.begun = true
	f.header++
	switch f.header {
	case 1:
		if control := b&0x08 != 0; !control {
			f.fragmented = b&0x80 == 0
		}
		return
	case 2:
		switch short := b & 0x7f; short {
		case 126:
			f.length = 2
		case 127:
			f.length = 8
		default:
			f.left = uint64(short)
		}
	default:
		f.left = f.left<<8 | uint64(b)
		f.length--
	}
	if f.length == 0 {
		f.header = 0
	}
}
