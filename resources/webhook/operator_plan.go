package webhook

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/internal/base/nearest"
	"github.com/drm-cluster/drm/internal/eventlog"
	"github.com/drm-cluster/drm/lease"
)

// Choice selects the events to replay or drop, in exactly one of three ways: by name, by state, or, for a replay, by a
// range of the log that starts after a position or at a time.
type Choice struct {
	// Events are ids, topic/id, or refs. An id or topic/id may also name a delivered or dropped event. A ref, which
	// programs take from a list of undelivered events, may do so only with Again.
	Events []string
	All    State
	// AsOf is the Plan.AsOf of a dry run, or 0. It limits Events or All to the events that were waiting, in doubt or
	// dead then, and have stayed so.
	AsOf int64
	// Again allows the replay of named events that are delivered or dropped.
	Again bool

	After *events.Position
	Since time.Time
	// Until or Before ends the range: with the event at a position, or before a time. Without them it extends to the
	// end of the log. Without After and Since it starts with the oldest event.
	Until  *events.Position
	Before time.Time
}

// Plan describes a replay or a drop before Execute submits it to the webhook's holder.
type Plan struct {
	Do     Action     `json:"do"`
	Events []Delivery `json:"events"` // the events to replay or drop; those already delivered have no State
	// AsOf is the revision at which Events were in their states; see Choice.AsOf.
	AsOf int64 `json:"as_of,string,omitempty"`
	// After and Until are set instead of Events for the replay of a range. Again is the number of events of the
	// webhook's topics in that range, up to the cursor. For a stream, it is the difference of the sequence numbers.
	After string `json:"after,omitempty"`
	Until string `json:"until,omitempty"`
	Again int    `json:"again,omitempty"`
	// Disabled is set if the webhook is disabled: a replay sends nothing until it is enabled again.
	Disabled *Disabled `json:"disabled,omitempty"`
	// Gone is the number of selected events that a replay omits, because they have left the log.
	Gone int `json:"gone,omitempty"`
	// Withheld is the number of chosen events that a replay omits, because the webhook's spec doesn't select them.
	Withheld int `json:"withheld,omitempty"`
	// Unchecked is the number of events that could not be read in advance. Their attempts may still withhold them.
	Unchecked int `json:"unchecked,omitempty"`

	id   string
	asks []Ask
	all  State // set if asks have every event in this state
}

// maxSightings limits the events in one request to about 500 KB, a third of what etcd accepts by default.
const maxSightings = 1000

// addAsks adds the requests for the events seen. There is one even for no events, because a replay also ends the wait
// of an open breaker.
func (p *Plan) addAsks(seen []sighting, isNamed bool) {
	if len(seen) == 0 {
		p.asks = []Ask{{Do: p.Do, Seen: []sighting{}}}
	}
	for batch := range slices.Chunk(seen, maxSightings) {
		p.asks = append(p.asks, Ask{Do: p.Do, Seen: batch, Named: isNamed})
	}
}

// sightEvents returns the events of p as the ledger l records them.
func (p *Plan) sightEvents(l ledger) (all []sighting) {
	for _, d := range p.Events {
		s, e := l.findEntry(d.Event)
		seen := sighting{Event: d.Event, State: cmp.Or(s, d.State)}
		if s != "" {
			seen.stored = cluster.Guard{Path: cluster.StatePath(cluster.Key{Kind: Kind, ID: p.id}, s.dir()+d.Event), Rev: e.rev}
		}
		if s != Waiting {
			seen.Since = e.Since
		}
		all = append(all, seen)
	}
	return all
}

// isLater reports whether an entry that was created at a revision is too new for c.
func (c Choice) isLater(created int64) bool { return c.AsOf != 0 && created > c.AsOf }

// Plan resolves c to the events that the action would affect. It changes nothing. Errors are ErrWrong, ErrNoEvent,
// those of ReadDeliveries, and ErrRefused if the events have changed since the operator saw them.
func (o *Operator) Plan(ctx context.Context, id string, do Action, c Choice) (*Plan, error) {
	if err := c.validate(do); err != nil {
		return nil, err
	}
	l, d, err := o.loadDeliveries(ctx, id)
	if err != nil {
		return nil, err
	}
	p := &Plan{Do: do, Events: []Delivery{}, Disabled: d.Disabled, id: id}
	switch {
	case c.All != "":
		err = p.selectByState(l, d, c)
	case len(c.Events) > 0:
		err = o.planNamed(ctx, p, l, d, c)
		p.removeRepeats()
	case (c.After == nil || !c.Before.IsZero()) && len(d.Topics) == 0:
		return nil, fmt.Errorf("%w: its events are not stored in etcd and can't be searched by time; give a position", ErrWrong)
	default:
		return p, o.planRange(ctx, p, d, c)
	}
	if err != nil {
		return p, err
	}
	p.AsOf = cmp.Or(c.AsOf, l.rev, 1)
	p.addAsks(p.sightEvents(l), c.All == "") // before the exclusions, which the holder records and counts
	if err := p.excludeGone(c); err != nil {
		return p, err
	}
	o.excludeWithheld(ctx, p, l, c)
	return p, nil
}

// selectByState adds the events that have an entry in the state c.All to p, even those whose retry is in flight.
func (p *Plan) selectByState(l ledger, d Deliveries, c Choice) error {
	p.all = c.All
	for _, event := range d.Events {
		if e, ok := l.entries[c.All.dir()][event.Event]; ok && c.isLater(e.created) {
			p.all = ""
		} else if ok {
			p.Events = append(p.Events, event)
		}
	}
	if c.AsOf != 0 && len(p.Events) == 0 {
		return fmt.Errorf("%w: none of the chosen events is left: they were delivered, dropped or replayed meanwhile", ErrRefused)
	}
	return nil
}

// PlanAll returns a plan for each webhook that has events in the state c.All, by the webhook's id. It reads only the
// keys of the ledgers, so the events have only a ref and a state, and include those that a replay will omit. The ledger
// of a removed webhook has a plan too. The error may be ErrWrong.
func (o *Operator) PlanAll(ctx context.Context, do Action, c Choice) (map[string]*Plan, error) {
	if err := c.validate(do); err != nil {
		return nil, err
	}
	seen, hasLater, rev := map[string][]sighting{}, map[string]bool{}, int64(0)
	root := strings.TrimSuffix(cluster.StatePath(cluster.Key{Kind: Kind}, ""), "/")
	err := o.store.List(ctx, lease.Range{Below: root, KeysOnly: true}, func(b cluster.Batch) error {
		rev = b.Rev
		for _, r := range b.Records {
			id, name, _ := strings.Cut(strings.TrimPrefix(r.Path, root), "/")
			if ref, ok := strings.CutPrefix(name, c.All.dir()); ok && c.isLater(r.Created) {
				hasLater[id] = true
			} else if ok {
				seen[id] = append(seen[id], sighting{Event: ref, State: c.All})
			}
		}
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("list the deliveries of all webhooks: %w", err)
	}
	plans := map[string]*Plan{}
	for id, all := range seen {
		p := &Plan{Do: do, AsOf: cmp.Or(c.AsOf, rev), id: id}
		if !hasLater[id] {
			p.all = c.All
		}
		for _, e := range all {
			p.Events = append(p.Events, Delivery{Event: e.Event, State: e.State})
		}
		p.addAsks(all, false)
		plans[id] = p
	}
	return plans, nil
}

// planRange resolves the times in c to positions, and fills p with the replay of that range of the log.
func (o *Operator) planRange(ctx context.Context, p *Plan, d Deliveries, c Choice) error {
	for _, end := range []struct {
		time time.Time
		at   **events.Position
	}{{c.Since, &c.After}, {c.Before, &c.Until}} {
		if end.time.IsZero() {
			continue
		}
		found, err := eventlog.Since(ctx, o.store, d.Topics, end.time)
		if err != nil {
			return fmt.Errorf("%w: %w", ErrWrong, err)
		}
		*end.at = &found
	}
	if c.After == nil {
		c.After = &events.Position{}
	}
	last := d.furthest
	if c.Until != nil {
		p.Until = c.Until.String()
		if c.Until.Compare(last) < 0 {
			last = *c.Until
		}
	}
	p.After, p.asks = c.After.String(), []Ask{{Do: p.Do, After: c.After, Until: c.Until}}
	if len(d.Topics) == 0 {
		p.Again = int(max(0, last.Rev-c.After.Rev))
		return nil
	}
	err := eventlog.List(ctx, o.store, d.Topics, func(l eventlog.Listed) error {
		if l.At.Compare(*c.After) > 0 && l.At.Compare(last) <= 0 {
			p.Again++
		}
		return nil
	})
	if c.Until != nil && p.Again == 0 && err == nil {
		p.asks = nil
	}
	return err
}

// validate returns an ErrWrong error unless c selects events in exactly one way that the action supports.
func (c Choice) validate(do Action) error {
	modes := 0
	for _, isSet := range []bool{len(c.Events) > 0, c.All != "", c.After != nil || !c.Since.IsZero() || c.Until != nil || !c.Before.IsZero()} {
		if isSet {
			modes++
		}
	}
	switch {
	case do != Replay && do != Drop:
		return fmt.Errorf("%w: %q is neither replay nor drop", ErrWrong, do)
	case modes != 1:
		return fmt.Errorf("%w: give exactly one of: event names, a state, or a range of the log", ErrWrong)
	case c.All != "" && c.All.dir() == "":
		return fmt.Errorf("%w: the state is %q; it must be %s, %s or %s", ErrWrong, c.All, Waiting, InDoubt, Dead)
	case c.After != nil && !c.Since.IsZero() || c.Until != nil && !c.Before.IsZero():
		return fmt.Errorf("%w: a range of the log can have only one start and one end", ErrWrong)
	case do == Drop && c.Events == nil && c.All == "":
		return fmt.Errorf("%w: a range of the log can't be dropped, only events that are waiting, in doubt or dead", ErrWrong)
	case c.AsOf < 0 || c.AsOf > 0 && len(c.Events) == 0 && c.All == "":
		return fmt.Errorf("%w: the revision of a dry run is a positive number, and applies only to event names or a state", ErrWrong)
	case c.Again && (do == Drop || len(c.Events) == 0):
		return fmt.Errorf("%w: again applies only to a replay by name", ErrWrong)
	}
	return nil
}

// planNamed adds the named events to p. It searches the ledger's entries first and then, for a replay, the log.
func (o *Operator) planNamed(ctx context.Context, p *Plan, l ledger, d Deliveries, c Choice) error {
	var missing []string
	recorded := newNameSearch(c.Events, func(e Delivery) string { return e.Event })
	recorded.offer(d.Events...)
	for _, name := range c.Events {
		found, err := recorded.result(name)
		switch {
		case err != nil:
			return err
		case found == nil:
			missing = append(missing, name)
			continue
		}
		if s, e := l.findEntry(found.Event); c.isLater(e.created) {
			return fmt.Errorf("%w: %s event %s: %s", ErrRefused, p.Do, found.Name(), describeChange(s))
		}
		p.Events = append(p.Events, *found)
	}
	if len(missing) == 0 {
		return nil
	}
	candidates := make([]string, 0, len(d.Events))
	for _, e := range d.Events {
		candidates = append(candidates, eventName(e.Event))
	}
	if p.Do == Drop {
		const rule = "only events that are waiting, in doubt or dead can be dropped; see drm deliveries"
		if fate, err := o.findSettledFate(ctx, p.id, l, d.Topics, missing[0]); err == nil && fate.State != Pending {
			return noEventError(missing[0], nil, describeChange(fate.State)+"; "+rule)
		}
		return noEventError(missing[0], candidates, rule)
	}
	if err := o.planSettled(ctx, p, d, missing, candidates); err != nil {
		return err
	}
	i := slices.IndexFunc(missing, func(name string) bool {
		_, _, _, err := eventlog.ParseRef(name)
		return !c.Again && (err == nil || c.AsOf != 0)
	})
	if i < 0 {
		return nil
	}
	s := Unknown // the fate of an event outside etcd is not always recorded
	if fate, err := o.findSettledFate(ctx, p.id, l, d.Topics, missing[i]); err == nil {
		s = fate.State
	}
	return fmt.Errorf(`%w: replay event %s: %s; to send it anyway, use drm replay --again, or "again" in the API`, ErrRefused, eventName(missing[i]), describeChange(s))
}

// maxSuggestionCandidates limits the names that are searched for a "did you mean" suggestion.
const maxSuggestionCandidates = 10_000

// planSettled adds named events that have no ledger entry to p, looking them up in the log. Events stored outside etcd
// must be named by ref, and are looked up by the holder. candidates lists names to suggest.
func (o *Operator) planSettled(ctx context.Context, p *Plan, d Deliveries, names, candidates []string) error {
	if len(d.Topics) == 0 {
		for _, name := range names {
			if _, _, _, err := eventlog.ParseRef(name); err != nil {
				return noEventError(name, candidates, "the webhook has no record of it, and its source is outside etcd; name a delivered event by its ref, as drm deliveries -o json shows it, and add --again")
			}
			p.Events = append(p.Events, Delivery{Event: name})
		}
		return nil
	}
	logged := newNameSearch(names, eventlog.Listed.Ref)
	err := eventlog.List(ctx, o.store, d.Topics, func(l eventlog.Listed) error {
		logged.offer(l)
		if len(candidates) < maxSuggestionCandidates {
			candidates = append(candidates, l.At.Name)
		}
		return nil
	})
	if err != nil {
		return err
	}
	for _, name := range names {
		found, err := logged.result(name)
		switch {
		case err != nil:
			return err
		case found == nil:
			return noEventError(name, candidates, "it is neither in the log nor in the webhook's records")
		case found.At.Compare(d.position) > 0:
			return fmt.Errorf("replay event %s: %w yet: the webhook has not reached it, and has consumed the log only up to %s", name, ErrNoEvent, d.Cursor)
		}
		p.Events = append(p.Events, Delivery{Event: found.Ref()})
	}
	return nil
}

// noEventError returns an ErrNoEvent error for name, with a suggestion from candidates, which have the form topic/id.
// It may modify candidates.
func noEventError(name string, candidates []string, reason string) error {
	hint := ""
	if !strings.Contains(name, "/") {
		for i := range candidates {
			_, candidates[i], _ = strings.Cut(candidates[i], "/")
		}
	}
	if suggestion := nearest.Name(name, candidates); suggestion != "" {
		hint = "; did you mean " + suggestion + "?"
	}
	return fmt.Errorf("find event %s: %w: %s%s", name, ErrNoEvent, reason, hint)
}

// removeRepeats leaves each event in the plan once, however many of its names were given.
func (p *Plan) removeRepeats() {
	seen := map[string]bool{}
	p.Events = slices.DeleteFunc(p.Events, func(e Delivery) bool {
		isRepeat := seen[e.Event]
		seen[e.Event] = true
		return isRepeat
	})
}

// errGone is why the replay of a named event is refused.
var errGone = errors.New("it is gone from the log; publish it again, and remove its record with drm drop")

// excludeGone removes the events that are gone from the plan of a replay. It returns an ErrNoEvent error if the
// operator has named one.
func (p *Plan) excludeGone(c Choice) error {
	isGone := func(d Delivery) bool { return d.Gone }
	i := slices.IndexFunc(p.Events, isGone)
	if p.Do != Replay || i < 0 {
		return nil
	}
	first, n := p.Events[i].Name(), len(p.Events)
	p.Events = slices.DeleteFunc(p.Events, isGone)
	p.Gone = n - len(p.Events)
	if c.All == "" {
		return fmt.Errorf("replay event %s: %w: %w", first, ErrNoEvent, errGone)
	}
	return nil
}

// excludeWithheld removes from the plan of a replay the events that the holder will withhold. It leaves that to the
// holder for a stream, which an Operator can't read, and while the stored spec is invalid or not permitted.
func (o *Operator) excludeWithheld(ctx context.Context, p *Plan, l ledger, c Choice) {
	if p.Do != Replay || len(p.Events) == 0 {
		return
	}
	p.Unchecked = len(p.Events)
	stored, err := o.store.Read(ctx, cluster.ResourcePath(cluster.Key{Kind: Kind, ID: p.id}))
	if err != nil {
		return
	}
	s, err := parseSpec(stored[0].Value)
	if err != nil && !cluster.IsTolerated(err) {
		return
	}
	l.inferMatches(s)
	all := make([]candidate, len(p.Events))
	for i, e := range p.Events {
		_, stored := l.findEntry(e.Event)
		all[i] = newCandidate(e.Event, stored.Match, c.All == "")
	}
	get := func(ctx context.Context, ref string) (events.Event, error) {
		topic, id, at, err := eventlog.ParseRef(ref)
		if err != nil || s.Source.jetstream != nil {
			return events.Event{}, errors.ErrUnsupported
		}
		return eventlog.Read(ctx, o.store, eventlog.Listed{Topic: topic, ID: id, At: at, Path: eventlog.Root + at.Name})
	}
	found := s.lookUp(ctx, get, slices.DeleteFunc(all, s.hasSelected))
	p.Events = slices.DeleteFunc(p.Events, func(e Delivery) bool { return found.withheld[e.Event] != nil })
	p.Withheld, p.Unchecked = len(found.withheld), found.unchecked+len(found.gone) // get misses a key that differs from its ID
}
