package control

import (
	"bytes"
	"encoding/json"

	"github.com/drm-cluster/drm/cluster"
)

// Manager has the rules of a writer that keeps a set of resources equal to a list: drm apply, Sync or a source. Each
// stores its own marks and commits its own writes, but only Manager decides what is to happen.
//
//	                 listed                        no longer listed
//	absent           Added                         the mark is deleted
//	ours             Changed or Unchanged          Removed
//	paused by hand   the same, and stays paused    Kept until it is resumed
//	not ours         Adopted if equal, or Differs  Kept, and the mark is deleted
//
// A resource is ours while its spec, apart from "paused", is the one in the manager's mark.
type Manager struct {
	// Force overwrites and adopts listed resources that are not ours.
	Force bool
	// Exclusive makes every resource ours, whoever has put it, and removes paused resources too.
	Exclusive bool
}

// Stored is a resource as a Manager finds it.
type Stored struct {
	Spec cluster.Record // Deleted or zero if the resource doesn't exist
	Mark Mark           // zero if this manager has none
	// Claimed means that the resource may belong to another manager, and so is not adopted.
	Claimed bool
	// Check validates specs of the resource's kind. It may be nil; see IsSameSpec.
	Check func(json.RawMessage) error
}

// Mark is a manager's record of a spec that it has put.
type Mark struct {
	Digest string // of the listed spec, without a pause that was set by hand
	Rev    int64  // at which the mark was written
}

// Decision is what a Manager does with one resource. Its writes must be atomic, and conditional on the spec's revision.
type Decision struct {
	Action       Action // "" if the resource is neither listed nor stored
	Spec         []byte // the listed spec, with a pause that was set by hand; written if Action is Added or Changed
	Ours         bool   // before the writes
	PausedByHand bool

	SetsMark bool   // the mark is written, or deleted if Digest is empty
	Digest   string // see Mark
	// PruneMark is written with a removal, if it has a Path; see Origin.
	PruneMark cluster.Op
}

// Decide returns the decision for a resource. listed is its spec in the manager's list, or nil if it is not listed.
func (m Manager) Decide(key cluster.Key, listed []byte, s Stored) Decision {
	switch {
	case !s.exists() && listed == nil:
		return Decision{SetsMark: true}
	case !s.exists():
		return Decision{Action: Added, Spec: listed, SetsMark: true, Digest: digestSpec(listed)}
	case listed == nil:
		return m.decideUnlisted(key, s)
	case (m.Exclusive || s.Mark.Rev == s.Spec.Rev) && bytes.Equal(s.Spec.Value, listed) && !isPaused(listed):
		return Decision{Action: Unchanged, Spec: listed, Ours: true} // as nearly all are, so it is worth saving the digests
	}
	return m.decideListed(key.Kind, listed, s)
}

func (s Stored) exists() bool { return !s.Spec.Deleted && s.Spec.Rev != 0 }

// isMarked reports whether the mark is of the existing resource, and not of one that was removed since.
func (s Stored) isMarked() bool { return s.Mark.Digest != "" && s.Spec.Created <= s.Mark.Rev }

// recognize returns a Decision with Ours and PausedByHand for an existing resource.
func (m Manager) recognize(s Stored) Decision {
	spec, digest := s.Spec.Value, s.Mark.Digest
	exact := s.isMarked() && hasDigest(spec, digest)
	return Decision{
		Ours:         m.Exclusive || exact || s.isMarked() && hasDigestButForPause(spec, digest),
		PausedByHand: !exact && isPaused(spec),
	}
}

// hasDigestButForPause reports whether spec had the given digest before it was paused or resumed.
func hasDigestButForPause(spec []byte, digest string) bool {
	bare := setPause(spec, false)
	paused := setPause(bare, true) // with "paused" as its first member
	return hasDigest(bare, digest) || hasDigest(paused, digest) || hasDigest(bytes.Replace(paused, []byte("true"), []byte("false"), 1), digest)
}

// decideListed returns the decision for an existing resource that is listed.
func (m Manager) decideListed(kind string, listed []byte, s Stored) Decision {
	d, stored := m.recognize(s), s.Spec.Value
	if d.Spec = listed; d.PausedByHand {
		d.Spec = setPause(listed, true)
	}
	same := isPaused(stored) == isPaused(d.Spec) && IsSameSpec(kind, setPause(stored, false), setPause(listed, false), s.Check)
	switch mayChange := d.Ours || m.Force; {
	case !same && !mayChange:
		d.Action = Differs
		return d
	case !same:
		d.Action = Changed
	case !mayChange && s.Claimed:
		d.Action = Unchanged
		return d
	case !d.Ours:
		d.Action = Adopted
	default:
		d.Action = Unchanged
	}
	d.Digest = digestSpec(listed)
	d.SetsMark = d.Action != Unchanged || d.Digest != s.Mark.Digest
	return d
}

// decideUnlisted returns the decision for an existing resource that is not listed. A paused one is kept, because it
// would run again if it returned to the list.
func (m Manager) decideUnlisted(key cluster.Key, s Stored) Decision {
	d := m.recognize(s)
	switch {
	case !d.Ours:
		d.Action, d.SetsMark = Kept, true
	case d.PausedByHand && !m.Exclusive:
		d.Action = Kept
	default:
		d.Action, d.SetsMark, d.PruneMark = Removed, true, newPruneMark(key, s.Spec)
	}
	return d
}

// DefaultMaxRemoval is the fraction of its resources that a Manager may remove at one time. A list that lacks more is
// more often truncated, or the result of a failed query, than right.
const DefaultMaxRemoval = 0.5

// ExceedsMaxRemoval reports whether removals is more than the fraction limit of the resources owned before the change.
func ExceedsMaxRemoval(removals, owned int, limit float64) bool {
	return owned > 0 && float64(min(removals, owned))/float64(owned) > limit
}
