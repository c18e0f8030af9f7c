package redis

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/resources"
	"github.com/drm-cluster/drm/resources/redisconn"
)

// hubKey tells hubs apart: resources of the same site share a connection. It holds secrets, so it is not to be printed.
type hubKey struct {
	place       redisconn.Place
	addr        string // of a node that its cluster has named; "": where place leads
	dialTimeout cluster.Duration
	ping        pingSpec
	reconnect   resources.Reconnect
	limit       resources.ConnectLimit
	owner       *feed // the only one, if it does not share; nil: all who do
}

func hubKeyOf(f *feed, addr string) hubKey {
	s := hubKey{
		place: f.spec.Place(), addr: addr, dialTimeout: f.spec.DialTimeout,
		ping: f.spec.Ping, reconnect: f.spec.Reconnect, limit: f.spec.ConnectLimit,
	}
	if !f.spec.ShareConnection {
		s.owner = f
	}
	return s
}

// hub keeps one connection, and tells those that subscribe there what comes in. It lasts as long as somebody does, and
// is locked before any hold.
type hub struct {
	*Runner
	hubKey
	target       redisconn.Target
	group        string // of the connect_limit
	stop         context.CancelFunc
	done         chan struct{} // closed when nothing of it runs any more
	backoff      resources.Pauses
	meteredState string // the state in the figures; owned by the goroutine of run

	mu         sync.Mutex
	topics     map[topic][]*subscription // who follows what; a list is never changed, but replaced
	live       map[topic]bool            // confirmed on the connection there is
	link       *hubConn                  // to send over; nil: there is no connection
	condition  cluster.Condition
	limits     redisconn.Limits // of whoever takes most
	retiredErr error            // why nobody may subscribe here any more
	heardAt    time.Time        // when the server last was
	pingedAt   time.Time        // when the last ping was sent that was answered
}

// newHub begins the hub of a site.
func (r *Runner) newHub(ctx context.Context, key hubKey, s *spec, failures int) *hub {
	ctx, stop := context.WithCancel(ctx)
	h := &hub{
		Runner: r, hubKey: key, target: s.Target, group: s.limitGroup(), stop: stop, done: make(chan struct{}),
		topics: map[topic][]*subscription{}, live: map[topic]bool{},
		condition: cluster.Condition{State: resources.StateConnecting},
	}
	h.backoff = h.reconnect.Pauses(failures)
	go h.run(ctx)
	return h
}

// add subscribes.
func (h *hub) add(s *subscription) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.raiseLimits(s.feed.spec.limits())
	subs, known := h.topics[s.topic]
	switch {
	case h.retiredErr != nil:
		s.markRefused(h.retiredErr, h.heardAt)
		return
	case h.live[s.topic]:
		s.markLive(time.Now())
	case h.link == nil:
		s.markDown(h.condition, h.heardAt)
	}
	h.topics[s.topic] = append(slices.Clip(subs), s)
	if !known {
		h.enqueue(command{verb: verbSubscribe, topic: s.topic})
	}
}

// remove ends a subscription. Unless a message is being handed to it at this moment, it gets no more.
func (h *hub) remove(s *subscription) {
	h.mu.Lock()
	defer h.mu.Unlock()
	i := slices.Index(h.topics[s.topic], s)
	if i < 0 {
		return // it was refused
	}
	if left := slices.Delete(slices.Clone(h.topics[s.topic]), i, i+1); len(left) > 0 {
		h.topics[s.topic] = left
		return
	}
	delete(h.topics, s.topic)
	delete(h.live, s.topic)
	h.enqueue(command{verb: verbUnsubscribe, topic: s.topic})
}

// raiseLimits raises the limits of the connection to those of the subscriber with the highest.
func (h *hub) raiseLimits(l redisconn.Limits) {
	h.limits.String, h.limits.Reply = max(h.limits.String, l.String), max(h.limits.Reply, l.Reply)
	if h.link != nil {
		h.link.conn.SetLimits(h.limits)
	}
}

// enqueue has a command sent, if there is a connection. On a new one everything is subscribed to anyway.
func (h *hub) enqueue(c command) {
	if h.link != nil {
		h.link.enqueue(c)
	}
}

// awaitComplete returns the time up to which everything that the server had sent was handed on. To learn that, it pings:
// once the server has answered, by the deadline, all that it sent before has come.
func (h *hub) awaitComplete(since, deadline time.Time) time.Time {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.link != nil && h.pingedAt.Before(since) && since.Before(deadline) && !h.isLagging() {
		answered := make(chan struct{})
		h.enqueue(command{verb: verbPing, at: time.Now(), answered: answered})
		h.mu.Unlock()
		select {
		case <-answered:
		case <-time.After(time.Until(deadline)):
		}
		h.mu.Lock()
	}
	return h.pingedAt
}

// serverAddr is the address of the server, as far as that is known.
func (h *hub) serverAddr() string {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.link != nil {
		return h.link.conn.Addr
	}
	return h.hubKey.addr
}

// forEachSub calls f for every sub. The caller has locked.
func (h *hub) forEachSub(f func(*subscription)) {
	for _, subs := range h.topics {
		for _, s := range subs {
			f(s)
		}
	}
}

// run keeps the connection until ctx ends, which is when the last one has left. The connection to a node that a cluster
// has named is made once: when it is over, the cluster may have moved what was there.
func (h *hub) run(ctx context.Context) {
	defer close(h.done)
	defer h.setMeteredState("")
	for {
		cause, uptime := h.connect(ctx)
		if ctx.Err() != nil {
			return
		}
		if h.hubKey.addr != "" {
			h.retire(cause.err)
			<-ctx.Done() // those who were here take their leave
			return
		}
		delay := cause.retryDelay(&h.backoff, uptime)
		h.logger().Warn("connection lost", "state", cause.state, "retry_in", delay.Round(time.Millisecond), "err", cause.err)
		h.reportDown(cluster.Condition{
			State: cause.state, Err: cause.err, Attempts: h.backoff.Failures, NextTry: time.Now().Add(delay),
		})
		if resources.Wait(ctx, delay) != nil {
			return
		}
	}
}

func (h *hub) logger() *slog.Logger {
	return h.log.With("kind", Kind, "server", h.target.String())
}

// setMeteredState shows the connection in a state.
func (h *hub) setMeteredState(state string) {
	h.meter.Connection(Kind, h.meteredState, state)
	h.meteredState = state
}

// reportDown tells all who are here, and who comes, how the connection is.
func (h *hub) reportDown(c cluster.Condition) {
	h.setMeteredState(c.State)
	h.mu.Lock()
	defer h.mu.Unlock()
	h.condition = c
	h.forEachSub(func(s *subscription) { s.markDown(c, h.heardAt) })
}

// reportTrying tells that the connection is being made. The trouble is that of the attempt before, until this one is better.
func (h *hub) reportTrying(state string, cause error) {
	h.setMeteredState(state)
	h.mu.Lock()
	defer h.mu.Unlock()
	h.condition.State, h.condition.NextTry = state, time.Time{}
	h.forEachSub(func(s *subscription) { s.feed.buffer.ShowTrying(state, cause) })
}

// retire sends everybody away.
func (h *hub) retire(cause error) {
	h.hubs.Retire(h.hubKey, h)
	h.setMeteredState("")
	h.mu.Lock()
	defer h.mu.Unlock()
	h.retiredErr = cause
	h.forEachSub(func(s *subscription) { s.markRefused(cause, h.heardAt) })
	clear(h.topics)
}

// What is said over the connection of a hub.
const (
	verbSubscribe = iota
	verbUnsubscribe
	verbPing
)

// command is sent and answered by itself: a common answer for several channels would not tell which one failed.
type command struct {
	verb int
	topic
	at       time.Time     // of a ping
	answered chan struct{} // closed when it is; nil: nobody waits for that
}

// encode are the command as redis knows it.
func (c command) encode() (name string, args []any) {
	if c.verb == verbPing {
		return "PING", nil
	}
	name = map[string]string{modePubsub: "SUBSCRIBE", modePattern: "PSUBSCRIBE", modeSharded: "SSUBSCRIBE"}[c.mode]
	if c.verb == verbUnsubscribe {
		name = map[string]string{modePubsub: "UNSUBSCRIBE", modePattern: "PUNSUBSCRIBE", modeSharded: "SUNSUBSCRIBE"}[c.mode]
	}
	return name, []any{c.name}
}

// hubConn is what is said over one connection, and what of it is not answered yet. All but conn and wake is protected by
// the hub's mutex.
type hubConn struct {
	conn    *redisconn.Conn
	wake    chan struct{}
	queue   []command // to be sent
	awaited []command // that were; answers come in this order
	// unsubscribing counts the unanswered unsubscribes of each topic. An answer to a subscribe that comes before theirs is
	// outdated.
	unsubscribing map[topic]int
}

// enqueue puts a command into the queue.
func (l *hubConn) enqueue(c command) {
	l.queue = append(l.queue, c)
	if c.verb == verbUnsubscribe {
		l.unsubscribing[c.topic]++
	}
	select {
	case l.wake <- struct{}{}:
	default:
	}
}

// connect makes one connection, when it is its turn, and reads it until it is over. It returns why, and how long it
// worked.
func (h *hub) connect(ctx context.Context) (*failure, time.Duration) {
	release, err := h.budgets.Enter(ctx, h.group, h.limit, func(cause error) { h.reportTrying(resources.StateWaiting, cause) })
	if err != nil {
		return classifyError(err), 0
	}
	defer release()
	h.reportTrying(resources.StateConnecting, nil)
	conn, err := h.dial(ctx)
	if err != nil {
		cause := classifyError(err)
		h.meter.Connect(Kind, cause.result)
		return cause, 0
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	h.meter.Connect(Kind, resources.ConnectOK)
	h.setMeteredState(resources.StateConnected)
	h.logger().Info("connected", "address", conn.Addr)
	since := time.Now()
	err = h.serve(conn)
	return classifyError(fmt.Errorf("connection lost: %w", err)), time.Since(since)
}

// dial makes a connection to a server that answers.
func (h *hub) dial(ctx context.Context) (conn *redisconn.Conn, err error) {
	timeout := time.Duration(h.ping.Timeout)
	if h.hubKey.addr == "" {
		conn, err = h.dialer.Dial(ctx, &h.target, timeout)
	} else {
		conn, err = h.dialer.DialAt(ctx, &h.target, h.hubKey.addr, timeout)
	}
	if err != nil {
		return nil, err
	}
	unbind := context.AfterFunc(ctx, func() { _ = conn.Close() })
	defer unbind()
	if _, err := conn.Do("PING"); err != nil { // rather than that each subscription is refused for want of a password
		_ = conn.Close()
		return nil, fmt.Errorf("connect to %s: %w", conn.Addr, err)
	}
	return conn, nil
}

// serve subscribes to everything, and reads until the connection is over.
func (h *hub) serve(conn *redisconn.Conn) error {
	l := &hubConn{conn: conn, wake: make(chan struct{}, 1), unsubscribing: map[topic]int{}}
	h.mu.Lock()
	h.link, h.heardAt = l, time.Now()
	h.pingedAt = h.heardAt // dial has
	conn.SetLimits(h.limits)
	for topic := range h.topics {
		l.enqueue(command{verb: verbSubscribe, topic: topic})
	}
	h.mu.Unlock()
	quit := make(chan struct{})
	var writing sync.WaitGroup
	writing.Go(func() { h.writeLoop(l, quit) })
	err := h.readLoop(l)
	_ = conn.Close() // so that a write ends
	close(quit)
	writing.Wait()
	h.mu.Lock()
	defer h.mu.Unlock()
	h.link = nil
	clear(h.live)
	return err
}

// writeLoop sends what there is to say, and pings, until quit.
func (h *hub) writeLoop(l *hubConn, quit <-chan struct{}) {
	timer := time.NewTimer(h.nextPingDelay())
	defer timer.Stop()
	for {
		select {
		case <-l.wake:
		case <-timer.C:
			h.mu.Lock()
			l.enqueue(command{verb: verbPing, at: time.Now()})
			h.mu.Unlock()
			timer.Reset(h.nextPingDelay())
		case <-quit:
			return
		}
		h.mu.Lock()
		batch := l.queue
		l.queue = nil
		l.awaited = append(l.awaited, batch...)
		h.mu.Unlock()
		if err := sendAll(l.conn, batch); err != nil {
			_ = l.conn.Close() // so that the reading ends
			return
		}
	}
}

func sendAll(conn *redisconn.Conn, batch []command) error {
	for _, c := range batch {
		name, args := c.encode()
		if err := conn.Send(name, args...); err != nil {
			return err
		}
	}
	return conn.Flush()
}

// nextPingDelay is an interval, shortened at random: many nodes don't ping together for ever.
func (h *hub) nextPingDelay() time.Duration {
	interval := time.Duration(h.ping.Interval)
	return resources.Jitter(interval-interval/10, interval)
}

var (
	errUnexpectedReply = errors.New("the server answered what was not asked")
	errSlotMoved       = errors.New("the channel is no longer this node's")
)

// readLoop takes what comes until the connection is over, and returns why it is.
func (h *hub) readLoop(l *hubConn) error {
	timeout := time.Duration(h.ping.Interval + h.ping.Timeout)
	for {
		reply, err := l.conn.ReceiveWithTimeout(timeout)
		refused := redisconn.Code(err) != ""
		if err != nil && !refused {
			return err
		}
		now := time.Now()
		p, isPush := parsePush(reply)
		switch {
		case refused:
			err = h.handleErrorReply(l, err, now)
		case isPush && p.isMessage():
			h.dispatch(p, now)
		default:
			err = h.handleReply(l, p, now)
		}
		if err != nil {
			return err
		}
	}
}

// push is what a server sends to subscribers.
type push struct {
	kind    string // message, subscribe, pong …
	channel string // or the pattern, of a confirmation
	pattern string
	data    []byte // nil: it was too long
}

// parsePush reads an array that was pushed; ok is false if the reply is something else, such as the answer to a ping.
func parsePush(reply any) (p push, ok bool) {
	parts, ok := reply.([]any)
	if !ok || len(parts) < 2 {
		return push{}, false
	}
	text := func(i int) string {
		b, _ := parts[i].([]byte)
		return string(b)
	}
	p = push{kind: text(0), channel: text(1)}
	switch {
	case p.kind == "pmessage" && len(parts) == 4:
		p.pattern, p.channel = p.channel, text(2)
		p.data, _ = parts[3].([]byte)
	case p.isMessage() && len(parts) == 3:
		p.data, _ = parts[2].([]byte)
	}
	return p, true
}

func (p push) isMessage() bool {
	return p.kind == "message" || p.kind == "pmessage" || p.kind == "smessage"
}

// topic is what a push belongs to.
func (p push) topic() topic {
	switch p.kind {
	case "pmessage":
		return topic{modePattern, p.pattern}
	case "psubscribe", "punsubscribe":
		return topic{modePattern, p.channel}
	case "smessage", "ssubscribe", "sunsubscribe":
		return topic{modeSharded, p.channel}
	}
	return topic{modePubsub, p.channel}
}

// markHeard notes that the server is there, as far as what has come tells. The caller has locked.
func (h *hub) markHeard(now time.Time) {
	if !h.isLagging() {
		h.heardAt = now
	}
}

// isLagging tells whether what is being read may be old: while a message waited for room in a buffer, the server may have
// hung up. The answer to a later ping proves that it has not. The caller has locked.
func (h *hub) isLagging() bool { return h.owner != nil && h.owner.buffer.Waited().After(h.pingedAt) }

// dispatch hands a message to all who follow its topic.
func (h *hub) dispatch(p push, now time.Time) {
	h.mu.Lock()
	h.markHeard(now)
	subs := h.topics[p.topic()]
	h.mu.Unlock()
	i := item{channel: p.channel, pattern: p.pattern, data: p.data}
	for _, s := range subs {
		s.feed.handleMessage(i)
	}
}

// handleReply takes an answer to the oldest command that has none yet.
func (h *hub) handleReply(l *hubConn, p push, now time.Time) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.markHeard(now)
	if p.kind == "sunsubscribe" && (len(l.awaited) == 0 || l.awaited[0] != command{verb: verbUnsubscribe, topic: p.topic()}) {
		h.refuseTopic(p.topic(), errSlotMoved) // unasked: the channel is another node's from now on
		return nil
	}
	c, err := l.popAwaited()
	if err != nil {
		return err
	}
	if c.verb == verbPing {
		h.pingedAt = c.at
		if c.answered != nil {
			close(c.answered)
		}
	}
	if subs := h.topics[c.topic]; c.verb == verbSubscribe {
		if p.topic() != c.topic {
			return errUnexpectedReply
		}
		if l.unsubscribing[c.topic] == 0 && len(subs) > 0 { // else those for whom it was sent have left
			h.live[c.topic] = true
			for _, s := range subs {
				s.markLive(now)
			}
		}
	}
	return nil
}

// handleErrorReply takes an error that answers the oldest command.
func (h *hub) handleErrorReply(l *hubConn, cause error, now time.Time) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.markHeard(now)
	c, err := l.popAwaited()
	if err != nil || c.verb == verbPing {
		return cause
	}
	if c.verb == verbSubscribe && l.unsubscribing[c.topic] == 0 {
		h.refuseTopic(c.topic, cause)
	}
	return nil
}

// refuseTopic tells the followers of a topic that the server refuses it. Other topics go on. The caller has locked.
func (h *hub) refuseTopic(t topic, cause error) {
	for _, s := range h.topics[t] {
		s.markRefused(cause, h.heardAt)
	}
	delete(h.topics, t)
	delete(h.live, t)
}

// popAwaited takes the oldest command that has no answer yet.
func (l *hubConn) popAwaited() (command, error) {
	if len(l.awaited) == 0 {
		return command{}, errUnexpectedReply
	}
	c := l.awaited[0]
	l.awaited = l.awaited[1:]
	if c.verb == verbUnsubscribe {
		l.unsubscribing[c.topic]--
		if l.unsubscribing[c.topic] == 0 {
			delete(l.unsubscribing, c.topic)
		}
	}
	return c, nil
}
