package redisconn

import (
	"context"
	"net"
	"time"

	"github.com/gomodule/redigo/redis"

	"github.com/drm-cluster/drm/internal/base/limit"
)

// Conn is an authenticated connection. One goroutine may call Send and Flush while another calls Receive. Close may be
// called at any time from any goroutine, and unblocks the others. A Conn is not tied to a context; use
// context.AfterFunc to close it.
type Conn struct {
	redis.ConnWithTimeout

	Addr string // host:port of the server
	wire *limitConn

	tenure  *masterTenure // nil unless the connection was made through sentinels
	release *func()       // if not nil, releases the watcher, once; a pointer keeps Conn comparable
}

// Close closes the connection. The last connection to a server also stops its watcher, and waits for it.
func (c *Conn) Close() error {
	if c.release != nil {
		defer (*c.release)()
	}
	return c.ConnWithTimeout.Close()
}

// SetLimits sets the size limits for replies that start after the call.
func (c *Conn) SetLimits(l Limits) { c.wire.limits.Store(&l) }

// AskForRoom makes each reply beyond SmallReply call await before it grows to size bytes, of at most limit. An error
// of await breaks the connection. No read may be under way.
func (c *Conn) AskForRoom(await func(size, limit int) error) { c.wire.awaitRoom = await }

// Socket returns the connection underneath TLS.
func (c *Conn) Socket() net.Conn { return c.wire.plain }

// TakeTurns makes the reads of a feed wait for their turn at the CPU while ctx lasts, and gives them overtime on an
// overloaded node. No read may be under way.
func (c *Conn) TakeTurns(ctx context.Context) { c.wire.ctx, c.wire.pacer = ctx, limit.NewPacer(ctx) }

// Do sends a command and returns its reply. An error reply is returned as a *ReplyError and leaves the connection
// usable. After any other error the connection is broken.
func (c *Conn) Do(command string, args ...any) (any, error) {
	reply, err := c.ConnWithTimeout.Do(command, args...)
	return reply, c.explainError(err)
}

// Ping checks that the server responds, and accepts the connection and its login. Any other error reply proves that too,
// and is returned as refusal: a server that can't save its snapshot refuses PING, but still serves reads and channels.
func (c *Conn) Ping() (refusal, err error) {
	if _, refusal = c.Do("PING"); Code(refusal) == "" || IsLogin(refusal) {
		return nil, refusal
	}
	// A server that turns a connection away, as at maxclients, closes it after its error.
	if _, err := c.Do("PING"); err != nil && Code(err) == "" {
		return nil, refusal
	}
	return refusal, nil
}

// Receive returns the next reply or pushed message. Errors are the same as for Do.
func (c *Conn) Receive() (any, error) {
	reply, err := c.ConnWithTimeout.Receive()
	return reply, c.explainError(err)
}

// ReceiveWithTimeout is like Receive, but overrides the connection's timeout.
func (c *Conn) ReceiveWithTimeout(d time.Duration) (any, error) {
	reply, err := c.ConnWithTimeout.ReceiveWithTimeout(d)
	return reply, c.explainError(err)
}

// Send buffers a command.
func (c *Conn) Send(command string, args ...any) error {
	return c.explainError(c.ConnWithTimeout.Send(command, args...))
}

// Flush writes the buffered commands.
func (c *Conn) Flush() error { return c.explainError(c.ConnWithTimeout.Flush()) }

// explainError converts an error reply to a *ReplyError, and replaces any other error with the change of master, if
// there was one.
func (c *Conn) explainError(err error) error {
	if err != nil && c.tenure != nil && c.tenure.ctx.Err() != nil && Code(err) == "" {
		return context.Cause(c.tenure.ctx)
	}
	return toReplyError(err)
}
