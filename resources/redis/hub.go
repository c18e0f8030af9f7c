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

// site tells hubs apart: resources of the same site share a connection. It holds secrets, so it is not to be printed.
type site struct {
	place       redisconn.Place
	addr        string // of a node that its cluster has named; "": where place leads
	dialTimeout cluster.Duration
	ping        pingSpec
	reconnect   resources.Reconnect
	limit       resources.ConnectLimit
	own         *heldFeed // the only one, if it does not share; nil: all who do
}

func siteOf(h *heldFeed, addr string) site {
	s := site{
		place: h.spec.Place(), addr: addr, dialTimeout: h.spec.DialTimeout,
		ping: h.spec.Ping, reconnect: h.spec.Reconnect, limit: h.spec.ConnectLimit,
	}
	if !h.spec.ShareConnection {
		s.own = h
	}
	return s
}

// hub keeps one connection, and tells those that subscribe there what comes in. It lasts as long as somebody does, and
// is locked before any hold.
type hub struct {
	*Runner
	site
	target redisconn.Target
	group  string // of the connect_limit
	stop   context.CancelFunc
	done   chan struct{} // closed when nothing of it runs any more
	pauses resources.Pauses
	shown  string // the state in the figures; owned by the goroutine of run

	mu     sync.Mutex
	topics map[topic][]*sub // who follows what; a list is never changed, but replaced
	live   map[topic]bool   // confirmed on the connection there is
	line   *line            // to send over; nil: there is no connection
	shows  cluster.Condition
	limits redisconn.Limits // of whoever takes most
	gone   error            // why nobody may subscribe here any more
	heard  time.Time        // when the server last was
	pinged time.Time        // when the last ping was sent that was answered
}

// newHub begins the hub of a site.
func (r *Runner) newHub(ctx context.Context, at site, s *spec, failures int) *hub {
	ctx, stop := context.WithCancel(ctx)
	u := &hub{
		Runner: r, site: at, target: s.Target, group: s.group(), stop: stop, done: make(chan struct{}),
		topics: map[topic][]*sub{}, live: map[topic]bool{},
		shows: cluster.Condition{State: resources.StateConnecting},
	}
	u.pauses = u.reconnect.Pauses(failures)
	go u.run(ctx)
	return u
}

// add subscribes.
func (u *hub) add(s *sub) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.widen(s.feed.spec.limits())
	subs, asked := u.topics[s.topic]
	switch {
	case u.gone != nil:
		s.refuse(u.gone, u.heard)
		return
	case u.live[s.topic]:
		s.went(time.Now())
	case u.line == nil:
		s.down(u.shows, u.heard)
	}
	u.topics[s.topic] = append(slices.Clip(subs), s)
	if !asked {
		u.say(command{verb: subscribe, topic: s.topic})
	}
}

// remove ends a subscription. Unless a message is being handed to it at this moment, it gets no more.
func (u *hub) remove(s *sub) {
	u.mu.Lock()
	defer u.mu.Unlock()
	i := slices.Index(u.topics[s.topic], s)
	if i < 0 {
		return // it was refused
	}
	if left := slices.Delete(slices.Clone(u.topics[s.topic]), i, i+1); len(left) > 0 {
		u.topics[s.topic] = left
		return
	}
	delete(u.topics, s.topic)
	delete(u.live, s.topic)
	u.say(command{verb: unsubscribe, topic: s.topic})
}

// widen raises the limits of the connection to those of the subscriber with the highest.
func (u *hub) widen(l redisconn.Limits) {
	u.limits.String, u.limits.Reply = max(u.limits.String, l.String), max(u.limits.Reply, l.Reply)
	if u.line != nil {
		u.line.conn.SetLimits(u.limits)
	}
}

// say has a command sent, if there is a connection. On a new one everything is subscribed to anyway.
func (u *hub) say(c command) {
	if u.line != nil {
		u.line.say(c)
	}
}

// complete returns the time up to which everything that the server had sent was handed on. To learn that, it pings:
// once the server has answered, by the deadline, all that it sent before has come.
func (u *hub) complete(since, deadline time.Time) time.Time {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.line != nil && u.pinged.Before(since) && since.Before(deadline) && !u.behind() {
		answered := make(chan struct{})
		u.say(command{verb: ping, at: time.Now(), answered: answered})
		u.mu.Unlock()
		select {
		case <-answered:
		case <-time.After(time.Until(deadline)):
		}
		u.mu.Lock()
	}
	return u.pinged
}

// server is the address of the server, as far as that is known.
func (u *hub) server() string {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.line != nil {
		return u.line.conn.Addr
	}
	return u.site.addr
}

// each calls f for every sub. The caller has locked.
func (u *hub) each(f func(*sub)) {
	for _, subs := range u.topics {
		for _, s := range subs {
			f(s)
		}
	}
}

// run keeps the connection until ctx ends, which is when the last one has left. The connection to a node that a cluster
// has named is made once: when it is over, the cluster may have moved what was there.
func (u *hub) run(ctx context.Context) {
	defer close(u.done)
	defer u.meterAs("")
	for {
		why, worked := u.connect(ctx)
		if ctx.Err() != nil {
			return
		}
		if u.site.addr != "" {
			u.giveUp(why.err)
			<-ctx.Done() // those who were here take their leave
			return
		}
		delay := why.delay(&u.pauses, worked)
		u.logged().Warn("connection lost", "state", why.state, "retry_in", delay.Round(time.Millisecond), "err", why.err)
		u.tell(cluster.Condition{
			State: why.state, Err: why.err, Attempts: u.pauses.Failures, NextTry: time.Now().Add(delay),
		})
		if resources.Wait(ctx, delay) != nil {
			return
		}
	}
}

func (u *hub) logged() *slog.Logger {
	return u.log.With("kind", Kind, "server", u.target.String())
}

// meterAs shows the connection in a state.
func (u *hub) meterAs(state string) {
	u.meter.Connection(Kind, u.shown, state)
	u.shown = state
}

// tell tells all who are here, and who comes, how the connection is.
func (u *hub) tell(c cluster.Condition) {
	u.meterAs(c.State)
	u.mu.Lock()
	defer u.mu.Unlock()
	u.shows = c
	u.each(func(s *sub) { s.down(c, u.heard) })
}

// trying tells that the connection is being made. The trouble is that of the attempt before, until this one is better.
func (u *hub) trying(state string, why error) {
	u.meterAs(state)
	u.mu.Lock()
	defer u.mu.Unlock()
	u.shows.State, u.shows.NextTry = state, time.Time{}
	u.each(func(s *sub) { s.feed.buffer.ShowTrying(state, why) })
}

// giveUp sends everybody away.
func (u *hub) giveUp(why error) {
	u.hubs.Retire(u.site, u)
	u.meterAs("")
	u.mu.Lock()
	defer u.mu.Unlock()
	u.gone = why
	u.each(func(s *sub) { s.refuse(why, u.heard) })
	clear(u.topics)
}

// What is said over the connection of a hub.
const (
	subscribe = iota
	unsubscribe
	ping
)

// command is sent and answered by itself: a common answer for several channels would not tell which one failed.
type command struct {
	verb int
	topic
	at       time.Time     // of a ping
	answered chan struct{} // closed when it is; nil: nobody waits for that
}

// words are the command as redis knows it.
func (c command) words() (name string, args []any) {
	if c.verb == ping {
		return "PING", nil
	}
	name = map[string]string{modePubsub: "SUBSCRIBE", modePattern: "PSUBSCRIBE", modeSharded: "SSUBSCRIBE"}[c.mode]
	if c.verb == unsubscribe {
		name = map[string]string{modePubsub: "UNSUBSCRIBE", modePattern: "PUNSUBSCRIBE", modeSharded: "SUNSUBSCRIBE"}[c.mode]
	}
	return name, []any{c.name}
}

// line is what is said over one connection, and what of it is not answered yet. All but conn and wake is protected by
// the hub's mutex.
type line struct {
	conn    *redisconn.Conn
	wake    chan struct{}
	queue   []command // to be sent
	awaited []command // that were; answers come in this order
	// ending counts the unanswered unsubscribes of each topic. An answer to a subscribe that comes before theirs is
	// outdated.
	ending map[topic]int
}

// say puts a command into the queue.
func (l *line) say(c command) {
	l.queue = append(l.queue, c)
	if c.verb == unsubscribe {
		l.ending[c.topic]++
	}
	select {
	case l.wake <- struct{}{}:
	default:
	}
}

// connect makes one connection, when it is its turn, and reads it until it is over. It returns why, and how long it
// worked.
func (u *hub) connect(ctx context.Context) (*ended, time.Duration) {
	leave, err := u.budgets.Enter(ctx, u.group, u.limit, func(why error) { u.trying(resources.StateWaiting, why) })
	if err != nil {
		return judge(err), 0
	}
	defer leave()
	u.trying(resources.StateConnecting, nil)
	conn, err := u.dial(ctx)
	if err != nil {
		why := judge(err)
		u.meter.Connect(Kind, why.result)
		return why, 0
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	u.meter.Connect(Kind, resources.ConnectOK)
	u.meterAs(resources.StateConnected)
	u.logged().Info("connected", "address", conn.Addr)
	since := time.Now()
	err = u.serve(conn)
	return judge(fmt.Errorf("connection lost: %w", err)), time.Since(since)
}

// dial makes a connection to a server that answers.
func (u *hub) dial(ctx context.Context) (conn *redisconn.Conn, err error) {
	patience := time.Duration(u.ping.Timeout)
	if u.site.addr == "" {
		conn, err = u.dialer.Dial(ctx, &u.target, patience)
	} else {
		conn, err = u.dialer.DialAt(ctx, &u.target, u.site.addr, patience)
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
func (u *hub) serve(conn *redisconn.Conn) error {
	l := &line{conn: conn, wake: make(chan struct{}, 1), ending: map[topic]int{}}
	u.mu.Lock()
	u.line, u.heard = l, time.Now()
	u.pinged = u.heard // dial has
	conn.SetLimits(u.limits)
	for topic := range u.topics {
		l.say(command{verb: subscribe, topic: topic})
	}
	u.mu.Unlock()
	quit := make(chan struct{})
	var writing sync.WaitGroup
	writing.Go(func() { u.write(l, quit) })
	err := u.read(l)
	_ = conn.Close() // so that a write ends
	close(quit)
	writing.Wait()
	u.mu.Lock()
	defer u.mu.Unlock()
	u.line = nil
	clear(u.live)
	return err
}

// write sends what there is to say, and pings, until quit.
func (u *hub) write(l *line, quit <-chan struct{}) {
	timer := time.NewTimer(u.untilPing())
	defer timer.Stop()
	for {
		select {
		case <-l.wake:
		case <-timer.C:
			u.mu.Lock()
			l.say(command{verb: ping, at: time.Now()})
			u.mu.Unlock()
			timer.Reset(u.untilPing())
		case <-quit:
			return
		}
		u.mu.Lock()
		batch := l.queue
		l.queue = nil
		l.awaited = append(l.awaited, batch...)
		u.mu.Unlock()
		if err := sendAll(l.conn, batch); err != nil {
			_ = l.conn.Close() // so that the reading ends
			return
		}
	}
}

func sendAll(conn *redisconn.Conn, batch []command) error {
	for _, c := range batch {
		name, args := c.words()
		if err := conn.Send(name, args...); err != nil {
			return err
		}
	}
	return conn.Flush()
}

// untilPing is an interval, shortened at random: many nodes don't ping together for ever.
func (u *hub) untilPing() time.Duration {
	interval := time.Duration(u.ping.Interval)
	return resources.Jitter(interval-interval/10, interval)
}

var (
	errUnasked   = errors.New("the server answered what was not asked")
	errSlotMoved = errors.New("the channel is no longer this node's")
)

// read takes what comes until the connection is over, and returns why it is.
func (u *hub) read(l *line) error {
	patience := time.Duration(u.ping.Interval + u.ping.Timeout)
	for {
		reply, err := l.conn.ReceiveWithTimeout(patience)
		refused := redisconn.Code(err) != ""
		if err != nil && !refused {
			return err
		}
		now := time.Now()
		p, pushed := pushed(reply)
		switch {
		case refused:
			err = u.refused(l, err, now)
		case pushed && p.isMessage():
			u.pass(p, now)
		default:
			err = u.answered(l, p, now)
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

// pushed reads an array that was pushed; ok is false if the reply is something else, such as the answer to a ping.
func pushed(reply any) (p push, ok bool) {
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

// hear notes that the server is there, as far as what has come tells. The caller has locked.
func (u *hub) hear(now time.Time) {
	if !u.behind() {
		u.heard = now
	}
}

// behind tells whether what is being read may be old: while a message waited for room in a buffer, the server may have
// hung up. The answer to a later ping proves that it has not. The caller has locked.
func (u *hub) behind() bool { return u.own != nil && u.own.buffer.Waited().After(u.pinged) }

// pass hands a message to all who follow its topic.
func (u *hub) pass(p push, now time.Time) {
	u.mu.Lock()
	u.hear(now)
	subs := u.topics[p.topic()]
	u.mu.Unlock()
	i := item{channel: p.channel, pattern: p.pattern, data: p.data}
	for _, s := range subs {
		s.feed.receive(i)
	}
}

// answered takes an answer to the oldest command that has none yet.
func (u *hub) answered(l *line, p push, now time.Time) error {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.hear(now)
	if p.kind == "sunsubscribe" && (len(l.awaited) == 0 || l.awaited[0] != command{verb: unsubscribe, topic: p.topic()}) {
		u.sendAway(p.topic(), errSlotMoved) // unasked: the channel is another node's from now on
		return nil
	}
	c, err := l.next()
	if err != nil {
		return err
	}
	if c.verb == ping {
		u.pinged = c.at
		if c.answered != nil {
			close(c.answered)
		}
	}
	if subs := u.topics[c.topic]; c.verb == subscribe {
		if p.topic() != c.topic {
			return errUnasked
		}
		if l.ending[c.topic] == 0 && len(subs) > 0 { // else those for whom it was sent have left
			u.live[c.topic] = true
			for _, s := range subs {
				s.went(now)
			}
		}
	}
	return nil
}

// refused takes an error that answers the oldest command.
func (u *hub) refused(l *line, why error, now time.Time) error {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.hear(now)
	c, err := l.next()
	if err != nil || c.verb == ping {
		return why
	}
	if c.verb == subscribe && l.ending[c.topic] == 0 {
		u.sendAway(c.topic, why)
	}
	return nil
}

// sendAway tells the followers of a topic that the server refuses it. Other topics go on. The caller has locked.
func (u *hub) sendAway(t topic, why error) {
	for _, s := range u.topics[t] {
		s.refuse(why, u.heard)
	}
	delete(u.topics, t)
	delete(u.live, t)
}

// next takes the oldest command that has no answer yet.
func (l *line) next() (command, error) {
	if len(l.awaited) == 0 {
		return command{}, errUnasked
	}
	c := l.awaited[0]
	l.awaited = l.awaited[1:]
	if c.verb == unsubscribe {
		if l.ending[c.topic]--; l.ending[c.topic] == 0 {
			delete(l.ending, c.topic)
		}
	}
	return c, nil
}
