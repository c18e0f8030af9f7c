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
	"time"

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

// Env is the environment of the placeholders in url, query, headers and body. Its time is that of the first page, so
// that all pages belong to one time window, unless the requests are signed.
type Env struct {
	placeholder.Common
	Cursor string `expr:"cursor"` // the value that cursor.param would send
	Next   any    `expr:"next"`   // the result of pagination.next for this page; nil on the first
	Page   int    `expr:"page"`

	PollTime time.Time `expr:"poll_time"` // the time of the first page, also if the requests are signed
}

// Template is a part of a request.
type Template = placeholder.Template[Env]

// Plan describes the requests of a spec. The kind sets the exported fields, and then calls Spec.Compile.
type Plan struct {
	Request     *polling.Spec // gets the parts that are the same in every request; its URL becomes an outline
	Query       map[string]Template
	Headers     placeholder.Headers[Env]
	Body        Template // nil if Request.Body has no placeholders
	CursorParam string

	url             Template // nil if the URL has no expressions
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

// compileRequest compiles and validates the placeholders, and then p.Request.
func (p *Plan) compileRequest() (err error) {
	r := p.Request
	r.Headers = p.Headers.ListFixed()
	r.URL, p.url, err = placeholder.ParseURL[Env]("url", r.URL, r.Secrets)
	if err == nil {
		err = r.Check()
	}
	hasToken := r.Auth.NeedsToken()
	errs := []error{
		err, placeholder.CheckToken("url", p.url, hasToken),
		p.Headers.Check("headers", r.Secrets), p.Headers.CheckToken("headers", hasToken),
		placeholder.Check("body", p.Body, r.Secrets), placeholder.CheckTextToken("body", p.Body, hasToken),
	}
	for name, value := range p.Query {
		errs = append(errs, placeholder.Check("query."+name, value, r.Secrets), placeholder.CheckToken("query."+name, value, hasToken))
	}
	p.usesToken = p.Uses("token")
	p.isSigned = p.Headers.Uses("time") || p.Uses("request") ||
		p.hasPlaceholder(func(t Template) bool { return placeholder.UsesCredentials(t) && t.Uses("time") })
	return errors.Join(errs...)
}

// checkPagination validates the combinations of the fields of pagination.
func (p *Plan) checkPagination() error {
	needsParam, unused := p.pageType == ByToken || p.pageType == ByPage, fmt.Sprintf("is given, which pagination.type %q does not use", p.pageType)
	movesStart := p.isSigned && p.pageType == ByPage &&
		p.hasPlaceholder(func(t Template) bool { return t.Uses("cursor") && t.Uses("time") && !placeholder.UsesCredentials(t) })
	return errors.Join(
		specs.WrongIf(movesStart, "pagination",
			"would skip items: each signed page has its own time, which moves the start of the list; in the placeholder with cursor, write poll_time for time"),
		specs.WrongIf(!needsParam && p.param != "", "pagination.param", unused),
		specs.WrongIf(p.pageType == None && p.hasNext, "pagination.next", unused),
		specs.WrongIf(needsParam && p.param == "" && !p.Uses("next") && !p.Uses("page"), "pagination.param",
			`is missing; name the query parameter that selects a page, such as "page"`),
		specs.WrongIf(p.pageType == ByToken && !p.hasNext, "pagination.next",
			`is missing; set an expression that returns the next page's token, such as "data.next"`),
	)
}

// hasPlaceholder reports whether a single placeholder in url, query or body satisfies match.
func (p *Plan) hasPlaceholder(match func(Template) bool) bool {
	all := slices.Concat(slices.AppendSeq([]Template{p.url, p.Body}, maps.Values(p.Query))...)
	return slices.ContainsFunc(slices.Collect(slices.Chunk(all, 1)), match)
}

// Uses reports whether a placeholder refers to the given field of Env.
func (p *Plan) Uses(name string) bool {
	return p.Headers.Uses(name) || p.hasPlaceholder(func(t Template) bool { return t.Uses(name) })
}
