package httppoll

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/notice"
	"github.com/drm-cluster/drm/internal/stream"
	"github.com/drm-cluster/drm/resources"
	"github.com/drm-cluster/drm/resources/pull"
	"github.com/drm-cluster/drm/sink"
)

// What is handed to the sink.
const (
	emitChanged = "changed" // the body, when it is another than the last time
	emitAlways  = "always"  // the body of each answer
	emitItems   = "items"   // each item once
)

// How to get at the next page.
const (
	pagesNone   = "none"
	pagesLink   = "link"   // the header Link says (RFC 8288), or an expression
	pagesCursor = "cursor" // the answer holds a token for it
	pagesPage   = "page"   // pages have numbers
)

// spec is what an http_poll resource says. Fields left out have the values of defaults.
type spec struct {
	cluster.Shared
	pull.Spec
	stream.Options

	resources.Shape[messageEnv]

	Body       requestBody                               `json:"body"`                          // of a POST
	Query      map[string]resources.Template[requestEnv] `json:"query"`                         // parameters of the URL
	Format     string                                    `json:"format" oneof:"json jsonl xml"` // how the body is read
	Error      resources.Expression[pageEnv, any]        `json:"error"`                         // what is wrong, of an answer whose status says that all is well
	Emit       string                                    `json:"emit" oneof:"changed always items"`
	Items      resources.Expression[pageEnv, any]        `json:"items"`       // gives the list of items; empty: the body is one
	ID         resources.Expression[idEnv, any]          `json:"id"`          // of an item
	HashIgnore []jsonPath                                `json:"hash_ignore"` // what of a body or an item doesn't count as a change
	Dedupe     dedupeSpec                                `json:"dedupe"`
	Pagination paginationSpec                            `json:"pagination"`
	Cursor     cursorSpec                                `json:"cursor"`
	Sink       sink.Spec                                 `json:"sink"`

	SkipExisting bool        `json:"skip_existing"` // the first poll delivers nothing
	EmitGaps     bool        `json:"emit_gaps"`
	Notify       notice.Spec `json:"notify"`
}

// dedupeSpec says what delivered items are remembered, by which a new one is told.
type dedupeSpec struct {
	Max int              `json:"max" min:"1" max:"100000"`
	TTL cluster.Duration `json:"ttl" min:"1s" max:"8760h"` // after an item was last listed
}

// paginationSpec says how to get at the next page.
type paginationSpec struct {
	Type     string                             `json:"type" oneof:"none link cursor page"`
	Next     resources.Expression[pageEnv, any] `json:"next"` // of type cursor: the token; of type link: the URL; of type page: whether there is more. "", null, false: no more
	Param    string                             `json:"param"`
	MaxPages int                                `json:"max_pages" min:"1" max:"100000"`
}

// cursorSpec says what is sent along so that the server leaves out what it has given before.
type cursorSpec struct {
	Param   string                             `json:"param"`
	Extract resources.Expression[pageEnv, any] `json:"extract"` // gives the next one; "" or null: it stays
	Initial string                             `json:"initial"`

	InvalidWhen resources.Expression[responseEnv, bool] `json:"invalid_when"`
}

// requestBody is a text, or JSON in its place.
type requestBody struct {
	text     string
	template resources.Template[requestEnv] // nil: there are none, and the text is sent as it is
}

// UnmarshalJSON reads either.
func (b *requestBody) UnmarshalJSON(raw []byte) error {
	var template resources.Template[requestEnv]
	if err := template.UnmarshalJSON(raw); err != nil {
		return err
	}
	var compact bytes.Buffer
	if json.Unmarshal(raw, &b.text) != nil && json.Compact(&compact, raw) == nil {
		b.text = compact.String()
	}
	if strings.Contains(b.text, "${") {
		b.template = template
	}
	return nil
}

// requestEnv is what the holes of query and body may name.
type requestEnv struct {
	Cursor string    `expr:"cursor"` // as with the parameter of cursor
	Next   any       `expr:"next"`   // what pagination.next gave for this page; nothing on the first
	Page   int       `expr:"page"`
	Time   time.Time `expr:"time"` // at which it is filled, the same throughout
}

func defaults() spec {
	return spec{
		Spec:       pull.Defaults(),
		Options:    stream.Defaults(),
		Format:     formatJSON,
		Emit:       emitChanged,
		EmitGaps:   true,
		Dedupe:     dedupeSpec{Max: 10_000, TTL: cluster.Duration(24 * time.Hour)},
		Pagination: paginationSpec{Type: pagesNone, MaxPages: 100},
	}
}

// readSpec reads a spec strictly.
func readSpec(raw []byte) (*spec, error) {
	s := defaults()
	return &s, resources.Decode(raw, &s, s.checkBody, s.Spec.Check, s.checkQuery, s.checkStream, s.Notify.Check, s.check)
}

// checkBody looks at the body, of which package pull is told the text.
func (s *spec) checkBody() error {
	s.Spec.Body = s.Body.text
	return s.Body.template.Check("body", s.Secrets)
}

func (s *spec) checkQuery() error {
	var errs []error
	for _, name := range slices.Sorted(maps.Keys(s.Query)) {
		errs = append(errs, s.Query[name].Check("query."+name, s.Secrets))
	}
	return errors.Join(errs...)
}

// usesPlaceholder tells whether query or body has a hole for something.
func (s *spec) usesPlaceholder(what string) bool {
	for _, value := range s.Query {
		if value.Uses(what) {
			return true
		}
	}
	return s.Body.template.Uses(what)
}

// check says which fields don't fit together.
func (s *spec) check() error {
	items, pages := s.Emit == emitItems, s.Pagination.Type
	noParam, noNext := pages == pagesNone || pages == pagesLink, s.Pagination.Next.Empty()
	named := s.usesPlaceholder("next") || s.usesPlaceholder("page")
	return errors.Join(
		s.Sink.Check(),
		resources.WrongIf(s.SkipExisting && s.Emit == emitAlways && (s.Cursor.Extract.Empty() || pages != pagesNone), "skip_existing",
			`is given, but emit "always" can't tell old from new without a cursor, or in pages; set emit to "items"`),
		resources.WrongIf(!items && !s.ID.Empty(), "id", `is given, but emit is not "items"`),
		resources.WrongIf(s.Emit == emitChanged && !s.Items.Empty(), "items",
			`is given, but emit is "changed", which is about the whole body; set emit to "items"`),
		resources.WrongIf(s.Emit == emitChanged && pages != pagesNone, "pagination.type",
			`is given, but emit is "changed", which is about one page; set emit to "items" or "always"`),
		resources.WrongIf(noParam && s.Pagination.Param != "", "pagination.param", fmt.Sprintf("is given, which pagination.type %q does not use", pages)),
		resources.WrongIf(pages == pagesNone && !noNext, "pagination.next", fmt.Sprintf("is given, which pagination.type %q does not use", pages)),
		resources.WrongIf(!noParam && s.Pagination.Param == "" && !named, "pagination.param",
			`is missing; name the parameter of the URL that asks for a page, such as "page"`),
		resources.WrongIf(pages == pagesCursor && noNext, "pagination.next",
			`is missing; give the expression of the next page's token, such as "data.next"`),
		resources.WrongIf(pages == pagesPage && noNext && !items && s.Items.Empty(), "pagination.next",
			`is missing, and so is items: nothing tells which page is the last`),
		resources.WrongIf((s.Cursor.Param == "" && !s.usesPlaceholder("cursor")) != s.Cursor.Extract.Empty(), "cursor", "needs both param (or ${cursor} in query or body) and extract, or neither"),
		resources.WrongIf(s.Cursor.Extract.Empty() && s.Cursor.Initial != "", "cursor.initial", "is given without cursor.extract"),
	)
}

// jsonPath names something in JSON: names of members with dots between them, * for each member or element.
type jsonPath []string

// UnmarshalText reads a path.
func (p *jsonPath) UnmarshalText(b []byte) error {
	*p = strings.Split(string(b), ".")
	for _, name := range *p {
		if name == "" {
			return fmt.Errorf(`read path %q: write names with dots between them, * for each, such as "items.*.updated"`, b)
		}
	}
	return nil
}

// removeFrom removes the members that the path names from v. With loose, a list and a single element match the same paths,
// with or without a * for the list.
func (p jsonPath) removeFrom(v any, loose bool) {
	each := p[0] == "*" && len(p) > 1
	switch v := v.(type) {
	case map[string]any:
		for name, member := range v {
			switch {
			case p[0] != "*" && p[0] != name:
			case loose && each && p[1] == name && len(p) > 2:
				p[2:].removeFrom(member, loose)
			case len(p) == 1, loose && each && p[1] == name:
				delete(v, name)
			default:
				p[1:].removeFrom(member, loose)
			}
		}
	case []any:
		for _, element := range v {
			if loose && (!each || len(v) == 1 && p[1] != "*") {
				p.removeFrom(element, loose)
			} else if each {
				p[1:].removeFrom(element, loose)
			}
		}
	}
}
