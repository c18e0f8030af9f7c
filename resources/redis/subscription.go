package redis

import (
	"context"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/pool"
	"github.com/drm-cluster/drm/internal/times"
	"github.com/drm-cluster/drm/resources"
	"github.com/drm-cluster/drm/resources/redisconn"
)

// maxHops is how often in a row a cluster may send us from one of its nodes to another: more tells of a cluster that
// doesn't agree with itself.
const maxHops = 5

// topic names what is subscribed to on a connection.
type topic struct{ mode, name string }

// sub is one channel or pattern that one resource follows.
type sub struct {
	feed *heldFeed
	topic

	// Owned by the goroutine of Run.
	hub  *pool.Share[site, *hub] // that it has joined; nil: none
	hops int                     // in a row
	due  time.Time               // when to subscribe again; zero: it is subscribed

	// Protected by hold.mu.
	is      standing
	gap     resources.Gap // while it receives nothing; without a reason there is none
	refused error         // why the server refused it, until the goroutine of Run has seen that
}

// standing is how a sub stands with its server.
type standing int

const (
	standAsked   standing = iota // or is about to ask: there is no answer yet
	standLive                    // receives
	standRefused                 // does not, and will ask again after a while
	standings
)

// follow subscribes, again and again where that is refused, until ctx ends.
func (h *heldFeed) follow() error {
	before := resources.GapBefore(h.claim)
	for _, name := range h.spec.names() {
		s := &sub{feed: h, topic: topic{h.spec.Mode, name}}
		if before != nil {
			s.gap = *before
		}
		h.subs = append(h.subs, s)
	}
	h.stand[standAsked] = len(h.subs)
	defer h.part()
	h.buffer.ShowTrying(resources.StateConnecting, nil)
	for {
		var wake <-chan time.Time
		if next := h.joinDue(time.Now()); !next.IsZero() {
			wake = time.After(time.Until(next))
		}
		select {
		case <-h.ctx.Done():
			return resources.Cause(h.ctx)
		case <-h.refusals:
			h.putOff()
		case <-wake:
		}
	}
}

// part ends all subscriptions and notes the time up to which none of them has missed anything.
func (h *heldFeed) part() {
	now := time.Now()
	deadline := now.Add(h.lastWords)
	if h.claim.Held.Err() != nil {
		deadline = now // what comes may not be handed on any more
	}
	heard := now
	for _, s := range h.subs {
		h.mu.Lock()
		live, until := s.is == standLive, s.gap.From // the zero time if it never was live
		h.mu.Unlock()
		if live {
			until = s.hub.Value.complete(now, deadline)
		}
		s.leave()
		heard = times.Earlier(heard, until)
	}
	if h.over.Reason != "" {
		heard = times.Earlier(heard, h.over.From)
	}
	h.heard = &heard
}

// joinDue subscribes to what is due, and returns when to look again; zero: not before something is refused.
func (h *heldFeed) joinDue(now time.Time) (next time.Time) {
	for _, s := range h.subs {
		switch {
		case s.hub != nil:
		case !now.Before(s.due):
			s.join("")
		case next.IsZero() || s.due.Before(next):
			next = s.due
		}
	}
	return next
}

// putOff handles refused subscriptions. Where the cluster names another node, it subscribes there at once; else it sets
// a time for the next attempt. The others go on meanwhile.
func (h *heldFeed) putOff() {
	var put []*sub
	var why error
	refused, worked := h.takeRefused()
	for s, err := range refused {
		from := s.hub.Value.server()
		s.leave()
		if addr, moved := redisconn.Moved(err, from); moved && s.hops < maxHops {
			s.hops++
			s.join(addr)
			continue
		}
		s.hops = 0
		put, why = append(put, s), err
	}
	if len(put) == 0 {
		return
	}
	c := h.retry(judge(why), worked)
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, s := range put {
		s.due = c.NextTry
		s.turn(standRefused)
	}
	h.refusal = c
	h.showAnswers()
}

// takeRefused returns what was refused since the last time, and how long everything had worked before.
func (h *heldFeed) takeRefused() (refused map[*sub]error, worked time.Duration) {
	h.mu.Lock()
	defer h.mu.Unlock()
	refused = map[*sub]error{}
	if !h.since.IsZero() {
		worked = time.Since(h.since)
		h.since = time.Time{}
	}
	for _, s := range h.subs {
		if s.refused != nil {
			refused[s], s.refused = s.refused, nil
		}
	}
	return refused, worked
}

// retry logs why something has ended that had worked for a while, and decides when to try again.
func (h *heldFeed) retry(why *ended, worked time.Duration) cluster.Condition {
	delay := why.delay(&h.pauses, worked)
	h.logged().Warn("not followed", "state", why.state, "retry_in", delay.Round(time.Millisecond), "err", why.err)
	return cluster.Condition{State: why.state, Err: why.err, Attempts: h.pauses.Failures, NextTry: time.Now().Add(delay)}
}

// turn changes how the sub stands. The caller has locked, as have those of settle, tellGap and fall.
func (s *sub) turn(to standing) {
	s.feed.stand[s.is]--
	s.feed.stand[to]++
	s.is = to
}

// showAnswers shows the state of the resource and tells of the last gap, once every sub has its answer.
func (h *heldFeed) showAnswers() {
	if h.stand[standAsked] > 0 {
		return
	}
	h.tellGap()
	c := h.refusal
	if h.stand[standRefused] == 0 {
		c = cluster.Condition{State: resources.StateConnected}
	}
	h.buffer.Show(c)
}

// tellGap tells the sink of a gap that has ended, if there is one.
func (h *heldFeed) tellGap() {
	if h.over.Reason != "" {
		h.buffer.Note(h.over)
		h.over = resources.Gap{}
	}
}

// went notes that the server has confirmed the sub: it receives.
func (s *sub) went(now time.Time) {
	h := s.feed
	h.mu.Lock()
	defer h.mu.Unlock()
	if s.is == standLive {
		return
	}
	if s.turn(standLive); s.gap.Reason != "" {
		if h.over.Reason == "" || s.gap.From.Before(h.over.From) {
			h.over = s.gap
		}
		h.over.To, s.gap = now, resources.Gap{}
	}
	if h.stand[standLive] == len(h.subs) {
		h.since = now
	}
	h.showAnswers()
}

// down notes that the sub receives nothing any more. c says why and what happens next; heard is when the server was
// last heard.
func (s *sub) down(c cluster.Condition, heard time.Time) {
	h := s.feed
	h.mu.Lock()
	defer h.mu.Unlock()
	s.fall(c.Err, heard)
	h.buffer.Show(c)
}

// refuse notes that the server does not accept the sub, or no longer, and wakes the goroutine of Run, which decides
// what to do.
func (s *sub) refuse(err error, heard time.Time) {
	h := s.feed
	h.mu.Lock()
	defer h.mu.Unlock()
	s.fall(err, heard)
	s.refused = err
	select {
	case h.refusals <- struct{}{}:
	default:
	}
}

// fall begins a gap, if the sub was live.
func (s *sub) fall(why error, heard time.Time) {
	if s.is == standLive {
		s.gap = resources.Gap{From: heard, Reason: why.Error()}
		s.turn(standAsked)
	}
}

// join subscribes on a hub: that of the url, or of the node of its cluster at addr.
func (s *sub) join(addr string) {
	h := s.feed
	h.mu.Lock()
	s.turn(standAsked)
	h.mu.Unlock()
	at := siteOf(h, addr)
	s.hub = h.hubs.Open(at, func() *hub { return h.newHub(context.WithoutCancel(h.ctx), at, h.spec, h.pauses.Failures) })
	s.hub.Value.add(s)
}

// leave ends the subscription, and the hub's connection if nobody else uses it. It waits for the connection to end, but
// for no answer of the server.
func (s *sub) leave() {
	if s.hub != nil {
		u := s.hub.Value
		u.remove(s)
		if s.feed.hubs.Close(s.hub, func(u *hub) { u.stop() }) {
			<-u.done
		}
		s.hub = nil
	}
}
