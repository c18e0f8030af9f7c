package source

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/notice"
	"github.com/drm-cluster/drm/resources"
	"github.com/drm-cluster/drm/resources/pull"
)

// The forms of a list.
const (
	formatJSON  = "json"  // {"data": […]}, or what items says
	formatLines = "jsonl" // an entry a line
)

// spec is what a source resource says. Fields left out have the values of defaults.
type spec struct {
	cluster.Shared
	pull.Spec

	Kind       string                             `json:"kind"`   // of what is listed
	Prefix     string                             `json:"prefix"` // of its ids, before those that are listed
	Format     string                             `json:"format" oneof:"json jsonl"`
	Items      resources.Expression[body, any]    `json:"items"`       // gives the list; empty: the member data
	ID         resources.Expression[element, any] `json:"id"`          // of an entry; empty: its member id
	Template   resources.Expression[entry, any]   `json:"spec"`        // empty: all members but id
	MaxRemoval float64                            `json:"max_removal"` // what part of its own it may remove at once
	Notify     notice.Spec                        `json:"notify"`
	Recheck    cluster.Duration                   `json:"recheck" min:"1s" max:"8760h"`
}

// body is what items may name.
type body struct {
	Data    any               `expr:"data"`
	Headers map[string]string `expr:"headers"` // by names in lower case
}

// element is what id may name.
type element struct {
	Data any `expr:"data"` // one of the list
}

// entry is what spec may name.
type entry struct {
	element
	ID string `expr:"id"` // with the prefix
}

// readSpec reads a spec strictly.
func (r *Runner) readSpec(raw []byte) (*spec, error) {
	s := spec{Spec: pull.Defaults(), Format: formatJSON, MaxRemoval: 0.5, Recheck: cluster.Duration(time.Hour)}
	kinds := r.o.Kinds
	if r.o.Others != nil {
		kinds = slices.Concat(kinds, r.o.Others())
	}
	return &s, resources.Decode(raw, &s, s.Notify.Check, s.Spec.Check, func() error { return s.check(kinds) })
}

// check says which fields are wrong in themselves or don't fit together; a source can list resources of some kinds.
func (s *spec) check(kinds []string) error {
	var kind error
	switch known := strings.Join(kinds, ", "); {
	case s.Kind == "":
		kind = resources.Wrong("kind", "is missing; say of what kind the resources are that are listed, such as "+known)
	case s.Kind == Kind:
		kind = resources.Wrong("kind", `is "source": a source can't list sources, which might list it in turn`)
	case !slices.Contains(kinds, s.Kind):
		kind = resources.Wrong("kind", fmt.Sprintf("is %q; known are %s", s.Kind, known))
	}
	return errors.Join(
		kind,
		resources.WrongIf(s.Prefix != "" && cluster.CheckID(s.Prefix+"x") != nil, "prefix", "can't be in an id; use letters, digits and . _ - ~ : @ + ="),
		resources.WrongIf(s.MaxRemoval < 0 || s.MaxRemoval > 1, "max_removal", "is out of range; it must be from 0 to 1"),
		resources.WrongIf(s.Format == formatLines && !s.Items.Empty(), "items", `is given, but format is "jsonl", where each line is an entry`),
	)
}
