// Package paging builds the requests with which an http_poll or a source reads a list, page by page.
//
//	Spec and the templates of the request ─▶ Plan ─▶ Pager: request ─▶ the kind reads the page ─▶ Advance
//	                                                           ▲                                      │
//	                                                           └───────────── next page ◀─────────────┘
//
// A pass is one walk from the first page to the last. It reads no page twice, and never leaves the first page's origin.
package paging

import (
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/drm-cluster/drm/internal/specs"
	"github.com/drm-cluster/drm/resources/internal/expr"
	"github.com/drm-cluster/drm/resources/internal/placeholder"
	"github.com/drm-cluster/drm/resources/internal/polling"
)

// The values of pagination.type.
const (
	None    = "none"
	ByLink  = "link"   // a URL in the Link header (RFC 8288) or from an expression
	ByToken = "cursor" // a token in the response
	ByPage  = "page"   // page numbers
)

// Spec is the field "pagination". E is the environment of the kind's expressions about a page.
type Spec[E any] struct {
	Type string `json:"type" oneof:"none link cursor page"`
	// by Type: the token, the URL, or whether there are more pages; "", null or false ends the list
	Next     expr.Expression[E, any] `json:"next"`
	Param    string                  `json:"param"`
	MaxPages int                     `json:"max_pages" min:"1" max:"100000"` // 0 if the spec has none
}

// Template is a part of a request.
type Template = placeholder.Template[polling.Env]

// Plan describes the requests of a spec. The kind sets the exported fields, and then calls Spec.Compile.
type Plan struct {
	Request     *polling.Spec
	Query       map[string]Template
	Body        Template // nil if Request.Body has no placeholders
	CursorParam string

	pageType, param string
	hasNext         bool // pagination.next is set
	isSigned        bool // each request needs a time of its own
	usesToken       bool
}

// Compile completes p, and validates it and s.
func (s *Spec[E]) Compile(p *Plan) error {
	p.pageType, p.param, p.hasNext = s.Type, s.Param, !s.Next.Empty()
	return errors.Join(p.compileRequest(), p.checkPagination())
}

// compileRequest compiles and validates p.Request, and the placeholders of the query and the body.
func (p *Plan) compileRequest() error {
	r := p.Request
	hasToken := r.Auth.NeedsToken()
	errs := []error{r.Check(), placeholder.Check("body", p.Body, r.Secrets), placeholder.CheckTextToken("body", p.Body, hasToken)}
	for name, value := range p.Query {
		errs = append(errs, placeholder.Check("query."+name, value, r.Secrets), placeholder.CheckToken("query."+name, value, hasToken))
	}
	p.usesToken = p.Uses("token")
	p.isSigned = p.Request.Headers.Uses("time") || p.Uses("request") ||
		p.hasPlaceholder(func(t Template) bool { return placeholder.UsesCredentials(t) && t.Uses("time") })
	return errors.Join(errs...)
}

// checkPagination validates the combinations of the fields of pagination.
func (p *Plan) checkPagination() error {
	needsParam, unused := p.pageType == ByToken || p.pageType == ByPage, fmt.Sprintf("is given, which pagination.type %q does not use", p.pageType)
	movesStart := p.isSigned && p.pageType == ByPage &&
		p.hasPlaceholder(func(t Template) bool { return t.Uses("cursor") && t.Uses("time") && !placeholder.UsesCredentials(t) })
	return errors.Join(
		specs.InvalidIf(movesStart, "pagination",
			"would skip items: each signed page has its own time, which moves the start of the list; in the placeholder with cursor, write poll_time for time"),
		specs.InvalidIf(!needsParam && p.param != "", "pagination.param", unused),
		specs.InvalidIf(p.pageType == None && p.hasNext, "pagination.next", unused),
		specs.InvalidIf(needsParam && p.param == "" && !p.Uses("next") && !p.Uses("page"), "pagination.param",
			`is missing; name the query parameter that selects a page, such as "page"`),
		specs.InvalidIf(p.pageType == ByToken && !p.hasNext, "pagination.next",
			`is missing; set an expression that returns the next page's token, such as "data.next"`),
	)
}

// hasPlaceholder reports whether a single placeholder in url, query or body satisfies match.
func (p *Plan) hasPlaceholder(match func(Template) bool) bool {
	all := slices.Concat(slices.AppendSeq([]Template{p.Request.URL.Template, p.Body}, maps.Values(p.Query))...)
	return slices.ContainsFunc(slices.Collect(slices.Chunk(all, 1)), match)
}

// Uses reports whether a placeholder refers to the given field of polling.Env.
func (p *Plan) Uses(name string) bool {
	return p.Request.Headers.Uses(name) || p.hasPlaceholder(func(t Template) bool { return t.Uses(name) })
}
