package pacing

import (
	"context"
	"errors"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/drm-cluster/drm/internal/base/limit"
	"github.com/drm-cluster/drm/internal/specs"
	"github.com/drm-cluster/drm/metrics"
	"github.com/drm-cluster/drm/resources/internal/fence"
)

// ConnectLimit is the "connect_limit" field of a spec. It limits the rate and the number of connections that the whole
// cluster makes for one group.
type ConnectLimit struct {
	Group string     `json:"group"` // empty means the host and port of the target
	Rate  specs.Rate `json:"rate"`
	// connections allowed together after an idle period
	Burst          int `json:"burst" min:"1" max:"100000"`
	MaxConnections int `json:"max_connections" min:"0" max:"10000000"` // concurrently open; 0 means unlimited
}

// DefaultConnectLimit returns the default, which imposes no limit.
func DefaultConnectLimit() ConnectLimit { return ConnectLimit{Burst: 5} }

// None reports whether l limits neither the rate nor the number of connections.
func (l ConnectLimit) None() bool { return l.Rate == specs.Rate{} && l.MaxConnections == 0 }

// ConnectLimiter enforces this node's share of cluster-wide connect limits. Each group has its own FIFO queue. Nodes do
// not coordinate: each takes an equal share, based on the number of nodes in its view.
//
//	whole cluster: burst + rate × time  =  nodes × (burst/nodes + rate/nodes × time)
//
// No interval has more connections than that, except that the total can be off by one node's share while nodes disagree
// on their number. A share may be less than one connection; it then accumulates while a caller waits. With more nodes
// than burst, all nodes may by chance connect at the same moment. A new process starts without its burst, because its
// predecessor may have used it. When a node dies, the others start their backlogs after random delays, so that they do
// not connect in lockstep.
//
// Each group is a token bucket (Turner, "New directions in communications", 1986). golang.org/x/time/rate does not fit:
// its burst is an integer, and its reservations keep their times when the rate changes, as it does here whenever a node
// joins or leaves.
//
// All methods are safe for concurrent use.
type ConnectLimiter struct {
	Ceilings  limit.Ceilings  // of host_limit; for the built-in kinds
	Cooldowns limit.Cooldowns // of hosts that answer 429; for the built-in kinds

	nodes     func() int
	meter     metrics.Meter
	startedAt time.Time

	mu             sync.Mutex
	groups         map[string]*tokenBucket
	sweepThreshold int // number of groups at which idle ones are deleted
}

// tokenBucket is the limiter state of one group.
type tokenBucket struct {
	tokens    float64   // connections that may be made now; negative is a debt
	updatedAt time.Time // when tokens was computed
	perSecond float64   // refill rate, from the most recent limit
	capacity  float64   // maximum of tokens, from the most recent limit
	// queues has the waiters by MaxConnections, because a wait for that may never end. None of them is empty.
	queues   map[int]*limit.Queue[connectRequest]
	jittered bool // the current backlog has had its random delay
	open     int  // open connections that count toward a MaxConnections
}

// connectRequest is a queued call of Enter. Its waiter is notified when it reaches the front of the queue.
type connectRequest struct {
	group string
	limit ConnectLimit
}

type connectWaiter = limit.Waiter[connectRequest]

// recheckInterval is the longest that the front waiter sleeps, because the number of nodes may change meanwhile.
const recheckInterval = time.Second

// NewConnectLimiter returns the ConnectLimiter of a node that has just started. nodes returns the number of nodes in
// this node's view and must not block.
func NewConnectLimiter(nodes func() int, m metrics.Meter) *ConnectLimiter {
	return &ConnectLimiter{nodes: nodes, meter: m, startedAt: time.Now(), groups: map[string]*tokenBucket{}, sweepThreshold: 64}
}

// longWaitThreshold is how long a caller waits before errLongWait is reported.
const longWaitThreshold = 10 * time.Second

var errLongWait = errors.New("waiting to connect: this resource's group has reached connect_limit; raise the limit if the wait is too long")

// Enter blocks until the group may make another connection. If ctx ends first, Enter returns the cause. The caller must
// call release when the connection has closed or could not be made.
//
// If Enter has to wait, it first calls onWait with nil. After 10 seconds it calls onWait again with an error that
// explains the wait to the operator.
func (l *ConnectLimiter) Enter(ctx context.Context, group string, lim ConnectLimit, onWait func(reason error)) (release func(), err error) {
	if lim.None() {
		return func() {}, nil
	}
	w := l.enqueue(group, lim)
	if wait := l.tryGrant(w); wait > 0 {
		onWait(nil)
		if err := l.awaitGrant(ctx, w, wait, onWait); err != nil {
			return nil, err
		}
	}
	if lim.MaxConnections == 0 {
		return func() {}, nil
	}
	return sync.OnceFunc(func() { l.release(w) }), nil
}

// awaitGrant blocks until w is granted or ctx ends. wait is the delay before the first call of tryGrant.
func (l *ConnectLimiter) awaitGrant(ctx context.Context, w *connectWaiter, wait time.Duration, onWait func(reason error)) error {
	longWaitTimer := time.NewTimer(longWaitThreshold)
	defer longWaitTimer.Stop()
	for startedAt := time.Now(); wait > 0; wait = l.tryGrant(w) {
		timer := time.NewTimer(wait)
		var err error
		select {
		case <-timer.C:
		case <-w.Ready():
		case <-longWaitTimer.C:
			onWait(errLongWait)
		case <-ctx.Done():
			l.cancel(w)
			err = fence.Cause(ctx)
		}
		timer.Stop()
		l.meter.Throttle(time.Since(startedAt))
		startedAt = time.Now()
		if err != nil {
			return err
		}
	}
	return nil
}

// enqueue adds a waiter to the queue of group, creating the group's bucket if necessary.
func (l *ConnectLimiter) enqueue(group string, lim ConnectLimit) *connectWaiter {
	l.mu.Lock()
	defer l.mu.Unlock()
	now := time.Now()
	g := l.groups[group]
	if g == nil {
		l.sweepIdleGroups(now)
		g = &tokenBucket{updatedAt: l.startedAt, queues: map[int]*limit.Queue[connectRequest]{}}
		l.groups[group] = g
	}
	queue := g.queues[lim.MaxConnections]
	if queue == nil {
		queue = &limit.Queue[connectRequest]{}
		g.queues[lim.MaxConnections] = queue
	}
	if queue.Len() == 0 && len(g.queues) == 1 {
		g.jittered = false
		g.refill(now, lim, float64(l.nodeCount()), false)
	}
	w := limit.NewWaiter(connectRequest{group, lim})
	queue.Push(w)
	if queue.Len() > 1 && !g.jittered {
		g.jittered = true
		g.tokens -= rand.Float64()
	}
	return w
}

// tryGrant grants w's request if possible, removes w from the queue and returns 0. Otherwise it returns how long to
// wait before trying again.
func (l *ConnectLimiter) tryGrant(w *connectWaiter) time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	g := l.groups[w.Value.group]
	if g.queues[w.Value.limit.MaxConnections].Front() != w {
		return time.Hour // w is notified when it reaches the front
	}
	nodes := l.nodeCount()
	if maxOpen := w.Value.limit.MaxConnections; maxOpen > 0 && g.open >= max(1, maxOpen/nodes) {
		return recheckInterval
	}
	if w.Value.limit.Rate != (specs.Rate{}) {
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

// tokenEpsilon is the tolerance for rounding errors in the token count.
const tokenEpsilon = 1e-9

// refill adds the tokens that have accrued since the last update, at this node's share of lim. If hasWaiter is true,
// the bucket can hold one whole token even if the node's share of the burst is smaller.
func (b *tokenBucket) refill(now time.Time, lim ConnectLimit, nodes float64, hasWaiter bool) {
	b.perSecond, b.capacity = lim.Rate.PerSecond()/nodes, float64(lim.Burst)/nodes
	if hasWaiter {
		b.capacity = max(b.capacity, 1)
	}
	b.tokens, b.updatedAt = b.tokensAt(now), now
}

// tokensAt returns the number of tokens that the bucket will hold at now.
func (b *tokenBucket) tokensAt(now time.Time) float64 {
	return min(b.tokens+now.Sub(b.updatedAt).Seconds()*b.perSecond, b.capacity)
}

// remove takes w out of its queue and wakes the front waiters.
func (b *tokenBucket) remove(w *connectWaiter) {
	queue := b.queues[w.Value.limit.MaxConnections]
	if queue.Remove(w); queue.Len() == 0 {
		delete(b.queues, w.Value.limit.MaxConnections)
	}
	b.notifyFront()
}

// notifyFront wakes the front waiter of each queue, so that it calls tryGrant.
func (b *tokenBucket) notifyFront() {
	for _, queue := range b.queues {
		queue.Front().Notify()
	}
}

// cancel withdraws the request of w, which has not been granted.
func (l *ConnectLimiter) cancel(w *connectWaiter) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.groups[w.Value.group].remove(w)
}

// release records that the connection granted to w has closed.
func (l *ConnectLimiter) release(w *connectWaiter) {
	l.mu.Lock()
	defer l.mu.Unlock()
	g := l.groups[w.Value.group]
	g.open--
	g.notifyFront()
}

// sweepIdleGroups deletes the groups that have no waiters, no open connections and a full bucket. It does nothing until
// the number of groups reaches sweepThreshold.
func (l *ConnectLimiter) sweepIdleGroups(now time.Time) {
	if len(l.groups) < l.sweepThreshold {
		return
	}
	for name, g := range l.groups {
		if len(g.queues) == 0 && g.open == 0 && g.tokensAt(now) >= g.capacity {
			delete(l.groups, name)
		}
	}
	l.sweepThreshold = max(64, 2*len(l.groups))
}

func (l *ConnectLimiter) nodeCount() int { return max(1, l.nodes()) }
