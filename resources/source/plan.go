package source

import (
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/callback"
	"github.com/drm-cluster/drm/internal/base/limit"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/state"
	"github.com/drm-cluster/drm/lease"
	"github.com/drm-cluster/drm/resources/internal/paging"
)

const (
	ownedDir   = control.SourceOwnedDir
	beforeName = "before"
)

// digest is a truncated SHA-256 hash.
type digest [16]byte

func digestOf(text []byte) digest {
	sum := sha256.Sum256(text)
	return digest(sum[:16])
}

// ownership is the stored state of a source.
type ownership struct {
	owned map[cluster.Key]control.Mark // the owner records
	// countAtRefusal is the number of resources that the source owned when it refused a removal, or 0 if no removal is
	// being refused.
	countAtRefusal int
}

// loadOwnership reads the source's stored state.
func (rc *reconciler) loadOwnership() (r ownership, err error) {
	found, err := rc.runState.Load(rc.ctx)
	if err != nil {
		return r, err
	}
	r.owned = make(map[cluster.Key]control.Mark, len(found))
	for _, f := range found {
		if f.Name == beforeName {
			r.countAtRefusal, err = strconv.Atoi(string(f.Value))
		} else if strings.HasPrefix(f.Name, ownedDir) { // the node stores the last good spec here too
			err = r.addRecord(f)
		}
		if err != nil {
			return r, fmt.Errorf("read stored state: the record %q is corrupt; delete the key state/%s/%s", f.Name, rc.claim.Key, f.Name)
		}
	}
	return r, nil
}

// addRecord parses a stored owner record and adds it to o.owned.
func (o *ownership) addRecord(f state.Record) error {
	name := strings.TrimPrefix(f.Name, ownedDir)
	kind, id, ok := strings.Cut(name, "/")
	sum, err := hex.DecodeString(string(f.Value))
	if !ok || err != nil || len(sum) != len(digest{}) {
		return errors.New("malformed owner record")
	}
	o.owned[cluster.Key{Kind: kind, ID: id}] = control.Mark{Digest: string(f.Value), Rev: f.Rev}
	return nil
}

// listResources calls visit for the existing resources with the spec's kind and prefix. If the source owns other
// resources from an earlier spec, it also visits all resources of their kinds.
func (rc *reconciler) listResources(owned map[cluster.Key]control.Mark, visit func(cluster.Key, cluster.Record)) error {
	prefixes := map[string]string{rc.spec.Kind: rc.spec.Prefix} // by kind
	for k := range owned {
		if k.Kind != rc.spec.Kind || !strings.HasPrefix(k.ID, rc.spec.Prefix) {
			prefixes[k.Kind] = ""
		}
	}
	for kind, prefix := range prefixes {
		root := cluster.ResourcePath(cluster.Key{Kind: kind})
		err := rc.env.Batcher.Store().List(rc.ctx, lease.Range{Below: root + prefix}, func(b cluster.Batch) error {
			for _, r := range b.Records {
				visit(cluster.Key{Kind: kind, ID: r.Path[len(root):]}, r)
			}
			return nil
		})
		if err != nil {
			return fmt.Errorf("list the resources of the kind %s: %w", kind, err)
		}
	}
	return nil
}

// plan lists the edits that make the store match the list, and the problems that prevent others.
type plan struct {
	add, update, remove []state.Edit
	record              []state.Edit // changes only the owner records
	problems            []problem
	owned               int  // the number of resources that the source owns before the edits
	countAtRefusal      int  // to be stored as ownership.countAtRefusal
	delaysRemoval       bool // a resource is to be removed once it is no longer paused, or its absence is confirmed
}

var errForeign = errors.New("not owned by this source: the resource was put or changed by someone else, and is left unchanged")

// checkSpec validates a listed spec. The Check of a custom kind may panic or hang, which must not crash or block the
// source.
func (rc *reconciler) checkSpec(kind string, spec []byte) error {
	if runner := rc.builtIn[kind]; runner != nil {
		return cluster.CheckSpec(runner, spec)
	}
	ctx, cancel := limit.WithTimeout(rc.ctx, 5*time.Second, nil).FixDeadline()
	defer cancel()
	return callback.Await(ctx, "Check", func() error { return cluster.CheckSpec(rc.env.Runners()[kind], spec) })
}

// makePlan computes the edits from the list, the existing resources and the ownership records. It writes nothing, and
// keeps no stored spec in memory.
func (rc *reconciler) makePlan(list *pass, owner ownership) (*plan, error) {
	desired := &list.desired
	p := &plan{problems: desired.invalidIDs}
	planned := make(map[cluster.Key]bool, len(desired.specs))
	check := func(spec json.RawMessage) error { return rc.checkSpec(rc.spec.Kind, spec) }
	planOnce := func(k cluster.Key, spec cluster.Record) {
		listed, isListed := desired.specs[k]
		mark, recorded := owner.owned[k]
		if (isListed || recorded) && !planned[k] {
			planned[k] = true
			p.addResource(k, listed, control.Stored{Spec: spec, Mark: mark, Claimed: !recorded, Check: check})
		}
	}
	if err := rc.listResources(owner.owned, planOnce); err != nil {
		return nil, err
	}
	for k := range desired.specs {
		planOnce(k, cluster.Record{})
	}
	for k := range owner.owned {
		planOnce(k, cluster.Record{})
	}
	if list.unread == nil {
		rc.withholdRemovals(p, desired.Listing, owner.countAtRefusal)
	} else {
		if p.remove, p.countAtRefusal = nil, owner.countAtRefusal; rc.interrupted == nil { // otherwise the pass may yet reach the end
			rc.removals.Reset()
		}
		p.problems = append(p.problems, problem{err: paging.ExplainUnread(list.unread)})
	}
	marks := make([]*cluster.Op, len(p.remove))
	for i := range p.remove {
		marks[i] = &p.remove[i].Also
	}
	return p, control.LinkPruneMarks(rc.ctx, rc.env.Batcher.Store().Read, marks)
}

// addResource adds the edit or the problem of one resource to the plan. listed is zero if the resource is not listed.
func (p *plan) addResource(k cluster.Key, listed desiredSpec, s control.Stored) {
	d := control.Manager{}.Decide(k, listed.spec, s)
	if d.Ours {
		p.owned++
	}
	edit := state.Edit{Key: k, Rev: s.Spec.Rev, Record: state.Change{Name: ownedDir + k.String(), Value: []byte(d.Digest), Delete: d.Digest == ""}}
	err := listed.err
	if err == nil && (d.Action == control.Added || d.Action == control.Changed) {
		edit.Spec, err = d.Spec, s.Check(listed.spec)
	}
	switch {
	case err != nil:
		p.problems = append(p.problems, problem{k, err})
	case d.Action == control.Differs, d.Action == control.Unchanged && !d.Ours:
		p.problems = append(p.problems, problem{k, errForeign})
	case d.Action == control.Added:
		p.add = append(p.add, edit)
	case d.Action == control.Changed:
		p.update = append(p.update, edit)
	case d.Action == control.Removed:
		edit.Remove, edit.Also = true, d.PruneMark
		p.remove = append(p.remove, edit)
	case d.SetsMark:
		p.record = append(p.record, edit)
	case d.Action == control.Kept:
		p.delaysRemoval = true
	}
}

// withholdRemovals takes the removals out of p that a complete list does not prove.
func (rc *reconciler) withholdRemovals(p *plan, list paging.Listing, countAtRefusal int) {
	edits, missing := make(map[cluster.Key]state.Edit, len(p.remove)), make([]cluster.Key, len(p.remove))
	for i, edit := range p.remove {
		edits[edit.Key], missing[i] = edit, edit.Key
	}
	d := rc.removals.Decide(list, missing, p.owned, countAtRefusal)
	p.remove, p.countAtRefusal, p.delaysRemoval = nil, d.KnownAtRefusal, p.delaysRemoval || d.IsDelayed
	for _, k := range d.Gone {
		p.remove = append(p.remove, edits[k])
	}
	if d.Err != nil {
		p.problems = append(p.problems, problem{err: d.Err})
	}
}
