package specs

import "slices"

// Earlier releases accepted some specs that this one rejects. Such a spec keeps running if it is stored already.

// Tolerated is like Invalid, for a problem that earlier versions accepted. A resource that already runs with it keeps
// running.
func Tolerated(field, problem string) error { return toleratedAt(0, field, problem) }

// toleratedAt is like errorAt, for a problem that earlier versions accepted.
func toleratedAt(at int, field, problem string) error {
	return &Error{offset: at, Field: field, Problem: problem, PassedBefore: true}
}

// IsTolerated reports whether earlier versions accepted the problem. See cluster.IsTolerated.
func (e *Error) IsTolerated() bool { return e.PassedBefore }

// IsTolerated reports whether earlier versions accepted all the problems. See cluster.IsTolerated.
func (e *Errors) IsTolerated() bool { return !slices.ContainsFunc(e.All, isFatal) }

// isFatal reports whether m prevents the spec from running, even if it ran under an earlier version.
func isFatal(m *Error) bool { return !m.PassedBefore }

// mergeErrors appends the tolerated decoding errors to those that the checks found, except for fields already in found.
func mergeErrors(found, overlooked []*Error) []*Error {
	return append(found, slices.DeleteFunc(overlooked, func(m *Error) bool {
		return slices.ContainsFunc(found, func(f *Error) bool { return f.Field == m.Field && f.offset == m.offset })
	})...)
}
