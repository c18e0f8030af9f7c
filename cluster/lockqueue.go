package cluster

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/drm-cluster/drm/internal/base/times"
)

// LocksRoot is the prefix of all lock keys. Each holder and waiter has a key turns/<name>/<random>, and the key that
// was created first holds the lock.
const LocksRoot = "turns/"

// LockValue is the value of a lock key.
type LockValue struct {
	Node string `json:"node"`
	// Asked is when the key was queued, by its node's wall clock.
	Asked time.Time `json:"asked,omitzero"`
}

// queuedValue is a LockValue with the fields that only the queue reads.
type queuedValue struct {
	LockValue
	// Tentative marks the key of a TryLock that has not won yet. Such a key is about to be confirmed or removed, and
	// another TryLock waits to see which. Otherwise the losers' keys would make a free lock look held.
	Tentative bool `json:"tentative,omitempty"`
}

var errLockKeyDeleted = errors.New("the lock's key is gone")

// lockQueue is one attempt's place in the queue of a lock.
type lockQueue struct {
	cfg          *LockerConfig
	held         *lockLeases
	timeout      time.Duration // of one request
	value        LockValue
	prefix, path string
	epoch        int64 // the revision at which the key was created
	rev          int64 // the revision at which it was last written

	try      bool             // fail instead of waiting behind a holder
	revoking map[LeaseID]bool // with try: the leases of this Locker's finished calls, which are no holders

	following sync.WaitGroup
	unfollow  context.CancelFunc
	decided   chan error // receives once: nil when no key is ahead, or ErrLocked with try

	// Owned by the goroutine that follows the queue, until decided receives nil or stopFollowing returns.
	ahead    map[string]Record // the older keys
	previous Record            // the last key that has left the head of the queue
	listed   map[string]bool   // paths in the current listing; nil: none is in progress
	listRev  int64
	complete bool // a listing has completed
}

func newLockQueue(cfg *LockerConfig, held *lockLeases, name string) *lockQueue {
	below := LocksRoot + name + "/"
	return &lockQueue{
		cfg: cfg, held: held, timeout: held.newest().term.timing.ttl / 4,
		value: LockValue{Node: cfg.Node, Asked: wallClock()}, prefix: below, path: below + rand.Text(),
		unfollow: func() {}, decided: make(chan error, 1), ahead: map[string]Record{},
	}
}

// awaitTurn joins the queue and returns when the lock is this attempt's. The queue is followed until stopFollowing, so
// that a holder loses its lease when its key is deleted. ctx ends with caller, or when the lease is lost.
func (q *lockQueue) awaitTurn(ctx, caller context.Context) (err error) {
	if err := q.putKey(ctx, q.try); err != nil {
		return err
	}
	q.epoch = q.rev
	q.follow()
	select {
	case err = <-q.decided:
		if err == nil && q.try {
			err = q.putKey(ctx, false)
		}
		if err != nil {
			return err
		}
		return q.awaitPreviousHolder(ctx)
	case <-ctx.Done():
	}
	q.stopFollowing()
	if caller.Err() != nil && q.complete && len(q.ahead) > 0 {
		if holder, settled := q.readHead(); settled || !q.try {
			return fmt.Errorf("%w by %s: %w", ErrLocked, holder, context.Cause(caller))
		}
	}
	return context.Cause(ctx)
}

// readHead returns the node of the oldest key ahead, which must exist. settled is false if that key is tentative or is
// being released.
func (q *lockQueue) readHead() (node string, settled bool) {
	head := slices.MinFunc(slices.Collect(maps.Values(q.ahead)), func(a, b Record) int { return cmp.Compare(a.Created, b.Created) })
	var value queuedValue
	_ = json.Unmarshal(head.Value, &value) // a key with any value has its place in the queue
	return cmp.Or(value.Node, head.Path), !value.Tentative && !q.revoking[head.Lease]
}

// decideTurn reports whether the wait is over, and returns ErrLocked if the attempt has lost.
func (q *lockQueue) decideTurn() (over bool, err error) {
	if q.complete && q.try && len(q.ahead) > 0 {
		if holder, settled := q.readHead(); settled {
			return true, fmt.Errorf("%w by %s", ErrLocked, holder)
		}
	}
	return q.complete && len(q.ahead) == 0, nil
}

// putKey creates or rewrites the key on the newest lease. It repeats a request whose outcome is unknown.
func (q *lockQueue) putKey(ctx context.Context, tentative bool) error {
	value, err := json.Marshal(queuedValue{q.value, tentative})
	if err != nil {
		return fmt.Errorf("encode lock key: %w", err)
	}
	op := Op{If: []Guard{{q.path, q.rev}}, Path: q.path, Value: value, Lease: q.held.newest().id}
	for {
		request, cancel := context.WithTimeout(ctx, q.timeout)
		answer, err := q.cfg.Store.Commit(request, []Op{op})
		cancel()
		switch {
		case err == nil && answer.Results[0].Done:
			q.onWritten(answer.Rev)
			return nil
		case err == nil && answer.Results[0].Read[0].Lease != op.Lease: // deleted, or overwritten by an operator
			return errLockKeyDeleted
		case err == nil: // an earlier request has written it
			q.onWritten(answer.Results[0].Read[0].Rev)
			return nil
		case errors.Is(err, ErrLeaseNotFound), errors.Is(err, ErrRefused), errors.Is(err, ErrRestored):
			return err
		}
		if err := times.Sleep(ctx, retryInterval); err != nil {
			return err
		}
	}
}

// onWritten records that the key was written at rev.
func (q *lockQueue) onWritten(rev int64) {
	q.rev = rev
	q.held.newest().term.lockPath.Store(new(q.path))
}

// follow starts to follow the queue. The lease is lost when that fails, or shows that the key is gone.
func (q *lockQueue) follow() {
	ctx, cancel := context.WithCancel(q.held)
	q.unfollow = cancel
	batches := make(chan Batch)
	q.following.Go(func() {
		defer close(batches)
		if err := q.cfg.Follow(ctx, q.prefix, batches); ctx.Err() == nil {
			q.held.lose(fmt.Errorf("follow the lock's queue: %w", err))
		}
	})
	q.following.Go(func() {
		waiting := true
		for b := range batches {
			q.fold(b)
			if over, err := q.decideTurn(); waiting && over {
				waiting = false
				q.decided <- err
			}
		}
	})
}

// stopFollowing cancels the watch of the queue and waits for its goroutines.
func (q *lockQueue) stopFollowing() {
	q.unfollow()
	q.following.Wait()
}

// fold applies one batch. A key that a complete listing lacks was deleted, as happens across a compaction.
func (q *lockQueue) fold(b Batch) {
	if b.Listing && (q.listed == nil || b.Rev != q.listRev) {
		q.listed, q.listRev = map[string]bool{}, b.Rev
	}
	for _, r := range b.Records {
		if b.Listing {
			q.listed[r.Path] = true
		}
		switch {
		case r.Path == q.path && (r.Deleted || r.Created != q.epoch):
			q.held.lose(errLockKeyDeleted)
		case r.Deleted || r.Created >= q.epoch:
			q.removeAhead(r.Path)
		case !q.complete, q.ahead[r.Path].Created == r.Created: // an older key can change later, but not appear
			q.ahead[r.Path] = r
		}
	}
	if !b.Complete {
		return
	}
	if !q.listed[q.path] {
		q.held.lose(errLockKeyDeleted)
	}
	for path := range q.ahead {
		if !q.listed[path] {
			q.removeAhead(path)
		}
	}
	q.listed, q.complete = nil, true
}

// removeAhead takes a key out of those ahead, and remembers it if it was the oldest.
func (q *lockQueue) removeAhead(path string) {
	gone, wasAhead := q.ahead[path]
	if !wasAhead {
		return
	}
	delete(q.ahead, path)
	for _, other := range q.ahead {
		if other.Created < gone.Created {
			return
		}
	}
	q.previous = gone
}

// awaitPreviousHolder returns when the previous holder's lease, which has no other key, is gone. It is gone already
// after a release or an expiry. It outlasts a key that an operator has deleted, until the holder's function has
// returned.
func (q *lockQueue) awaitPreviousHolder(ctx context.Context) error {
	if q.previous.Lease == 0 {
		return nil // there was no holder, or its key was put by hand
	}
	for pause := 5 * time.Millisecond; ; pause = min(2*pause, retryInterval) {
		request, cancel := context.WithTimeout(ctx, q.timeout)
		silence, err := q.cfg.Store.Silence(request, []LeaseID{q.previous.Lease})
		cancel()
		if err == nil && silence.Leases[0] < 0 || errors.Is(err, ErrRefused) {
			return nil
		}
		if err := times.Sleep(ctx, pause); err != nil {
			return err
		}
	}
}
