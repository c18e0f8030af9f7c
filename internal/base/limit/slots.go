package limit

import (
	"context"
	"sync"
)

// Slots bounds how many operations are in progress. Waiters are admitted in order of arrival.
type Slots chan struct{}

// NewSlots returns n free slots.
func NewSlots(n int) Slots { return make(Slots, n) }

// Acquire waits for a slot, or returns the cause of ctx. release may be called repeatedly and concurrently.
func (s Slots) Acquire(ctx context.Context) (release func(), err error) {
	select {
	case s <- struct{}{}:
		return sync.OnceFunc(func() { <-s }), nil
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
}

// Groups has Slots for each name and size that is in use. The zero value is ready to use.
type Groups struct {
	mu     sync.Mutex
	groups map[groupKey]*group
}

type groupKey struct {
	name string
	size int
}

type group struct {
	slots Slots
	users int // that wait for a slot or have one
}

// Acquire is Slots.Acquire for the group with the given name and size.
func (g *Groups) Acquire(ctx context.Context, name string, size int) (release func(), err error) {
	key := groupKey{name, size}
	releaseSlot, err := g.addUsers(key, 1).Acquire(ctx)
	if err != nil {
		g.addUsers(key, -1)
		return nil, err
	}
	return sync.OnceFunc(func() {
		releaseSlot()
		g.addUsers(key, -1)
	}), nil
}

// addUsers returns the slots of a group, which exists for as long as it has users.
func (g *Groups) addUsers(key groupKey, n int) Slots {
	g.mu.Lock()
	defer g.mu.Unlock()
	found := g.groups[key]
	if found == nil {
		if g.groups == nil {
			g.groups = map[groupKey]*group{}
		}
		found = &group{slots: NewSlots(key.size)}
		g.groups[key] = found
	}
	if found.users += n; found.users == 0 {
		delete(g.groups, key)
	}
	return found.slots
}
