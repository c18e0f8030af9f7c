package redis

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"runtime/pprof"
	"slices"
	"sync"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/footprint"
	"github.com/drm-cluster/drm/internal/base/limit"
	"github.com/drm-cluster/drm/internal/base/tcp"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/specs/secrets"
	"github.com/drm-cluster/drm/resources/internal/pacing"
	"github.com/drm-cluster/drm/resources/internal/pipeline"
	"github.com/drm-cluster/drm/resources/internal/redisconn"
	"github.com/drm-cluster/drm/resources/internal/sink"
)

// hubKey identifies a hub. Resources with equal keys share a connection. It contains secrets and must not be printed.
type hubKey struct {
	connKey     redisconn.ConnKey
	addr        string // a cluster member named by a redirect; empty for the server in place
	dialTimeout cluster.Duration
	ping        pingSpec
	reconnect   pacing.Reconnect
	limit       pacing.ConnectLimit
	owner       *feed // the only user if share_connection is false; otherwise nil
}

// hubKeyOf returns the key of the hub that f uses for the cluster member at addr, or for the server in its spec if addr
// is empty.
func hubKeyOf(f *feed, addr string) hubKey {
	s := hubKey{
		connKey: f.spec.ConnKey(), addr: addr, dialTimeout: f.spec.DialTimeout,
		ping: f.spec.Ping, reconnect: f.spec.Reconnect, limit: f.spec.ConnectLimit,
	}
	if !f.spec.ShareConnection {
		s.owner = f
	}
	return s
}

// hub is a shared pub/sub connection. It reconnects after a loss and dispatches messages to its subscriptions. It
// exists as long as it has a subscription. hub.mu is locked before any feed.mu.
type hub struct {
	*Runner
	hubKey
	target    redisconn.Target
	secrets   *secrets.Set // of the first subscriber, whose passwords all others share
	stop      context.CancelFunc
	done      chan struct{}      // closed when run has returned
	connector pipeline.Connector // used only by the goroutine of run
	socket    footprint.Socket   // unless the feed of owner counts it

	mu         sync.Mutex
	topics     map[topic][]*subscription // subscribers of each topic; the slices are copied on write
	live       map[topic]bool            // topics confirmed on the current connection
	link       *hubConn                  // nil while disconnected
	condition  cluster.Condition
	limits     redisconn.Limits // the highest limits of any subscriber
	retiredErr error            // if not nil, the reason why the hub accepts no more subscriptions
	// pingedAt is when the last answered ping was sent. The server replies after all earlier messages, so a gap begins
	// then.
	pingedAt time.Time
}

// newHub creates a hub and starts its connection loop, which continues the feed's backoff and may outlive the feed.
func (f *feed) newHub(key hubKey) *hub {
	ctx, stop := context.WithCancel(limit.NodeContext(f.ctx))
	h := &hub{
		Runner: f.Runner, hubKey: key, target: f.spec.Target, secrets: f.out.Tokens.Secrets, stop: stop, done: make(chan struct{}),
		topics: map[topic][]*subscription{}, live: map[topic]bool{},
		condition: cluster.Condition{State: control.StateConnecting},
	}
	h.connector = pipeline.Connector{
		Env: f.env, Servers: &f.servers, Key: cluster.Key{Kind: Kind}, Reporter: h, Gauge: pipeline.NewGauge(&f.env.Meter, Kind),
		Backoff: h.reconnect.Delays(f.connector.Backoff.Failures),
	}
	go h.run(ctx)
	return h
}

// add registers s, and subscribes to its topic unless another subscription has already done so.
func (h *hub) add(s *subscription) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.raiseLimits(s.feed.spec.limits())
	subs, known := h.topics[s.topic]
	switch {
	case h.retiredErr != nil:
		s.markRefused(h.retiredErr, h.pingedAt)
		return
	case h.live[s.topic]:
		s.feed.out.WatchConnection(h.link.isOpen)
		s.markLive(time.Now())
	case h.link == nil:
		s.markDown(h.condition, h.pingedAt)
	}
	h.topics[s.topic] = append(slices.Clip(subs), s)
	if !known {
		h.enqueue(command{verb: verbSubscribe, topic: s.topic})
	}
}

// remove unregisters s, and unsubscribes from its topic if s was the last subscriber. s receives no further messages,
// except one that is being dispatched at this moment.
func (h *hub) remove(s *subscription) {
	h.mu.Lock()
	defer h.mu.Unlock()
	i := slices.Index(h.topics[s.topic], s)
	if i < 0 {
		return // already removed by a refusal
	}
	if left := slices.Delete(slices.Clone(h.topics[s.topic]), i, i+1); len(left) > 0 {
		h.topics[s.topic] = left
		return
	}
	delete(h.topics, s.topic)
	delete(h.live, s.topic)
	h.enqueue(command{verb: verbUnsubscribe, topic: s.topic})
}

// raiseLimits raises the connection's reply limits to at least l. The caller holds h.mu.
func (h *hub) raiseLimits(l redisconn.Limits) {
	h.limits.String, h.limits.Reply = max(h.limits.String, l.String), max(h.limits.Reply, l.Reply)
	if h.link != nil {
		h.link.conn.SetLimits(h.limits)
	}
}

// enqueue queues c if the hub is connected. Otherwise c is not needed, because a new connection subscribes to all
// topics. The caller holds h.mu.
func (h *hub) enqueue(c command) {
	if h.link != nil {
		h.link.enqueue(c)
	}
}

// awaitComplete returns the time up to which everything that the server sent has been dispatched. If that is before
// since, it sends a ping and waits until deadline for the reply, which proves that all earlier messages have arrived.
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
	if h.link != nil {
		return limitToConfirmed(h.pingedAt, h.link.conn, 0)
	}
	return h.pingedAt
}

// serverAddr returns the address of the server, or "" if it is not known.
func (h *hub) serverAddr() string {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.link != nil {
		return h.link.conn.Addr
	}
	return h.hubKey.addr
}

// forEachSub calls f for every subscription. The caller holds h.mu.
func (h *hub) forEachSub(f func(*subscription)) {
	for _, subs := range h.topics {
		for _, s := range subs {
			f(s)
		}
	}
}

// run connects and reconnects until ctx ends, which happens when the last subscription is removed. A hub for a
// redirected address connects only once, because after a disconnect the cluster may have moved the slots. If the hub
// stops connecting for any reason, its subscriptions show that reason, and retry with a new hub.
func (h *hub) run(ctx context.Context) {
	pprof.SetGoroutineLabels(ctx) // a crash here is not that of the first subscriber
	defer close(h.done)
	defer h.connector.Gauge.Set("")
	var cause error
	if h.hubKey.addr == "" {
		cause = h.connector.Run(ctx, func() *pipeline.Failure { return h.connect(ctx) })
	} else {
		cause = h.connect(ctx).Err
	}
	if ctx.Err() == nil {
		h.retire(cause)
		<-ctx.Done() // wait for the refused subscriptions to leave
	}
}

// Log implements pipeline.Reporter.
func (h *hub) Log(level slog.Level, message string, args ...any) {
	h.env.Log.With("kind", Kind, "server", h.target.String()).Log(context.Background(), level, message, h.secrets.HideArgs(args)...)
}

// Show implements pipeline.Reporter. It reports a lost connection to all current and future subscriptions. Each counts
// as connected only when the server has confirmed it.
func (h *hub) Show(c cluster.Condition) {
	if c.State == control.StateConnected {
		return
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.condition = c
	h.forEachSub(func(s *subscription) { s.markDown(c, h.pingedAt) })
}

// ShowTrying implements pipeline.Reporter. The previous attempt's error stays visible until this one ends.
func (h *hub) ShowTrying(state string, cause error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.condition.State, h.condition.NextTry = state, time.Time{}
	h.forEachSub(func(s *subscription) {
		if s.master == "" {
			s.feed.out.ShowTrying(state, cause)
		}
	})
}

// retire removes the hub from the pool and refuses all current and future subscriptions with cause.
func (h *hub) retire(cause error) {
	h.hubs.Retire(h.hubKey, h)
	h.connector.Gauge.Set("")
	h.mu.Lock()
	defer h.mu.Unlock()
	h.retiredErr = cause
	h.forEachSub(func(s *subscription) { s.markRefused(cause, h.pingedAt) })
	clear(h.topics)
}

// Verbs of the commands that a hub sends.
const (
	verbSubscribe = iota
	verbUnsubscribe
	verbPing
)

// command is a ping, or a subscribe or unsubscribe for a single topic. Topics are not combined, because a common error
// reply would not show which one failed.
type command struct {
	verb int
	topic
	at       time.Time     // when a ping was queued
	answered chan struct{} // if not nil, closed when the reply to a ping arrives
}

// encode returns the name and arguments of the Redis command.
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

// hubConn is one connection of a hub, with its unsent and unanswered commands. hub.mu protects all fields except conn
// and wake.
type hubConn struct {
	conn    *redisconn.Conn
	wake    chan struct{}
	queue   []command // not yet sent
	awaited []command // sent; replies arrive in this order
	// unsubscribing counts the unanswered unsubscribes of each topic. While the count is positive, a subscribe
	// confirmation for the topic is stale.
	unsubscribing map[topic]int
	openedAt      time.Time
	isBehind      bool // the last ping was refused because the server may miss messages, and none has arrived since
}

// enqueue queues c and wakes the write loop.
func (h *hubConn) enqueue(c command) {
	h.queue = append(h.queue, c)
	if c.verb == verbUnsubscribe {
		h.unsubscribing[c.topic]++
	}
	select {
	case h.wake <- struct{}{}:
	default:
	}
}

// isOpen is false once a read or a ping has failed. A reader that waits for the sink doesn't see the connection's end.
func (h *hubConn) isOpen() bool { return h.conn.Err() == nil }

// connect serves a new connection until it ends, and returns the reason.
func (h *hub) connect(ctx context.Context) *pipeline.Failure {
	return runConnection(ctx, &h.connector, &h.target, h.limit, h.dial, func(conn *redisconn.Conn) error {
		defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
		h.connector.ShowConnected("address", conn.Addr)
		return fmt.Errorf("connection lost: %w", h.serve(ctx, conn))
	})
}

// dial connects and checks with a PING that the server accepts the connection.
func (h *hub) dial(ctx context.Context) (*redisconn.Conn, error) {
	conn, err := h.env.Redis.DialAt(ctx, &h.target, h.hubKey.addr, time.Duration(h.ping.Timeout))
	if err != nil {
		return nil, err
	}
	unbind := context.AfterFunc(ctx, func() { _ = conn.Close() })
	defer unbind()
	if _, err := conn.Ping(); err != nil { // report a missing password once, instead of for each subscription
		_ = conn.Close()
		return nil, fmt.Errorf("connect to %s: %w", conn.Addr, err)
	}
	return conn, nil
}

// serve subscribes to all topics on conn and reads until the connection ends.
func (h *hub) serve(ctx context.Context, conn *redisconn.Conn) error {
	l := &hubConn{conn: conn, wake: make(chan struct{}, 1), unsubscribing: map[topic]int{}, openedAt: time.Now()}
	if h.owner != nil && h.owner.spec.Buffer.OnFull == sink.FullBlock {
		h.owner.chargeReads(h.owner.ctx, conn)
		defer h.owner.out.Hold(0)
	} else {
		h.socket.Set(tcp.Unwrap(conn.Socket()))
		defer h.socket.Set(nil)
	}
	h.mu.Lock()
	h.link, h.pingedAt = l, l.openedAt // nothing is subscribed yet
	conn.SetLimits(h.limits)
	for topic := range h.topics {
		l.enqueue(command{verb: verbSubscribe, topic: topic})
	}
	h.mu.Unlock()
	ctx, quit := context.WithCancel(ctx)
	var writing sync.WaitGroup
	writing.Go(func() { h.writeLoop(ctx, l) })
	err := h.readLoop(l)
	_ = conn.Close() // unblock the write loop
	quit()
	writing.Wait()
	h.mu.Lock()
	defer h.mu.Unlock()
	h.link = nil
	h.backdateLoss(l)
	clear(h.live)
	return err
}

// writeLoop sends queued commands and periodic pings until ctx ends.
func (h *hub) writeLoop(ctx context.Context, l *hubConn) {
	timer := time.NewTimer(pipeline.AlignPing(time.Duration(h.ping.Interval)))
	defer timer.Stop()
	for {
		select {
		case <-l.wake:
		case <-timer.C:
			limit.PaceStep(ctx)
			h.mu.Lock()
			l.enqueue(command{verb: verbPing, at: time.Now()})
			h.mu.Unlock()
			timer.Reset(pipeline.AlignPing(time.Duration(h.ping.Interval)))
		case <-ctx.Done():
			return
		}
		h.mu.Lock()
		batch := l.queue
		l.queue = nil
		l.awaited = append(l.awaited, batch...)
		h.mu.Unlock()
		if err := sendAll(l.conn, batch); err != nil {
			_ = l.conn.Close() // unblock the read loop
			return
		}
	}
}

// sendAll writes batch to conn and flushes it.
func sendAll(conn *redisconn.Conn, batch []command) error {
	for _, c := range batch {
		name, args := c.encode()
		if err := conn.Send(name, args...); err != nil {
			return err
		}
	}
	return conn.Flush()
}

var (
	errUnexpectedReply = errors.New("the server sent an unexpected reply")
	errSlotMoved       = errors.New("the channel's slot has moved to another cluster node")
)

// readLoop handles messages and replies until the connection fails, and returns the error.
func (h *hub) readLoop(l *hubConn) error {
	timeout := time.Duration(h.ping.Interval + h.ping.Timeout)
	for {
		reply, err := l.conn.ReceiveWithTimeout(timeout)
		switch p, isPush := parsePush(reply); {
		case redisconn.Code(err) != "":
			err = h.handleErrorReply(l, err)
		case err != nil:
		case isPush && p.isMessage():
			h.socket.CountRead(len(p.data))
			h.dispatch(l, p)
		default:
			err = h.handleReply(l, p)
		}
		if err != nil {
			return err
		}
	}
}

// push is a message or confirmation that the server sends to a subscriber.
type push struct {
	kind    string // such as message, subscribe or pong
	channel string // or the pattern, in a confirmation
	pattern string
	data    []byte // nil if the message was too long
}

// parsePush parses a pushed array. ok is false for any other reply, such as a plain PONG.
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

// topic returns the topic that p belongs to.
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

// isLagging reports whether the data being read may be old. While a message waited for room in the buffer, the server
// may have disconnected; only the reply to a later ping proves otherwise. The caller holds h.mu.
func (h *hub) isLagging() bool { return h.owner != nil && h.owner.out.LastBlocked().After(h.pingedAt) }

// dispatch passes a message that has arrived on l to all subscribers of its topic. A message that precedes the
// confirmation was sent for an earlier subscription. It is skipped, because it lies within the gap that the confirmation
// ends.
func (h *hub) dispatch(l *hubConn, p push) {
	h.mu.Lock()
	h.endGaps(l)
	var subs []*subscription
	if t := p.topic(); h.live[t] {
		subs = h.topics[t]
	}
	i := item{channel: p.channel, pattern: p.pattern, data: p.data, since: h.pingedAt}
	h.mu.Unlock()
	for _, s := range subs {
		if s.takesChannel(p.channel, l.conn.Addr) {
			s.feed.handleMessage(i)
		}
	}
}

// handleReply matches a successful reply to the oldest unanswered command.
func (h *hub) handleReply(l *hubConn, p push) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	if p.kind == "sunsubscribe" && (len(l.awaited) == 0 || l.awaited[0] != command{verb: verbUnsubscribe, topic: p.topic()}) {
		h.refuseTopic(p.topic(), errSlotMoved) // unsolicited: the slot has moved to another cluster member
		return nil
	}
	c, err := l.popAwaited()
	if err != nil {
		return err
	}
	if c.verb == verbPing {
		h.recordPong(l, c, nil)
	}
	if subs := h.topics[c.topic]; c.verb == verbSubscribe {
		if p.topic() != c.topic {
			return errUnexpectedReply
		}
		if l.unsubscribing[c.topic] == 0 && len(subs) > 0 { // otherwise the subscribers that it was sent for have left
			h.live[c.topic] = true
			for _, s := range subs {
				s.feed.out.WatchConnection(l.isOpen)
				s.markLive(time.Now())
			}
		}
	}
	return nil
}

// handleErrorReply matches an error reply to the oldest unanswered command. It returns an error only if the connection
// must be closed.
func (h *hub) handleErrorReply(l *hubConn, cause error) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	switch c, err := l.popAwaited(); {
	case err != nil:
		return cause
	case c.verb == verbPing:
		h.recordPong(l, c, cause)
	case c.verb == verbSubscribe && l.unsubscribing[c.topic] == 0:
		h.refuseTopic(c.topic, cause)
	}
	return nil
}

// refuseTopic notifies the subscribers of t that the server refuses it, and removes them. Other topics are not
// affected. The caller holds h.mu.
func (h *hub) refuseTopic(t topic, cause error) {
	for _, s := range h.topics[t] {
		s.markRefused(cause, h.pingedAt)
	}
	delete(h.topics, t)
	delete(h.live, t)
}

// popAwaited removes and returns the oldest unanswered command.
func (h *hubConn) popAwaited() (command, error) {
	if len(h.awaited) == 0 {
		return command{}, errUnexpectedReply
	}
	c := h.awaited[0]
	h.awaited = h.awaited[1:]
	if c.verb == verbUnsubscribe {
		h.unsubscribing[c.topic]--
		if h.unsubscribing[c.topic] == 0 {
			delete(h.unsubscribing, c.topic)
		}
	}
	return c, nil
}
