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
	"github.com/drm-cluster/drm/internal/callback"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/resources"
	"github.com/drm-cluster/drm/state"
)

const (
	ownedDir   = control.SourceOwnedDir
	beforeName = "before"
)

// digest is a hash.
type digest [16]byte

// digestOfSpec is a hash that doesn't depend on how the JSON is written: programs that put specs differ in that. It
// takes a hundred times as long as digestOf, so it is for specs that have changed.
func digestOfSpec(spec []byte) digest {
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

// found is a resource as it lies in the store.
type found struct {
	rev  int64
	text digest // of its spec as it is written
	spec digest // zero if the source has no record of it
}

// record tells of a resource that the source has put.
type record struct {
	rev  int64 // also the resource's revision, until somebody puts that again: both were written together
	spec digest
}

// records are what the source keeps.
type records struct {
	owned map[cluster.Key]record
	// before is how many resources the source had when it refused to remove too many of them; 0: it refuses nothing.
	before int
}

// records reads them.
func (h *heldSource) records() (r records, err error) {
	found, err := h.page.Load(h.ctx)
	if err != nil {
		return r, err
	}
	r.owned = make(map[cluster.Key]record, len(found))
	for _, f := range found {
		if f.Name == beforeName {
			r.before, err = strconv.Atoi(string(f.Value))
		} else if strings.HasPrefix(f.Name, ownedDir) { // the node stores the last good spec here too
			err = r.take(f)
		}
		if err != nil {
			return r, fmt.Errorf("read what was put: the record %q is not what drm has written there; delete the key state/%s/%s", f.Name, h.claim.Key, f.Name)
		}
	}
	return r, nil
}

// take reads the record of a resource.
func (r *records) take(f state.Record) error {
	name := strings.TrimPrefix(f.Name, ownedDir)
	kind, id, ok := strings.Cut(name, "/")
	sum, err := hex.DecodeString(string(f.Value))
	if !ok || err != nil || len(sum) != len(digest{}) {
		return errors.New("it is malformed")
	}
	r.owned[cluster.Key{Kind: kind, ID: id}] = record{f.Rev, digest(sum)}
	return nil
}

// resources returns the existing resources under the spec's kind and prefix, and of all kinds in which the source has
// put any under an earlier spec.
func (h *heldSource) resources(owned map[cluster.Key]record) (map[cluster.Key]found, error) {
	whole := map[string]bool{} // kinds
	for k := range owned {
		if k.Kind != h.spec.Kind || !strings.HasPrefix(k.ID, h.spec.Prefix) {
			whole[k.Kind] = true
		}
	}
	there := map[cluster.Key]found{}
	take := func(k cluster.Key, spec []byte, rev int64) {
		f := found{rev: rev, text: digestOf(spec)}
		switch as, recorded := owned[k]; {
		case as.rev == rev:
			f.spec = as.spec
		case recorded:
			f.spec = digestOfSpec(spec)
		}
		there[k] = f
	}
	for kind := range whole {
		if err := h.page.Resources(h.ctx, kind, "", take); err != nil {
			return nil, err
		}
	}
	if whole[h.spec.Kind] {
		return there, nil
	}
	return there, h.page.Resources(h.ctx, h.spec.Kind, h.spec.Prefix, take)
}

// plan is what is to be done.
type plan struct {
	add, update, remove []state.Edit
	forget              []state.Edit // deletions of records of resources that are no longer the source's
	problems            []problem
	before              int // to be stored as records.before
}

var errForeign = errors.New("it is not this source's: it was put, or changed, by somebody else, and is left as it is")

// checkSpec checks a listed spec. The Check of a program's own kind may panic or hang, which must not end or block the
// source.
func (h *heldSource) checkSpec(kind string, spec []byte) error {
	if slices.Contains(h.o.Kinds, kind) {
		return h.o.Check(kind, spec)
	}
	ctx, cancel := context.WithTimeout(h.ctx, 5*time.Second)
	defer cancel()
	return callback.Await(ctx, "Check", func() error { return h.o.Check(kind, spec) })
}

// plan decides what to do from the list, the existing resources and the records alone.
func (h *heldSource) plan(listed *wishes, there map[cluster.Key]found, kept records) plan {
	p := plan{problems: listed.lost}
	for k, w := range listed.of {
		now, exists := there[k]
		as, recorded := kept.owned[k]
		want := now.spec
		if digestOf(w.spec) != now.text {
			want = digestOfSpec(w.spec)
		}
		switch {
		case w.err != nil:
			p.problems = append(p.problems, problem{k, w.err})
		case exists && (!recorded || as.spec != now.spec):
			p.problems = append(p.problems, problem{k, errForeign})
		case exists && want == now.spec:
		default:
			if err := h.checkSpec(k.Kind, w.spec); err != nil {
				p.problems = append(p.problems, problem{k, err})
				continue
			}
			edit := state.Edit{Key: k, Rev: now.rev, Spec: w.spec, Record: recordOf(k, want)}
			if exists {
				p.update = append(p.update, edit)
			} else {
				p.add = append(p.add, edit)
			}
		}
	}
	own := 0
	for k, as := range kept.owned {
		now, exists := there[k]
		ours := exists && as.spec == now.spec
		if ours {
			own++
		}
		if _, wished := listed.of[k]; wished {
			continue
		}
		edit := state.Edit{Key: k, Rev: now.rev, Remove: ours, Record: state.Change{Name: recordName(k), Delete: true}}
		if ours {
			p.remove = append(p.remove, edit)
		} else {
			p.forget = append(p.forget, edit)
		}
	}
	if kept.before > 0 { // resources put since then must not make the refused removal look small
		own = min(own, kept.before)
	}
	var why error
	switch n := len(p.remove); {
	case n > 0 && listed.nameless:
		why = fmt.Errorf("%d resources of this source are listed no more; they stay while an entry has no id, which may stand for any of them", n)
	case control.ExceedsMaxRemoval(n, own, h.spec.MaxRemoval):
		why = fmt.Errorf("%d resources of this source are listed no more, which is more than max_removal (%g) lets go "+
			"at once of the %d that there were; they stay. If that is right, raise max_removal", n, h.spec.MaxRemoval, own)
	}
	if why != nil {
		p.problems = append(p.problems, problem{err: why})
		p.remove, p.before = nil, own
	}
	return p
}

func recordName(k cluster.Key) string { return ownedDir + k.String() }

func recordOf(k cluster.Key, as digest) state.Change {
	return state.Change{Name: recordName(k), Value: []byte(hex.EncodeToString(as[:]))}
}
