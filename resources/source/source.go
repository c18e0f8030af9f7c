// Package source is the kind of resource that lists other resources: it asks a url for entries, and sees to it that
// there is a resource for each, and none for what is listed no more.
//
//	url ─▶ entries ─▶ wishes ─┐
//	                          ├─▶ plan ─▶ edits: put, update, remove, each with its record, under the source's epoch
//	resources, records ───────┘
//
// What is promised:
//
//   - What it has put is on record: a hash of the spec, written and deleted in one transaction with the resource. A
//     resource is the source's own as long as its spec is the one on record. So a crash at any point neither leaves a
//     resource without its record nor takes one from anybody.
//   - What is not its own it never touches: neither a resource that was there before, nor one that somebody has changed
//     since. It is said.
//   - Of its own it removes no more than max_removal at once: an empty list is more often a fault than a wish. It says
//     so, and does all else. Putting more resources later does not make the refused removal go through.
//   - An entry that is no good is refused alone, and what there is under its id stays as it was. While one has no id,
//     nothing is removed.
//   - A list that didn't come whole changes nothing.
//   - A source that is removed leaves its resources as they are.
//
// Of memory it takes a few times the size of the list while it compares, and none between polls.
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
	"github.com/drm-cluster/drm/internal/notice"
	"github.com/drm-cluster/drm/internal/text"
	"github.com/drm-cluster/drm/internal/tokens"
	"github.com/drm-cluster/drm/resources"
	"github.com/drm-cluster/drm/resources/pull"
	"github.com/drm-cluster/drm/state"
)

// Kind is what resources of this package are called in keys.
const Kind = "source"

// Options say what the sources of a node share. All but Meter and Notices are required.
type Options struct {
	Pulls *pull.Set
	Book  *state.Book
	// Kinds are those of which resources can be listed; Check says what is wrong with a spec of one of them.
	Kinds []string
	// Others returns further kinds, those of the program that it runs in; nil: there are none.
	Others func() []string
	Check  func(kind string, spec json.RawMessage) error
	Meter  resources.Meter

	Notices *notice.Notifier // nil: notify has no effect
}

// Runner holds sources. It implements cluster.Runner.
type Runner struct{ o Options }

// New returns a Runner.
func New(o Options) *Runner { return &Runner{o: o} }

// Check implements cluster.Runner: it says what is wrong with a spec, without looking at files or the network.
func (r *Runner) Check(raw json.RawMessage) error {
	_, err := r.readSpec(raw)
	return err
}

// Run implements cluster.Runner: it keeps resources as they are listed until ctx ends. It returns a permanent error
// when the spec is wrong, and state.ErrFenced when its claim is another's; all other trouble it reports, and tries
// again.
func (r *Runner) Run(ctx context.Context, c cluster.Claim) error {
	var h *reconciler
	var err error
	resources.Apart(func() { h, err = r.newReconciler(ctx, c) })
	if err != nil {
		return err
	}
	defer func() { h.notices.Close(err) }()
	err = h.loop.Run(h.poll)
	return err
}

// reconciler is one source for the time of one run. Its methods are called by one goroutine at a time.
type reconciler struct {
	*Runner
	ctx   context.Context
	claim cluster.Claim // without its spec
	spec  *spec
	loop  *pull.Loop
	page  *state.Page

	notices *notice.Watcher

	// What was listed last, and what came of it. Nothing more would, before the list or the resources change, unless
	// done is zero.
	validators   pull.Validators
	sum          digest // of the body
	reconciledAt time.Time
	outcome      pull.Outcome
}

func (r *Runner) newReconciler(ctx context.Context, c cluster.Claim) (*reconciler, error) {
	s, err := r.readSpec(c.Spec)
	if err != nil && !cluster.IsOverlooked(err) {
		return nil, cluster.Permanent(err)
	}
	h := &reconciler{Runner: r, ctx: ctx, claim: c, spec: s, page: r.o.Book.Page(c)}
	h.claim.Spec, h.claim.Past = nil, nil // they are read
	h.notices = r.o.Notices.Watch(ctx, &c, s.Notify)
	h.loop = r.o.Pulls.Loop(ctx, &s.Spec, c, pull.Last{})
	h.loop.UseTokens(tokens.NewCache(ctx, r.o.Book, c))
	return h, nil
}

// poll asks for the list, and does what follows from it. A list that has not changed is compared with what there is
// once in a recheck.
func (h *reconciler) poll(began time.Time) (pull.Outcome, error) {
	var v pull.Validators
	settled := !h.reconciledAt.IsZero() && began.Sub(h.reconciledAt) < time.Duration(h.spec.Recheck)
	if settled {
		v = h.validators
	}
	to, err := h.loop.Address()
	if err != nil {
		return pull.Outcome{}, err
	}
	a, err := h.loop.Get(h.ctx, to, v)
	if err != nil {
		return pull.Outcome{}, err
	}
	h.outcome.Asked = a.Asked
	if a.Unchanged || settled && digestOf(a.Body) == h.sum {
		return h.outcome, nil
	}
	listed, err := h.spec.parseList(a)
	if err != nil {
		return pull.Outcome{}, h.newTrouble("poll "+resources.RedactURL(h.spec.URL), err)
	}
	h.validators, h.sum, h.reconciledAt = a.Validators, digestOf(a.Body), time.Time{}
	problems, err := h.reconcile(listed)
	switch {
	case errors.Is(err, state.ErrFenced):
		return pull.Outcome{}, err
	case err != nil: // what was not written, or may have been, is found out the next time
		return pull.Outcome{}, h.newTrouble("follow the list", err)
	}
	if !slices.ContainsFunc(problems, func(p problem) bool { return errors.Is(p.err, errConflict) }) {
		h.reconciledAt = began
	}
	h.outcome = pull.Outcome{Err: summarizeProblems(problems, listed.moreInvalidIDs), Asked: a.Asked}
	return h.outcome, nil
}

func (h *reconciler) newTrouble(action string, err error) error {
	return &pull.Trouble{State: resources.StateBackingOff, Asked: h.outcome.Asked, Err: fmt.Errorf("%s: %w", action, err)}
}

// reconcile does what is wished, as far as it may, and returns what it could not. What somebody changes meanwhile is left
// for the next time.
func (h *reconciler) reconcile(desired *desiredSet) (problems []problem, err error) {
	owner, err := h.loadOwnership()
	if err != nil {
		return nil, err
	}
	existing, err := h.loadResources(owner.owned)
	if err != nil {
		return nil, err
	}
	p := h.makePlan(desired, existing, owner)
	if p.countAtRefusal != owner.countAtRefusal { // on record before anything is added
		change := state.Change{Name: beforeName, Value: []byte(strconv.Itoa(p.countAtRefusal)), Delete: p.countAtRefusal == 0}
		if err := h.page.Write(h.claim.Held, change); err != nil {
			return nil, err
		}
	}
	for _, c := range []struct {
		name  string
		edits []state.Edit
	}{
		{resources.SourceAdded, p.add}, {resources.SourceUpdated, p.update}, {resources.SourceRemoved, p.remove}, {"", p.forget},
	} {
		made, err := h.page.Edit(h.ctx, c.edits)
		done := 0
		for i, ok := range made {
			if ok {
				done++
				continue
			}
			p.problems = append(p.problems, problem{c.edits[i].Key, errConflict})
		}
		h.o.Meter.Source(c.name, done)
		if err != nil {
			return nil, err
		}
	}
	h.o.Meter.Source(resources.SourceRefused, len(p.problems)+desired.moreInvalidIDs)
	return p.problems, nil
}

var errConflict = errors.New("somebody changed it at this moment; it is looked at again at the next poll")

// problem is why something that was listed was not done.
type problem struct {
	key cluster.Key // zero: it is about the list
	err error
}

// summarizeProblems makes one error of problems: the first few, and how many there are, with others that are known by their
// number.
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
	Items      resources.Expression[listEnv, any] `json:"items"`       // gives the list; empty: the member data
	ID         resources.Expression[idEnv, any]   `json:"id"`          // of an entry; empty: its member id
	Template   resources.Expression[specEnv, any] `json:"spec"`        // empty: all members but id
	MaxRemoval float64                            `json:"max_removal"` // what part of its own it may remove at once
	Notify     notice.Spec                        `json:"notify"`
	Recheck    cluster.Duration                   `json:"recheck" min:"1s" max:"8760h"`
}

// listEnv is what items may name.
type listEnv struct {
	Data    any               `expr:"data"`
	Headers map[string]string `expr:"headers"` // by names in lower case
}

// idEnv is what id may name.
type idEnv struct {
	Data any `expr:"data"` // one of the list
}

// specEnv is what spec may name.
type specEnv struct {
	idEnv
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

// maxSpecBytes is the largest spec that is put, in bytes: etcd takes requests of 1.5 MiB.
const maxSpecBytes = 1 << 20

// desiredSpec is the spec that the list wants a resource to have, or why the entry is no good.
type desiredSpec struct {
	spec []byte
	err  error
}

// desiredSet are what a list asks for. Of bad entries without a usable id only the first few are kept: the url may list a
// million of something else.
type desiredSet struct {
	specs          map[cluster.Key]desiredSpec
	entries        int
	invalidIDs     []problem // of the first maxLost entries without a usable id
	moreInvalidIDs int       // others
	hasMissingID   bool      // one may stand for any resource
}

const maxInvalidIDs = 10

// parseList reads an answer. It returns an error if the list can't be trusted as a whole. It holds one entry at a time in
// memory, beside the wishes.
func (s *spec) parseList(a *pull.Answer) (*desiredSet, error) {
	clean, err := text.UTF8(a.Body)
	if err != nil {
		return nil, fmt.Errorf("read list: it %w", err)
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
		return nil, fmt.Errorf(`read list: it is no JSON: %w; it must be {"data": […]} (see items and format)`, err)
	case err != nil:
		return nil, errors.New(`read list: it is no object; it must be {"data": […]} (see items and format)`)
	case len(wrapped.Data) == 0 || string(wrapped.Data) == "null":
		return nil, errors.New(`read list: it has no member data; it must be {"data": […]} (see items and format)`)
	case wrapped.Data[0] != '[':
		return nil, errors.New(`read list: its member data is no list; it must be {"data": […]} (see items and format)`)
	}
	dec := json.NewDecoder(bytes.NewReader(wrapped.Data))
	if _, err := dec.Token(); err != nil {
		return nil, fmt.Errorf("read list: %w", err)
	}
	return w, s.addEntries(dec, w)
}

// addEntries adds the entries that follow, up to the end of the list or text.
func (s *spec) addEntries(dec *json.Decoder, w *desiredSet) error {
	var entry json.RawMessage // its memory is used again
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

// addSelectedItems adds the entries of the list that items gives.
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
		return errors.New("evaluate items: it gave no list")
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

// add takes in one entry. Without a usable id it is known by its number. If several entries have the same id and
// different specs, none of them counts.
func (w *desiredSet) add(s *spec, entry json.RawMessage) {
	w.entries++
	id, spec, err := s.parseEntry(entry)
	w.hasMissingID = w.hasMissingID || id == ""
	if idErr := cluster.CheckID(id); idErr != nil {
		if len(w.invalidIDs) == maxInvalidIDs {
			w.moreInvalidIDs++
			return
		}
		w.invalidIDs = append(w.invalidIDs, problem{cluster.Key{Kind: s.Kind, ID: fmt.Sprintf("entry %d", w.entries)}, cmp.Or(err, idErr)})
		return
	}
	k := cluster.Key{Kind: s.Kind, ID: id}
	desired := desiredSpec{spec: spec, err: err}
	if before, twice := w.specs[k]; twice && (err != nil || before.err != nil || canonicalDigest(before.spec) != canonicalDigest(spec)) {
		desired = desiredSpec{err: errors.New("it is listed twice, with different specs")}
	}
	w.specs[k] = desired
}

// parseEntry returns id and spec of an entry. The id has its prefix, and may still be one that no resource can have.
func (s *spec) parseEntry(raw json.RawMessage) (id string, spec []byte, err error) {
	var members map[string]json.RawMessage
	if err := json.Unmarshal(raw, &members); err != nil && (s.ID.Empty() || s.Template.Empty()) {
		return "", nil, errors.New("it is no object")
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
	if err == nil && len(spec) > maxSpecBytes {
		err = fmt.Errorf("its spec has %d bytes; %d is the most", len(spec), maxSpecBytes)
	}
	return id, spec, err
}

// entryID returns the id of an entry, without prefix.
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
	switch value := value.(type) {
	case string:
		if value != "" {
			return value, nil
		}
	case int:
		return strconv.Itoa(value), nil
	case json.Number:
		if !strings.ContainsAny(value.String(), ".eE") {
			return value.String(), nil
		}
	}
	return "", errors.New("it has no id that is text or a whole number")
}
