package control

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/lease"
)

// HeldLock is a lock whose function is running in this process.
type HeldLock struct {
	Held  context.Context // ends when the lock is lost, but not with the caller's context
	Epoch int64
}

type heldLockKey struct {
	client *Client
	name   string
}

// MarkLocked returns a context in which EnclosingLock finds lock until unmark is called.
func (c *Client) MarkLocked(ctx context.Context, name string, lock *HeldLock) (marked context.Context, unmark func()) {
	mark := new(atomic.Pointer[HeldLock])
	mark.Store(lock)
	//nolint:forbidigo // the value passes through the function of a user
	return context.WithValue(ctx, heldLockKey{c, name}, mark), func() { mark.Store(nil) }
}

// EnclosingLock returns the lock name if ctx derives from the context of its running function, or else nil.
func (c *Client) EnclosingLock(ctx context.Context, name string) *HeldLock {
	if mark, ok := ctx.Value(heldLockKey{c, name}).(*atomic.Pointer[HeldLock]); ok {
		return mark.Load()
	}
	return nil
}

// Lock is a lock that is held.
type Lock struct {
	Name    string      `json:"name"`
	Holder  Contender   `json:"holder"`
	Waiters []Contender `json:"waiters"` // in the order in which they get the lock
}

// hasContender reports whether node holds the lock or waits for it.
func (l Lock) hasContender(node string) bool {
	return l.Holder.Node == node || slices.ContainsFunc(l.Waiters, func(c Contender) bool { return c.Node == node })
}

// Contender is the holder of a lock, or a waiter.
type Contender struct {
	Node  string    `json:"node"`
	Epoch int64     `json:"epoch,string"`
	Asked time.Time `json:"asked,omitzero"` // when it queued
}

// Locks returns all locks that are held, in the order of their names.
func (c *Client) Locks(ctx context.Context) ([]Lock, error) {
	queues := map[string][]Contender{}
	err := c.listRange(ctx, lease.Range{Below: cluster.LocksRoot, Few: true}, func(r cluster.Record) {
		var value cluster.LockValue
		_ = json.Unmarshal(r.Value, &value) // a key with any value has its place in the queue
		if name, _, ok := strings.Cut(strings.TrimPrefix(r.Path, cluster.LocksRoot), "/"); ok {
			queues[name] = append(queues[name], Contender{Node: value.Node, Epoch: r.Created, Asked: value.Asked})
		}
	})
	if err != nil {
		return nil, fmt.Errorf("read locks: %w", err)
	}
	locks := []Lock{}
	for _, name := range slices.Sorted(maps.Keys(queues)) {
		queue := queues[name]
		slices.SortFunc(queue, func(a, b Contender) int { return cmp.Compare(a.Epoch, b.Epoch) })
		locks = append(locks, Lock{Name: name, Holder: queue[0], Waiters: queue[1:]})
	}
	return locks, nil
}

// FindLock returns the key of the lock name that has the given epoch, or a Guard without a path if it is gone.
func (c *Client) FindLock(ctx context.Context, name string, epoch int64) (lock cluster.Guard, err error) {
	err = c.listRange(ctx, lease.Range{Below: cluster.LocksRoot + name + "/", Few: true}, func(r cluster.Record) {
		if r.Created == epoch {
			lock = cluster.Guard{Path: r.Path, Rev: r.Rev}
		}
	})
	if err != nil {
		return lock, fmt.Errorf("read lock %s: %w", name, err)
	}
	return lock, nil
}

// CountContenders returns the number of callers that hold the lock name or wait for it.
func (c *Client) CountContenders(ctx context.Context, name string) (n int, err error) {
	err = c.listRange(ctx, lease.Range{Below: cluster.LocksRoot + name + "/", KeysOnly: true, Few: true}, func(cluster.Record) { n++ })
	return n, err
}

// ListLocksAndSchedules returns all held locks, and all schedules unless the store denies access to those.
func (c *Client) ListLocksAndSchedules(ctx context.Context) ([]Lock, []Schedule, error) {
	schedules, err := c.Schedules(ctx)
	if err != nil && !errors.Is(err, cluster.ErrRefused) { // a role may cover locks only
		return nil, nil, err
	}
	locks, err := c.Locks(ctx)
	return locks, schedules, err
}

// LockReport describes a name that has a held lock, a schedule, or both. In JSON it extends Lock.
type LockReport struct {
	Name     string      `json:"name"`
	Holder   *Contender  `json:"holder,omitempty"`
	Waiters  []Contender `json:"waiters"`
	Schedule *LastRun    `json:"schedule,omitempty"`
	Warning  string      `json:"warning,omitempty"`
}

// JoinLocks returns one report for each name among locks and schedules, sorted by name.
func JoinLocks(locks []Lock, schedules []Schedule) []LockReport {
	byName := map[string]LockReport{}
	for _, s := range schedules {
		byName[s.Name] = LockReport{Name: s.Name, Waiters: []Contender{}, Schedule: &s.last, Warning: s.warning}
	}
	for _, l := range locks {
		r := byName[l.Name]
		r.Name, r.Holder, r.Waiters = l.Name, &l.Holder, l.Waiters
		byName[l.Name] = r
	}
	reports := []LockReport{}
	for _, name := range slices.Sorted(maps.Keys(byName)) {
		reports = append(reports, byName[name])
	}
	return reports
}
