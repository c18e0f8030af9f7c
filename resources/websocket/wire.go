package websocket

import (
	"context"
	"errors"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"github.com/drm-cluster/drm/internal/base/limit"
	"github.com/drm-cluster/drm/internal/base/times"
	"github.com/drm-cluster/drm/resources/internal/pipeline"
)

const (
	maxHandshakeSize = 256 << 10 // bytes of the handshake response, including certificates
	// readAhead is the size of the pooled read buffer. A connection holds one only while more data arrives than fits
	// its own small buffer, so that a fast feed needs few system calls and an idle one little memory.
	readAhead = 16 << 10
)

var (
	errHandshakeTooBig = errors.New("the handshake response is too large")

	chunkPool = sync.Pool{New: func() any { return new([readAhead]byte) }}
)

// wireConn is the reading side of a fencedConn. It applies the session's deadline to each read, and records how far
// reading has caught up with the server. Only the reading goroutine uses its fields, except pingedAfter.
type wireConn struct {
	*fencedConn
	socket      io.Reader                       // see newSocketReader
	handshake   *wireHandshake                  // nil once the handshake has ended
	getDeadline func(began time.Time) time.Time // of a read; nil during the handshake
	feed        *pipeline.Feed                  // the same
	// pingedAfter is the session's age at its first ping since data has arrived, or 0.
	pingedAfter atomic.Int64

	watermark pipeline.Watermark
	inMessage bool             // the session has read only a part of a message
	busy      bool             // the last read filled its buffer, so more data is probably waiting
	chunk     *[readAhead]byte // nil unless ahead is in use
	ahead     []byte           // read from the socket, not yet returned by Read
}

// wireHandshake is the state of a wireConn during its handshake.
type wireHandshake struct {
	ctx       context.Context
	processor *limit.Processor // in whose Run the handshake is made
	unbind    func() bool
	bytes     int
}

// newWireConn returns a connection whose reads and writes fail when ctx ends before endHandshake is called.
func newWireConn(ctx context.Context, conn *fencedConn, processor *limit.Processor) *wireConn {
	unbind := context.AfterFunc(ctx, func() { _ = conn.Conn.SetDeadline(time.Unix(1, 0)) }) // fails only if it is closed
	return &wireConn{fencedConn: conn, socket: newSocketReader(conn.Conn), handshake: &wireHandshake{ctx: ctx, processor: processor, unbind: unbind}}
}

// endHandshake reports whether the handshake has ended before its context.
func (c *wireConn) endHandshake() bool {
	defer func() { c.handshake = nil }()
	return c.handshake.unbind()
}

// Read implements net.Conn.
func (c *wireConn) Read(b []byte) (int, error) {
	switch {
	case c.handshake != nil:
		return c.readHandshake(b)
	case c.chunk == nil && (!c.busy || len(b) >= readAhead):
		return c.readSocket(b)
	case c.chunk == nil:
		c.chunk = chunkPool.Get().(*[readAhead]byte)
		n, err := c.readSocket(c.chunk[:])
		if c.ahead = c.chunk[:n]; n == 0 {
			c.releaseChunk()
			return 0, err
		}
	}
	n := copy(b, c.ahead)
	if c.ahead = c.ahead[n:]; len(c.ahead) == 0 {
		c.releaseChunk()
	}
	return n, nil
}

func (c *wireConn) releaseChunk() {
	chunkPool.Put(c.chunk)
	c.chunk, c.ahead = nil, nil
}

// readHandshake reads a part of the handshake response. It enforces maxHandshakeSize, because the library reads headers
// without a limit.
func (c *wireConn) readHandshake(b []byte) (n int, err error) {
	h := c.handshake
	h.processor.Yield(h.ctx, func() { n, err = c.Conn.Read(b) })
	c.watermark, c.busy = pipeline.NewWatermark(time.Now()), n == len(b)
	h.bytes += n
	if h.bytes > maxHandshakeSize {
		return 0, errHandshakeTooBig
	}
	return n, err
}

// readSocket waits for data until the session's deadline, and then for its turn at the CPU.
func (c *wireConn) readSocket(b []byte) (int, error) {
	began := time.Now()
	deadline := c.getDeadline(began)
	if err := c.SetReadDeadline(deadline); err != nil {
		return 0, err
	}
	n, err := c.socket.Read(b)
	if err != nil {
		n, err = c.readInOvertime(b, began, deadline, n, err)
	}
	c.watermark.RecordRead(began, time.Now(), n > 0, c.inMessage)
	if n > 0 {
		c.busy = n == len(b)
		c.feed.Pace()
		c.pingedAfter.Store(0)
	}
	return n, err
}

// readInOvertime returns the result of a read, after repeating the read while it times out on an overloaded node, or a
// late ping has postponed its deadline.
func (c *wireConn) readInOvertime(b []byte, began, deadline time.Time, n int, err error) (int, error) {
	for range limit.MaxOvertimes {
		if n > 0 || !isTimeout(err) || time.Now().Before(deadline) { // the fence may end a read early
			break
		}
		isOverloaded := limit.FindCPU(c.ctx).IsOverloaded()
		c.feed.Pace() // behind the ping, if that still waits for its turn
		now := time.Now()
		if deadline = c.getDeadline(began); isOverloaded {
			deadline = times.Later(deadline, now.Add(limit.Overtime))
		}
		if !deadline.After(now) || c.SetReadDeadline(deadline) != nil {
			break
		}
		n, err = c.socket.Read(b)
	}
	return n, err
}
