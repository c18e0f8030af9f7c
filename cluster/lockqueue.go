package cluster

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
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

// PositionQuery asks for the position of a key in the queue of a lock.
type PositionQuery struct {
	Below, Path string // the prefix of the queue, and the key
	Created     int64  // the revision at which the key was created
	At          int64  // the revision to read; the current one is read instead if At is 0 or compacted
	Head        bool   // asks for the oldest key ahead, instead of the newest
}

// Position is the answer to a PositionQuery, as of one revision.
type Position struct {
	Rev    int64
	Own    Record // marked Deleted if the key is absent
	Ahead  Record // one of the keys that were created earlier; its Path is "" if there is none
	IsHead bool   // Ahead is the oldest key
}

var errLockKeyDeleted = errors.New("the lock's key is gone")

// lockQueue is one attempt's place in the queue of a lock. It follows one key at a time, so that a turn wakes one
// waiter: Lock follows its predecessor, TryLock the head of the queue, and a holder its own key.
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

	position Position // as last read, with the later changes of the key ahead
	previous Record   // the last key that was followed until it was gone

	following sync.WaitGroup
	unfollow  context.CancelFunc
}

func newLockQueue(cfg *LockerConfig, held *lockLeases, name string) *lockQueue {
	below := LocksRoot + name + "/"
	return &lockQueue{
		cfg: cfg, held: held, timeout: held.newest().term.timing.ttl / 4,
		value: LockValue{Node: cfg.Node, Asked: wallClock()}, prefix: below, path: below + rand.Text(),
		unfollow: func() {},
	}
}

// awaitTurn joins the queue and returns when the lock is this attempt's. The key is then followed until stopFollowing,
// so that a holder loses its lease when its key is deleted.
func (q *lockQueue) awaitTurn(ctx context.Context) error {
	if err := q.putKey(ctx, q.try); err != nil {
		return err
	}
	q.epoch = q.rev
	if err := q.awaitHead(ctx); err != nil {
		return err
	}
	q.followOwnKey()
	if q.try {
		if err := q.putKey(ctx, false); err != nil {
			return err
		}
	}
	return q.awaitPreviousHolder(ctx)
}

// awaitHead returns when no key is ahead, or with ErrLocked if a TryLock has lost. q.previous is then the last key that
// has left the head of the queue, if any has.
func (q *lockQueue) awaitHead(ctx context.Context) error {
	next, err := q.readPosition(ctx, 0, q.try)
	for err == nil {
		if q.position = next; next.Ahead.Path == "" {
			return nil
		}
		if err := q.onKeyAhead(next.Ahead); err != nil {
			return err
		}
		var goneAt int64
		if goneAt, err = q.awaitDeletion(ctx, next.Ahead, next.Rev, q.onKeyAhead); err == nil {
			q.previous, q.position.IsHead = q.position.Ahead, false
			next, err = q.readNextPosition(ctx, goneAt)
		}
	}
	return err
}

// readNextPosition returns the position from which to continue after the key ahead has left at goneAt.
//
// It first reads the head as of goneAt. If the key that left was only a waiter, the holder may be gone by now too, and
// the current queue would not show whose lease awaitPreviousHolder must wait for.
func (q *lockQueue) readNextPosition(ctx context.Context, goneAt int64) (Position, error) {
	then, err := q.readPosition(ctx, goneAt, true)
	if err != nil || then.Ahead.Path == "" {
		return then, err
	}
	if now, err := q.readPosition(ctx, 0, q.try); err != nil || now.Ahead.Path != "" {
		return now, err
	}
	return then, nil
}

// readPosition reads the key's position, and repeats a request that may succeed later. It fails if the key is gone.
func (q *lockQueue) readPosition(ctx context.Context, at int64, head bool) (Position, error) {
	for {
		position, err := q.cfg.ReadPosition(ctx, PositionQuery{Below: q.prefix, Path: q.path, Created: q.epoch, At: at, Head: head})
		switch {
		case err == nil && position.Own.Created != q.epoch:
			return Position{}, errLockKeyDeleted
		case err == nil, errors.Is(err, ErrRefused), errors.Is(err, ErrRestored):
			return position, err
		}
		if err := times.Sleep(ctx, retryInterval); err != nil {
			return Position{}, err
		}
	}
}

// onKeyAhead records the state of the key that is followed. For a TryLock that is the head, and onKeyAhead returns
// ErrLocked unless it is tentative or is being released.
func (q *lockQueue) onKeyAhead(key Record) error {
	q.position.Ahead = key
	if value := decodeQueued(key); q.try && !value.Tentative && !q.revoking[key.Lease] {
		return fmt.Errorf("%w by %s", ErrLocked, value.Node)
	}
	return nil
}

// decodeQueued returns the value of a lock key. Its Node is the key's path if the value names none.
func decodeQueued(key Record) (value queuedValue) {
	_ = json.Unmarshal(key.Value, &value) // a key with any value has its place in the queue
	value.Node = cmp.Or(value.Node, key.Path)
	return value
}

// explainWait returns the error of a Lock whose ctx has ended behind another key. A waiter that isn't next doesn't know
// the holder, so it asks the store for up to releaseGrace.
func (q *lockQueue) explainWait(ctx context.Context) error {
	position := q.position
	if !position.IsHead {
		reading, cancel := context.WithTimeout(context.WithoutCancel(ctx), releaseGrace)
		defer cancel()
		// After a failure, the holder stays unknown.
		position, _ = q.cfg.ReadPosition(reading, PositionQuery{Below: q.prefix, Path: q.path, Created: q.epoch, Head: true})
	}
	if position.Ahead.Path == "" {
		return fmt.Errorf("%w: %w", ErrLocked, context.Cause(ctx))
	}
	return fmt.Errorf("%w by %s: %w", ErrLocked, decodeQueued(position.Ahead).Node, context.Cause(ctx))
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

// followOwnKey starts to follow the attempt's key. The lease is lost when that fails, or shows that the key is gone.
func (q *lockQueue) followOwnKey() {
	ctx, cancel := context.WithCancel(q.held)
	q.unfollow = cancel
	q.following.Go(func() {
		if _, err := q.awaitDeletion(ctx, q.position.Own, q.position.Rev, func(Record) error { return nil }); ctx.Err() == nil {
			q.held.lose(cmp.Or(err, errLockKeyDeleted))
		}
	})
}

// stopFollowing cancels the watch of the attempt's key and waits for its goroutines.
func (q *lockQueue) stopFollowing() {
	q.unfollow()
	q.following.Wait()
}

// awaitDeletion follows a key that existed at the revision after, and returns the revision at which it is gone. A key
// that a complete listing lacks was deleted, as happens across a compaction. changed is called with each record of the
// key until then, and its error ends the wait.
func (q *lockQueue) awaitDeletion(ctx context.Context, key Record, after int64, changed func(Record) error) (goneAt int64, err error) {
	ctx, cancel := context.WithCancelCause(ctx)
	var following sync.WaitGroup
	defer following.Wait()
	defer cancel(nil)
	batches := make(chan Batch)
	following.Go(func() { cancel(fmt.Errorf("follow the lock's queue: %w", q.cfg.Follow(ctx, key.Path, after, batches))) })
	for seenAt := int64(0); ; {
		var b Batch
		select {
		case b = <-batches:
		case <-ctx.Done():
			return 0, context.Cause(ctx)
		}
		for _, r := range b.Records {
			if r.Path != key.Path {
				continue
			}
			if r.Deleted || r.Created != key.Created {
				return r.Rev, nil
			}
			if err := changed(r); err != nil {
				return 0, err
			}
			seenAt = b.Rev
		}
		if b.Complete && seenAt < b.Rev {
			return b.Rev, nil
		}
	}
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
