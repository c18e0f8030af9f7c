package sink

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/pool"
	"github.com/drm-cluster/drm/resources"
	"github.com/drm-cluster/drm/resources/redisconn"
)

// redisSpec is the spec of a sink of type "redis". Exactly one of Stream and Channel is set; either may contain {kind},
// {id} and a hash tag.
type redisSpec struct {
	remoteSpec
	redisconn.Target

	Stream  string `json:"stream"`                              // key of the stream to append to
	Channel string `json:"channel"`                             // channel to publish to
	MaxLen  int64  `json:"max_len" min:"0" max:"1000000000000"` // approximate length limit of the stream; 0 means none
}

func defaultRedis() *redisSpec {
	return &redisSpec{remoteSpec: defaultRemote(resources.SinkRedis, 100), Target: redisconn.DefaultTarget(), MaxLen: 1_000_000}
}

func (r *redisSpec) check() error {
	return errors.Join(
		resources.WrongIf(r.Stream == "" && r.Channel == "", "stream", "is missing, and so is channel; set one of them"),
		resources.WrongIf(r.Stream != "" && r.Channel != "", "channel", "is set, and so is stream; set only one of them"),
		checkTaggedName("stream", r.Stream),
		checkTaggedName("channel", r.Channel),
		r.Target.Check(),
	)
}

// checkTaggedName returns an error if name spells {kind} or {id} in the wrong case. Other braces are allowed, because
// they form a Redis Cluster hash tag.
func checkTaggedName(field, name string) error {
	for _, placeholder := range []string{"{kind}", "{id}"} {
		if at := strings.Index(strings.ToLower(name), placeholder); at >= 0 && !strings.Contains(name, placeholder) {
			return resources.Wrong(field, fmt.Sprintf("has %s; write %s", name[at:at+len(placeholder)], placeholder))
		}
	}
	return nil
}

func (r *redisSpec) open(set *Set) target {
	t := &redisTarget{set: set, spec: r}
	t.switchServer("", false)
	return t
}

// redisTarget appends messages to a Redis stream or publishes them to a channel.
type redisTarget struct {
	set          *Set
	spec         *redisSpec
	server       redisServer
	conn         *pool.Share[redisServer, *sharedConn] // nil until opened
	asking       bool                                  // the slot is migrating to server, which requires ASKING first
	lastGoodAddr string                                // the last cluster member that accepted a batch, or empty
}

// switchServer directs further messages to the cluster member at addr, or to the server in the spec if addr is empty.
func (t *redisTarget) switchServer(addr string, asking bool) {
	if t.conn != nil {
		t.close()
	}
	t.server, t.asking = redisServer{t.spec.Place(), addr, t.spec.Timeout}, asking
	t.conn = t.set.redisConns.Open(t.server, func() *sharedConn {
		return &sharedConn{dialer: t.set.redis, addr: addr, sendLock: make(chan struct{}, 1)}
	})
}

func (t *redisTarget) close() { t.set.redisConns.Close(t.conn, (*sharedConn).close) }

// maxRedirects limits consecutive MOVED and ASK redirects.
const maxRedirects = 5

// send sends a batch as one transaction, so an interrupted attempt has no effect and a retry preserves the order. All
// messages belong to one resource, and therefore to one key and one cluster member.
func (t *redisTarget) send(ctx context.Context, batch []Message) error {
	ctx, cancel := resources.WithTimeout(ctx, time.Duration(t.spec.Timeout), t.spec.timeoutError())
	defer cancel()
	commands := [][]any{{"ASKING"}, {"MULTI"}}
	for _, m := range batch {
		_, body, err := t.spec.encode(m)
		if err != nil {
			return &refusalError{err: err}
		}
		commands = append(commands, t.command(m, body))
	}
	commands = append(commands, []any{"EXEC"})
	for hops := 0; ; hops++ {
		wanted := commands[1:]
		if t.asking {
			wanted = commands
		}
		from, err := t.conn.Value.do(ctx, t.spec, wanted)
		// a server that is out of memory rejects the transaction, but not a plain PUBLISH
		if t.spec.Channel != "" && redisconn.Code(err) == "OOM" {
			from, err = t.conn.Value.do(ctx, t.spec, commands[2:len(commands)-1])
		}
		if err == nil {
			t.lastGoodAddr = t.server.addr
			return nil
		}
		if addr, asking := redisconn.Elsewhere(err, from); addr != "" && hops < maxRedirects {
			t.switchServer(addr, asking)
			continue
		}
		switch { // try another server next time
		case t.server.addr != "":
			t.switchServer("", false)
		case t.lastGoodAddr != "":
			t.switchServer(t.lastGoodAddr, false)
		}
		return fmt.Errorf("send to redis %s: %w", t.spec.Target.String(), err)
	}
}

// command returns the XADD or PUBLISH command for m. A stream entry has the ID and the epoch as separate fields, so
// that a reader can deduplicate without parsing the data.
func (t *redisTarget) command(m Message, body []byte) []any {
	if t.spec.Channel != "" {
		return []any{"PUBLISH", expandName(t.spec.Channel, m), body}
	}
	add := []any{"XADD", expandName(t.spec.Stream, m)}
	if t.spec.MaxLen > 0 {
		add = append(add, "MAXLEN", "~", t.spec.MaxLen)
	}
	return append(add, "*", "id", m.Source+"/"+m.ID, "epoch", m.Epoch, "data", body)
}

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

// do sends commands in order, waits for all replies and returns the first error. from is the address of the server that
// replied.
func (s *sharedConn) do(ctx context.Context, spec *redisSpec, commands [][]any) (from string, err error) {
	pending := &pendingBatch{replyCount: len(commands), result: make(chan error, 1)}
	if from, err = s.send(ctx, spec, commands, pending); err != nil {
		return "", err
	}
	select {
	case err := <-pending.result:
		return from, err
	case <-ctx.Done():
		return "", resources.Cause(ctx)
	}
}

// send acquires sendLock, connects if necessary, queues pending for the replies and writes commands. It returns the
// server's address.
func (s *sharedConn) send(ctx context.Context, spec *redisSpec, commands [][]any, pending *pendingBatch) (to string, err error) {
	select {
	case s.sendLock <- struct{}{}:
		defer func() { <-s.sendLock }()
	case <-ctx.Done():
		return "", resources.Cause(ctx)
	}
	if cause := resources.Cause(ctx); cause != nil { // select may have taken the lock although ctx had ended
		return "", cause
	}
	if s.pipeline != nil && s.pipeline.unusable.Load() {
		s.close()
	}
	if s.pipeline == nil {
		conn, err := s.dial(ctx, spec)
		if err != nil {
			return "", err
		}
		s.pipeline = startPipeline(conn)
	}
	if err := resources.Cause(ctx); err != nil { // ctx may have ended while waiting for the lock or dialing
		return "", err
	}
	c := s.pipeline
	select {
	case c.pending <- pending:
	case <-ctx.Done():
		return "", resources.Cause(ctx)
	}
	unbind := context.AfterFunc(ctx, func() { _ = c.conn.Close() }) // nothing may be written after ctx ends
	err = writeCommands(c.conn, commands)
	if bound := unbind(); err != nil || !bound {
		c.abort()
	}
	if cause := resources.Cause(ctx); err != nil && cause != nil {
		return "", cause
	}
	return c.conn.Addr, err
}

func (s *sharedConn) dial(ctx context.Context, spec *redisSpec) (*redisconn.Conn, error) {
	if s.addr == "" {
		return s.dialer.Dial(ctx, &spec.Target, time.Duration(spec.Timeout))
	}
	return s.dialer.DialAt(ctx, &spec.Target, s.addr, time.Duration(spec.Timeout))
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
	replyCount int        // one for each command
	result     chan error // buffered, so the reader never blocks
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

// readLoop delivers the result of each pending batch until p.pending is closed.
func (p *pipeline) readLoop() {
	defer close(p.done)
	for q := range p.pending {
		q.result <- p.readReplies(q)
	}
}

// readReplies reads the replies to q and returns the first error among them. Once the connection is lost, every call
// fails.
func (p *pipeline) readReplies(q *pendingBatch) (first error) {
	for range q.replyCount {
		reply, err := p.conn.Receive()
		if err != nil && redisconn.Code(err) == "" {
			p.abort()
			return fmt.Errorf("connection lost: %w", err)
		}
		if all, ok := reply.([]any); ok && err == nil { // the reply to EXEC
			err = firstError(all)
		}
		if first == nil {
			first = err
		}
	}
	// reconnect: the master or the password may have changed
	if redisconn.Code(first) == "READONLY" || redisconn.IsLogin(first) {
		p.unusable.Store(true)
	}
	return first
}

func firstError(replies []any) error {
	for _, r := range replies {
		if err, failed := r.(error); failed {
			return err
		}
	}
	return nil
}
