package control

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/lease"
)

// AppliedRoot is the prefix under which Apply records the owner and spec digest of each resource. Nodes don't read it.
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
	KindFromDir bool // the kind was inferred from the name of the file's directory
}

// ApplyOptions are the options of PlanApply.
type ApplyOptions struct {
	Owner      string
	Prune      bool                   // remove resources that Owner applied before and that are no longer wanted
	MaxRemoval float64                // see ExceedsMaxRemoval
	Force      bool                   // also take over resources that another client has created or changed
	Skipped    map[cluster.Key]string // unread files that are named after a resource, which must not be pruned
	// Canonical returns the same bytes for all ways to write a spec. Stored digests depend on it.
	Canonical func(spec []byte) []byte
	// Same reports whether a stored spec need not be replaced.
	Same func(kind string, stored, wanted []byte) bool
}

// Action is the effect of Apply on one resource.
type Action string

// The actions.
const (
	Added     Action = "added"
	Changed   Action = "changed"
	Removed   Action = "removed"
	Unchanged Action = "unchanged"
	Adopted   Action = "adopted" // the spec is the same, and now belongs to the owner
	Differs   Action = "differs" // another client's spec conflicts with the wanted one
	Kept      Action = "kept"    // it is no longer wanted, but is not pruned
)

// Change is the part of a Plan for one resource.
type Change struct {
	cluster.Key
	Action   Action `json:"action"` // "" if only the marker of a removed resource is deleted
	Note     string `json:"note,omitempty"`
	Old, New []byte `json:"-"` // the specs; Old is set only if they differ
	Done     bool   `json:"-"` // Apply has carried it out

	ops []cluster.Op
	rev int64 // the revision at which the spec was written or deleted
}

// addOp adds a write that happens only if the resource is still as in s.
func (c *Change) addOp(s appliedState, op cluster.Op) {
	op.If = []cluster.Guard{guardUnchanged(s.spec), guardUnchanged(s.mark)}
	c.ops = append(c.ops, op)
}

func (c *Change) writesSpec() bool { return c.Action == Added || c.Action == Changed }

// guardUnchanged returns a transaction condition that holds while a key is as in r.
func guardUnchanged(r cluster.Record) cluster.Guard {
	if r.Deleted {
		return cluster.Guard{Path: r.Path}
	}
	return cluster.Guard{Path: r.Path, Rev: r.Rev}
}

var errRaced = errors.New("another client changed it during the apply, so it was left unchanged; check it and apply again")

// Apply carries out a plan in order, and stops at the first error, so it prunes only after every write has succeeded.
func (c *Client) Apply(ctx context.Context, p *Plan) error {
	for rest := p.Changes; len(rest) > 0; {
		n, err := c.commitBatch(ctx, rest)
		if err != nil {
			return fmt.Errorf("apply %w", err)
		}
		var cleanup sync.WaitGroup
		errs := make([]error, n)
		for i, change := range rest[:n] {
			switch {
			case !change.Done && change.Action != "": // nodes delete leftover markers too
				errs[i] = fmt.Errorf("apply stopped at %s: %w", change.Key, errRaced)
			case change.Action == Removed:
				cleanup.Go(func() { errs[i] = c.DeleteSavedValues(ctx, change.Key, change.rev) })
			}
		}
		cleanup.Wait()
		if err := errors.Join(errs...); err != nil {
			return err
		}
		rest = rest[n:]
	}
	return nil
}

// commitBatch commits as many changes as fit into one transaction, records the result in each, and returns their
// number.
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
		full := size > MaxSpec/3 || len(ops)+len(change.ops) > cluster.MaxCommit/2 // each op has two guards
		if i > 0 && (full || leased || (change.New == nil) != (changes[0].New == nil)) {
			return i, ops
		}
		ops = append(ops, change.ops...)
	}
	return len(changes), ops
}

// acceptDelay is how long a resource must run without trouble for its spec to count as accepted. A holder records
// failures once a second, and starts a new run, under a new epoch, within two seconds.
const acceptDelay = 3 * time.Second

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

// selectAwaited returns the changes of a plan that AwaitApplied waits for.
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
	began, healthySince := time.Now(), time.Time{}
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
				epochs[i], healthySince = r.Epoch, time.Time{}
			}
			ofOldSpec := r.Pending == nil && r.Status != nil && r.Status.SpecRev != 0 && r.Status.SpecRev < changes[i].rev
			if r.Reason() != "" && !r.Paused && r.Phase != Done && !ofOldSpec {
				problems = append(problems, fmt.Errorf("%s: it was applied, but is %s: %s", r.Key, r.State, r.Reason()))
				pending = pending || r.Pending != nil || !c.isUnchecked(changes[i])
			}
		}
		if len(problems) > 0 {
			healthySince = time.Time{}
		} else if healthySince.IsZero() {
			healthySince = time.Now()
		}
		decided := len(problems) > 0 && !pending || !healthySince.IsZero() && time.Since(healthySince) >= acceptDelay
		if w.Healthy && problems == nil { // a short timeout must not pass a resource that had no time to fail
			return !decided && time.Since(began) < w.Timeout+acceptDelay
		}
		return !decided && time.Since(began) < w.Timeout
	})
	return errors.Join(append(problems, err)...)
}

// Plan has the changes that make the cluster match a set of files.
type Plan struct {
	Changes  []Change // writes, then removals
	Warnings []string
	Owned    int // how many resources the owner has before the changes; complete only for a prune
	Removals int

	unserved []string // the wanted custom kinds that no node runs
}

// planner has the state of one call of PlanApply.
type planner struct {
	*Client
	ApplyOptions
	Plan
	sources map[cluster.Key]string
}

// appliedState is the stored spec of a resource together with its ownership marker.
type appliedState struct {
	spec, mark   cluster.Record
	appliedMark       // zero if there is no marker, or if the resource was created again since
	ours         bool // the spec is as the owner applied it, apart from "paused"
	pausedByHand bool
}

// PlanApply compares the cluster with wanted and writes nothing. After an error the plan must not be applied; its
// changes show the conflicts.
func (c *Client) PlanApply(ctx context.Context, wanted []Wanted, o ApplyOptions) (*Plan, error) {
	p := &planner{Client: c, ApplyOptions: o}
	keys := make([]cluster.Key, len(wanted))
	for i, w := range wanted {
		keys[i] = w.Key
	}
	stored, err := p.readApplied(ctx, keys)
	if err == nil {
		err = p.checkKinds(ctx, wanted, stored)
	}
	if err != nil {
		return &p.Plan, err
	}
	if slices.ContainsFunc(stored, func(s appliedState) bool { return !s.spec.Deleted && !s.ours }) {
		p.sources, err = c.SourceOwners(ctx)
		if err != nil && !errors.Is(err, cluster.ErrRefused) {
			return &p.Plan, err
		}
	}
	var errs []error
	for i, w := range wanted {
		change, err := p.planWrite(w, stored[i])
		p.Changes, errs = append(p.Changes, change), append(errs, err)
	}
	if o.Prune {
		errs = append(errs, p.planPrune(ctx, keys))
	}
	return &p.Plan, errors.Join(errs...)
}

// checkKinds records the custom kinds that no node runs. It refuses one that is only the name of a directory, unless
// resources from such a directory exist: then its nodes are merely down.
func (p *planner) checkKinds(ctx context.Context, wanted []Wanted, stored []appliedState) error {
	exists := map[string]bool{} // by custom kind
	for i, w := range wanted {
		if p.cfg.Kind(w.Kind).Check == nil {
			exists[w.Kind] = exists[w.Kind] || !stored[i].spec.Deleted
		}
	}
	if len(exists) == 0 {
		return nil
	}
	served, err := p.servedKinds(ctx)
	if errors.Is(err, cluster.ErrRefused) {
		p.Warnings = append(p.Warnings, "assuming that no node runs custom kinds: "+err.Error())
	} else if err != nil {
		return err
	}
	var errs []error
	for _, w := range wanted {
		switch known, custom := exists[w.Kind]; {
		case !custom || served[w.Kind]:
		case !known && w.KindFromDir:
			errs = append(errs, fmt.Errorf("%s: no node runs a kind %q; put the file directly into the directory of its kind, "+
				"or pass --custom-kinds %[2]s if that is the kind", w.File, w.Kind))
		case !slices.Contains(p.unserved, w.Kind):
			p.unserved = append(p.unserved, w.Kind)
			p.Warnings = append(p.Warnings, fmt.Sprintf("%s: no node runs the kind %q; nothing is pruned until one does", w.File, w.Kind))
		}
	}
	return errors.Join(errs...)
}

// readApplied reads the specs and markers of keys, and counts those that belong to the owner in p.Owned.
func (p *planner) readApplied(ctx context.Context, keys []cluster.Key) ([]appliedState, error) {
	var paths []string
	for _, k := range keys {
		paths = append(paths, cluster.ResourcePath(k), AppliedRoot+k.String())
	}
	found, err := p.readPaths(ctx, paths...)
	if err != nil {
		return nil, fmt.Errorf("read resources: %w", err)
	}
	all := make([]appliedState, len(keys))
	for i := range all {
		s := &all[i]
		s.spec, s.mark = found[2*i], found[2*i+1]
		if s.spec.Deleted {
			continue
		}
		if s.spec.Created <= s.mark.Rev {
			_ = json.Unmarshal(s.mark.Value, &s.appliedMark) // an unreadable marker counts as none
		}
		exact := s.Digest == p.digest(s.spec.Value)
		s.pausedByHand = !exact && isPaused(s.spec.Value)
		s.ours = s.Owner == p.Owner && (exact || p.matchesButForPause(s.spec.Value, s.Digest))
		if s.ours {
			p.Owned++
		}
	}
	return all, nil
}

// digest returns the hash of a spec's canonical form, as stored in its marker.
func (p *planner) digest(spec []byte) string {
	sum := sha256.Sum256(p.Canonical(spec))
	return hex.EncodeToString(sum[:16])
}

// matchesButForPause reports whether spec had the given digest before it was paused or resumed.
func (p *planner) matchesButForPause(spec []byte, digest string) bool {
	bare := setPause(spec, false)
	paused := setPause(bare, true) // with "paused" as its first member
	return digest == p.digest(bare) || digest == p.digest(paused) ||
		digest == p.digest(bytes.Replace(paused, []byte("true"), []byte("false"), 1))
}

// planWrite returns the change that turns the stored resource s into w. It returns an error if another client has
// changed the resource and Force is not set.
func (p *planner) planWrite(w Wanted, s appliedState) (Change, error) {
	change := Change{Key: w.Key, Action: Unchanged, New: w.Spec}
	if s.pausedByHand && !isPaused(w.Spec) {
		change.New, change.Note = setPause(w.Spec, true), "it stays paused until drm resume"
	}
	same := bytes.Equal(s.spec.Value, change.New) ||
		isPaused(s.spec.Value) == isPaused(change.New) && p.Same(w.Kind, setPause(s.spec.Value, false), setPause(w.Spec, false))
	mark, mayChange := appliedMark{p.Owner, p.digest(w.Spec)}, s.ours || p.Force
	switch other := p.otherOwner(w.Key, s); {
	case s.spec.Deleted:
		change.Action = Added
	case !same && !mayChange:
		change.Action, change.Old = Differs, s.spec.Value
		return change, fmt.Errorf("%s: another client has created or changed it; update the file, or overwrite the resource with --force", w.Key)
	case !same:
		change.Action, change.Old = Changed, s.spec.Value
	case !mayChange && other != "":
		change.Note = "not adopted, so never pruned: it belongs to " + other + "; --force adopts it"
		return change, nil
	case !s.ours:
		change.Action = Adopted
	case mark == s.appliedMark:
		return change, nil
	}
	value, _ := json.Marshal(mark) // strings always encode
	change.addOp(s, cluster.Op{Path: s.mark.Path, Value: value})
	if !same {
		change.addOp(s, cluster.Op{Path: s.spec.Path, Value: change.New, Lease: s.spec.Lease})
	}
	return change, nil
}

// otherOwner describes the other manager of a resource (an apply owner, a lease holder or a source), or returns "".
func (p *planner) otherOwner(key cluster.Key, s appliedState) string {
	switch {
	case s.Digest != "" && s.Owner != p.Owner:
		return fmt.Sprintf("the owner %q", s.Owner)
	case s.spec.Lease != 0:
		return "the holder of its etcd lease"
	}
	return p.sources[key]
}

// planPrune plans the removal of the owner's resources that are not among wanted.
func (p *planner) planPrune(ctx context.Context, wanted []cluster.Key) error {
	slices.SortFunc(wanted, cluster.Key.Compare)
	var keys []cluster.Key
	err := p.listRange(ctx, lease.Range{Below: AppliedRoot}, func(r cluster.Record) {
		var mark appliedMark
		_, key := splitPath(r.Path)
		_, isWanted := slices.BinarySearchFunc(wanted, key, cluster.Key.Compare)
		if !isWanted && json.Unmarshal(r.Value, &mark) == nil && mark.Owner == p.Owner {
			keys = append(keys, key)
		}
	})
	if err != nil {
		return fmt.Errorf("read ownership markers: %w", err)
	}
	stored, err := p.readApplied(ctx, keys)
	errs := []error{err}
	for i, s := range stored {
		change := Change{Key: keys[i], Action: Kept}
		change.addOp(s, cluster.Op{Path: s.mark.Path, Delete: true})
		switch file := p.Skipped[change.Key]; {
		case s.spec.Deleted:
			change.Action = ""
		case !s.ours:
			change.Note = "it is no longer in the files, but another client has changed it since the last apply"
		case s.pausedByHand:
			change.Note, change.ops = "not pruned while it is paused by hand; drm remove removes it", nil
		case len(p.unserved) > 0:
			change.Note, change.ops = fmt.Sprintf("not pruned while no node runs the kind %q", p.unserved[0]), nil
		case file != "":
			errs = append(errs, fmt.Errorf("%s would be removed because %s is skipped; rename or delete the file, or use drm remove", change.Key, file))
		default:
			change.Action = Removed
			change.addOp(s, cluster.Op{Path: s.spec.Path, Delete: true})
			p.Removals++
		}
		p.Changes = append(p.Changes, change)
	}
	if ExceedsMaxRemoval(p.Removals, p.Owned, p.MaxRemoval) {
		errs = append(errs, fmt.Errorf("the prune would remove %d of %d resources, more than --max-removal %g allows; "+
			"list them with --dry-run --max-removal 1", p.Removals, p.Owned, p.MaxRemoval))
	}
	return errors.Join(errs...)
}

// ExceedsMaxRemoval reports whether removals is more than the fraction limit of the resources owned before the change.
func ExceedsMaxRemoval(removals, owned int, limit float64) bool {
	return owned > 0 && float64(min(removals, owned))/float64(owned) > limit
}

// SourceOwnedDir is the directory, below a source's state, that has a key KIND/ID for each resource that it manages.
const SourceOwnedDir = "owned/"

// SourceOwners returns the name of the source for each resource that a source manages.
func (c *Client) SourceOwners(ctx context.Context) (map[cluster.Key]string, error) {
	owners := map[cluster.Key]string{}
	sources, err := c.Specs(ctx, "source")
	for source := range sources {
		dir := cluster.StatePath(source, SourceOwnedDir)
		if err == nil {
			err = c.listRange(ctx, lease.Range{Below: dir, KeysOnly: true}, func(r cluster.Record) {
				_, key := splitPath(r.Path[len(dir)-1:])
				owners[key] = source.String()
			})
		}
	}
	return owners, err
}
