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
	nodes func() int
	meter Meter
	began time.Time

	mu      sync.Mutex
	groups  map[string]*budget
	rests   map[string]time.Time // until when a host wants to be left alone
	sweepAt int                  // with so many groups, unused ones are forgotten
}

// budget is what is known of one group.
type budget struct {
	level float64   // how many connections may be made now; below 0, how many too many
	at    time.Time // as of when, and
	each  float64   // what is added in a second, and
	full  float64   // the most that adds up; both by the last limit seen
	line  limit.Queue[ask]
	eased bool // the present backlog has had its random delay
	open  int  // of those that were granted with a MaxConnections
}

// ask is what somebody waits for. It is called when the one before has gone.
type ask struct {
	group string
	limit ConnectLimit
}

type turn = limit.Waiter[ask]

// lookAgain is how long at the most the first in a line sleeps: the number of nodes may have changed.
const lookAgain = time.Second

// NewBudgets returns the budgets of a node that has just started. nodes returns how many nodes there are, as this one
// sees it; it must not block.
func NewBudgets(nodes func() int, m Meter) *Budgets {
	return &Budgets{nodes: nodes, meter: m, began: time.Now(), groups: map[string]*budget{}, rests: map[string]time.Time{}, sweepAt: 64}
}

// longWait is how long one waits for its turn before people are told why.
const longWait = 10 * time.Second

var errLongWait = errors.New("it waits for its turn to connect: connect_limit lets no more of its group connect at present; raise it if that takes too long")

// Enter returns when one more connection of a group may be made, or with the cause when ctx ends before that. If it has
// to wait it first calls waits with nil, and if that takes long, once more, with the reason. leave must be called when
// the connection is over, or was not made.
func (b *Budgets) Enter(ctx context.Context, group string, lim ConnectLimit, waits func(why error)) (leave func(), err error) {
	if lim.None() {
		return func() {}, nil
	}
	t := b.join(group, lim)
	if wait := b.advance(t); wait > 0 {
		waits(nil)
		if err := b.await(ctx, t, wait, waits); err != nil {
			return nil, err
		}
	}
	if lim.MaxConnections == 0 {
		return func() {}, nil
	}
	return sync.OnceFunc(func() { b.leave(t) }), nil
}

// await returns when it is the turn of t, which is to be asked about again after a wait.
func (b *Budgets) await(ctx context.Context, t *turn, wait time.Duration, waits func(why error)) error {
	late := time.NewTimer(longWait)
	defer late.Stop()
	for began := time.Now(); wait > 0; wait = b.advance(t) {
		timer := time.NewTimer(wait)
		var err error
		select {
		case <-timer.C:
		case <-t.Ready():
		case <-late.C:
			waits(errLongWait)
		case <-ctx.Done():
			b.withdraw(t)
			err = Cause(ctx)
		}
		timer.Stop()
		b.meter.Throttle(time.Since(began))
		began = time.Now()
		if err != nil {
			return err
		}
	}
	return nil
}

// join puts a new turn at the end of its group's line.
func (b *Budgets) join(group string, lim ConnectLimit) *turn {
	b.mu.Lock()
	defer b.mu.Unlock()
	now := time.Now()
	g := b.groups[group]
	if g == nil {
		b.sweep(now)
		g = &budget{at: b.began}
		b.groups[group] = g
	}
	if g.line.Len() == 0 {
		g.eased = false
		g.fill(now, lim, float64(b.count()), false)
	}
	t := limit.NewWaiter(ask{group, lim})
	g.line.Push(t)
	if g.line.Len() > 1 && !g.eased {
		g.eased = true
		g.level -= rand.Float64()
	}
	return t
}

// advance returns 0 if it is the turn of t, who is in the line no more then; else how long to wait before asking again.
func (b *Budgets) advance(t *turn) time.Duration {
	b.mu.Lock()
	defer b.mu.Unlock()
	g := b.groups[t.Value.group]
	if g.line.Front() != t {
		return time.Hour // the one before wakes it
	}
	nodes := b.count()
	if most := t.Value.limit.MaxConnections; most > 0 && g.open >= max(1, most/nodes) {
		return lookAgain
	}
	if t.Value.limit.Rate != (Rate{}) {
		g.fill(time.Now(), t.Value.limit, float64(nodes), true)
		if missing := 1 - g.level; missing > tiny {
			return min(lookAgain, time.Duration(missing/g.each*float64(time.Second))+1)
		}
		g.level--
	}
	if t.Value.limit.MaxConnections > 0 {
		g.open++
	}
	g.remove(t)
	return 0
}

// tiny is what rounding may leave of a connection.
const tiny = 1e-9

// fill adds the credit since the last look, by the limit of whoever is next in line.
func (g *budget) fill(now time.Time, lim ConnectLimit, nodes float64, awaited bool) {
	g.each, g.full = lim.Rate.PerSecond()/nodes, float64(lim.Burst)/nodes
	if awaited {
		g.full = max(g.full, 1)
	}
	g.level, g.at = g.levelAt(now), now
}

func (g *budget) levelAt(now time.Time) float64 {
	return min(g.level+now.Sub(g.at).Seconds()*g.each, g.full)
}

// remove takes a turn out of the line.
func (g *budget) remove(t *turn) {
	g.line.Remove(t)
	g.callFirst()
}

// callFirst lets the first in the line look.
func (g *budget) callFirst() {
	if t := g.line.Front(); t != nil {
		t.Notify()
	}
}

func (b *Budgets) withdraw(t *turn) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.groups[t.Value.group].remove(t)
}

func (b *Budgets) leave(t *turn) {
	b.mu.Lock()
	defer b.mu.Unlock()
	g := b.groups[t.Value.group]
	g.open--
	g.callFirst()
}

// sweep forgets, now and then, the groups of which there is nothing to remember.
func (b *Budgets) sweep(now time.Time) {
	if len(b.groups) < b.sweepAt {
		return
	}
	for name, g := range b.groups {
		if g.line.Len() == 0 && g.open == 0 && g.levelAt(now) >= g.full {
			delete(b.groups, name)
		}
	}
	b.sweepAt = max(64, 2*len(b.groups))
}

// Rest makes this node leave a host alone for a time, because the host has told one of its resources that there are too
// many requests. Many services ban an address that goes on.
func (b *Budgets) Rest(host string, d time.Duration) {
	b.mu.Lock()
	defer b.mu.Unlock()
	now := time.Now()
	maps.DeleteFunc(b.rests, func(_ string, until time.Time) bool { return until.Before(now) })
	if until := now.Add(d); d > 0 && until.After(b.rests[host]) {
		b.rests[host] = until
	}
}

// Resting returns for how much longer a host wants to be left alone; 0: it doesn't.
func (b *Budgets) Resting(host string) time.Duration {
	b.mu.Lock()
	defer b.mu.Unlock()
	return max(0, time.Until(b.rests[host]))
}

func (b *Budgets) count() int { return max(1, b.nodes()) }
