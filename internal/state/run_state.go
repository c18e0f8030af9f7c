package state

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/limit"
	"github.com/drm-cluster/drm/lease"
)

// MaxChanges is the maximum number of changes in one Write.
const MaxChanges = 100

// Change writes or deletes one key below state/<kind>/<id>/.
type Change struct {
	Name   string
	Value  []byte
	Delete bool
}

// Record is one stored key, with the revisions of its last change and of its creation.
type Record struct {
	Name         string // below state/<kind>/<id>/
	Value        []byte
	Rev, Created int64
}

// Errors that callers test for.
var (
	// ErrFenced means that the claim is no longer at this epoch, so the run has ended. Nothing was written, unless the
	// error also matches ErrUnknownOutcome.
	ErrFenced = errors.New("the claim is not at this epoch any more")
	// ErrUnknownOutcome means that the write was sent but got no response, so it may have been applied.
	ErrUnknownOutcome = errors.New("the write may or may not have been made")
	// ErrUnsettled means that an earlier write was abandoned with an unknown outcome. Only a new run, under a new
	// epoch, can write again.
	ErrUnsettled = errors.New("an earlier write was abandoned and may still be applied")
)

// RunState gives one run of a resource access to its stored state. WatchAsks, Pending and Take are safe for concurrent
// use. The other methods that read or write must not be called concurrently.
type RunState struct {
	batcher *Batcher
	key     cluster.Key
	claim   cluster.Guard
	// fence guards every request by the revision of a key that every retry writes. Once a retry has been applied, all
	// copies of the write that are still in flight fail.
	fence       cluster.Guard
	fenceLoaded bool  // the revision of fence is known
	writeCount  int   // number of writes so far; makes each fence marker unique
	tokensRev   int64 // of the token record, as last read or written
	unsettled   bool
	asked       chan struct{}
}

// fenceName is the name of the fence key. Load omits it.
const fenceName = "fence"

// Open returns the RunState for the run of the claim c. Close it when the run ends.
func (b *Batcher) Open(c cluster.Claim) *RunState {
	b.o.Opened()
	return &RunState{
		batcher: b, key: c.Key,
		claim: cluster.Guard{Path: cluster.ClaimPath(c.Key), Rev: c.Epoch},
		fence: cluster.Guard{Path: cluster.StatePath(c.Key, fenceName)},
		asked: make(chan struct{}, 1),
	}
}

// Load returns the resource's stored records, ordered by name. It also reads the fence's revision, which stays valid
// because the epoch guard rejects any write of an earlier holder that is still in flight.
func (s *RunState) Load(ctx context.Context) ([]Record, error) {
	var found []Record
	var fence int64
	err := limit.RepeatIfLate(ctx, func() (err error) {
		found, fence, err = loadRecords(ctx, s.batcher.store, s.key)
		return err
	})
	if err != nil {
		return nil, err
	}
	s.fenceLoaded, s.fence.Rev = true, fence
	return found, nil
}

// Read returns one stored record. Its Rev is 0 if there is none.
func (s *RunState) Read(ctx context.Context, name string) (Record, error) {
	found, err := s.batcher.read(ctx, cluster.StatePath(s.key, name))
	if err != nil {
		return Record{}, fmt.Errorf("load state of %s: %w", s.key, err)
	}
	if r := found[0]; !r.Deleted {
		return Record{Name: name, Value: r.Value, Rev: r.Rev, Created: r.Created}, nil
	}
	return Record{}, nil
}

// Load returns the stored records of any resource, ordered by name. It needs no claim, and is linearizable.
func Load(ctx context.Context, store *lease.Store, k cluster.Key) ([]Record, error) {
	found, _, err := loadRecords(ctx, store, k)
	return found, err
}

// loadRecords returns the stored records of k, and the revision of its fence, or 0 if there is none.
func loadRecords(ctx context.Context, store Store, k cluster.Key) (found []Record, fence int64, err error) {
	below := cluster.StatePath(k, "")
	err = store.List(ctx, lease.Range{Below: below, Few: true}, func(b cluster.Batch) error {
		for _, r := range b.Records {
			if name := r.Path[len(below):]; name == fenceName {
				fence = r.Rev
			} else if name != takenName {
				found = append(found, Record{Name: name, Value: r.Value, Rev: r.Rev, Created: r.Created})
			}
		}
		return nil
	})
	if err != nil {
		return nil, 0, fmt.Errorf("load state of %s: %w", k, err)
	}
	return found, fence, nil
}

// Write applies changes atomically, and returns when they are committed. It retries until ctx ends or the write has
// definitely failed, with ErrFenced or with cluster.ErrRefused and etcd's reason. Pass the run's context: after a write
// is cancelled, every later write fails with ErrUnsettled.
func (s *RunState) Write(ctx context.Context, changes ...Change) error {
	return s.write(ctx, nil, changes, false)
}

// WriteLazily is Write for a frequent change that is not urgent, such as a cursor. While only such writes are queued,
// they wait until 50 ms after the node's last request, or until they fill one, so that more share a request.
func (s *RunState) WriteLazily(ctx context.Context, changes ...Change) error {
	return s.write(ctx, nil, changes, true)
}

// write implements Write, WriteLazily and, with an ask, CompleteAsk. It marks the RunState unsettled if the outcome is
// unknown.
func (s *RunState) write(ctx context.Context, ask *Ask, changes []Change, isLazy bool) error {
	err := s.validateChanges(changes)
	if err == nil && !s.fenceLoaded {
		err = s.readFence(ctx)
	}
	if err != nil {
		return fmt.Errorf("write state of %s: %w", s.key, err)
	}
	w := s.newWrite(ask, changes)
	if len(w.ops) == 0 {
		return nil
	}
	if isLazy {
		w.rank = rankLazy
	}
	began := time.Now()
	fence, err := s.batcher.submit(ctx, w)
	s.batcher.observeWrite(time.Since(began), err)
	switch {
	case err == nil:
		s.fence.Rev = fence
		return nil
	case !errors.Is(err, ErrFenced) && !errors.Is(err, cluster.ErrRefused) && !errors.Is(err, ErrNotRun):
		s.unsettled = true
	}
	return fmt.Errorf("write state of %s: %w", s.key, err)
}

// validateChanges returns an error if the RunState is unsettled, or if changes are too many or have an invalid or
// duplicate name.
func (s *RunState) validateChanges(changes []Change) error {
	if s.unsettled {
		return ErrUnsettled
	}
	if len(changes) > MaxChanges {
		return fmt.Errorf("%w: %d changes in one write; the limit is %d", cluster.ErrRefused, len(changes), MaxChanges)
	}
	for i, c := range changes {
		twice := slices.ContainsFunc(changes[:i], func(before Change) bool { return before.Name == c.Name })
		if c.Name == "" || c.Name == fenceName || twice {
			return fmt.Errorf("%w: %q is changed twice, or is not a valid name", cluster.ErrRefused, c.Name)
		}
	}
	return nil
}

// readFence reads the revision of the fence, for a run that writes without having called Load.
func (s *RunState) readFence(ctx context.Context) error {
	found, err := s.batcher.read(ctx, s.fence.Path)
	if err != nil {
		return err
	}
	s.fenceLoaded = true
	if !found[0].Deleted {
		s.fence.Rev = found[0].Rev
	}
	return nil
}

// newWrite returns a write that applies changes and deletes ask, if that is not nil.
func (s *RunState) newWrite(ask *Ask, changes []Change) *pendingWrite {
	s.writeCount++
	w := &pendingWrite{
		rank: rankRegular, claim: s.claim, fence: s.fence, number: s.writeCount, result: make(chan writeResult, 1),
		ops: make([]cluster.Op, 0, len(changes)+1),
	}
	for _, c := range changes {
		w.ops = append(w.ops, cluster.Op{Path: cluster.StatePath(s.key, c.Name), Value: c.Value, Delete: c.Delete})
	}
	if ask != nil {
		// If the operator has rewritten the key meanwhile, it is a new request and must stay.
		path := cluster.AskPath(s.key, ask.Name)
		w.ops = append(w.ops, cluster.Op{Path: path, Delete: true, If: []cluster.Guard{{Path: path, Rev: ask.Rev}}})
	}
	return w
}

// replaceKey writes a key outside state/ under the RunState's epoch, if it has the given revision. It returns the new
// one.
func (s *RunState) replaceKey(ctx context.Context, r rank, key cluster.Guard, value []byte) (int64, error) {
	began := time.Now()
	rev, err := s.batcher.submit(ctx, s.newReplacement(r, key, cluster.Op{Path: key.Path, Value: value}))
	s.batcher.observeWrite(time.Since(began), err)
	return rev, err
}

// newReplacement returns a write of op under the RunState's epoch, whose fence is the key that op writes.
func (s *RunState) newReplacement(r rank, key cluster.Guard, op cluster.Op) *pendingWrite {
	return &pendingWrite{rank: r, claim: s.claim, fence: key, ops: []cluster.Op{op}, result: make(chan writeResult, 1)}
}

// NoticesRoot is the prefix of the keys that hold the last notice of each resource. It sorts after resources/,
// outside the range that nodes watch and in which they report unknown keys.
const NoticesRoot = "status-notices/"

// LoadNotice returns the resource's last notice. Value is nil if there is none, or if it is about a removed resource of
// the same name.
func (s *RunState) LoadNotice(ctx context.Context) (Record, error) {
	found, err := s.batcher.read(ctx, NoticesRoot+s.key.String(), cluster.ResourcePath(s.key))
	if err != nil {
		return Record{}, fmt.Errorf("load notice of %s: %w", s.key, err)
	}
	notice, spec := found[0], found[1]
	if notice.Deleted {
		return Record{}, nil
	}
	if notice.Rev < spec.Created {
		notice.Value = nil
	}
	return Record{Value: notice.Value, Rev: notice.Rev}, nil
}

// SaveNotice replaces the notice that has revision rev, under the RunState's epoch, and returns the new revision.
// Unlike Write, it can be called again after any error.
func (s *RunState) SaveNotice(ctx context.Context, rev int64, value []byte) (int64, error) {
	rev, err := s.replaceKey(ctx, rankRegular, cluster.Guard{Path: NoticesRoot + s.key.String(), Rev: rev}, value)
	if err != nil {
		return 0, fmt.Errorf("store notice of %s: %w", s.key, err)
	}
	return rev, nil
}
