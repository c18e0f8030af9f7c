package clustertest

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/drm-cluster/drm/cluster"
)

// Client is one node's way to a Memory: a cluster.Store over a connection of its own, and a clock of its own. All
// methods may be called concurrently.
type Client struct {
	store      *Memory
	rng        *rand.Rand
	network    Network
	clock      clock
	generation int // of the store, as far as this client has accepted it

	elected   cluster.Instant // the last Memory.elected that this client has noticed
	noticedAt cluster.Instant // when it did, by its own clock
	granted   bool            // it has had a lease
}

var _ cluster.Store = (*Client)(nil)

// Adjust changes the connection from now on.
func (c *Client) Adjust(change func(*Network)) {
	c.store.withLock(func(cluster.Instant) {
		change(&c.network)
		c.store.broadcast()
	})
}

// Cut cuts the connection off in both directions, or mends it. For one direction alone use Adjust.
func (c *Client) Cut(off bool) {
	c.Adjust(func(n *Network) { n.CutRequests, n.CutAnswers = off, off })
}

// Clock is the node's clock, the one that its Config.Clock is to be.
func (c *Client) Clock() (shown cluster.Instant) {
	c.store.mu.Lock()
	defer c.store.mu.Unlock()
	return c.clock.at(c.store.Now())
}

// Drift lets the clock run at a rate from now on. What drm allows for is 0.99 to 1.01.
func (c *Client) Drift(rate float64) {
	c.store.withLock(func(now cluster.Instant) { c.clock = clock{real: now, shown: c.clock.at(now), rate: rate} })
}

// Jump puts the clock forward, as a machine finds it after a suspend.
func (c *Client) Jump(by time.Duration) {
	c.store.withLock(func(cluster.Instant) { c.clock.shown = c.clock.shown.Add(by) })
}

// Grant is as cluster.Store says. An id that exists already is refused.
func (c *Client) Grant(ctx context.Context, id cluster.LeaseID, ttl time.Duration) (time.Duration, error) {
	granted, err := call(ctx, c, func(at cluster.Instant) (time.Duration, error) { return c.store.grant(at, id, ttl) })
	if err != nil {
		return 0, fmt.Errorf("grant lease %s: %w", id, err)
	}
	c.noticeElection()
	return granted, nil
}

// noticeElection returns the value for cluster.Ack.Elected.
func (c *Client) noticeElection() cluster.Instant {
	c.store.mu.Lock()
	defer c.store.mu.Unlock()
	if c.granted && c.elected != c.store.electedAt {
		c.noticedAt = c.clock.at(c.store.Now())
	}
	c.elected, c.granted = c.store.electedAt, true
	return c.noticedAt
}

// Renew is as cluster.Store says. The renewals travel apart: each may be lost, late or overtaken by another.
func (c *Client) Renew(ctx context.Context, ids []cluster.LeaseID, ack func(cluster.Ack)) error {
	if err := ctx.Err(); err != nil {
		return fmt.Errorf("renew %d leases: %w", len(ids), err)
	}
	sentAt := c.Clock()
	flights := make([]*rpc[time.Duration], len(ids))
	for i, id := range ids {
		flights[i] = send(c, func(at cluster.Instant) (time.Duration, cluster.Instant) { return c.store.renew(at, id) })
	}
	err := awaitResponses(ctx, c, flights, func(i int, ttl time.Duration) {
		ack(cluster.Ack{Lease: ids[i], SentAt: sentAt, TTL: ttl, Elected: c.noticeElection()})
	})
	if err != nil {
		return fmt.Errorf("renew %d leases: %w", len(ids), err)
	}
	return nil
}

// Revoke is as cluster.Store says.
func (c *Client) Revoke(ctx context.Context, id cluster.LeaseID) error {
	_, err := call(ctx, c, func(at cluster.Instant) (struct{}, error) {
		c.store.revoke(at, id)
		return struct{}{}, nil
	})
	if err != nil {
		return fmt.Errorf("revoke lease %s: %w", id, err)
	}
	return nil
}

// Silence is as cluster.Store says.
func (c *Client) Silence(ctx context.Context, ids []cluster.LeaseID) (cluster.Silence, error) {
	ids = slices.Clone(ids)
	silence, err := call(ctx, c, func(at cluster.Instant) (cluster.Silence, error) { return c.store.silence(at, ids), nil })
	if err != nil {
		return cluster.Silence{}, fmt.Errorf("ask when %d leases were renewed: %w", len(ids), err)
	}
	return silence, nil
}

// Commit is as cluster.Store says.
func (c *Client) Commit(ctx context.Context, ops []cluster.Op) (cluster.Answer, error) {
	ops = slices.Clone(ops) // they may be served after the caller has gone on
	for i := range ops {
		ops[i].If, ops[i].Read = slices.Clone(ops[i].If), slices.Clone(ops[i].Read)
		ops[i].Value = bytes.Clone(ops[i].Value)
	}
	answer, err := call(ctx, c, func(at cluster.Instant) (cluster.Answer, error) { return c.store.commit(at, ops) })
	if err != nil {
		return cluster.Answer{}, fmt.Errorf("commit %d ops: %w", len(ops), err)
	}
	return answer, nil
}

// Span is a range of durations, of which one is drawn.
type Span struct{ Min, Max time.Duration }

func (s Span) draw(r *rand.Rand) time.Duration {
	if s.Max <= s.Min {
		return s.Min
	}
	return s.Min + time.Duration(r.Int64N(int64(s.Max-s.Min)+1))
}

// Network is how one client's connection treats what goes over it. The zero value is perfect: nothing is lost and
// nothing takes time. Shares are from 0 to 1. A call whose request or answer is lost blocks until
// its context ends, as with etcd.
type Network struct {
	Request Span // how long a request takes to the store
	Answer  Span // how long an answer takes back, and a page of a listing
	Watch   Span // how long after a change the client is told; the order is kept

	CutRequests bool // requests are lost from now on; those under way still arrive
	CutAnswers  bool // answers are lost, those under way too; what is watched waits
	StallWatch  bool // what is watched waits, while all else goes on

	LoseRequests float64 // share of requests lost
	LoseAnswers  float64 // share of answers lost: what they answer was done
	Duplicate    float64 // share of requests that arrive twice; the first arrival is the one answered

	SlowRequests float64 // share of requests that take Slow more, so that they are done after the caller gave up
	SlowAnswers  float64 // share of answers that take Slow more, though what they answer was done long before
	Slow         Span

	Relist Span // between listings in the background; 0: none
}

// Rough draws a connection that may have every fault but a cut, each mild in some draws and harsh in others. Delays
// reach some seconds, more than a short lease lives. Draw a new one now and then, and Cut in between.
func Rough(r *rand.Rand) Network {
	share := func(limit float64) float64 { return r.Float64() * r.Float64() * limit }
	upTo := func(limit time.Duration) Span { return Span{Max: time.Duration(share(float64(limit)))} }
	return Network{
		Request:      upTo(100 * time.Millisecond),
		Answer:       upTo(100 * time.Millisecond),
		Watch:        upTo(1500 * time.Millisecond),
		StallWatch:   r.IntN(20) == 0,
		LoseRequests: share(0.2),
		LoseAnswers:  share(0.2),
		Duplicate:    share(0.2),
		SlowRequests: share(0.2),
		SlowAnswers:  share(0.2),
		Slow:         Span{Min: 500 * time.Millisecond, Max: 12 * time.Second},
		Relist:       Span{Min: 5 * time.Second, Max: 60 * time.Second},
	}
}

// clock shows an instant that went on at a rate since another.
type clock struct {
	real, shown cluster.Instant
	rate        float64
}

func (c clock) at(now cluster.Instant) cluster.Instant {
	return c.shown.Add(time.Duration(float64(now.Sub(c.real)) * c.rate))
}

// rpc is a request on its way to the store, or its answer on the way back. The store's lock guards it.
type rpc[A any] struct {
	client *Client
	// serve does in the store what is asked for, or says when to ask again.
	serve    func(at cluster.Instant) (answer A, again cluster.Instant)
	due      cluster.Instant // when it reaches where it is going; never: it is lost
	served   bool
	received bool
	response A
}

// call sends one request and waits for its answer or the end of ctx.
func call[A any](ctx context.Context, c *Client, serve func(at cluster.Instant) (A, error)) (answer A, err error) {
	if err := ctx.Err(); err != nil {
		return answer, err
	}
	type outcome struct {
		answer A
		err    error
	}
	f := send(c, func(at cluster.Instant) (outcome, cluster.Instant) {
		answer, err := serve(at)
		return outcome{answer, err}, 0
	})
	if err := awaitResponses(ctx, c, []*rpc[outcome]{f}, func(int, outcome) {}); err != nil {
		return answer, err
	}
	return f.response.answer, f.response.err
}

// send puts a request on its way.
func send[A any](c *Client, serve func(at cluster.Instant) (A, cluster.Instant)) *rpc[A] {
	f := &rpc[A]{client: c, serve: serve, due: never}
	c.store.withLock(f.dispatch)
	return f
}

// dispatch draws what becomes of a request.
func (f *rpc[A]) dispatch(now cluster.Instant) {
	n := &f.client.network
	if n.CutRequests || f.client.store.frozenUntil == never || f.client.chance(n.LoseRequests) {
		return
	}
	arrivals := 1
	if f.client.chance(n.Duplicate) {
		arrivals = 2
	}
	for range arrivals {
		due := now.Add(f.client.delay(n.Request, n.SlowRequests))
		f.client.store.events.add(due, f.arrive)
		f.due = min(f.due, due)
	}
}

// arrive serves the request. Of a second arrival nothing is told.
func (f *rpc[A]) arrive(at cluster.Instant) {
	n := &f.client.network
	answer, retryAt := f.serve(at)
	switch {
	case f.served:
	case retryAt != 0:
		f.due = retryAt
		f.client.store.events.add(retryAt, f.arrive)
	case f.client.chance(n.LoseAnswers):
		f.served, f.due = true, never
	default:
		f.served, f.response, f.due = true, answer, at.Add(f.client.delay(n.Answer, n.SlowAnswers))
	}
}

// awaitResponses calls got with every answer as it arrives, one call at a time, until all have arrived or ctx ends.
func awaitResponses[A any](ctx context.Context, c *Client, flights []*rpc[A], got func(i int, answer A)) error {
	for landed := 0; landed < len(flights); {
		i, next, err := pollResponse(c, flights)
		if err != nil {
			return err
		}
		if i >= 0 {
			got(i, flights[i].response)
			landed++
			continue
		}
		if err := c.store.sleep(ctx, next, nil); err != nil {
			return err
		}
	}
	return nil
}

// pollResponse takes an answer that has arrived, or tells when to look again.
func pollResponse[A any](c *Client, flights []*rpc[A]) (landed int, next cluster.Instant, err error) {
	landed, next = -1, never
	c.store.withLock(func(now cluster.Instant) {
		for i, f := range flights {
			switch {
			case f.received:
			case !f.served:
				next = min(next, max(f.due, c.store.frozenUntil))
			case f.due > now:
				next = min(next, f.due)
			case c.network.CutAnswers:
				f.due = never
			default:
				f.received, landed = true, i
				if c.generation != c.store.generation {
					err = cluster.ErrRestored
				}
				return
			}
		}
	})
	return landed, next, err
}

// chance draws whether something that happens in a share of cases happens now.
func (c *Client) chance(share float64) bool { return c.rng.Float64() < share }

// delay draws how long something takes, of which a share is slow.
func (c *Client) delay(usual Span, slow float64) time.Duration {
	d := usual.draw(c.rng)
	if c.chance(slow) {
		d += c.network.Slow.draw(c.rng)
	}
	return d
}
