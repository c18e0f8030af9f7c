package httppoll

import (
	"fmt"
	"slices"
	"strings"

	"github.com/drm-cluster/drm/resources/internal/pipeline"
)

// jsonPath selects members of a JSON value. It is written as names separated by dots, where * matches every member or
// element.
type jsonPath []string

// UnmarshalText parses a path.
func (p *jsonPath) UnmarshalText(b []byte) error {
	*p = strings.Split(string(b), ".")
	if slices.Contains(*p, "") {
		return fmt.Errorf(`read path %q: write names separated by dots, with * as a wildcard, such as "items.*.updated"`, b)
	}
	return nil
}

// ignoredMembers is the pipeline.Omission for hash_ignore.
type ignoredMembers struct {
	paths []jsonPath
	// isLoose means that a list and a single element match the same paths, with or without a * for the list.
	isLoose bool
}

// EnterMember implements pipeline.Omission.
func (m ignoredMembers) EnterMember(name string) (_ pipeline.Omission, isOmitted bool) {
	inner := ignoredMembers{isLoose: m.isLoose}
	for _, p := range m.paths {
		if m.isLoose && p.entersEach() && p[1] == name {
			p = p[1:]
		}
		switch {
		case p[0] != "*" && p[0] != name:
		case len(p) == 1:
			return nil, true
		default:
			inner.paths = append(inner.paths, p[1:])
		}
	}
	return inner.orNil(), false
}

// EnterList implements pipeline.Omission.
func (m ignoredMembers) EnterList(length int) pipeline.Omission {
	inner := ignoredMembers{isLoose: m.isLoose}
	for _, p := range m.paths {
		if m.isLoose && (!p.entersEach() || length == 1 && p[1] != "*") {
			inner.paths = append(inner.paths, p)
		} else if p.entersEach() {
			inner.paths = append(inner.paths, p[1:])
		}
	}
	return inner.orNil()
}

// orNil returns m, or nil if it has no paths.
func (m ignoredMembers) orNil() pipeline.Omission {
	if len(m.paths) == 0 {
		return nil
	}
	return m
}

// entersEach reports whether the path continues inside every member or element.
func (p jsonPath) entersEach() bool { return p[0] == "*" && len(p) > 1 }
