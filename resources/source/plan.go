package source

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/callback"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/resources"
	"github.com/drm-cluster/drm/state"
)

const (
	ownedDir   = control.SourceOwnedDir
	beforeName = "before"
)

// digest is a truncated SHA-256 hash.
type digest [16]byte

// canonicalDigest returns a hash of spec that ignores JSON formatting, which differs between the programs that put
// specs. It is a hundred times slower than digestOf, so use it only when the bytes have changed.
func canonicalDigest(spec []byte) digest {
	if v, err := resources.ParseJSON(spec); err == nil {
		if written, err := resources.EncodeJSON(v); err == nil {
			spec = written
		}
	}
	return digestOf(spec)
}

func digestOf(text []byte) digest {
	sum := sha256.Sum256(text)
	return digest(sum[:16])
}

// storedResource describes a resource that exists in the store.
type storedResource struct {
	rev        int64
	rawDigest  digest // digestOf the stored spec
	specDigest digest // its canonicalDigest; zero if the source has no record of the resource
}

// ownerRecord records that the source has put a resource, and with which spec.
type ownerRecord struct {
	rev        int64 // equals the resource's revision until it is put again, because both are written together
	specDigest digest
}

// ownership is the stored state of a source.
type ownership struct {
	owned map[cluster.Key]ownerRecord
	// countAtRefusal is the number of resources that the source owned when it refused a removal, or 0 if no removal is
	// being refused.
	countAtRefusal int
}

// loadOwnership reads the source's stored state.
func (rc *reconciler) loadOwnership() (r ownership, err error) {
	found, err := rc.page.Load(rc.ctx)
	if err != nil {
		return r, err
	}
	r.owned = make(map[cluster.Key]ownerRecord, len(found))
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
	o.owned[cluster.Key{Kind: kind, ID: id}] = ownerRecord{f.Rev, digest(sum)}
	return nil
}

// loadResources returns the existing resources with the spec's kind and prefix. If the source owns other resources from
// an earlier spec, it also returns all resources of their kinds.
func (rc *reconciler) loadResources(owned map[cluster.Key]ownerRecord) (map[cluster.Key]storedResource, error) {
	wholeKinds := map[string]bool{} // kinds to read regardless of the prefix
	for k := range owned {
		if k.Kind != rc.spec.Kind || !strings.HasPrefix(k.ID, rc.spec.Prefix) {
			wholeKinds[k.Kind] = true
		}
	}
	existing := map[cluster.Key]storedResource{}
	visit := func(k cluster.Key, spec []byte, rev int64) {
		f := storedResource{rev: rev, rawDigest: digestOf(spec)}
		switch rec, recorded := owned[k]; {
		case rec.rev == rev:
			f.specDigest = rec.specDigest
		case recorded:
			f.specDigest = canonicalDigest(spec)
		}
		existing[k] = f
	}
	for kind := range wholeKinds {
		if err := rc.page.Resources(rc.ctx, kind, "", visit); err != nil {
			return nil, err
		}
	}
	if wholeKinds[rc.spec.Kind] {
		return existing, nil
	}
	return existing, rc.page.Resources(rc.ctx, rc.spec.Kind, rc.spec.Prefix, visit)
}

// plan lists the edits that make the store match the list, and the problems that prevent others.
type plan struct {
	add, update, remove []state.Edit
	forget              []state.Edit // deletes the records of resources that the source no longer owns
	problems            []problem
	countAtRefusal      int // to be stored as ownership.countAtRefusal
}

var errForeign = errors.New("not owned by this source: the resource was put or changed by someone else, and is left unchanged")

// checkSpec validates a listed spec. The Check of a custom kind may panic or hang, which must not crash or block the
// source.
func (rc *reconciler) checkSpec(kind string, spec []byte) error {
	if slices.Contains(rc.o.Kinds, kind) {
		return rc.o.Check(kind, spec)
	}
	ctx, cancel := context.WithTimeout(rc.ctx, 5*time.Second)
	defer cancel()
	return callback.Await(ctx, "Check", func() error { return rc.o.Check(kind, spec) })
}

// makePlan computes the edits from the list, the existing resources and the ownership records. It writes nothing.
func (rc *reconciler) makePlan(desired *desiredSet, existing map[cluster.Key]storedResource, owner ownership) plan {
	p := plan{problems: desired.invalidIDs}
	for k, w := range desired.specs {
		current, exists := existing[k]
		rec, recorded := owner.owned[k]
		want := current.specDigest
		if digestOf(w.spec) != current.rawDigest {
			want = canonicalDigest(w.spec)
		}
		switch {
		case w.err != nil:
			p.problems = append(p.problems, problem{k, w.err})
		case exists && (!recorded || rec.specDigest != current.specDigest):
			p.problems = append(p.problems, problem{k, errForeign})
		case exists && want == current.specDigest:
		default:
			if err := rc.checkSpec(k.Kind, w.spec); err != nil {
				p.problems = append(p.problems, problem{k, err})
				continue
			}
			edit := state.Edit{Key: k, Rev: current.rev, Spec: w.spec, Record: recordChange(k, want)}
			if exists {
				p.update = append(p.update, edit)
			} else {
				p.add = append(p.add, edit)
			}
		}
	}
	own := 0
	for k, rec := range owner.owned {
		current, exists := existing[k]
		ours := exists && rec.specDigest == current.specDigest
		if ours {
			own++
		}
		if _, isListed := desired.specs[k]; isListed {
			continue
		}
		edit := state.Edit{Key: k, Rev: current.rev, Remove: ours, Record: state.Change{Name: recordName(k), Delete: true}}
		if ours {
			p.remove = append(p.remove, edit)
		} else {
			p.forget = append(p.forget, edit)
		}
	}
	if owner.countAtRefusal > 0 { // resources put since then must not make the refused removal look small
		own = min(own, owner.countAtRefusal)
	}
	var refusal error
	switch n := len(p.remove); {
	case n > 0 && desired.hasMissingID:
		refusal = fmt.Errorf("%d resources of this source are no longer listed; they are kept while an entry has no id, because it could be any of them", n)
	case control.ExceedsMaxRemoval(n, own, rc.spec.MaxRemoval):
		refusal = fmt.Errorf("%d resources of this source are no longer listed, which exceeds max_removal (%g) "+
			"of its %d resources; they are kept. To remove them, raise max_removal", n, rc.spec.MaxRemoval, own)
	}
	if refusal != nil {
		p.problems = append(p.problems, problem{err: refusal})
		p.remove, p.countAtRefusal = nil, own
	}
	return p
}

func recordName(k cluster.Key) string { return ownedDir + k.String() }

// recordChange returns the write that records ownership of k with the given spec digest.
func recordChange(k cluster.Key, sum digest) state.Change {
	return state.Change{Name: recordName(k), Value: []byte(hex.EncodeToString(sum[:]))}
}
