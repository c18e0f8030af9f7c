package limit

import (
	"context"
	"slices"
	"strconv"
	"sync"
)

// Ceilings keeps the members of a group, who may each have another limit, within the highest of their limits together.
// A node has one. The zero value is ready to use.
type Ceilings struct {
	mu     sync.Mutex
	groups map[string]*ceiling // those with members
}

// ceiling is the state of one group.
type ceiling struct {
	limits   []memberLimit // no two have the same values
	inFlight int
	waiters  Queue[struct{}]
}

// memberLimit is the limit of some members of a group. A value of 0 means that they have none.
type memberLimit struct {
	perSecond            float64
	concurrency, members int
}

// Join adds a member with the given limits to a group. The caller must call leave once.
func (c *Ceilings) Join(name string, perSecond float64, concurrency int) (leave func()) {
	c.addMembers(name, memberLimit{perSecond, concurrency, 1})
	return func() { c.addMembers(name, memberLimit{perSecond, concurrency, -1}) }
}

func (c *Ceilings) addMembers(name string, change memberLimit) {
	c.mu.Lock()
	defer c.mu.Unlock()
	g := c.groups[name]
	if g == nil {
		if c.groups == nil {
			c.groups = map[string]*ceiling{}
		}
		g = &ceiling{}
		c.groups[name] = g
	}
	i := slices.IndexFunc(g.limits, func(l memberLimit) bool {
		return l.perSecond == change.perSecond && l.concurrency == change.concurrency
	})
	if i < 0 {
		g.limits = append(g.limits, change)
	} else if g.limits[i].members += change.members; g.limits[i].members == 0 {
		g.limits = slices.Delete(g.limits, i, i+1)
	}
	if g.admitWaiters(); len(g.limits) == 0 {
		delete(c.groups, name)
	}
}

// FindRate returns the highest rate per second among the members of a group, or 0.
func (c *Ceilings) FindRate(name string) (perSecond float64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if g := c.groups[name]; g != nil {
		for _, l := range g.limits {
			perSecond = max(perSecond, l.perSecond)
		}
	}
	return perSecond
}

// Acquire is Slots.Acquire for as many slots as the highest concurrency among the members of a group.
func (c *Ceilings) Acquire(ctx context.Context, name string) (release func(), err error) {
	c.mu.Lock()
	g, w := c.groups[name], NewWaiter(struct{}{})
	if g == nil {
		c.mu.Unlock()
		return func() {}, nil
	}
	g.waiters.Push(w)
	g.admitWaiters()
	c.mu.Unlock()
	release = sync.OnceFunc(func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		if !g.waiters.Remove(w) {
			g.inFlight--
		}
		g.admitWaiters()
	})
	select {
	case <-w.Ready():
		return release, nil
	case <-ctx.Done():
		release()
		return nil, context.Cause(ctx)
	}
}

// AcquireOf is Acquire for a group of size slots, whose only members are the callers with the same name and size.
func (c *Ceilings) AcquireOf(ctx context.Context, name string, size int) (release func(), err error) {
	name = strconv.Itoa(size) + " of " + name
	leave := c.Join(name, 0, size)
	releaseSlot, err := c.Acquire(ctx, name)
	if err != nil {
		leave()
		return nil, err
	}
	return sync.OnceFunc(func() { releaseSlot(); leave() }), nil
}

// admitWaiters grants the free slots in order of arrival. The caller holds Ceilings.mu.
func (g *ceiling) admitWaiters() {
	slots := 0
	for _, l := range g.limits {
		slots = max(slots, l.concurrency)
	}
	for ; g.waiters.Len() > 0 && (slots == 0 || g.inFlight < slots); g.inFlight++ {
		g.waiters.Grant()
	}
}
