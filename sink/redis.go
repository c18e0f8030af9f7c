package sink

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/pool"
	"github.com/drm-cluster/drm/resources"
	"github.com/drm-cluster/drm/resources/redisconn"
)

// redisSpec is {"type": "redis", …}.
type redisSpec struct {
	remote
	redisconn.Target

	Stream  string `json:"stream"`                              // the key of a stream to add to, or
	Channel string `json:"channel"`                             // a channel to publish to; both may hold {kind}, {id} and a hash tag
	MaxLen  int64  `json:"max_len" min:"0" max:"1000000000000"` // about how many entries the stream keeps; 0: all
}

func defaultRedis() *redisSpec {
	return &redisSpec{remote: defaultRemote(resources.SinkRedis, 100), Target: redisconn.DefaultTarget(), MaxLen: 1_000_000}
}

func (r *redisSpec) check() error {
	return errors.Join(
		resources.WrongIf(r.Stream == "" && r.Channel == "", "stream", "is missing, and so is channel; give one of them"),
		resources.WrongIf(r.Stream != "" && r.Channel != "", "channel", "is given, and so is stream; give one of them"),
		checkTagged("stream", r.Stream),
		checkTagged("channel", r.Channel),
		r.Target.Check(),
	)
}

// checkTagged says what is wrong with a name that fill is to complete. Its other braces are a hash tag, by which a
// cluster keeps keys together.
func checkTagged(field, name string) error {
	for _, hole := range []string{"{kind}", "{id}"} {
		if at := strings.Index(strings.ToLower(name), hole); at >= 0 && !strings.Contains(name, hole) {
			return resources.Wrong(field, fmt.Sprintf("has %s; write %s", name[at:at+len(hole)], hole))
		}
	}
	return nil
}

func (r *redisSpec) open(set *Set) target {
	t := &toRedis{set: set, spec: r}
	t.turnTo("", false)
	return t
}

// toRedis adds messages to a stream, or publishes them.
type toRedis struct {
	set    *Set
	spec   *redisSpec
	site   site
	line   *pool.Share[site, *line] // nil: not open yet
	asking bool                     // the stream is moving to the site, which takes commands for it only after ASKING
	known  string                   // the last server of the cluster that took something; "": none has
}

// turnTo sends the next messages to another server of the cluster, or with "" to the one that the spec names.
func (t *toRedis) turnTo(addr string, asking bool) {
	if t.line != nil {
		t.close()
	}
	t.site, t.asking = site{t.spec.Place(), addr, t.spec.Timeout}, asking
	t.line = t.set.lines.Open(t.site, func() *line {
		return &line{dialer: t.set.redis, addr: addr, turn: make(chan struct{}, 1)}
	})
}

func (t *toRedis) close() { t.set.lines.Close(t.line, (*line).end) }

// maxHops is how often in a row a cluster may send us on.
const maxHops = 5

// send sends a batch as one transaction: if this ends in between, nothing was done, and sending it again keeps the
// order. Its messages are of one resource, so they have one key and one server of a cluster.
func (t *toRedis) send(ctx context.Context, batch []Message) error {
	ctx, cancel := resources.WithTimeout(ctx, time.Duration(t.spec.Timeout), t.spec.late())
	defer cancel()
	commands := [][]any{{"ASKING"}, {"MULTI"}}
	for _, m := range batch {
		_, body, err := t.spec.encode(m)
		if err != nil {
			return &refusal{err: err}
		}
		commands = append(commands, t.command(m, body))
	}
	commands = append(commands, []any{"EXEC"})
	for hops := 0; ; hops++ {
		wanted := commands[1:]
		if t.asking {
			wanted = commands
		}
		from, err := t.line.Value.do(ctx, t.spec, wanted)
		if t.spec.Channel != "" && redisconn.Code(err) == "OOM" { // a full server refuses the transaction, but not PUBLISH
			from, err = t.line.Value.do(ctx, t.spec, commands[2:len(commands)-1])
		}
		if err == nil {
			t.known = t.site.addr
			return nil
		}
		if addr, asking := redisconn.Elsewhere(err, from); addr != "" && hops < maxHops {
			t.turnTo(addr, asking)
			continue
		}
		switch { // ask another server next time
		case t.site.addr != "":
			t.turnTo("", false)
		case t.known != "":
			t.turnTo(t.known, false)
		}
		return fmt.Errorf("send to redis %s: %w", t.spec.Target.String(), err)
	}
}

// command is what adds one message. The id and the epoch stand beside it, so that a reader can drop what it has seen
// without looking inside.
func (t *toRedis) command(m Message, body []byte) []any {
	if t.spec.Channel != "" {
		return []any{"PUBLISH", fill(t.spec.Channel, m), body}
	}
	add := []any{"XADD", fill(t.spec.Stream, m)}
	if t.spec.MaxLen > 0 {
		add = append(add, "MAXLEN", "~", t.spec.MaxLen)
	}
	return append(add, "*", "id", m.Source+"/"+m.ID, "epoch", m.Epoch, "data", body)
}

// site is a redis server that sinks send to: the one that the spec names, or another of its cluster.
type site struct {
	redisconn.Place
	addr    string           // "": where the spec leads
	timeout cluster.Duration // part of the key: one late answer ends the connection for all
}

// line is the connection that all sinks of a node with the same site share. Commands are pipelined: a sink takes its
// turn to send, and passes it on before the answer comes. So nobody waits for the round trips of others.
type line struct {
	dialer *redisconn.Dialer
	addr   string // as that of site
	turn   chan struct{}
	call   *call // nil: there is none; owned by whose turn it is
}

// do sends commands in order and returns when each was answered well. from is the address of who answered.
func (l *line) do(ctx context.Context, spec *redisSpec, commands [][]any) (from string, err error) {
	asked := &question{answers: len(commands), result: make(chan error, 1)}
	if from, err = l.send(ctx, spec, commands, asked); err != nil {
		return "", err
	}
	select {
	case err := <-asked.result:
		return from, err
	case <-ctx.Done():
		return "", resources.Cause(ctx)
	}
}

// send sends commands when it is its turn.
func (l *line) send(ctx context.Context, spec *redisSpec, commands [][]any, asked *question) (to string, err error) {
	select {
	case l.turn <- struct{}{}:
		defer func() { <-l.turn }()
	case <-ctx.Done():
		return "", resources.Cause(ctx)
	}
	if over := resources.Cause(ctx); over != nil { // its turn came when ctx had ended already
		return "", over
	}
	if l.call != nil && l.call.over.Load() {
		l.end()
	}
	if l.call == nil {
		conn, err := l.dial(ctx, spec)
		if err != nil {
			return "", err
		}
		l.call = begin(conn)
	}
	if err := resources.Cause(ctx); err != nil { // it may have ended while others had the turn, or while dialling
		return "", err
	}
	c := l.call
	select {
	case c.asked <- asked:
	case <-ctx.Done():
		return "", resources.Cause(ctx)
	}
	unbind := context.AfterFunc(ctx, func() { _ = c.conn.Close() }) // nothing more is written after that
	err = say(c.conn, commands)
	if bound := unbind(); err != nil || !bound {
		c.hangUp()
	}
	if cause := resources.Cause(ctx); err != nil && cause != nil {
		return "", cause
	}
	return c.conn.Addr, err
}

func (l *line) dial(ctx context.Context, spec *redisSpec) (*redisconn.Conn, error) {
	if l.addr == "" {
		return l.dialer.Dial(ctx, &spec.Target, time.Duration(spec.Timeout))
	}
	return l.dialer.DialAt(ctx, &spec.Target, l.addr, time.Duration(spec.Timeout))
}

func say(conn *redisconn.Conn, commands [][]any) error {
	for _, c := range commands {
		if err := conn.Send(c[0].(string), c[1:]...); err != nil {
			return err
		}
	}
	return conn.Flush()
}

// end closes the connection, if there is one. Only the sink whose turn it is may call it, or the last one.
func (l *line) end() {
	if l.call == nil {
		return
	}
	l.call.hangUp()
	close(l.call.asked)
	<-l.call.done
	l.call = nil
}

// call is one connection, with a goroutine that reads the answers, even if the asker has gone.
type call struct {
	conn  *redisconn.Conn
	asked chan *question // what waits for an answer, in the order in which it was sent
	over  atomic.Bool    // nothing more is to be sent
	done  chan struct{}
}

// question is what was sent at once.
type question struct {
	answers int        // how many there will be
	result  chan error // has room for it
}

// maxAsked is how many batches may wait for their answers on one connection.
const maxAsked = 1024

func begin(conn *redisconn.Conn) *call {
	c := &call{conn: conn, asked: make(chan *question, maxAsked), done: make(chan struct{})}
	go c.read()
	return c
}

func (c *call) hangUp() {
	c.over.Store(true)
	_ = c.conn.Close()
}

// read answers questions until there will be no more.
func (c *call) read() {
	defer close(c.done)
	for q := range c.asked {
		q.result <- c.answer(q)
	}
}

// answer reads the answers to a question, and returns the first that is an error. After the end of the connection all
// are.
func (c *call) answer(q *question) (first error) {
	for range q.answers {
		reply, err := c.conn.Receive()
		if err != nil && redisconn.Code(err) == "" {
			c.hangUp()
			return fmt.Errorf("connection lost: %w", err)
		}
		if all, ok := reply.([]any); ok && err == nil { // of a transaction
			err = firstError(all)
		}
		if first == nil {
			first = err
		}
	}
	if redisconn.Code(first) == "READONLY" || redisconn.IsLogin(first) { // there may be a new master, or a new password
		c.over.Store(true)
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
