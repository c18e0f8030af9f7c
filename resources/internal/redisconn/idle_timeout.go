package redisconn

import (
	"context"
	"errors"
	"net"
	"os"
	"time"

	"github.com/drm-cluster/drm/internal/base/limit"
)

// idleTimeoutConn turns a read deadline into an idle timeout, because a whole reply may take long over a slow link. Any
// received data extends the deadline.
type idleTimeoutConn struct {
	net.Conn
	timeout time.Duration // 0 means none

	ctx     context.Context // nil unless Conn.TakeTurns was called
	pacer   limit.Pacer
	wasFull bool // the last read has filled its buffer
}

// SetReadDeadline implements net.Conn.
func (c *idleTimeoutConn) SetReadDeadline(t time.Time) error {
	c.timeout = 0
	if !t.IsZero() {
		c.timeout = max(time.Until(t), 1) // 0 would disable the timeout
	}
	return c.Conn.SetReadDeadline(t)
}

// Read implements net.Conn.
func (c *idleTimeoutConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	// Within a backlog, no read is woken, and only the messages take turns.
	for overtimes := 0; c.ctx != nil && (n == 0 || !c.wasFull); overtimes++ {
		isLate := n == 0 && errors.Is(err, os.ErrDeadlineExceeded) && limit.FindCPU(c.ctx).IsOverloaded()
		c.pacer.Pace(c.ctx) // behind the ping, if that still waits for its turn
		if !isLate || overtimes == limit.MaxOvertimes || c.Conn.SetReadDeadline(time.Now().Add(limit.Overtime)) != nil {
			break
		}
		n, err = c.Conn.Read(b)
	}
	c.wasFull = n == len(b)
	if n > 0 && c.timeout > 0 {
		_ = c.Conn.SetReadDeadline(time.Now().Add(c.timeout)) // if this fails, so does the next read
	}
	return n, err
}
