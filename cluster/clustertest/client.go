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

// Client is one node's connection to a Memory. It implements cluster.Store, with its own simulated network and clock.
// All methods may be called concurrently.
type Client struct {
	store      *Memory
	rng        *rand.Rand
	network    Network
	clock      clock
	jumped     chan struct{} // closed and replaced by Jump
	generation int           // the Memory.generation that this client has accepted

	elected   cluster.Instant // the last Memory.electedAt that this client has noticed
	noticedAt cluster.Instant // when it noticed that election, by its own clock
	granted   bool            // the client has had a lease

	ttls map[cluster.LeaseID]time.Duration // of the leases granted to this client, as a deposed leader remembers them
}

var _ cluster.Store = (*Client)(nil)

// Adjust changes the connection's Network from now on.
func (c *Client) Adjust(change func(*Network)) {
	c.store.withLock(func(cluster.Instant) {
		change(&c.network)
		c.store.broadcast()
	})
}

// Cut disconnects the client in both directions if off is true, and reconnects it otherwise. Use Adjust to cut one
// direction.
func (c *Client) Cut(off bool) {
	c.Adjust(func(n *Network) { n.CutRequests, n.CutAnswers = off, off })
}

// Clock returns the time on the node's clock. Use it as the node's Config.Clock.
func (c *Client) Clock() (shown cluster.Instant) {
	c.store.mu.Lock()
	defer c.store.mu.Unlock()
	return c.clock.at(c.store.Now())
}

// Drift makes the clock run at the given rate from now on. drm tolerates rates from 0.99 to 1.01.
func (c *Client) Drift(rate float64) {
	c.store.withLock(func(now cluster.Instant) { c.clock = clock{real: now, shown: c.clock.at(now), rate: rate} })
}

// Jump advances the clock, as happens when a machine resumes from a suspend.
func (c *Client) Jump(by time.Duration) {
	c.store.withLock(func(cluster.Instant) {
		c.clock.shown = c.clock.shown.Add(by)
		close(c.jumped)
		c.jumped = make(chan struct{})
	})
}

// SleepUntil is a cluster.Config.SleepUntil on the node's clock. It returns early after a Jump.
func (c *Client) SleepUntil(ctx context.Context, until cluster.Instant) {
	c.store.mu.Lock()
	left, jumped := until.Sub(c.clock.at(c.store.Now())), c.jumped
	c.store.mu.Unlock()
	select {
	case <-time.After(left * 100 / 101): // the clock may run fast
	case <-jumped:
	case <-ctx.Done():
	}
}

// Grant implements cluster.Store. It refuses an id that already exists.
func (c *Client) Grant(ctx context.Context, id cluster.LeaseID, ttl time.Duration) (time.Duration, error) {
	granted, err := call(ctx, c, func(at cluster.Instant) (time.Duration, error) { return c.store.grant(at, id, ttl) })
	if err != nil {
		return 0, fmt.Errorf("grant lease %s: %w", id, err)
	}
	c.store.withLock(func(cluster.Instant) { c.ttls[id] = granted })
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

// Renew implements cluster.Store. Each renewal is a separate request that may be lost, delayed or reordered.
func (c *Client) Renew(ctx context.Context, ids []cluster.LeaseID, _ cluster.Urgency, ack func(cluster.Ack)) error {
	if err := ctx.Err(); err != nil {
		return fmt.Errorf("renew %d leases: %w", len(ids), err)
	}
	sentAt := c.Clock()
	if acks, deposed := c.renewAtDeposedLeader(ids, sentAt); deposed {
		for _, a := range acks {
			ack(a)
		}
		return nil
	}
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

// renewAtDeposedLeader returns the acks of a deposed leader, and whether the client is connected to one.
func (c *Client) renewAtDeposedLeader(ids []cluster.LeaseID, sentAt cluster.Instant) (acks []cluster.Ack, deposed bool) {
	c.store.mu.Lock()
	defer c.store.mu.Unlock()
	if n := &c.network; !n.DeposedLeader || n.CutRequests || n.CutAnswers {
		return nil, false
	}
	for _, id := range ids {
		acks = append(acks, cluster.Ack{Lease: id, SentAt: sentAt, TTL: c.ttls[id], Elected: c.noticedAt})
	}
	return acks, true
}

// Revoke implements cluster.Store.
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

// Silence implements cluster.Store.
func (c *Client) Silence(ctx context.Context, ids []cluster.LeaseID) (cluster.Silence, error) {
	ids = slices.Clone(ids)
	silence, err := call(ctx, c, func(at cluster.Instant) (cluster.Silence, error) { return c.store.silence(at, ids), nil })
	if err != nil {
		return cluster.Silence{}, fmt.Errorf("ask when %d leases were renewed: %w", len(ids), err)
	}
	return silence, nil
}

// Commit implements cluster.Store.
func (c *Client) Commit(ctx context.Context, ops []cluster.Op) (cluster.Answer, error) {
	ops = slices.Clone(ops) // they may be executed after this call has returned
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

// ReadPosition is a cluster.LockerConfig.ReadPosition.
func (c *Client) ReadPosition(ctx context.Context, q cluster.PositionQuery) (cluster.Position, error) {
	ctx, cancel := context.WithTimeout(ctx, positionTimeout)
	defer cancel()
	position, err := call(ctx, c, func(cluster.Instant) (cluster.Position, error) { return c.store.state.position(q), nil })
	if err != nil {
		return cluster.Position{}, fmt.Errorf("read the queue %s: %w", q.Below, err)
	}
	return position, nil
}

// positionTimeout is how long ReadPosition waits for a response.
const positionTimeout = 2 * time.Second

// Span is a range from which a random duration is chosen.
type Span struct{ Min, Max time.Duration }

func (s Span) draw(r *rand.Rand) time.Duration {
	if s.Max <= s.Min {
		return s.Min
	}
	return s.Min + time.Duration(r.Int64N(int64(s.Max-s.Min)+1))
}

// Network describes the latency and faults of one client's connection. The zero value is a perfect connection without
// loss or delay. Fractions are from 0 to 1. As with etcd, a call whose request or response is lost blocks until its
// context ends.
type Network struct {
	Request Span // latency of a request
	Answer  Span // latency of a response or a page of a listing
	Watch   Span // delay of watch events, which stay in order

	CutRequests bool // new requests are lost; those in flight still arrive
	CutAnswers  bool // responses are lost, including those in flight; watch events wait
	StallWatch  bool // watch events wait, while other calls work

	// DeposedLeader partitions the client together with a leader that never learns of its successor. Renewals are acked
	// immediately but extend no lease, other requests are lost, and watch events wait. Call Memory.ChangeLeader right
	// after setting it, to elect the successor.
	DeposedLeader bool

	LoseRequests float64 // fraction of requests lost
	LoseAnswers  float64 // fraction of responses lost after the request was executed
	Duplicate    float64 // fraction of requests that arrive twice; the response is that of the first

	SlowRequests float64 // fraction of requests delayed by Slow, so that they execute after the caller's timeout
	SlowAnswers  float64 // fraction of responses delayed by Slow, long after the request was executed
	Slow         Span

	Relist Span // time between background listings; zero: none
}

// Rough returns a random Network that may have every fault except a cut, each ranging from mild to severe. Delays reach
// several seconds, longer than a short lease. Pick a new one occasionally, and use Client.Cut in between.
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

// clock is a drifting clock. It showed shown at the store's time real, and has advanced at rate since.
type clock struct {
	real, shown cluster.Instant
	rate        float64
}

func (c clock) at(now cluster.Instant) cluster.Instant {
	return c.shown.Add(time.Duration(float64(now.Sub(c.real)) * c.rate))
}

// rpc is a simulated request on its way to the store, or its response on the way back. The store's lock guards it.
type rpc[A any] struct {
	client *Client
	// serve executes the request in the store. A non-zero second result postpones the request until that time.
	serve    func(at cluster.Instant) (answer A, again cluster.Instant)
	due      cluster.Instant // when the request or response arrives; never: it is lost
	served   bool
	received bool
	response A
}

// call sends one request and waits for its response or the end of ctx.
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

// send dispatches a request without waiting for its response.
func send[A any](c *Client, serve func(at cluster.Instant) (A, cluster.Instant)) *rpc[A] {
	f := &rpc[A]{client: c, serve: serve, due: never}
	c.store.withLock(f.dispatch)
	return f
}

// dispatch randomly drops, delays or duplicates the request according to the client's Network, and schedules its
// arrival.
func (r *rpc[A]) dispatch(now cluster.Instant) {
	n := &r.client.network
	if n.CutRequests || n.DeposedLeader || r.client.store.frozenUntil == never || r.client.chance(n.LoseRequests) {
		return
	}
	arrivals := 1
	if r.client.chance(n.Duplicate) {
		arrivals = 2
	}
	for range arrivals {
		due := now.Add(r.client.delay(n.Request, n.SlowRequests))
		r.client.store.events.add(due, r.arrive)
		r.due = min(r.due, due)
	}
}

// arrive executes the request and schedules its response. A duplicate is executed too, but gets no response.
func (r *rpc[A]) arrive(at cluster.Instant) {
	n := &r.client.network
	answer, retryAt := r.serve(at)
	switch {
	case r.served:
	case retryAt != 0:
		r.due = retryAt
		r.client.store.events.add(retryAt, r.arrive)
	case r.client.chance(n.LoseAnswers):
		r.served, r.due = true, never
	default:
		r.served, r.response, r.due = true, answer, at.Add(r.client.delay(n.Answer, n.SlowAnswers))
	}
}

// awaitResponses calls got with each response as it arrives, never concurrently, until all have arrived or ctx ends.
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

// pollResponse returns the index of a newly arrived response. If there is none, it returns -1 and when to poll again.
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

// chance returns true with the given probability.
func (c *Client) chance(share float64) bool { return c.rng.Float64() < share }

// delay returns a random latency from usual, to which it adds Network.Slow with probability slow.
func (c *Client) delay(usual Span, slow float64) time.Duration {
	d := usual.draw(c.rng)
	if c.chance(slow) {
		d += c.network.Slow.draw(c.rng)
	}
	return d
}
