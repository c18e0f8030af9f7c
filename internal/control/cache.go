package control

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/times"
)

// cache has the entries of a Mirror of all resources, for concurrent calls of Get.
type cache struct {
	used     chan struct{} // holds a token once Get was called
	required atomic.Int64  // Get waits until the cache has reached this revision

	mu      sync.RWMutex
	entries map[cluster.Key]*Entry // nil: RunCache isn't following the store
	rev     int64                  // 0: not listed yet
	stale   bool
	updated chan struct{} // closed and replaced by each update
}

func newCache() *cache { return &cache{used: make(chan struct{}, 1), updated: make(chan struct{})} }

// RunCache lets Get answer from memory until ctx ends, and returns nil. It makes no request before the first Get.
func (c *Client) RunCache(ctx context.Context) error {
	k := c.cache
	for {
		k.update(func() { k.entries, k.rev, k.stale = map[cluster.Key]*Entry{}, 0, false })
		select {
		case <-k.used:
			k.required.Store(0) // the listing includes all earlier writes
			if err := c.newMirror("").followStore(ctx, k.copyChanges); errors.Is(err, cluster.ErrRestored) {
				continue // the entries and their revision are obsolete, so Get must wait for a new listing
			}
		case <-ctx.Done():
		}
		k.update(func() { k.entries = nil }) // Get now reads the store, and returns any error itself
		if times.Sleep(ctx, StaleAfter) != nil {
			return nil
		}
	}
}

// update calls change under the lock, and wakes all waiting calls of Get.
func (c *cache) update(change func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	change()
	close(c.updated)
	c.updated = make(chan struct{})
}

// copyChanges is the Mirror's callback: it copies the changed entries into the cache.
func (c *cache) copyChanges(m *Mirror) bool {
	c.update(func() {
		c.rev, c.stale = m.tables[controlRange].rev, m.Stale
		for _, e := range m.Changed {
			if e.Removed {
				delete(c.entries, e.Key)
			} else {
				c.entries[e.Key] = e
			}
		}
	})
	return true
}

// RequireRevision makes later calls of Get reflect the write of a spec or claim at revision rev.
func (c *Client) RequireRevision(rev int64) { c.cache.require(rev) }

// require raises the revision that Get waits for to rev.
func (c *cache) require(rev int64) {
	for old := c.required.Load(); old < rev && !c.required.CompareAndSwap(old, rev); {
		old = c.required.Load()
	}
}

// cachedStore is a Store whose writes of specs are visible to the next Get.
type cachedStore struct {
	Store
	cache *cache
}

func (s cachedStore) Commit(ctx context.Context, ops []cluster.Op) (cluster.Answer, error) {
	answer, err := s.Store.Commit(ctx, ops)
	for i, result := range answer.Results {
		if result.Done && strings.HasPrefix(ops[i].Path, specRoot) {
			s.cache.require(answer.Rev)
		}
	}
	return answer, err
}

// Get returns the entry of a resource, or cluster.ErrNoResource. It reads the store unless RunCache is running.
func (c *Client) Get(ctx context.Context, key cluster.Key) (*Entry, error) {
	k := c.cache
	required := max(k.required.Load(), 1)
	for {
		k.mu.RLock()
		e, running, rev, stale, updated := k.entries[key], k.entries != nil, k.rev, k.stale, k.updated
		k.mu.RUnlock()
		switch {
		case !running:
			return c.readEntry(ctx, key)
		case stale && (e == nil || rev < required):
			return nil, fmt.Errorf("%s: %w", key, errStale)
		case rev >= required && e == nil:
			return nil, notFound(key)
		case rev >= required:
			return e, nil
		}
		select {
		case k.used <- struct{}{}:
		case <-updated:
			required = max(min(required, k.required.Load()), 1) // a restore resets it
		case <-time.After(StaleAfter): // the first listing is slow, or etcd is down
			if _, err := c.Spec(ctx, key); err != nil {
				return nil, err
			}
		case <-ctx.Done():
			return nil, fmt.Errorf("%s: %w", key, context.Cause(ctx))
		}
	}
}

// readEntry reads the entry of a resource from the store.
func (c *Client) readEntry(ctx context.Context, key cluster.Key) (*Entry, error) {
	if _, err := c.Spec(ctx, key); err != nil { // far cheaper than a snapshot
		return nil, err
	}
	snapshot, err := c.SnapshotFor(ctx, key)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", key, err)
	}
	info, known := snapshot.Resource(key)
	if !known {
		return nil, notFound(key)
	}
	reports, err := c.Reports(ctx, info)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", key, err)
	}
	spec, err := c.Spec(ctx, key)
	return &Entry{Resource: reports[0], Spec: spec}, err
}
