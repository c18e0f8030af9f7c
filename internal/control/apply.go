package control

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/lease"
)

// AppliedRoot is where Apply records, for each resource, who applied which spec. Nodes don't read it.
const AppliedRoot = "applied/"

// appliedMark is the value of a key below AppliedRoot.
type appliedMark struct {
	Owner string `json:"owner"`
	Spec  string `json:"spec"` // its digest
}

// Wanted is a resource that Apply is to create or update.
type Wanted struct {
	cluster.Key
	Spec []byte
}

// ApplyOptions are the options of Apply.
type ApplyOptions struct {
	Owner  string
	DryRun bool
	Prune  bool // remove resources that Owner applied before and that are no longer wanted
	Force  bool // also take over resources that somebody else has put or changed
	// Canonical returns the same bytes for all ways to write a spec. Stored digests depend on it.
	Canonical func(spec []byte) []byte
}

// Action is what Apply does to one resource.
type Action string

// The actions.
const (
	Added     Action = "added"
	Changed   Action = "changed"
	Removed   Action = "removed"
	Unchanged Action = "unchanged"
	Adopted   Action = "adopted" // the spec is the same, and now belongs to the owner
	Differs   Action = "differs" // somebody else's spec is in the way
	Kept      Action = "kept"    // it is no longer wanted, but somebody else has changed it
)

// Change is the result of Apply for one resource.
type Change struct {
	cluster.Key
	Action   Action
	Old, New []byte // the specs, if they differ
	Rev      int64  // at which a new spec was written; else 0
	Err      error  // the action was not carried out
}

var (
	errNotOwner = errors.New("somebody else has put or changed it, and it is left as it is; --force has it as the file says")
	errRaced    = errors.New("somebody has changed it just now, and it is left as it is; look, and apply again")
)

// applier is one call of Apply.
type applier struct {
	*Client
	ApplyOptions
}

// applied is a resource as it is in the store.
type applied struct {
	spec, mark cluster.Record
	ours       bool // it is as the owner applied it
}

// Apply makes the resources what is wanted. A resource that fails keeps no other from being applied.
func (c *Client) Apply(ctx context.Context, wanted []Wanted, o ApplyOptions) ([]Change, error) {
	a := applier{c, o}
	keys := make([]cluster.Key, len(wanted))
	for i, w := range wanted {
		keys[i] = w.Key
	}
	stored, err := a.readApplied(ctx, keys)
	if err != nil {
		return nil, err
	}
	var changes []Change
	for i, w := range wanted {
		changes = append(changes, a.applyOne(ctx, w, stored[i]))
	}
	if !o.Prune {
		return changes, nil
	}
	pruned, err := a.prune(ctx, keys)
	return append(changes, pruned...), err
}

func (a applier) readApplied(ctx context.Context, keys []cluster.Key) ([]applied, error) {
	var paths []string
	for _, k := range keys {
		paths = append(paths, cluster.ResourcePath(k), AppliedRoot+k.String())
	}
	found, err := a.read(ctx, paths...)
	if err != nil {
		return nil, fmt.Errorf("read resources: %w", err)
	}
	all := make([]applied, len(keys))
	for i := range keys {
		spec, mark := found[2*i], found[2*i+1]
		var value appliedMark
		ours := !mark.Deleted && !spec.Deleted && spec.Created <= mark.Rev && json.Unmarshal(mark.Value, &value) == nil &&
			value == appliedMark{a.Owner, a.digest(spec.Value)}
		all[i] = applied{spec, mark, ours}
	}
	return all, nil
}

func (a applier) digest(spec []byte) string {
	sum := sha256.Sum256(a.Canonical(spec))
	return hex.EncodeToString(sum[:16])
}

func (a applier) applyOne(ctx context.Context, w Wanted, stored applied) Change {
	change, digest := Change{Key: w.Key}, a.digest(w.Spec)
	put := cluster.Op{Path: stored.spec.Path, Value: w.Spec, Lease: stored.spec.Lease}
	switch same := !stored.spec.Deleted && a.digest(stored.spec.Value) == digest; {
	case stored.spec.Deleted:
		change.Action = Added
	case same && (stored.ours || !a.Force):
		change.Action = Unchanged
		return change
	case same:
		change.Action, put = Adopted, cluster.Op{} // the holder need not restart it
	case !stored.ours && !a.Force:
		return Change{Key: w.Key, Action: Differs, Old: stored.spec.Value, New: w.Spec, Err: errNotOwner}
	default:
		change.Action, change.Old, change.New = Changed, stored.spec.Value, w.Spec
	}
	mark, _ := json.Marshal(appliedMark{a.Owner, digest}) // strings always encode
	rev, err := a.commit(ctx, stored, put, cluster.Op{Path: stored.mark.Path, Value: mark})
	change.Err = err
	if change.Action != Adopted {
		change.Rev = rev
	}
	return change
}

// commit makes all changes, or none if the resource has changed since it was read.
func (a applier) commit(ctx context.Context, stored applied, ops ...cluster.Op) (rev int64, err error) {
	if a.DryRun {
		return 0, nil
	}
	for i := range ops {
		ops[i].If = []cluster.Guard{unchanged(stored.spec), unchanged(stored.mark)}
	}
	answer, err := a.cfg.Store.Commit(ctx, ops)
	switch {
	case err != nil:
		return 0, err
	case !answer.Results[len(ops)-1].Done:
		return 0, errRaced
	}
	return answer.Rev, nil
}

// unchanged returns a guard that holds while a key is as in r.
func unchanged(r cluster.Record) cluster.Guard {
	if r.Deleted {
		return cluster.Guard{Path: r.Path}
	}
	return cluster.Guard{Path: r.Path, Rev: r.Rev}
}

// prune removes the owner's resources that are not among wanted. One that somebody else has changed is theirs now.
func (a applier) prune(ctx context.Context, wanted []cluster.Key) (changes []Change, err error) {
	owned := map[cluster.Key]bool{}
	err = a.list(ctx, lease.Range{Below: AppliedRoot}, func(r cluster.Record) {
		var mark appliedMark
		if _, key := splitPath(r.Path); json.Unmarshal(r.Value, &mark) == nil && mark.Owner == a.Owner {
			owned[key] = true
		}
	})
	if err != nil {
		return nil, fmt.Errorf("read what was applied: %w", err)
	}
	for _, key := range wanted {
		delete(owned, key)
	}
	keys := slices.SortedFunc(maps.Keys(owned), cluster.Key.Compare)
	stored, err := a.readApplied(ctx, keys)
	for i, s := range stored {
		change, ops := Change{Key: keys[i], Action: Kept}, []cluster.Op{{Path: s.mark.Path, Delete: true}}
		if s.ours {
			change.Action, ops = Removed, append(ops, cluster.Op{Path: s.spec.Path, Delete: true})
		}
		var rev int64
		if rev, change.Err = a.commit(ctx, s, ops...); s.ours && rev != 0 {
			change.Err = a.Forget(ctx, keys[i], rev)
		}
		if !s.spec.Deleted || change.Err != nil {
			changes = append(changes, change)
		}
	}
	return changes, err
}

// acceptedAfter is how long a resource must run without trouble for its spec to count as accepted: a holder records
// failures once a second, and starts a new run, under a new epoch, within two.
const acceptedAfter = 3 * time.Second

// AwaitAccepted waits for the nodes to accept the specs in changes that this program can't check itself. It returns an
// error for each resource that is in trouble or has no holder when they have decided, or when timeout has passed.
func (c *Client) AwaitAccepted(ctx context.Context, changes []Change, timeout time.Duration) error {
	changes = slices.DeleteFunc(slices.Clone(changes), func(ch Change) bool { return ch.Rev == 0 || c.cfg.Kind(ch.Kind).Check != nil })
	if len(changes) == 0 || timeout <= 0 {
		return nil
	}
	var problems []error
	began, wellSince := time.Now(), time.Time{}
	epochs := make([]int64, len(changes))
	err := c.Watch(ctx, func(s *cluster.Snapshot) bool {
		if s.Rev() < changes[len(changes)-1].Rev {
			return true
		}
		infos := make([]cluster.ResourceInfo, len(changes))
		for i, ch := range changes {
			infos[i], _ = s.Resource(ch.Key)
			infos[i].Key = ch.Key
		}
		reports, err := c.Reports(ctx, infos...)
		if problems = nil; err != nil {
			problems = []error{err}
			return false
		}
		pending := false
		for i, r := range reports {
			if epochs[i] != r.Epoch {
				epochs[i], wellSince = r.Epoch, time.Time{}
			}
			ofOldSpec := r.Pending == nil && r.Status != nil && r.Status.SpecRev != 0 && r.Status.SpecRev < changes[i].Rev
			if r.Reason() != "" && !r.Paused && !ofOldSpec {
				problems = append(problems, fmt.Errorf("%s: it is put, and %s: %s", r.Key, r.State, r.Reason()))
				pending = pending || r.Pending != nil
			}
		}
		if len(problems) > 0 {
			wellSince = time.Time{}
		} else if wellSince.IsZero() {
			wellSince = time.Now()
		}
		decided := len(problems) > 0 && !pending || !wellSince.IsZero() && time.Since(wellSince) >= acceptedAfter
		return !decided && time.Since(began) < timeout
	})
	return errors.Join(append(problems, err)...)
}
