package websocket

import (
	"context"
	"errors"
	"io"
	"net"
	"sync"
	"time"

	"github.com/gorilla/websocket"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/stall"
	"github.com/drm-cluster/drm/internal/base/timeouts"
	"github.com/drm-cluster/drm/resources/internal/fence"
)

// Time limits for a connection whose run has ended.
const (
	// closeFrameTimeout is the time for the close frame, after which the connection is closed anyway. It must also cover
	// the time that a busy node waits for a CPU.
	closeFrameTimeout = 250 * time.Millisecond
	// lastReadTimeout is how long the server's last bytes are still read.
	lastReadTimeout = 50 * time.Millisecond
)

var errFenced = errors.New("this node no longer holds the resource")

// fencedConn is the TCP connection underneath a WebSocket and its TLS. It is closed when the run's context ends, and
// refuses writes once another node may hold the resource. Every byte passes through Write, including the library's own
// pongs and close frames, and Write checks the clock each time. That matters after a pause (SIGSTOP, a frozen machine),
// when timers are due and frames await replies although another node may hold the resource by now.
type fencedConn struct {
	net.Conn
	ctx, held    context.Context // the run's context, and Claim.Held
	hooks        *stall.Hooks    // has the time for the flush
	handoverCode int             // close code for a move or a spec change

	// released is nil if the spec has no acknowledgements. Otherwise the connection stays open for a grace period after
	// a planned stop, so that messages that the sink still accepts are acknowledged. The grace period ends with the
	// claim, with the time for the flush, or when release sends to this channel.
	released chan struct{}

	unbind     func() bool
	shutdownWG sync.WaitGroup

	mu            sync.Mutex
	ws            *websocket.Conn // nil during the handshake
	readLimit     time.Duration   // see limitReading; 0 if there is none
	finalDeadline *time.Time      // upper bound for read deadlines; nil until the first read under readLimit
}

// newFencedConn returns a connection that is closed when ctx ends, and that accepts writes only while held lasts. If
// hasAcks is true, the connection gets a grace period for acknowledgements. The caller must call release.
func newFencedConn(ctx, held context.Context, hooks *stall.Hooks, conn net.Conn, handoverCode int, hasAcks bool) *fencedConn {
	c := &fencedConn{Conn: conn, ctx: ctx, held: held, hooks: hooks, handoverCode: handoverCode}
	if hasAcks {
		c.released = make(chan struct{}, 1)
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
	if c.released != nil && len(c.released) == 0 {
		c.released <- struct{}{}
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
		defer context.AfterFunc(c.held, func() { _ = c.Close() })() // interrupts a blocked write
		_ = conn.WriteControl(websocket.CloseMessage, websocket.FormatCloseMessage(code, ""), time.Now().Add(closeFrameTimeout))
		if released { // closing with unread input would reset the connection, which can destroy the last acknowledgements
			_ = c.Conn.SetReadDeadline(time.Now().Add(lastReadTimeout))
			_, _ = io.Copy(io.Discard, c.Conn)
		}
	}
}

// isStopping reports whether the run has ended, but this node still holds the resource.
func (c *fencedConn) isStopping() bool {
	if !fence.Ended(c.ctx) {
		return false
	}
	_, ok := c.closeCode()
	return ok
}

// inGrace reports whether the run has ended, but the connection stays open for acknowledgements.
func (c *fencedConn) inGrace() bool { return c.released != nil && c.isStopping() }

// awaitRelease interrupts the reader and waits for the end of the grace period. It reports whether release was called.
func (c *fencedConn) awaitRelease() bool {
	_ = c.SetReadDeadline(time.Now()) // fails only if the connection is closed
	flush := max(time.Until(c.hooks.FindStop().FlushUntil), 0)
	select {
	case <-c.released:
		return true
	case <-c.held.Done():
	case <-time.After(flush + timeouts.SinkFlush.Duration() + lastReadTimeout):
	}
	return false
}

// closeCode returns the code for the close frame. ok is false if another node may hold the resource by now, in which
// case nothing may be sent.
func (c *fencedConn) closeCode() (code int, ok bool) {
	switch cause := context.Cause(c.ctx); {
	case errors.Is(cause, cluster.ErrTrustEnded), errors.Is(cause, cluster.ErrClaimLost), c.held.Err() != nil:
		return 0, false
	case errors.Is(cause, cluster.ErrMoving), errors.Is(cause, cluster.ErrLeaving), errors.Is(cause, cluster.ErrChanged):
		return c.handoverCode, true // another run will continue
	}
	return websocket.CloseGoingAway, true
}

// Write implements net.Conn. It returns errFenced once another node may hold the resource. During a planned stop it
// must not refuse a reply or a pong, because the WebSocket library and TLS write no close frame after an error.
func (c *fencedConn) Write(b []byte) (int, error) {
	if c.ctx.Err() != nil && !c.isStopping() {
		return 0, errFenced
	}
	return c.Conn.Write(b)
}

// SetReadDeadline implements net.Conn. The deadline is capped by finalDeadline, and expires immediately during the ack
// grace period.
func (c *fencedConn) SetReadDeadline(t time.Time) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.readLimit > 0 && c.finalDeadline == nil {
		c.finalDeadline = new(time.Now().Add(c.readLimit))
	}
	if c.finalDeadline != nil && (t.IsZero() || t.After(*c.finalDeadline)) {
		t = *c.finalDeadline
	}
	if c.inGrace() {
		t = time.Now()
	}
	return c.Conn.SetReadDeadline(t)
}

// limitReading ends reading after the given time, unless there is a limit already. That time starts with the next read,
// because the reader may be busy for longer, and would then miss what the server has already sent. A read that is under
// way gets the same time.
func (c *fencedConn) limitReading(within time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.readLimit == 0 {
		c.readLimit = within
		_ = c.Conn.SetReadDeadline(time.Now().Add(within)) // fails only if the connection is closed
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
