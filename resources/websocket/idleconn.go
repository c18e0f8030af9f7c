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
	farewellTimeout = 50 * time.Millisecond // for the close frame; then the connection is closed all the same
	maxHandshake    = 256 << 10             // bytes of an answer to the handshake, certificates included
	usualAnswer     = 512                   // bytes in which most such answers fit without TLS
)

var (
	errFenced       = errors.New("the right to hold the resource has ended")
	errHandshakeBig = errors.New("the answer to the handshake has no end")
)

// link is the TCP connection under a websocket, and under its TLS. It ends with the context of the run, and then lets
// nothing out: every byte passes Write, also the library's own pongs and close frames, and Write asks ctx.Err each
// time. That matters after a pause (SIGSTOP, a frozen machine): timers are due and frames wait to be answered, while
// another node may hold the resource by now.
type link struct {
	net.Conn
	ctx   context.Context
	slots *dialSlots
	code  int    // of the close frame when the resource moves
	grace *grace // nil if the spec has no acknowledgements

	parting atomic.Bool // the close frame may still go out
	unbind  func() bool
	ending  sync.WaitGroup

	mu   sync.Mutex
	open *websocket.Conn // nil during the handshake
	last *time.Time      // after which nothing is read; nil: there is no such time yet

	// Owned by the reading goroutine:
	await func() error     // called before each read that may wait; nil during the handshake
	brief time.Duration    // for how long a read may wait, or noTime; 0: until the time that await sets
	came  time.Time        // when the last byte was read
	level time.Time        // when we last knew that everything sent so far had been read
	read  int32            // bytes read during the handshake
	short bool             // the last read took all there was
	first [1]byte          // what woke the session
	chunk *[readAhead]byte // nil while the connection is idle
	ahead []byte           // what was read and not yet asked for
}

// grace keeps a link writable after a planned stop, so that the messages that the sink still takes are acknowledged.
// It ends with the claim, on release, or after ackGrace.
type grace struct {
	held     context.Context
	released chan struct{} // capacity 1
}

// readAhead is how much is read at once. The memory for it is taken only while something comes: thousands of
// connections wait with none.
const readAhead = 16 << 10

var chunks = sync.Pool{New: func() any { return new([readAhead]byte) }}

// bind makes a link that ends with ctx. Call release when it is no longer used.
func bind(ctx context.Context, conn net.Conn, slots *dialSlots, code int, acks *ackQueue) *link {
	l := &link{Conn: conn, ctx: ctx, slots: slots, code: code}
	if acks != nil {
		l.grace = &grace{held: acks.held, released: make(chan struct{}, 1)}
	}
	l.setLinger(dropUnsent)
	l.ending.Add(1)
	l.unbind = context.AfterFunc(ctx, l.part)
	return l
}

// What the kernel does with bytes that it hasn't sent yet when a socket is closed. It is told from the start to drop
// them: a process that is killed can't say so any more, and they would arrive when another node holds the resource.
const (
	dropUnsent = 0
	sendUnsent = -1
)

func (l *link) setLinger(linger int) {
	if tcp, isTCP := l.Conn.(*net.TCPConn); isTCP {
		_ = tcp.SetLinger(linger) // fails if it is closed
	}
}

// Close implements net.Conn. What was written still goes out, unless another node may hold the resource by now.
func (l *link) Close() error {
	if _, ok := l.farewell(); ok {
		l.setLinger(sendUnsent)
	}
	return l.Conn.Close()
}

// release closes the connection and returns when nothing of it runs any more.
func (l *link) release() {
	if l.grace != nil && len(l.grace.released) == 0 {
		l.grace.released <- struct{}{}
	}
	if l.unbind() {
		l.ending.Done()
	}
	l.ending.Wait()
	_ = l.Close() // it may have been closed before
}

// opened tells the link that the handshake is over.
func (l *link) opened(conn *websocket.Conn) {
	l.mu.Lock()
	l.open = conn
	l.mu.Unlock()
}

// part ends the link because ctx has ended: with a close frame if that may still be sent.
func (l *link) part() {
	defer l.ending.Done()
	defer l.Close()
	l.mu.Lock()
	conn := l.open
	l.mu.Unlock()
	released := conn != nil && l.inGrace() && l.awaitRelease()
	if code, ok := l.farewell(); ok && conn != nil {
		l.parting.Store(true)
		_ = conn.WriteControl(websocket.CloseMessage, websocket.FormatCloseMessage(code, ""), time.Now().Add(farewellTimeout))
		if released { // closing with unread input would reset the connection, which can destroy the last acknowledgements
			_ = l.Conn.SetReadDeadline(time.Now().Add(farewellTimeout))
			_, _ = io.Copy(io.Discard, l.Conn)
		}
	}
}

// inGrace reports whether the run has ended, but acknowledgements may still be written.
func (l *link) inGrace() bool {
	if l.grace == nil || !resources.Ended(l.ctx) {
		return false
	}
	_, ok := l.farewell()
	return ok
}

// awaitRelease interrupts the reader and waits for the end of the grace. It reports whether release was called.
func (l *link) awaitRelease() bool {
	_ = l.SetReadDeadline(time.Now()) // fails only if the connection is closed
	select {
	case <-l.grace.released:
		return true
	case <-l.grace.held.Done():
	case <-time.After(ackGrace + farewellTimeout):
	}
	return false
}

// farewell returns the code to close with; ok is false if another node may hold the resource by now, and nothing may be
// sent.
func (l *link) farewell() (code int, ok bool) {
	switch cause := context.Cause(l.ctx); {
	case errors.Is(cause, cluster.ErrTrustEnded), errors.Is(cause, cluster.ErrClaimLost), l.grace != nil && l.grace.held.Err() != nil:
		return 0, false
	case errors.Is(cause, cluster.ErrMoving), errors.Is(cause, cluster.ErrLeaving), errors.Is(cause, cluster.ErrChanged):
		return l.code, true // somebody goes on
	}
	return websocket.CloseGoingAway, true
}

// Write implements net.Conn.
func (l *link) Write(b []byte) (int, error) {
	if l.ctx.Err() != nil && !l.parting.Load() && !l.inGrace() {
		return 0, errFenced
	}
	return l.Conn.Write(b)
}

// SetReadDeadline implements net.Conn.
func (l *link) SetReadDeadline(t time.Time) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.last != nil && (t.IsZero() || t.After(*l.last)) {
		t = *l.last
	}
	if l.inGrace() {
		t = time.Now()
	}
	return l.Conn.SetReadDeadline(t)
}

// finish bounds how long the connection is still read.
func (l *link) finish(within time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.last == nil {
		l.last = new(time.Now().Add(within))
		_ = l.Conn.SetReadDeadline(*l.last) // fails if it is closed: then nothing is read anyway
	}
}

// pause extends that bound by a time in which we read nothing.
func (l *link) pause(d time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.last != nil {
		*l.last = l.last.Add(d)
	}
}

// Read implements net.Conn.
func (l *link) Read(b []byte) (n int, err error) {
	switch {
	case len(l.ahead) > 0:
	case l.await == nil:
		err = l.fetchAnswer(max(len(b), usualAnswer))
	default:
		err = l.fetch()
	}
	if err != nil {
		return 0, err
	}
	n = copy(b, l.ahead)
	l.ahead = l.ahead[n:]
	return n, nil
}

// fetchAnswer reads up to so many bytes of the answer to the handshake, and bounds that, whose headers the library reads
// without a limit. It takes no chunk: thousands may wait here together.
func (l *link) fetchAnswer(most int) (err error) {
	b, n := make([]byte, most), 0
	l.slots.wait(l.ctx, func() { n, err = l.Conn.Read(b) })
	if n == 0 {
		return err
	}
	if l.read += int32(n); l.read > maxHandshake {
		return errHandshakeBig
	}
	l.ahead, l.came, l.short = b[:n], time.Now(), n < most
	return nil
}

// fetch reads what there is, and waits until there is something.
func (l *link) fetch() error {
	var err error
	switch {
	case l.brief == 0:
		err = l.await()
	case l.brief > 0:
		err = l.SetReadDeadline(time.Now().Add(l.brief))
	case l.short:
		err = os.ErrDeadlineExceeded
	default: // more is likely to be there, and a deadline that has passed would not let it be read
		err = l.SetReadDeadline(time.Now().Add(moment))
	}
	if err != nil {
		return err
	}
	if l.chunk == nil {
		l.chunk = chunks.Get().(*[readAhead]byte)
	}
	n, err := l.Conn.Read(l.chunk[:])
	if n == 0 {
		return err
	}
	if l.short {
		l.level = l.came
	}
	l.came, l.short = time.Now(), n < readAhead
	l.ahead = l.chunk[:n]
	return nil
}

// idle waits for the next byte, until the deadline that is set. It is called near the top of a small stack, and needs
// little of it.
func (l *link) idle() error {
	if len(l.ahead) > 0 {
		return nil
	}
	n, err := l.Conn.Read(l.first[:])
	l.level = time.Now()
	if n == 0 {
		return err
	}
	l.ahead, l.came, l.short = l.first[:n], l.level, false
	return nil
}

// rest gives back the read buffer, once everything in it has been used.
func (l *link) rest() {
	if l.chunk != nil {
		chunks.Put(l.chunk)
	}
	l.chunk, l.ahead = nil, nil
}

// stream is what the library reads from: a link, or TLS over one.
//
// The library can wait for a message only deep down in its stack, which would be a third of what an idle connection
// costs. So when nothing has come for a moment, and nothing of what came is missing, it reads an empty message of our
// own making and returns with that: the session then waits for the next byte at the top of a small stack.
type stream struct {
	net.Conn
	link    *link
	frames  frames
	brief   time.Duration // for how long to wait for the next message; 0: for as long as it takes
	request *[]byte       // of the handshake, until it is sent; nil: it is
	made    bool          // the last message is the one of our making
}

const (
	// moment is for how long a message is waited for deep down: what comes more often costs nothing extra.
	moment = 10 * time.Millisecond
	// noTime is enough for what has come already.
	noTime time.Duration = -1
)

var (
	empty    = [2]byte{0x82, 0} // a binary message
	errQuiet = errors.New("nothing has come for a moment")
)

// quiet tells whether the message that begins is the one of our making.
func (s *stream) quiet() bool {
	made := s.made
	s.made = false
	return made
}

// requests is memory for the requests of handshakes.
var requests = sync.Pool{New: func() any { return new([]byte) }}

func newStream() *stream { return &stream{request: requests.Get().(*[]byte)} }

// Write implements net.Conn. The request of the handshake is gathered, and sent when its answer is asked for.
func (s *stream) Write(b []byte) (int, error) {
	if s.request == nil {
		return s.Conn.Write(b)
	}
	*s.request = append(*s.request, b...)
	return len(b), nil
}

// WriteString spares net/http a copy of each header.
func (s *stream) WriteString(text string) (int, error) {
	if s.request == nil {
		return s.Conn.Write([]byte(text))
	}
	*s.request = append(*s.request, text...)
	return len(text), nil
}

// WriteByte tells net/http that the request is gathered here. It would take 4 KiB for each one otherwise.
func (s *stream) WriteByte(c byte) error {
	_, err := s.Write([]byte{c})
	return err
}

// sendRequest sends the request of the handshake.
func (s *stream) sendRequest() error {
	_, err := s.Conn.Write(*s.request)
	*s.request = (*s.request)[:0]
	requests.Put(s.request)
	s.request = nil
	return err
}

// Read implements net.Conn.
func (s *stream) Read(b []byte) (int, error) {
	if s.request != nil {
		if err := s.sendRequest(); err != nil {
			return 0, err
		}
	}
	s.link.brief = 0
	if s.frames.whole() {
		s.link.brief = s.brief
	}
	n, err := s.Conn.Read(b)
	if s.link.brief != 0 && isTimeout(err) {
		if n == 0 {
			s.made = true
			return copy(b, empty[:]), nil
		}
		err = nil // TLS may have something and want more
	}
	s.frames.pass(b[:n])
	return n, err
}

// frames follows what passes by, to tell when nothing is missing of it: the head of an answer to a handshake, then the
// frames of a server (RFC 6455, section 5.2). It judges nothing: what is wrong ends the connection in the library.
type frames struct {
	answered bool // the head is over
	begun    bool // something came after the head
	text     bool // the line of the head that is passing is not empty
	parted   bool // of the last message more frames are to come

	header int    // bytes of a frame's header that have passed; 0 also once all of it has
	length int    // bytes of its long form of the payload's length that are missing
	left   uint64 // bytes of its payload that are missing
}

// whole tells that whatever comes next is the first frame of a message, or a control frame.
func (f *frames) whole() bool { return f.answered && f.header == 0 && f.left == 0 && !f.parted }

func (f *frames) pass(b []byte) {
	for i := 0; i < len(b); i++ {
		switch {
		case !f.answered:
			f.answered = b[i] == '\n' && !f.text
			f.text = b[i] != '\n' && (f.text || b[i] != '\r')
		case f.header > 0 || f.left == 0:
			f.take(b[i])
		default:
			n := min(f.left, uint64(len(b)-i))
			f.left -= n
			i += int(n) - 1
		}
	}
}

// take takes a byte of a frame's header.
func (f *frames) take(b byte) {
	f.begun = true
	f.header++
	switch f.header {
	case 1:
		if control := b&0x08 != 0; !control {
			f.parted = b&0x80 == 0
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
