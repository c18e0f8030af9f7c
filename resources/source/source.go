// Package source implements the source kind, which manages other resources. It polls a URL for a list of entries,
// creates or updates a resource for each, and removes those that are no longer listed.
//
//	url ─▶ entries ─▶ desired set ─┐
//	                               ├─▶ plan ─▶ edits: put, update, remove, each with its record, under the source's epoch
//	resources, owner records ──────┘
//
// The package guarantees:
//   - Each resource that a source puts has an owner record, a hash of its spec, which is written and deleted in the
//     same transaction as the resource. A crash therefore never orphans a resource or takes over someone else's.
//     control.Manager decides from the record whether the source still owns the resource.
//   - A source never changes a resource that it does not own, whether it existed before or was edited since. The
//     conflict is reported. A pause is no edit.
//   - A source removes at most max_removal of its resources in one poll, because an empty list is more often a fault
//     than intended. It reports the refused removal and applies all other changes. Adding resources later does not let
//     the refused removal through.
//   - An invalid entry is rejected individually, and the resource with its id is left unchanged. While any entry has no
//     id, nothing is removed.
//   - An incomplete list changes nothing.
//   - Removing a source leaves its resources in place.
//
// A source uses a few times the size of the list in memory while it reconciles, and none between polls.
package source

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/text"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/feed/notice"
	"github.com/drm-cluster/drm/internal/feed/pipeline"
	"github.com/drm-cluster/drm/internal/feed/placeholder"
	"github.com/drm-cluster/drm/internal/feed/sample"
	"github.com/drm-cluster/drm/internal/feed/secrets"
	"github.com/drm-cluster/drm/internal/feed/tokens"
	"github.com/drm-cluster/drm/resources"
	"github.com/drm-cluster/drm/resources/pull"
	"github.com/drm-cluster/drm/state"
)

// Kind is the name of this kind in resource keys.
const Kind = "source"

// Options holds the dependencies that a node's sources share. Pulls, Book, Kinds and Check are required.
type Options struct {
	Pulls *pull.Set
	Book  *state.Book
	// Kinds are the built-in kinds that a source can list. Check validates a listed spec.
	Kinds []string
	// Others, if not nil, returns the program's custom kinds, which a source can also list.
	Others func() []string
	Check  func(kind string, spec json.RawMessage) error
	Meter  resources.Meter

	Notices *notice.Notifier // nil: notify has no effect
}

// Runner runs source resources. It implements cluster.Runner.
type Runner struct{ o Options }

// New returns a Runner.
func New(o Options) *Runner { return &Runner{o: o} }

// Check implements cluster.Runner. It validates a spec without accessing files or the network.
func (r *Runner) Check(raw json.RawMessage) error {
	_, err := r.readSpec(raw)
	return err
}

// Run implements cluster.Runner. It reconciles resources with the list until ctx ends. It returns a permanent error for
// an invalid spec, and state.ErrFenced if it has lost the claim. Other failures are reported and retried.
func (r *Runner) Run(ctx context.Context, c cluster.Claim) error {
	var h *reconciler
	var err error
	resources.Apart(func() { h, err = r.newReconciler(ctx, c) })
	if err != nil {
		return err
	}
	cache := tokens.NewCache(ctx, r.o.Book, c)
	defer cache.Close()
	h.loop.UseTokens(cache)
	h.hidden = cache.Secrets
	defer func() { h.notices.Close(err) }()
	err = h.loop.Run(h.poll)
	return err
}

// reconciler holds the state of one source during one run. Its methods are called by one goroutine at a time.
type reconciler struct {
	*Runner
	ctx   context.Context
	claim cluster.Claim // with Spec cleared
	spec  *spec
	loop  *pull.Loop
	page  *state.Page

	notices *notice.Watcher
	hidden  *secrets.Set

	// The last list and the outcome of reconciling it. reconciledAt is zero if that was incomplete and must be repeated
	// even for an unchanged list.
	validators   pull.Validators
	sum          digest // of the body
	reconciledAt time.Time
	outcome      pull.Outcome
}

// newReconciler decodes the claim's spec and prepares the poll loop.
func (r *Runner) newReconciler(ctx context.Context, c cluster.Claim) (*reconciler, error) {
	s, err := r.readSpec(c.Spec)
	if err != nil && !cluster.IsOverlooked(err) {
		return nil, cluster.Permanent(err)
	}
	h := &reconciler{Runner: r, ctx: ctx, claim: c, spec: s, page: r.o.Book.Page(c)}
	h.claim.Spec, h.claim.Past = nil, nil // no longer needed
	h.notices = r.o.Notices.Watch(ctx, &c, s.Notify)
	h.loop = r.o.Pulls.Loop(ctx, &s.Spec, c, pull.Last{})
	return h, nil
}

// poll fetches the list and reconciles the resources with it. An unchanged list is reconciled only once per recheck
// interval.
func (rc *reconciler) poll(began time.Time) (pull.Outcome, error) {
	var v pull.Validators
	settled := !rc.reconciledAt.IsZero() && began.Sub(rc.reconciledAt) < time.Duration(rc.spec.Recheck)
	if settled {
		v = rc.validators
	}
	a, err := rc.loop.Ask(rc.ctx, pull.Question{URL: rc.spec.URL, Validators: v, Prepare: rc.prepareRequest})
	if err != nil {
		return pull.Outcome{}, err
	}
	rc.outcome.Asked = a.Asked
	if a.Unchanged || settled && digestOf(a.Body) == rc.sum {
		return rc.outcome, nil
	}
	listed, err := rc.spec.parseList(a)
	if err != nil {
		return pull.Outcome{}, rc.newTrouble("poll "+resources.RedactURL(rc.spec.URL), err)
	}
	rc.validators, rc.sum, rc.reconciledAt = a.Validators, digestOf(a.Body), time.Time{}
	p, err := rc.reconcile(listed)
	switch {
	case errors.Is(err, state.ErrFenced):
		return pull.Outcome{}, err
	case err != nil: // the next poll finds out which writes succeeded
		return pull.Outcome{}, rc.newTrouble("apply the list", err)
	}
	if !p.awaitsResume && !slices.ContainsFunc(p.problems, func(p problem) bool { return errors.Is(p.err, errConflict) }) {
		rc.reconciledAt = began
	}
	rc.outcome = pull.Outcome{Err: summarizeProblems(p.problems, listed.moreInvalidIDs), Asked: a.Asked}
	return rc.outcome, nil
}

// newTrouble wraps the error of an action as a retryable poll failure.
func (rc *reconciler) newTrouble(action string, err error) error {
	return &pull.Trouble{State: resources.StateBackingOff, Asked: rc.outcome.Asked, Err: fmt.Errorf("%s: %w", action, err)}
}

// reconcile plans and applies the edits for the desired set, and returns the plan with the problems that prevented
// others. A resource that is modified concurrently is left for the next poll.
func (rc *reconciler) reconcile(desired *desiredSet) (*plan, error) {
	owner, err := rc.loadOwnership()
	if err != nil {
		return nil, err
	}
	p, err := rc.makePlan(desired, owner)
	if err != nil {
		return nil, err
	}
	if run := sample.From(rc.ctx); run != nil {
		recordPlan(run, p)
		return p, nil
	}
	if p.countAtRefusal != owner.countAtRefusal { // must be stored before anything is added
		change := state.Change{Name: beforeName, Value: []byte(strconv.Itoa(p.countAtRefusal)), Delete: p.countAtRefusal == 0}
		if err := rc.page.Write(rc.claim.Held, change); err != nil {
			return nil, err
		}
	}
	for _, c := range []struct {
		name  string
		edits []state.Edit
	}{
		{resources.SourceAdded, p.add}, {resources.SourceUpdated, p.update}, {resources.SourceRemoved, p.remove}, {"", p.record},
	} {
		applied, err := rc.page.Edit(rc.ctx, c.edits)
		done := 0
		for i, ok := range applied {
			if ok {
				done++
				continue
			}
			p.problems = append(p.problems, problem{c.edits[i].Key, errConflict})
		}
		rc.o.Meter.Source(c.name, done)
		if err != nil {
			return nil, err
		}
	}
	rc.o.Meter.Source(resources.SourceRefused, len(p.problems)+desired.moreInvalidIDs)
	return p, nil
}

var errConflict = errors.New("the resource was modified concurrently; the next poll retries")

// problem is the reason why an entry or a removal was not applied.
type problem struct {
	key cluster.Key // zero if the problem concerns the whole list
	err error
}

// summarizeProblems returns one error with the first three problems and the number of the rest, or nil if there are
// none. others counts additional problems that were not kept.
func summarizeProblems(problems []problem, others int) error {
	if len(problems) == 0 {
		return nil
	}
	const shown = 3
	texts := make([]string, 0, shown)
	slices.SortStableFunc(problems, func(a, b problem) int { return strings.Compare(a.key.ID, b.key.ID) })
	for _, p := range problems[:min(shown, len(problems))] {
		if p.key.ID == "" {
			texts = append(texts, p.err.Error())
			continue
		}
		texts = append(texts, fmt.Sprintf("%q: %v", p.key.ID, p.err))
	}
	if more := len(problems) - shown + others; more > 0 {
		texts = append(texts, fmt.Sprintf("and %d more", more))
	}
	return errors.New(strings.Join(texts, "; "))
}

// The values of the "format" field.
const (
	formatJSON  = "json"  // {"data": […]}, or the list that items selects
	formatLines = "jsonl" // one entry per line
)

// spec is the spec of a source resource. readSpec sets the defaults.
type spec struct {
	cluster.Shared
	pull.Spec

	// Headers and Body replace the fields of pull.Spec, because they may have placeholders.
	Headers placeholder.Headers[placeholder.Common] `json:"headers"`
	Body    string                                  `json:"body" holes:"filled"`

	urlTemplate, bodyTemplate resources.Template[placeholder.Common] // nil without placeholders

	Kind   string                             `json:"kind"`   // the kind of the listed resources
	Prefix string                             `json:"prefix"` // prepended to the listed ids
	Format string                             `json:"format" oneof:"json jsonl"`
	Items  resources.Expression[listEnv, any] `json:"items"` // returns the list; default: the member data
	ID     resources.Expression[idEnv, any]   `json:"id"`    // returns an entry's id; default: its member id
	// returns an entry's spec; default: all members except id
	Template resources.Expression[specEnv, any] `json:"spec"`
	// fraction of the owned resources that one poll may remove
	MaxRemoval float64          `json:"max_removal"`
	Notify     notice.Spec      `json:"notify"`
	Recheck    cluster.Duration `json:"recheck" min:"1s" max:"8760h"`
}

// listEnv is the environment of the expression "items".
type listEnv struct {
	Data    any               `expr:"data"`
	Headers map[string]string `expr:"headers"` // names in lower case
}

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
	s := spec{Spec: pull.Defaults(), Format: formatJSON, MaxRemoval: 0.5, Recheck: cluster.Duration(time.Hour)}
	kinds := r.o.Kinds
	if r.o.Others != nil {
		kinds = slices.Concat(kinds, r.o.Others())
	}
	return &s, resources.Decode(raw, &s, s.Notify.Check, s.checkRequest, func() error { return s.check(kinds) })
}

// check validates the source's own fields. kinds are the kinds that it may list.
func (s *spec) check(kinds []string) error {
	var kind error
	switch known := strings.Join(kinds, ", "); {
	case s.Kind == "":
		kind = resources.Wrong("kind", "is missing; set the kind of the listed resources, such as "+known)
	case s.Kind == Kind:
		kind = resources.Wrong("kind", `is "source": a source can't list sources, because they could form a cycle`)
	case !slices.Contains(kinds, s.Kind):
		kind = resources.Wrong("kind", fmt.Sprintf("is %q; the known kinds are %s", s.Kind, known))
	}
	return errors.Join(
		kind,
		resources.WrongIf(s.Prefix != "" && cluster.CheckID(s.Prefix+"x") != nil, "prefix", "is not valid in an id; use letters, digits and . _ - ~ : @ + ="),
		resources.WrongIf(s.MaxRemoval < 0 || s.MaxRemoval > 1, "max_removal", "is out of range; it must be from 0 to 1"),
		resources.WrongIf(s.Format == formatLines && !s.Items.Empty(), "items", `is given, but format is "jsonl", where each line is an entry`),
	)
}

// desiredSpec is the spec that the list gives a resource, or the reason why its entry is invalid.
type desiredSpec struct {
	spec []byte
	err  error
}

// desiredSet is the parsed list: the resources that should exist. Only the first few entries without a usable id are
// kept, because a wrong URL may list millions.
type desiredSet struct {
	specs          map[cluster.Key]desiredSpec
	entries        int
	invalidIDs     []problem // the first maxInvalidIDs entries without a usable id
	moreInvalidIDs int       // the number of further such entries
	hasMissingID   bool      // an entry has no id, so it could stand for any resource
}

const maxInvalidIDs = 10

// parseList parses a response. It returns an error if the list as a whole cannot be trusted. Unless the spec sets
// items, it decodes one entry at a time.
func (s *spec) parseList(a *pull.Answer) (*desiredSet, error) {
	clean, err := text.UTF8(a.Body)
	if err != nil {
		return nil, fmt.Errorf("read list: the body %w", err)
	}
	w := &desiredSet{specs: map[cluster.Key]desiredSpec{}}
	switch {
	case s.Format == formatLines:
		return w, s.addEntries(json.NewDecoder(bytes.NewReader(clean)), w)
	case !s.Items.Empty():
		return w, s.addSelectedItems(a, clean, w)
	}
	var wrapped struct {
		Data json.RawMessage `json:"data"`
	}
	err = json.Unmarshal(clean, &wrapped)
	var syntax *json.SyntaxError
	switch {
	case errors.As(err, &syntax):
		return nil, fmt.Errorf(`read list: the body is not JSON: %w; expected {"data": […]} (see items and format)`, err)
	case err != nil:
		return nil, errors.New(`read list: the body is not an object; expected {"data": […]} (see items and format)`)
	case len(wrapped.Data) == 0 || string(wrapped.Data) == "null":
		return nil, errors.New(`read list: the body has no member data; expected {"data": […]} (see items and format)`)
	case wrapped.Data[0] != '[':
		return nil, errors.New(`read list: the member data is not a list; expected {"data": […]} (see items and format)`)
	}
	dec := json.NewDecoder(bytes.NewReader(wrapped.Data))
	if _, err := dec.Token(); err != nil {
		return nil, fmt.Errorf("read list: %w", err)
	}
	return w, s.addEntries(dec, w)
}

// addEntries adds the remaining entries of dec to w, up to the end of the array or input.
func (s *spec) addEntries(dec *json.Decoder, w *desiredSet) error {
	var entry json.RawMessage // the buffer is reused
	for s.Format == formatLines || dec.More() {
		switch err := dec.Decode(&entry); {
		case errors.Is(err, io.EOF):
			return nil
		case err != nil:
			return fmt.Errorf("read list: entry %d: %w", w.entries+1, err)
		}
		w.add(s, entry)
	}
	return nil
}

// addSelectedItems adds to w the entries that the expression "items" selects from the body.
func (s *spec) addSelectedItems(a *pull.Answer, text []byte, w *desiredSet) error {
	b := listEnv{Headers: a.Headers()}
	var err error
	b.Data, err = resources.ParseExact(text)
	if err != nil {
		return fmt.Errorf("read list: %w", err)
	}
	value, err := s.Items.Eval(b)
	if err != nil {
		return fmt.Errorf("evaluate items: %w", err)
	}
	items, ok := resources.List(value)
	if !ok {
		return errors.New("evaluate items: the result is not a list")
	}
	for _, item := range items {
		entry, err := resources.EncodeJSON(item)
		if err != nil {
			return err
		}
		w.add(s, entry)
	}
	return nil
}

// add parses one entry and adds it to the set. An entry without a usable id is reported by its position. Entries with
// the same id and different specs are all rejected.
func (d *desiredSet) add(s *spec, entry json.RawMessage) {
	d.entries++
	id, spec, err := s.parseEntry(entry)
	d.hasMissingID = d.hasMissingID || id == ""
	if idErr := cluster.CheckID(id); idErr != nil {
		if len(d.invalidIDs) == maxInvalidIDs {
			d.moreInvalidIDs++
			return
		}
		d.invalidIDs = append(d.invalidIDs, problem{cluster.Key{Kind: s.Kind, ID: fmt.Sprintf("entry %d", d.entries)}, cmp.Or(err, idErr)})
		return
	}
	k := cluster.Key{Kind: s.Kind, ID: id}
	desired := desiredSpec{spec: spec, err: err}
	if before, twice := d.specs[k]; twice && (err != nil || before.err != nil || !control.IsSameSpec(s.Kind, before.spec, spec, nil)) {
		desired = desiredSpec{err: errors.New("the id is listed twice, with different specs")}
	}
	d.specs[k] = desired
}

// parseEntry returns the id and the spec of an entry. The id includes the prefix and has not been validated.
func (s *spec) parseEntry(raw json.RawMessage) (id string, spec []byte, err error) {
	var members map[string]json.RawMessage
	if err := json.Unmarshal(raw, &members); err != nil && (s.ID.Empty() || s.Template.Empty()) {
		return "", nil, errors.New("the entry is not an object")
	}
	e := idEnv{}
	if !s.ID.Empty() || !s.Template.Empty() {
		e.Data, err = resources.ParseExact(raw)
		if err != nil {
			return "", nil, err
		}
	}
	if id, err = s.entryID(members, e); err != nil {
		return "", nil, err
	}
	id = s.Prefix + id
	if s.Template.Empty() {
		delete(members, "id")
		spec, err = resources.EncodeJSON(members)
	} else {
		var value any
		if value, err = s.Template.Eval(specEnv{e, id}); err == nil {
			spec, err = resources.EncodeJSON(value)
		}
		if err != nil {
			err = fmt.Errorf("evaluate spec: %w", err)
		}
	}
	if exceeded := control.CheckLimits(spec); err == nil && exceeded != nil {
		err = fmt.Errorf("the spec %w", exceeded)
	}
	return id, spec, err
}

// entryID returns the id of an entry, without the prefix.
func (s *spec) entryID(members map[string]json.RawMessage, e idEnv) (string, error) {
	var value any
	var err error
	if !s.ID.Empty() {
		if value, err = s.ID.Eval(e); err != nil {
			return "", fmt.Errorf("evaluate id: %w", err)
		}
	} else if raw := members["id"]; raw != nil {
		if value, err = resources.ParseExact(raw); err != nil {
			return "", err
		}
	}
	id, _ := pipeline.FormatScalar(value)
	switch value.(type) {
	case json.Number, float64:
		if strings.ContainsAny(id, ".eE") { // its digits depend on who wrote it
			id = ""
		}
	}
	if id != "" {
		return id, nil
	}
	return "", errors.New("the entry has no id that is text or a whole number")
}
