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
	closeFrameTimeout   = 50 * time.Millisecond // for the close frame; then the connection is closed all the same
	maxHandshakeSize    = 256 << 10             // bytes of an answer to the handshake, certificates included
	typicalResponseSize = 512                   // bytes in which most such answers fit without TLS
)

var (
	errFenced          = errors.New("the right to hold the resource has ended")
	errHandshakeTooBig = errors.New("the answer to the handshake has no end")
)

// fencedConn is the TCP connection under a websocket, and under its TLS. It ends with the context of the run, and then lets
// nothing out: every byte passes Write, also the library's own pongs and close frames, and Write asks ctx.Err each
// time. That matters after a pause (SIGSTOP, a frozen machine): timers are due and frames wait to be answered, while
// another node may hold the resource by now.
type fencedConn struct {
	net.Conn
	ctx          context.Context
	slots        *dialSlots
	handoverCode int            // of the close frame when the resource moves
	grace        *ackGraceState // nil if the spec has no acknowledgements

	closing    atomic.Bool // the close frame may still go out
	unbind     func() bool
	shutdownWG sync.WaitGroup

	mu            sync.Mutex
	ws            *websocket.Conn // nil during the handshake
	finalDeadline *time.Time      // after which nothing is read; nil: there is no such time yet

	// Owned by the reading goroutine:
	setDeadline    func() error     // called before each read that may wait; nil during the handshake
	pollTimeout    time.Duration    // for how long a read may wait, or noTime; 0: until the time that await sets
	readAt         time.Time        // when the last byte was read
	caughtUpAt     time.Time        // when we last knew that everything sent so far had been read
	handshakeBytes int32            // bytes read during the handshake
	drained        bool             // the last read took all there was
	wakeByte       [1]byte          // what woke the session
	chunk          *[readAhead]byte // nil while the connection is idle
	ahead          []byte           // what was read and not yet asked for
}

// ackGraceState keeps a link writable after a planned stop, so that the messages that the sink still takes are acknowledged.
// It ends with the claim, on release, or after ackGrace.
type ackGraceState struct {
	held     context.Context
	released chan struct{} // capacity 1
}

// readAhead is how much is read at once. The memory for it is taken only while something comes: thousands of
// connections wait with none.
const readAhead = 16 << 10

var chunkPool = sync.Pool{New: func() any { return new([readAhead]byte) }}

// newFencedConn makes a link that ends with ctx. Call release when it is no longer used.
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

// What the kernel does with bytes that it hasn't sent yet when a socket is closed. It is told from the start to drop
// them: a process that is killed can't say so any more, and they would arrive when another node holds the resource.
const (
	dropUnsent = 0
	sendUnsent = -1
)

func (c *fencedConn) setLinger(linger int) {
	if tcp, isTCP := c.Conn.(*net.TCPConn); isTCP {
		_ = tcp.SetLinger(linger) // fails if it is closed
	}
}

// Close implements net.Conn. What was written still goes out, unless another node may hold the resource by now.
func (c *fencedConn) Close() error {
	if _, ok := c.closeCode(); ok {
		c.setLinger(sendUnsent)
	}
	return c.Conn.Close()
}

// release closes the connection and returns when nothing of it runs any more.
func (c *fencedConn) release() {
	if c.grace != nil && len(c.grace.released) == 0 {
		c.grace.released <- struct{}{}
	}
	if c.unbind() {
		c.shutdownWG.Done()
	}
	c.shutdownWG.Wait()
	_ = c.Close() // it may have been closed before
}

// markOpen tells the link that the handshake is over.
func (c *fencedConn) markOpen(conn *websocket.Conn) {
	c.mu.Lock()
	c.ws = conn
	c.mu.Unlock()
}

// shutdown ends the link because ctx has ended: with a close frame if that may still be sent.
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

// awaitRelease interrupts the reader and waits for the end of the grace. It reports whether release was called.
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

// closeCode returns the code to close with; ok is false if another node may hold the resource by now, and nothing may be
// sent.
func (c *fencedConn) closeCode() (code int, ok bool) {
	switch cause := context.Cause(c.ctx); {
	case errors.Is(cause, cluster.ErrTrustEnded), errors.Is(cause, cluster.ErrClaimLost), c.grace != nil && c.grace.held.Err() != nil:
		return 0, false
	case errors.Is(cause, cluster.ErrMoving), errors.Is(cause, cluster.ErrLeaving), errors.Is(cause, cluster.ErrChanged):
		return c.handoverCode, true // somebody goes on
	}
	return websocket.CloseGoingAway, true
}

// Write implements net.Conn.
func (c *fencedConn) Write(b []byte) (int, error) {
	if c.ctx.Err() != nil && !c.closing.Load() && !c.inGrace() {
		return 0, errFenced
	}
	return c.Conn.Write(b)
}

// SetReadDeadline implements net.Conn.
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

// limitReading bounds how long the connection is still read.
func (c *fencedConn) limitReading(within time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.finalDeadline == nil {
		c.finalDeadline = new(time.Now().Add(within))
		_ = c.Conn.SetReadDeadline(*c.finalDeadline) // fails if it is closed: then nothing is read anyway
	}
}

// extendLimit extends that bound by a time in which we read nothing.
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

// fillHandshake reads up to so many bytes of the answer to the handshake, and bounds that, whose headers the library reads
// without a limit. It takes no chunk: thousands may wait here together.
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

// fillBuffer reads what there is, and waits until there is something.
func (c *fencedConn) fillBuffer() error {
	var err error
	switch {
	case c.pollTimeout == 0:
		err = c.setDeadline()
	case c.pollTimeout > 0:
		err = c.SetReadDeadline(time.Now().Add(c.pollTimeout))
	case c.drained:
		err = os.ErrDeadlineExceeded
	default: // more is likely to be there, and a deadline that has passed would not let it be read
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

// awaitByte waits for the next byte, until the deadline that is set. It is called near the top of a small stack, and needs
// little of it.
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

// releaseBuffer gives back the read buffer, once everything in it has been used.
func (c *fencedConn) releaseBuffer() {
	if c.chunk != nil {
		chunkPool.Put(c.chunk)
	}
	c.chunk, c.ahead = nil, nil
}

// idleConn is what the library reads from: a link, or TLS over one.
//
// The library can wait for a message only deep down in its stack, which would be a third of what an idle connection
// costs. So when nothing has come for a moment, and nothing of what came is missing, it reads an empty message of our
// own making and returns with that: the session then waits for the next byte at the top of a small stack.
type idleConn struct {
	net.Conn
	transport   *fencedConn
	frames      frameTracker
	pollTimeout time.Duration // for how long to wait for the next message; 0: for as long as it takes
	request     *[]byte       // of the handshake, until it is sent; nil: it is
	injected    bool          // the last message is the one of our making
}

const (
	// idleDelay is for how long a message is waited for deep down: what comes more often costs nothing extra.
	idleDelay = 10 * time.Millisecond
	// noWait is enough for what has come already.
	noWait time.Duration = -1
)

var (
	idleFrame = [2]byte{0x82, 0} // a binary message
	errIdle   = errors.New("nothing has come for a moment")
)

// wasIdle tells whether the message that begins is the one of our making.
func (s *idleConn) wasIdle() bool {
	made := s.injected
	s.injected = false
	return made
}

// requestPool is memory for the requests of handshakes.
var requestPool = sync.Pool{New: func() any { return new([]byte) }}

func newIdleConn() *idleConn { return &idleConn{request: requestPool.Get().(*[]byte)} }

// Write implements net.Conn. The request of the handshake is gathered, and sent when its answer is asked for.
func (s *idleConn) Write(b []byte) (int, error) {
	if s.request == nil {
		return s.Conn.Write(b)
	}
	*s.request = append(*s.request, b...)
	return len(b), nil
}

// WriteString spares net/http a copy of each header.
func (s *idleConn) WriteString(text string) (int, error) {
	if s.request == nil {
		return s.Conn.Write([]byte(text))
	}
	*s.request = append(*s.request, text...)
	return len(text), nil
}

// WriteByte tells net/http that the request is gathered here. It would take 4 KiB for each one otherwise.
func (s *idleConn) WriteByte(c byte) error {
	_, err := s.Write([]byte{c})
	return err
}

// sendRequest sends the request of the handshake.
func (s *idleConn) sendRequest() error {
	_, err := s.Conn.Write(*s.request)
	*s.request = (*s.request)[:0]
	requestPool.Put(s.request)
	s.request = nil
	return err
}

// Read implements net.Conn.
func (s *idleConn) Read(b []byte) (int, error) {
	if s.request != nil {
		if err := s.sendRequest(); err != nil {
			return 0, err
		}
	}
	s.transport.pollTimeout = 0
	if s.frames.atBoundary() {
		s.transport.pollTimeout = s.pollTimeout
	}
	n, err := s.Conn.Read(b)
	if s.transport.pollTimeout != 0 && isTimeout(err) {
		if n == 0 {
			s.injected = true
			return copy(b, idleFrame[:]), nil
		}
		err = nil // TLS may have something and want more
	}
	s.frames.advance(b[:n])
	return n, err
}

// frameTracker follows what passes by, to tell when nothing is missing of it: the head of an answer to a handshake, then the
// frames of a server (RFC 6455, section 5.2). It judges nothing: what is wrong ends the connection in the library.
type frameTracker struct {
	headersDone bool // the head is over
	begun       bool // something came after the head
	inLine      bool // the line of the head that is passing is not empty
	fragmented  bool // of the last message more frames are to come

	header int    // bytes of a frame's header that have passed; 0 also once all of it has
	length int    // bytes of its long form of the payload's length that are missing
	left   uint64 // bytes of its payload that are missing
}

// atBoundary tells that whatever comes next is the first frame of a message, or a control frame.
func (f *frameTracker) atBoundary() bool {
	return f.headersDone && f.header == 0 && f.left == 0 && !f.fragmented
}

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

// headerByte takes a byte of a frame's header.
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
