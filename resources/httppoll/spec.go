package httppoll

import (
	"cmp"
	"errors"
	"fmt"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/specs"
	"github.com/drm-cluster/drm/resources/internal/expr"
	"github.com/drm-cluster/drm/resources/internal/notice"
	"github.com/drm-cluster/drm/resources/internal/paging"
	"github.com/drm-cluster/drm/resources/internal/pipeline"
	"github.com/drm-cluster/drm/resources/internal/polling"
	"github.com/drm-cluster/drm/resources/internal/relink"
	"github.com/drm-cluster/drm/resources/internal/sink"
	"github.com/drm-cluster/drm/resources/internal/stream"
)

// The values of the "emit" field, which selects what is sent to the sink.
const (
	emitChanged = "changed" // the body, if it differs from the previous one
	emitAlways  = "always"  // the body of every response
	emitItems   = "items"   // each item once
	emitDiff    = "diff"    // each item that was added, changed or removed; see diff.go
)

// spec is the spec of an http_poll resource. See defaults for omitted fields.
type spec struct {
	cluster.Shared
	polling.Spec
	stream.Options

	pipeline.ItemRules[itemEnv]

	Body requestBody `json:"body"` // for a POST
	// query parameters to add to the URL
	Query   map[string]paging.Template `json:"query"`
	Format  string                     `json:"format" oneof:"json jsonl xml csv"` // how the body is parsed
	Charset string                     `json:"charset"`
	CSV     csvSpec                    `json:"csv"`
	// finds an error in a response with a success status
	Error   expr.Expression[pageEnv, any] `json:"error"`
	Control relink.Rules                  `json:"control"`
	Emit    string                        `json:"emit" oneof:"changed always items diff"`
	// returns the list of items; if empty, the body is the list
	Items expr.Expression[pageEnv, any] `json:"items"`
	// members of a body or item whose changes are ignored
	HashIgnore []jsonPath           `json:"hash_ignore"`
	Dedupe     dedupeSpec           `json:"dedupe"`
	Pagination paging.Spec[pageEnv] `json:"pagination"`
	Cursor     cursorSpec           `json:"cursor"`
	Sink       sink.Spec            `json:"sink"`

	MaxRemoval   float64     `json:"max_removal"`   // the fraction of the entities that one poll may remove
	SkipExisting bool        `json:"skip_existing"` // the first poll delivers nothing
	EmitGaps     bool        `json:"emit_gaps"`
	Notify       notice.Spec `json:"notify"`

	ignoredText   string // HashIgnore as it enters hashPollSettings
	streamSubject string // a hash of the request without its credentials, so that a new token keeps a stream's position
	requests      paging.Plan
	keyMembers    []string // of an entity, those that id and filter need; nil for all
}

// dedupeSpec configures how many delivered items are remembered, and for how long.
type dedupeSpec struct {
	Max int              `json:"max" min:"1" max:"100000"`
	TTL cluster.Duration `json:"ttl" min:"1s" max:"8760h"` // since an item was last listed; 0 if the spec has none
}

// defaultTTL applies without dedupe.ttl, unless spec.comparesLists forgets an item earlier.
const defaultTTL = 24 * time.Hour

func (d dedupeSpec) chooseTTL() time.Duration { return cmp.Or(time.Duration(d.TTL), defaultTTL) }

// cursorSpec configures the cursor, a value that is sent so that the server omits data it has already returned.
type cursorSpec struct {
	Param   string                        `json:"param"`
	Extract expr.Expression[pageEnv, any] `json:"extract"` // returns the next cursor; "" or null keeps the current one
	Initial string                        `json:"initial"`

	InvalidWhen expr.Expression[responseEnv, bool] `json:"invalid_when"`
}

// defaults returns a spec with the defaults of omitted fields.
func defaults() spec {
	return spec{
		Spec:       polling.Defaults(),
		Options:    stream.Defaults(),
		Format:     formatJSON,
		CSV:        csvSpec{SkipRows: detectHeader},
		Emit:       emitChanged,
		EmitGaps:   true,
		MaxRemoval: control.DefaultMaxRemoval,
		Dedupe:     dedupeSpec{Max: 10_000},
		Pagination: paging.Spec[pageEnv]{Type: paging.None},
	}
}

// readSpec decodes and validates a spec.
func readSpec(raw []byte) (*spec, error) {
	s := defaults()
	return &s, specs.Decode(raw, &s, s.checkRequest, s.checkStream, s.Notify.Check, s.check, s.checkDiff)
}

// listsItems reports whether the messages are about the items of a list, and not about whole bodies.
func (s *spec) listsItems() bool { return s.Emit == emitItems || s.Emit == emitDiff }

// checkDiff validates the fields that emit "diff" needs or can't use.
func (s *spec) checkDiff() error {
	if s.Emit != emitDiff {
		return specs.InvalidIf(s.MaxRemoval != control.DefaultMaxRemoval, "max_removal", `is given, but emit is not "diff"`)
	}
	s.keyMembers = expr.ListNeededMembers("data", s.ID.String(), s.Filter.String())
	return errors.Join(
		paging.CheckMaxRemoval(s.MaxRemoval),
		s.Sink.CheckNames(encodeRemoval("ID")),
		specs.InvalidIf(s.ID.Empty(), "id", `is missing; emit "diff" needs the key of an entity, such as "data.id"`),
		specs.InvalidIf(!s.Cursor.Extract.Empty(), "cursor", `is given, but emit "diff" needs the whole list in each poll; remove it, or set emit to "items"`),
		specs.InvalidIf(s.Dedupe != defaults().Dedupe, "dedupe", `is given, but emit "diff" remembers an entity for as long as it is listed; remove it`),
	)
}

// check validates the sink and the combinations of fields.
func (s *spec) check() error {
	items, pages := s.listsItems(), s.Pagination.Type
	return errors.Join(
		s.Sink.Check(),
		s.Control.Check(),
		specs.InvalidIf(s.Charset != "" && findEncoding(s.Charset) == nil, "charset",
			fmt.Sprintf(`is %.50q, which is unknown; write a name such as "windows-1250", "shift_jis" or "utf-8"`, s.Charset)),
		s.CSV.check(s.Format),
		specs.InvalidIf(s.SkipExisting && s.Emit == emitAlways && (s.Cursor.Extract.Empty() || pages != paging.None), "skip_existing",
			`is given, but emit "always" cannot distinguish new data without a cursor, or with pagination; set emit to "items"`),
		specs.InvalidIf(s.ID.Uses("id"), "id", "uses the name id, which is its own result; write data.id for a member of the item"),
		specs.InvalidIf(!items && !s.ID.Empty() && !s.isStream(), "id", `is given, but emit is not "items" or "diff"`),
		specs.InvalidIf(s.Emit == emitChanged && !s.Items.Empty() && !s.isStream(), "items",
			`is given, but emit is "changed", which compares the whole body; set emit to "items" or "diff"`),
		specs.InvalidIf(s.Emit == emitChanged && pages != paging.None, "pagination.type",
			`is given, but emit is "changed", which compares a single page; set emit to "items", "diff" or "always"`),
		specs.InvalidIf(pages == paging.ByPage && s.Pagination.Next.Empty() && !items && s.Items.Empty(), "pagination.next",
			`is missing, and so is items: one of them is needed to detect the last page`),
		specs.InvalidIf((s.Cursor.Param == "" && !s.requests.Uses("cursor")) != s.Cursor.Extract.Empty(), "cursor", "needs both param (or ${cursor} in url, query, headers or body) and extract, or neither"),
		specs.InvalidIf(s.Cursor.Extract.Empty() && s.Cursor.Initial != "", "cursor.initial", "is given without cursor.extract"),
	)
}
