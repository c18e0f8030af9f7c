package control

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/lease"
)

// AppliedRoot is the prefix under which Apply records the owner and spec digest of each resource. Nodes don't watch it.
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
			case change.removesUnmarked():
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
	spec, mark  cluster.Record
	appliedMark // zero if there is no marker, or if the resource was created again since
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
	if slices.ContainsFunc(stored, func(s appliedState) bool { return !s.spec.Deleted && (s.Owner != o.Owner || s.mark.Rev != s.spec.Rev) }) {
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

// readApplied reads the specs and markers of keys.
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
		if !s.spec.Deleted && s.spec.Created <= s.mark.Rev {
			_ = json.Unmarshal(s.mark.Value, &s.appliedMark) // an unreadable marker counts as none
		}
	}
	return all, nil
}

// planChange returns the Manager's decision for a resource, and the change that carries it out. listed is nil if the
// resource is not in the files. planChange counts the owner's resources in p.Owned.
func (p *planner) planChange(key cluster.Key, listed []byte, s appliedState) (Change, Decision) {
	stored := Stored{Spec: s.spec, Claimed: p.otherOwner(key, s) != "", Check: p.cfg.Kind(key.Kind).Check}
	if s.Owner == p.Owner && s.Digest != "" {
		stored.Mark = Mark{s.Digest, s.mark.Rev}
	}
	d := Manager{Force: p.Force}.Decide(key, listed, stored)
	if d.Ours {
		p.Owned++
	}
	var mark cluster.Op
	if d.SetsMark {
		mark.Path, mark.Delete = s.mark.Path, d.Digest == ""
	}
	if d.Digest != "" {
		mark.Value, _ = json.Marshal(appliedMark{p.Owner, d.Digest}) // strings always encode
	}
	change := Change{Key: key, Action: d.Action, New: d.Spec}
	change.addOps(d, s.spec.Lease, mark, guardUnchanged(s.spec), guardUnchanged(s.mark))
	return change, d
}

// planWrite returns the change that turns the stored resource s into w. It returns an error if another client has
// changed the resource and Force is not set.
func (p *planner) planWrite(w Wanted, s appliedState) (Change, error) {
	change, d := p.planChange(w.Key, w.Spec, s)
	if d.PausedByHand && !isPaused(w.Spec) {
		change.Note = "it stays paused until drm resume"
	}
	switch {
	case d.Action == Differs:
		change.Old = s.spec.Value
		return change, fmt.Errorf("%s: another client has created or changed it; update the file, or overwrite the resource with --force", w.Key)
	case d.Action == Changed:
		change.Old = s.spec.Value
	case d.Action == Unchanged && !d.Ours:
		change.Note = "not adopted, so never pruned: it belongs to " + p.otherOwner(w.Key, s) + "; --force adopts it"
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
		change, d := p.planChange(keys[i], nil, s)
		switch file := p.Skipped[change.Key]; {
		case d.Action == "":
		case !d.Ours:
			change.Note = "it is no longer in the files, but another client has changed it since the last apply"
		case d.Action == Kept:
			change.Note = "not pruned while it is paused by hand; drm remove removes it"
		case len(p.unserved) > 0:
			change = Change{Key: keys[i], Action: Kept, Note: fmt.Sprintf("not pruned while no node runs the kind %q", p.unserved[0])}
		case file != "":
			change = Change{Key: keys[i], Action: Kept}
			errs = append(errs, fmt.Errorf("%s would be removed because %s is skipped; rename or delete the file, or use drm remove", change.Key, file))
		default:
			p.Removals++
		}
		p.Changes = append(p.Changes, change)
	}
	if ExceedsMaxRemoval(p.Removals, p.Owned, p.MaxRemoval) {
		errs = append(errs, fmt.Errorf("the prune would remove %d of %d resources, more than --max-removal %g allows; "+
			"list them with --dry-run --max-removal 1, and raise the limit if they should go", p.Removals, p.Owned, p.MaxRemoval))
	}
	return errors.Join(errs...)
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
