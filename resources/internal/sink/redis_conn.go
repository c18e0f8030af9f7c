package sink

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/resources/internal/fence"
	"github.com/drm-cluster/drm/resources/internal/redisconn"
)

// redisServer is the pool key of a connection to a Redis server: the server in the spec, or another member of its
// cluster.
type redisServer struct {
	redisconn.ConnKey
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
	group    writeGroup
}

func newSharedConn(dialer *redisconn.Dialer, addr string) *sharedConn {
	s := &sharedConn{dialer: dialer, addr: addr, sendLock: make(chan struct{}, 1)}
	s.group.write = s.writeEntries
	return s
}

// do sends commands in order and waits for all replies, in which an error reply is an error value. It also returns the
// pipeline that it used.
func (s *sharedConn) do(ctx context.Context, spec *redisSpec, commands [][]any) (p *pipeline, replies []any, err error) {
	result := make(chan error, 1)
	pending := &pendingBatch{replies: make([]any, len(commands)), finish: func(err error) { result <- err }}
	if p, err = s.send(ctx, spec, commands, pending); err != nil {
		return nil, nil, err
	}
	select {
	case err := <-result:
		return p, pending.replies, err
	case <-ctx.Done():
		return nil, nil, fence.Cause(ctx)
	}
}

// send acquires sendLock, connects if necessary, queues pending for the replies and writes commands. It returns the
// pipeline that it used.
func (s *sharedConn) send(ctx context.Context, spec *redisSpec, commands [][]any, pending *pendingBatch) (_ *pipeline, err error) {
	select {
	case s.sendLock <- struct{}{}:
		defer func() { <-s.sendLock }()
	case <-ctx.Done():
		return nil, fence.Cause(ctx)
	}
	if cause := fence.Cause(ctx); cause != nil { // select may have taken the lock although ctx had ended
		return nil, cause
	}
	if s.pipeline != nil && s.pipeline.unusable.Load() {
		s.disconnect()
	}
	if s.pipeline == nil {
		conn, err := s.dialer.DialAt(ctx, &spec.Target, s.addr, time.Duration(spec.Timeout))
		if err != nil {
			return nil, err
		}
		s.pipeline = startPipeline(conn)
	}
	if err := fence.Cause(ctx); err != nil { // ctx may have ended while waiting for the lock or dialing
		return nil, err
	}
	c := s.pipeline
	select {
	case c.pending <- pending:
	case <-ctx.Done():
		return nil, fence.Cause(ctx)
	}
	err = c.write(commands, ctx)
	if cause := fence.Cause(ctx); err != nil && cause != nil {
		return nil, cause
	}
	return c, err
}

// writeEntries is writeGroup.write. Each message is a single command, which needs no transaction. Connecting is left to
// send.
func (s *sharedConn) writeEntries(entries []*groupEntry) {
	s.sendLock <- struct{}{}
	defer func() { <-s.sendLock }()
	p := s.pipeline
	if p == nil || p.unusable.Load() || len(p.pending) == maxPendingBatches {
		for _, e := range entries {
			e.finish(errNotTried)
		}
		return
	}
	var commands [][]any
	var contexts []context.Context
	entries = encodeLive(entries, func(n int, e *groupEntry) error {
		t := e.target.(*redisTarget)
		name, err := t.name.expand(e.message)
		if err != nil {
			return err
		}
		_, body, err := t.spec.encode(e.message)
		commands, contexts = append(commands[:n], t.command(e.message, name, body)), append(contexts[:n], e.ctx)
		return err
	})
	if len(entries) == 0 {
		return
	}
	replies := make([]any, len(entries))
	p.pending <- &pendingBatch{replies: replies, finish: func(err error) {
		for i, e := range entries {
			if replies[i] == nil {
				e.finish(err)
			} else {
				e.finish(p.checkResult(replies[i]))
			}
		}
	}}
	_ = p.write(commands, contexts...) // after an error, the reader fails the entries
}

// write writes commands. It aborts the pipeline if that fails, or if one of the senders' contexts ends meanwhile,
// because nothing of that sender may be written afterwards.
func (p *pipeline) write(commands [][]any, senders ...context.Context) error {
	unbinds := make([]func() bool, len(senders))
	for i, ctx := range senders {
		unbinds[i] = context.AfterFunc(ctx, p.abort)
	}
	err := writeCommands(p.conn, commands)
	for _, unbind := range unbinds {
		if !unbind() || err != nil {
			p.abort()
		}
	}
	return err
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

// close disconnects after the last user. A write of the group can't delay it, because the contexts of its entries have
// ended.
func (s *sharedConn) close() {
	s.sendLock <- struct{}{}
	defer func() { <-s.sendLock }()
	s.disconnect()
}

// disconnect closes the connection, if any, and waits for its reader. The caller holds sendLock.
func (s *sharedConn) disconnect() {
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
	replies []any       // one for each command; those that were not read are nil
	finish  func(error) // called by the reader, with an error if the connection was lost; it does not block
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
		q.finish(p.readReplies(q.replies))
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

// checkResult returns why the server has not executed a command, given its reply, or nil.
func (p *pipeline) checkResult(reply any) error {
	if reply == "QUEUED" { // the transaction of another sink was left open
		p.unusable.Store(true)
		return errors.New("the server queued the command instead of executing it")
	}
	err, _ := reply.(error)
	return err
}
