package source

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/specs"
	"github.com/drm-cluster/drm/resources/internal/expr"
	"github.com/drm-cluster/drm/resources/internal/notice"
	"github.com/drm-cluster/drm/resources/internal/paging"
	"github.com/drm-cluster/drm/resources/internal/placeholder"
	"github.com/drm-cluster/drm/resources/internal/polling"
	"github.com/drm-cluster/drm/resources/internal/relink"
)

// The values of the "format" field.
const (
	formatJSON  = "json"  // {"data": […]}, or the list that items selects
	formatLines = "jsonl" // one entry per line
)

// spec is the spec of a source resource. readSpec sets the defaults.
type spec struct {
	cluster.Shared
	polling.Spec

	// Body replaces the field of polling.Spec, because it may have placeholders.
	Body string `json:"body" holes:"filled"`

	Query      map[string]paging.Template `json:"query"`
	Pagination paging.Spec[pageEnv]       `json:"pagination"`

	requests paging.Plan
	// guard refuses a result of Template in which a value of the entry is more than data. It is nil for whole specs.
	guard func(env specEnv, spec []byte) error

	Kind   string                        `json:"kind"`   // the kind of the listed resources
	Prefix string                        `json:"prefix"` // prepended to the listed ids
	Format string                        `json:"format" oneof:"json jsonl"`
	Items  expr.Expression[pageEnv, any] `json:"items"` // returns the list; default: the member data
	ID     expr.Expression[idEnv, any]   `json:"id"`    // returns an entry's id; default: its member id
	// returns an entry's spec; default: all members except id
	Template expr.Expression[specEnv, any] `json:"spec"`
	// fraction of the owned resources that one poll may remove
	MaxRemoval float64          `json:"max_removal"`
	Control    relink.Rules     `json:"control"`
	Notify     notice.Spec      `json:"notify"`
	Recheck    cluster.Duration `json:"recheck" min:"1s" max:"8760h"`
}

// pageEnv is the environment of the expressions "items" and "pagination.next".
type pageEnv struct {
	Data    any               `expr:"data"`
	Items   []any             `expr:"items"`
	Status  int               `expr:"status"`
	Headers map[string]string `expr:"headers"` // names in lower case
	Page    int               `expr:"page"`    // from 1
}

// AllowLazyValues implements expr.LazyEnv.
func (pageEnv) AllowLazyValues() {}

// idEnv is the environment of the expression "id".
type idEnv struct {
	Data any `expr:"data"` // one entry of the list
}

// specEnv is the environment of the expression "spec".
type specEnv struct {
	idEnv
	ID string `expr:"id"` // including the prefix
}

// readSpec decodes and validates a spec.
func (r *Runner) readSpec(raw []byte) (*spec, error) {
	s := spec{Spec: polling.Defaults(), Format: formatJSON, MaxRemoval: control.DefaultMaxRemoval, Recheck: cluster.Duration(time.Hour)}
	s.Pagination = paging.Spec[pageEnv]{Type: paging.None}
	return &s, specs.Decode(raw, &s, s.Notify.Check, s.checkRequest, s.compileGuard, func() error { return s.check(r.listKinds()) })
}

// checkRequest compiles and validates the requests.
func (s *spec) checkRequest() error {
	body, bodyErr := placeholder.ParseText[polling.Env]("body", s.Body)
	s.Spec.Body, s.requests = s.Body, paging.Plan{Request: &s.Spec, Query: s.Query, Body: body}
	err := s.Pagination.Compile(&s.requests)
	endsEarly := s.Pagination.Type == paging.ByPage && s.Pagination.Next.Empty() && strings.Contains(s.Items.String(), "filter")
	return errors.Join(bodyErr, err,
		specs.InvalidIf(s.requests.Uses("cursor"), "", "has a placeholder with cursor, which a source lacks; the token of a page is next"),
		specs.InvalidIf(endsEarly, "pagination.next",
			`is missing, so a page on which items filters out every entry would end the list; set a condition such as "len(data.results) > 0"`),
	)
}

// check validates the source's own fields. kinds are the kinds that it may list.
func (s *spec) check(kinds []string) error {
	var kind error
	switch known := strings.Join(kinds, ", "); {
	case s.Kind == "":
		kind = specs.Invalid("kind", "is missing; set the kind of the listed resources, such as "+known)
	case s.Kind == Kind:
		kind = specs.Invalid("kind", `is "source": a source can't list sources, because they could form a cycle`)
	case !slices.Contains(kinds, s.Kind):
		kind = specs.Invalid("kind", fmt.Sprintf("is %q; the known kinds are %s", s.Kind, known))
	}
	return errors.Join(
		kind,
		s.Control.Check(),
		specs.InvalidIf(s.Prefix != "" && cluster.CheckID(s.Prefix+"x") != nil, "prefix", "is not valid in an id; use letters, digits and . _ - ~ : @ + ="),
		paging.CheckMaxRemoval(s.MaxRemoval),
		specs.InvalidIf(s.Format == formatLines && !s.Items.Empty(), "items", `is given, but format is "jsonl", where each line is an entry`),
	)
}
