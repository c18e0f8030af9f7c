package specs

import "slices"

// Earlier releases accepted some specs that this one rejects. Such a spec keeps running if it is stored already.

// Overlooked is like Wrong, for a problem that earlier versions accepted. A resource that already runs with it keeps
// running.
func Overlooked(field, problem string) error { return toleratedAt(0, field, problem) }

// toleratedAt is like errorAt, for a problem that earlier versions accepted.
func toleratedAt(at int, field, problem string) error {
	return &SpecError{offset: at, Field: field, Problem: problem, PassedBefore: true}
}

// Overlooked reports whether earlier versions accepted the problem. See cluster.IsOverlooked.
func (e *SpecError) Overlooked() bool { return e.PassedBefore }

// Overlooked reports whether earlier versions accepted all the problems. See cluster.IsOverlooked.
func (m *Mistakes) Overlooked() bool { return !slices.ContainsFunc(m.All, isFatal) }

// isFatal reports whether m prevents the spec from running, even if it ran under an earlier version.
func isFatal(m *SpecError) bool { return !m.PassedBefore }

// mergeErrors appends the tolerated decoding errors to those that the checks found, except for fields already in found.
func mergeErrors(found, overlooked []*SpecError) []*SpecError {
	return append(found, slices.DeleteFunc(overlooked, func(m *SpecError) bool {
		return slices.ContainsFunc(found, func(f *SpecError) bool { return f.Field == m.Field && f.offset == m.offset })
	})...)
}
