package control

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/drm-cluster/drm/cluster"
)

// AppliedRoot is where Apply records, for each resource, who applied which spec. Nodes don't read it.
const AppliedRoot = "applied/"

// appliedMark is the value of a key below AppliedRoot.
type appliedMark struct {
	Owner  string `json:"owner"`
	Digest string `json:"spec"` // of the spec in the file
}

// Wanted is a resource that Apply is to create or update. The caller has checked its spec.
type Wanted struct {
	cluster.Key
	Spec        []byte
	File        string
	KindFromDir bool // only the name of the file's directory says that there is such a kind
}

// ApplyOptions are the options of PlanApply.
type ApplyOptions struct {
	Owner      string
	Prune      bool                   // remove resources that Owner applied before and that are no longer wanted
	MaxRemoval float64                // see ExceedsMaxRemoval
	Force      bool                   // also take over resources that somebody else has put or changed
	Skipped    map[cluster.Key]string // unread files that are named after a resource, which must not be pruned
	// Canonical returns the same bytes for all ways to write a spec. Stored digests depend on it.
	Canonical func(spec []byte) []byte
	// Same reports whether a stored spec need not be replaced.
	Same func(kind string, stored, wanted []byte) bool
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
	Kept      Action = "kept"    // it is no longer wanted, but is not pruned
)

// Change is the part of a Plan for one resource.
type Change struct {
	cluster.Key
	Action   Action `json:"action"` // "" if only the mark of a removed resource is deleted
	Note     string `json:"note,omitempty"`
	Old, New []byte `json:"-"` // the specs; Old is set only if they differ
	Done     bool   `json:"-"` // Apply has carried it out

	ops []cluster.Op
	rev int64 // at which the spec was written or deleted
}

// addOp adds a write that happens only if the resource is still as in s.
func (c *Change) addOp(s applied, op cluster.Op) {
	op.If = []cluster.Guard{unchanged(s.spec), unchanged(s.mark)}
	c.ops = append(c.ops, op)
}

func (c *Change) writesSpec() bool { return c.Action == Added || c.Action == Changed }

// unchanged returns a guard that holds while a key is as in r.
func unchanged(r cluster.Record) cluster.Guard {
	if r.Deleted {
		return cluster.Guard{Path: r.Path}
	}
	return cluster.Guard{Path: r.Path, Rev: r.Rev}
}

var errRaced = errors.New("somebody has changed it just now, and it is left as it is; look, and apply again")

// Apply carries out a plan in order, and stops at the first error. So it prunes only after every write has succeeded.
func (c *Client) Apply(ctx context.Context, p *Plan) error {
	for rest := p.Changes; len(rest) > 0; {
		n, err := c.commitBatch(ctx, rest)
		if err != nil {
			return fmt.Errorf("apply %w", err)
		}
		var forgetting sync.WaitGroup
		errs := make([]error, n)
		for i, change := range rest[:n] {
			switch {
			case !change.Done && change.Action != "": // nodes delete leftover marks too
				errs[i] = fmt.Errorf("apply stopped at %s: %w", change.Key, errRaced)
			case change.Action == Removed:
				forgetting.Go(func() { errs[i] = c.Forget(ctx, change.Key, change.rev) })
			}
		}
		forgetting.Wait()
		if err := errors.Join(errs...); err != nil {
			return err
		}
		rest = rest[n:]
	}
	return nil
}

// commitBatch commits as many changes as fit into one transaction, records the result in each, and returns their number.
func (c *Client) commitBatch(ctx context.Context, changes []Change) (n int, err error) {
	n, ops := nextBatch(changes)
	var answer cluster.Answer
	if len(ops) > 0 {
		if answer, err = c.cfg.Store.Commit(ctx, ops); err != nil {
			return 0, fmt.Errorf("stopped at %s; later changes may be missing: %w", changes[0].Key, err)
		}
	}
	for i := range n {
		change := &changes[i]
		change.Done = len(change.ops) == 0 || answer.Results[0].Done
		answer.Results = answer.Results[len(change.ops):]
		if change.Done && (change.writesSpec() || change.Action == Removed) {
			change.rev = answer.Rev
		}
	}
	return n, nil
}

// nextBatch returns how many changes fit into one transaction, and their ops. Removals never share one with writes,
// and a spec on a lease begins a new one.
func nextBatch(changes []Change) (n int, ops []cluster.Op) {
	size := 0
	for i, change := range changes {
		leased := false
		for _, op := range change.ops {
			size, leased = size+len(op.Value), op.Lease != 0
		}
		full := size > maxSpec/2 || len(ops)+len(change.ops) > cluster.MaxCommit/2 // each op has two guards
		if i > 0 && (full || leased || (change.New == nil) != (changes[0].New == nil)) {
			return i, ops
		}
		ops = append(ops, change.ops...)
	}
	return len(changes), ops
}

// acceptedAfter is how long a resource must run without trouble for its spec to count as accepted: a holder records
// failures once a second, and starts a new run, under a new epoch, within two.
const acceptedAfter = 3 * time.Second

// Wait selects the resources that AwaitApplied waits for.
type Wait struct {
	Timeout time.Duration // 0: none
	Healthy bool          // all wanted resources, not only the unchecked ones
}

// isUnchecked reports whether ch writes a spec of a custom kind, which only its nodes can check. Trouble then counts as
// their refusal, whereas other resources have until the timeout to recover.
func (c *Client) isUnchecked(ch Change) bool {
	return ch.writesSpec() && c.cfg.Kind(ch.Kind).Check == nil
}

func (c *Client) selectAwaited(p *Plan, w Wait) []Change {
	return slices.DeleteFunc(slices.Clone(p.Changes), func(ch Change) bool {
		return w.Timeout <= 0 || ch.New == nil || isPaused(ch.New) || !w.Healthy && !c.isUnchecked(ch)
	})
}

// PredictWait returns the errors of AwaitApplied that a dry run can foresee: those for kinds that no node runs.
func (c *Client) PredictWait(ctx context.Context, p *Plan, w Wait) error {
	changes := c.selectAwaited(p, w)
	if len(changes) == 0 {
		return nil
	}
	served, err := c.servedKinds(ctx)
	problems := []error{err}
	for _, ch := range changes {
		if err == nil && !served[ch.Kind] {
			problems = append(problems, fmt.Errorf("%s: it would be pending: no node runs its kind; --wait 0 accepts that", ch.Key))
		}
	}
	return errors.Join(problems...)
}

// servedKinds returns the kinds that at least one node runs.
func (c *Client) servedKinds(ctx context.Context) (map[string]bool, error) {
	s, err := c.Snapshot(ctx)
	if err != nil {
		return nil, fmt.Errorf("read nodes: %w", err)
	}
	served := map[string]bool{}
	for _, node := range s.Cluster().Nodes {
		for _, kind := range node.Kinds {
			served[kind] = true
		}
	}
	return served, nil
}

// AwaitApplied waits for the resources of an applied plan to run. It returns an error for each that is in trouble or
// has no holder at the end.
func (c *Client) AwaitApplied(ctx context.Context, p *Plan, w Wait) error {
	changes := c.selectAwaited(p, w)
	if len(changes) == 0 {
		return nil
	}
	var nextCheck time.Time
	var problems []error
	began, wellSince := time.Now(), time.Time{}
	epochs := make([]int64, len(changes))
	err := c.Watch(ctx, func(s *cluster.Snapshot) bool {
		if time.Now().Before(nextCheck) || slices.ContainsFunc(changes, func(ch Change) bool { return ch.rev > s.Rev() }) {
			return true
		}
		defer func() { nextCheck = time.Now().Add(200 * time.Millisecond) }() // a check reads every status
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
			ofOldSpec := r.Pending == nil && r.Status != nil && r.Status.SpecRev != 0 && r.Status.SpecRev < changes[i].rev
			if r.Reason() != "" && !r.Paused && r.Phase != Done && !ofOldSpec {
				problems = append(problems, fmt.Errorf("%s: it is put, and %s: %s", r.Key, r.State, r.Reason()))
				pending = pending || r.Pending != nil || !c.isUnchecked(changes[i])
			}
		}
		if len(problems) > 0 {
			wellSince = time.Time{}
		} else if wellSince.IsZero() {
			wellSince = time.Now()
		}
		decided := len(problems) > 0 && !pending || !wellSince.IsZero() && time.Since(wellSince) >= acceptedAfter
		if w.Healthy && problems == nil { // a short timeout must not pass a resource that had no time to fail
			return !decided && time.Since(began) < w.Timeout+acceptedAfter
		}
		return !decided && time.Since(began) < w.Timeout
	})
	return errors.Join(append(problems, err)...)
}
