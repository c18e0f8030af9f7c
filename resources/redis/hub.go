package redis

import (
	"context"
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
