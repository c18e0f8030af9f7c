package resources

import (
	"context"
	"errors"
	"maps"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/drm-cluster/drm/internal/limit"
)

// ConnectLimit is the "connect_limit" field of a spec: how fast, and how many, connections of a group may be made by
// the whole cluster together.
type ConnectLimit struct {
	Group          string `json:"group"` // empty: the host and port that is connected to
	Rate           Rate   `json:"rate"`
	Burst          int    `json:"burst" min:"1" max:"100000"`             // that may be made at once, after a time without any
	MaxConnections int    `json:"max_connections" min:"0" max:"10000000"` // open at a time; 0: any number
}

// DefaultConnectLimit returns what holds for a spec that says nothing: no limit.
func DefaultConnectLimit() ConnectLimit { return ConnectLimit{Burst: 5} }

// None tells that there is nothing to wait for.
func (l ConnectLimit) None() bool { return l.Rate == Rate{} && l.MaxConnections == 0 }

// Budgets hand out this node's part of what the cluster may connect, one group at a time and in the order of asking.
// There is no leader and no message: each node takes an equal part, by the number of nodes that it sees.
//
//	whole cluster: burst + rate × time  =  nodes × (burst/nodes + rate/nodes × time)
//
// No span of time sees more connections than that, except while nodes disagree on how many they are: then up to one
// node's part more or less. A part may be less than one connection; it adds up while somebody waits. With more nodes
// than burst, chance may have each of them connect at the same moment. A new process starts without its burst, since
// the one before it may have used that. When a node dies, the others begin their backlogs at random times, so that they
// don't connect in step.
//
// It is a token bucket (Turner, "New directions in communications", 1986). golang.org/x/time/rate doesn't fit: turns
// that it has given out keep their times when the rate changes, as it does here with each node that comes or goes, and
// its burst is a whole number.
//
// All methods may be called concurrently.
type Budgets struct {
	nodes     func() int
	meter     Meter
	startedAt time.Time

	mu             sync.Mutex
	groups         map[string]*tokenBucket
	cooldowns      map[string]time.Time // until when a host wants to be left alone
	sweepThreshold int                  // with so many groups, unused ones are forgotten
}

// tokenBucket is what is known of one group.
type tokenBucket struct {
	tokens    float64   // how many connections may be made now; below 0, how many too many
	updatedAt time.Time // as of when, and
	perSecond float64   // what is added in a second, and
	capacity  float64   // the most that adds up; both by the last limit seen
	queue     limit.Queue[connectRequest]
	jittered  bool // the present backlog has had its random delay
	open      int  // of those that were granted with a MaxConnections
}

// connectRequest is what somebody waits for. It is called when the one before has gone.
type connectRequest struct {
	group string
	limit ConnectLimit
}

type connectWaiter = limit.Waiter[connectRequest]

// recheckInterval is how long at the most the first in a line sleeps: the number of nodes may have changed.
const recheckInterval = time.Second

// NewBudgets returns the budgets of a node that has just started. nodes returns how many nodes there are, as this one
// sees it; it must not block.
func NewBudgets(nodes func() int, m Meter) *Budgets {
	return &Budgets{nodes: nodes, meter: m, startedAt: time.Now(), groups: map[string]*tokenBucket{}, cooldowns: map[string]time.Time{}, sweepThreshold: 64}
}

// longWaitThreshold is how long one waits for its turn before people are told why.
const longWaitThreshold = 10 * time.Second

var errLongWait = errors.New("it waits for its turn to connect: connect_limit lets no more of its group connect at present; raise it if that takes too long")

// Enter returns when one more connection of a group may be made, or with the cause when ctx ends before that. If it has
// to wait it first calls waits with nil, and if that takes long, once more, with the reason. leave must be called when
// the connection is over, or was not made.
func (b *Budgets) Enter(ctx context.Context, group string, lim ConnectLimit, onWait func(reason error)) (release func(), err error) {
	if lim.None() {
		return func() {}, nil
	}
	w := b.enqueue(group, lim)
	if wait := b.tryGrant(w); wait > 0 {
		onWait(nil)
		if err := b.awaitGrant(ctx, w, wait, onWait); err != nil {
			return nil, err
		}
	}
	if lim.MaxConnections == 0 {
		return func() {}, nil
	}
	return sync.OnceFunc(func() { b.release(w) }), nil
}

// awaitGrant returns when it is the turn of t, which is to be asked about again after a wait.
func (b *Budgets) awaitGrant(ctx context.Context, w *connectWaiter, wait time.Duration, onWait func(reason error)) error {
	longWaitTimer := time.NewTimer(longWaitThreshold)
	defer longWaitTimer.Stop()
	for startedAt := time.Now(); wait > 0; wait = b.tryGrant(w) {
		timer := time.NewTimer(wait)
		var err error
		select {
		case <-timer.C:
		case <-w.Ready():
		case <-longWaitTimer.C:
			onWait(errLongWait)
		case <-ctx.Done():
			b.cancel(w)
			err = Cause(ctx)
		}
		timer.Stop()
		b.meter.Throttle(time.Since(startedAt))
		startedAt = time.Now()
		if err != nil {
			return err
		}
	}
	return nil
}

// enqueue puts a new turn at the end of its group's line.
func (b *Budgets) enqueue(group string, lim ConnectLimit) *connectWaiter {
	b.mu.Lock()
	defer b.mu.Unlock()
	now := time.Now()
	g := b.groups[group]
	if g == nil {
		b.sweepIdleGroups(now)
		g = &tokenBucket{updatedAt: b.startedAt}
		b.groups[group] = g
	}
	if g.queue.Len() == 0 {
		g.jittered = false
		g.refill(now, lim, float64(b.nodeCount()), false)
	}
	w := limit.NewWaiter(connectRequest{group, lim})
	g.queue.Push(w)
	if g.queue.Len() > 1 && !g.jittered {
		g.jittered = true
		g.tokens -= rand.Float64()
	}
	return w
}

// tryGrant returns 0 if it is the turn of t, who is in the line no more then; else how long to wait before asking again.
func (b *Budgets) tryGrant(w *connectWaiter) time.Duration {
	b.mu.Lock()
	defer b.mu.Unlock()
	g := b.groups[w.Value.group]
	if g.queue.Front() != w {
		return time.Hour // the one before wakes it
	}
	nodes := b.nodeCount()
	if maxOpen := w.Value.limit.MaxConnections; maxOpen > 0 && g.open >= max(1, maxOpen/nodes) {
		return recheckInterval
	}
	if w.Value.limit.Rate != (Rate{}) {
		g.refill(time.Now(), w.Value.limit, float64(nodes), true)
		if missing := 1 - g.tokens; missing > tokenEpsilon {
			return min(recheckInterval, time.Duration(missing/g.perSecond*float64(time.Second))+1)
		}
		g.tokens--
	}
	if w.Value.limit.MaxConnections > 0 {
		g.open++
	}
	g.remove(w)
	return 0
}

// tokenEpsilon is what rounding may leave of a connection.
const tokenEpsilon = 1e-9

// refill adds the credit since the last look, by the limit of whoever is next in line.
func (g *tokenBucket) refill(now time.Time, lim ConnectLimit, nodes float64, hasWaiter bool) {
	g.perSecond, g.capacity = lim.Rate.PerSecond()/nodes, float64(lim.Burst)/nodes
	if hasWaiter {
		g.capacity = max(g.capacity, 1)
	}
	g.tokens, g.updatedAt = g.tokensAt(now), now
}

func (g *tokenBucket) tokensAt(now time.Time) float64 {
	return min(g.tokens+now.Sub(g.updatedAt).Seconds()*g.perSecond, g.capacity)
}

// remove takes a turn out of the line.
func (g *tokenBucket) remove(w *connectWaiter) {
	g.queue.Remove(w)
	g.notifyFront()
}

// notifyFront lets the first in the line look.
func (g *tokenBucket) notifyFront() {
	if w := g.queue.Front(); w != nil {
		w.Notify()
	}
}

func (b *Budgets) cancel(w *connectWaiter) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.groups[w.Value.group].remove(w)
}

func (b *Budgets) release(w *connectWaiter) {
	b.mu.Lock()
	defer b.mu.Unlock()
	g := b.groups[w.Value.group]
	g.open--
	g.notifyFront()
}

// sweepIdleGroups forgets, now and then, the groups of which there is nothing to remember.
func (b *Budgets) sweepIdleGroups(now time.Time) {
	if len(b.groups) < b.sweepThreshold {
		return
	}
	for name, g := range b.groups {
		if g.queue.Len() == 0 && g.open == 0 && g.tokensAt(now) >= g.capacity {
			delete(b.groups, name)
		}
	}
	b.sweepThreshold = max(64, 2*len(b.groups))
}

// Rest makes this node leave a host alone for a time, because the host has told one of its resources that there are too
// many requests. Many services ban an address that goes on.
func (b *Budgets) Rest(host string, d time.Duration) {
	b.mu.Lock()
	defer b.mu.Unlock()
	now := time.Now()
	maps.DeleteFunc(b.cooldowns, func(_ string, until time.Time) bool { return until.Before(now) })
	if until := now.Add(d); d > 0 && until.After(b.cooldowns[host]) {
		b.cooldowns[host] = until
	}
}

// Resting returns for how much longer a host wants to be left alone; 0: it doesn't.
func (b *Budgets) Resting(host string) time.Duration {
	b.mu.Lock()
	defer b.mu.Unlock()
	return max(0, time.Until(b.cooldowns[host]))
}

func (b *Budgets) nodeCount() int { return max(1, b.nodes()) }
