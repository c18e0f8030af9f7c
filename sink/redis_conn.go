package sink

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/resources"
	"github.com/drm-cluster/drm/resources/redisconn"
)

// redisServer is the pool key of a connection to a Redis server: the server in the spec, or another member of its
// cluster.
type redisServer struct {
	redisconn.Place
	addr    string           // empty for the server in the spec
	timeout cluster.Duration // part of the key, because a timeout may close the connection for all its users
}

// sharedConn is the connection shared by all sinks of a node that use the same redisServer. Commands are pipelined: a
// sink holds sendLock only while writing, so no sink waits for another's round trip.
type sharedConn struct {
	dialer   *redisconn.Dialer
	addr     string // same as redisServer.addr
	sendLock chan struct{}
	pipeline *pipeline // nil if not connected; guarded by sendLock
}

// do sends commands in order and waits for all replies, in which an error reply is an error value. It also returns the
// pipeline that it used.
func (s *sharedConn) do(ctx context.Context, spec *redisSpec, commands [][]any) (p *pipeline, replies []any, err error) {
	pending := &pendingBatch{replies: make([]any, len(commands)), result: make(chan error, 1)}
	if p, err = s.send(ctx, spec, commands, pending); err != nil {
		return nil, nil, err
	}
	select {
	case err := <-pending.result:
		return p, pending.replies, err
	case <-ctx.Done():
		return nil, nil, resources.Cause(ctx)
	}
}

// send acquires sendLock, connects if necessary, queues pending for the replies and writes commands. It returns the
// pipeline that it used.
func (s *sharedConn) send(ctx context.Context, spec *redisSpec, commands [][]any, pending *pendingBatch) (_ *pipeline, err error) {
	select {
	case s.sendLock <- struct{}{}:
		defer func() { <-s.sendLock }()
	case <-ctx.Done():
		return nil, resources.Cause(ctx)
	}
	if cause := resources.Cause(ctx); cause != nil { // select may have taken the lock although ctx had ended
		return nil, cause
	}
	if s.pipeline != nil && s.pipeline.unusable.Load() {
		s.close()
	}
	if s.pipeline == nil {
		conn, err := s.dialer.DialAt(ctx, &spec.Target, s.addr, time.Duration(spec.Timeout))
		if err != nil {
			return nil, err
		}
		s.pipeline = startPipeline(conn)
	}
	if err := resources.Cause(ctx); err != nil { // ctx may have ended while waiting for the lock or dialing
		return nil, err
	}
	c := s.pipeline
	select {
	case c.pending <- pending:
	case <-ctx.Done():
		return nil, resources.Cause(ctx)
	}
	unbind := context.AfterFunc(ctx, func() { _ = c.conn.Close() }) // nothing may be written after ctx ends
	err = writeCommands(c.conn, commands)
	if bound := unbind(); err != nil || !bound {
		c.abort()
	}
	if cause := resources.Cause(ctx); err != nil && cause != nil {
		return nil, cause
	}
	return c, err
}

// writeCommands writes commands to conn and flushes it.
func writeCommands(conn *redisconn.Conn, commands [][]any) error {
	for _, c := range commands {
		if err := conn.Send(c[0].(string), c[1:]...); err != nil {
			return err
		}
	}
	return conn.Flush()
}

// close closes the connection, if any, and waits for its reader. The caller must hold sendLock or be the last user.
func (s *sharedConn) close() {
	if s.pipeline == nil {
		return
	}
	s.pipeline.abort()
	close(s.pipeline.pending)
	<-s.pipeline.done
	s.pipeline = nil
}

// pipeline is one Redis connection with a goroutine that reads the replies, even those whose sender has stopped
// waiting.
type pipeline struct {
	conn     *redisconn.Conn
	pending  chan *pendingBatch // batches awaiting replies, in the order sent
	unusable atomic.Bool        // nothing more may be sent on conn
	done     chan struct{}
}

// pendingBatch is a group of commands that were sent together and await their replies.
type pendingBatch struct {
	replies []any      // one for each command; valid once result has delivered nil
	result  chan error // buffered, so the reader never blocks
}

// maxPendingBatches limits the batches that await replies on one connection.
const maxPendingBatches = 1024

// startPipeline wraps conn in a pipeline and starts its reader.
func startPipeline(conn *redisconn.Conn) *pipeline {
	c := &pipeline{conn: conn, pending: make(chan *pendingBatch, maxPendingBatches), done: make(chan struct{})}
	go c.readLoop()
	return c
}

// abort marks the pipeline unusable and closes its connection.
func (p *pipeline) abort() {
	p.unusable.Store(true)
	_ = p.conn.Close()
}

// readLoop reads the replies of each pending batch until p.pending is closed.
func (p *pipeline) readLoop() {
	defer close(p.done)
	for q := range p.pending {
		q.result <- p.readReplies(q.replies)
	}
}

// readReplies fills replies, in which an error reply is an error value. Once the connection is lost, every call fails.
func (p *pipeline) readReplies(replies []any) error {
	for i := range replies {
		reply, err := p.conn.Receive()
		switch {
		case err == nil:
			replies[i] = reply
			continue
		case redisconn.Code(err) == "":
			p.abort()
			return fmt.Errorf("connection lost: %w", err)
		case redisconn.Code(err) == "READONLY" || redisconn.IsLogin(err):
			p.unusable.Store(true) // reconnect: the master or the password may have changed
		}
		replies[i] = err
	}
	return nil
}
