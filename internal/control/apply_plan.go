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

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/lease"
)

// Plan has the changes that make the cluster match a set of files.
type Plan struct {
	Changes  []Change // writes, then removals
	Warnings []string
	Owned    int // how many resources the owner has before the changes; complete only for a prune
	Removals int

	unserved []string // the wanted custom kinds that no node runs
}

// planner is one call of PlanApply.
type planner struct {
	*Client
	ApplyOptions
	Plan
	sources map[cluster.Key]string
}

// applied is a resource as it is in the store.
type applied struct {
	spec, mark   cluster.Record
	appliedMark       // zero if there is none, or if the resource was created again since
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
	if slices.ContainsFunc(stored, func(s applied) bool { return !s.spec.Deleted && !s.ours }) {
		if p.sources, err = c.SourceOwners(ctx); err != nil && !errors.Is(err, cluster.ErrRefused) {
			return &p.Plan, err
		}
	}
	var wrong []error
	for i, w := range wanted {
		change, err := p.planWrite(w, stored[i])
		p.Changes, wrong = append(p.Changes, change), append(wrong, err)
	}
	if o.Prune {
		wrong = append(wrong, p.planPrune(ctx, keys))
	}
	return &p.Plan, errors.Join(wrong...)
}

// checkKinds records the custom kinds that no node runs. It refuses one that is only the name of a directory, unless
// resources from such a directory exist: then its nodes are merely down.
func (p *planner) checkKinds(ctx context.Context, wanted []Wanted, stored []applied) error {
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
	var wrong []error
	for _, w := range wanted {
		switch known, custom := exists[w.Kind]; {
		case !custom || served[w.Kind]:
		case !known && w.KindFromDir:
			wrong = append(wrong, fmt.Errorf("%s: no node runs a kind %q; put the file directly into the directory of its kind, "+
				"or pass --custom-kinds %[2]s if that is the kind", w.File, w.Kind))
		case !slices.Contains(p.unserved, w.Kind):
			p.unserved = append(p.unserved, w.Kind)
			p.Warnings = append(p.Warnings, fmt.Sprintf("%s: no node runs the kind %q; nothing is pruned until one does", w.File, w.Kind))
		}
	}
	return errors.Join(wrong...)
}

// readApplied reads the specs and marks of keys, and adds those that the owner has to p.Owned.
func (p *planner) readApplied(ctx context.Context, keys []cluster.Key) ([]applied, error) {
	var paths []string
	for _, k := range keys {
		paths = append(paths, cluster.ResourcePath(k), AppliedRoot+k.String())
	}
	found, err := p.read(ctx, paths...)
	if err != nil {
		return nil, fmt.Errorf("read resources: %w", err)
	}
	all := make([]applied, len(keys))
	for i := range all {
		s := &all[i]
		s.spec, s.mark = found[2*i], found[2*i+1]
		if s.spec.Deleted {
			continue
		}
		if s.spec.Created <= s.mark.Rev {
			_ = json.Unmarshal(s.mark.Value, &s.appliedMark) // an unreadable mark counts as none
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

func (p *planner) planWrite(w Wanted, s applied) (Change, error) {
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
		return change, fmt.Errorf("%s: somebody else has put or changed it; update the file, or overwrite the resource with --force", w.Key)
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

// otherOwner describes who else manages a resource, or returns "".
func (p *planner) otherOwner(key cluster.Key, s applied) string {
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
	err := p.list(ctx, lease.Range{Below: AppliedRoot}, func(r cluster.Record) {
		var mark appliedMark
		_, key := splitPath(r.Path)
		_, isWanted := slices.BinarySearchFunc(wanted, key, cluster.Key.Compare)
		if !isWanted && json.Unmarshal(r.Value, &mark) == nil && mark.Owner == p.Owner {
			keys = append(keys, key)
		}
	})
	if err != nil {
		return fmt.Errorf("read what was applied: %w", err)
	}
	stored, err := p.readApplied(ctx, keys)
	wrong := []error{err}
	for i, s := range stored {
		change := Change{Key: keys[i], Action: Kept}
		change.addOp(s, cluster.Op{Path: s.mark.Path, Delete: true})
		switch file := p.Skipped[change.Key]; {
		case s.spec.Deleted:
			change.Action = ""
		case !s.ours:
			change.Note = "the files have it no more, but somebody else has changed it since"
		case s.pausedByHand:
			change.Note, change.ops = "not pruned while it is paused by hand; drm remove removes it", nil
		case len(p.unserved) > 0:
			change.Note, change.ops = fmt.Sprintf("not pruned while no node runs the kind %q", p.unserved[0]), nil
		case file != "":
			wrong = append(wrong, fmt.Errorf("%s would be removed because %s is skipped; rename or delete the file, or use drm remove", change.Key, file))
		default:
			change.Action = Removed
			change.addOp(s, cluster.Op{Path: s.spec.Path, Delete: true})
			p.Removals++
		}
		p.Changes = append(p.Changes, change)
	}
	if ExceedsMaxRemoval(p.Removals, p.Owned, p.MaxRemoval) {
		wrong = append(wrong, fmt.Errorf("the prune would remove %d of %d resources, more than --max-removal %g allows; "+
			"list them with --dry-run --max-removal 1", p.Removals, p.Owned, p.MaxRemoval))
	}
	return errors.Join(wrong...)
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
			err = c.list(ctx, lease.Range{Below: dir, KeysOnly: true}, func(r cluster.Record) {
				_, key := splitPath(r.Path[len(dir)-1:])
				owners[key] = source.String()
			})
		}
	}
	return owners, err
}
