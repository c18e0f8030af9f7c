package webhook

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/lease"
	"github.com/drm-cluster/drm/nearest"
	"github.com/drm-cluster/drm/state"
)

// Errors that whoever operates branches on.
var (
	ErrNoEvent = errors.New("no such event")
	// ErrWrong: the request makes no sense.
	ErrWrong = errors.New("this can't be asked of a webhook")
	// ErrRefused: the holder says why it can't be done.
	ErrRefused = errors.New("its holder did not do it")
)

// Operator shows what became of the events of webhooks, and asks holders to send or forget some. It needs nothing but
// the store, so it works from anywhere. All methods may be called concurrently.
type Operator struct{ store *lease.Store }

// NewOperator returns an Operator.
func NewOperator(store *lease.Store) *Operator { return &Operator{store} }

// Look returns the state of a webhook's deliveries; cluster.ErrNoResource if there is neither such a webhook nor any
// state.
func (o *Operator) Look(ctx context.Context, id string) (Deliveries, error) {
	d, err := o.loadDeliveries(ctx, id)
	if err != nil {
		return d, err
	}
	if len(d.Topics) > 0 {
		d.Backlog = new(int)
	}
	err = events.List(ctx, o.store, d.Topics, func(l events.Listed) error {
		if l.At.Compare(d.position) > 0 {
			*d.Backlog++
		}
		return nil
	})
	return d, err
}

// loadDeliveries is Look without the backlog.
func (o *Operator) loadDeliveries(ctx context.Context, id string) (Deliveries, error) {
	l, err := o.loadLedger(ctx, id)
	return newDeliveries(l), err
}

// loadLedger reads a webhook's ledger; the error is cluster.ErrNoResource if there is neither that nor a spec.
func (o *Operator) loadLedger(ctx context.Context, id string) (ledger, error) {
	k := cluster.Key{Kind: Kind, ID: id}
	records, err := state.Load(ctx, o.store, k)
	if err != nil {
		return ledger{}, err
	}
	l, err := parseLedger(records)
	if err == nil && len(records) == 0 {
		var spec []cluster.Record
		if spec, err = o.store.Read(ctx, cluster.ResourcePath(k)); err == nil && spec[0].Deleted {
			err = fmt.Errorf("look at %s: %w", k, cluster.ErrNoResource)
		}
	}
	return l, err
}

// Retry asks for another attempt at everything that waits, and returns how many events that are. It blocks as Carry
// does, unless nothing waits.
func (o *Operator) Retry(ctx context.Context, id string) (n int, err error) {
	p, err := o.Plan(ctx, id, Replay, Choice{All: Waiting})
	if err != nil || len(p.Events) == 0 {
		return 0, err
	}
	return o.Carry(ctx, p)
}

// Carry asks the holder to do what is planned, and returns for how many events it was done; when a part of the log is
// read again, that isn't known. It blocks until all is on record or ctx ends. Then the error is state.ErrUnanswered and
// says who holds the webhook. ErrRefused comes with the holder's reason. What was done before an error stays done.
func (o *Operator) Carry(ctx context.Context, p *Plan) (done int, err error) {
	k := cluster.Key{Kind: Kind, ID: p.id}
	for _, a := range p.asks {
		rev, err := state.Request(ctx, o.store, k, a)
		if err != nil {
			return done, err
		}
		result, err := o.readAskResult(ctx, k, rev)
		switch {
		case err != nil:
			return done, err
		case result.Error != "":
			return done, fmt.Errorf("%w: %s", ErrRefused, result.Error)
		}
		done += result.Events
	}
	return done, nil
}

// readAskResult reads the holder's result for an ask.
func (o *Operator) readAskResult(ctx context.Context, k cluster.Key, rev int64) (askResult, error) {
	found, err := o.store.Read(ctx, cluster.StatePath(k, cursorName))
	if err != nil {
		return askResult{}, fmt.Errorf("read what was done with %s: %w", k, err)
	}
	var c cursor
	if err := json.Unmarshal(found[0].Value, &c); !found[0].Deleted && err == nil {
		for _, a := range c.Answers {
			if a.Rev == rev {
				return a, nil
			}
		}
	}
	return askResult{}, fmt.Errorf("read what was done with %s: its holder has deleted what was asked and tells nothing of it; look at it again", k)
}

// State is where an event is that a webhook has taken up and not settled.
type State string

// The states of an event.
const (
	Sending State = "sending" // an attempt is on its way, or its holder has ended and nobody has taken over yet
	Waiting State = "waiting" // for another attempt, or for an event before it
	InDoubt State = "in_doubt"
	Dead    State = "dead"
)

// States returns them, in the order that an event goes through.
func States() []State { return []State{Sending, Waiting, InDoubt, Dead} }

// dir is where in the ledger the entries of a state lie; "" if it has none.
func (s State) dir() string {
	return map[State]string{Waiting: waitingDir, InDoubt: doubtDir, Dead: deadDir}[s]
}

// Deliveries is what is on record of a webhook's deliveries.
type Deliveries struct {
	Topics []string `json:"topics"` // none if its events lie elsewhere than in etcd
	Cursor string   `json:"cursor"` // the position up to which the log is taken up
	// Backlog is how many events of the topics lie after that, wanted or not; nil without topics.
	Backlog *int `json:"backlog,omitempty"`

	Counts       map[State]int `json:"counts"`
	FailingSince time.Time     `json:"failing_since,omitzero"` // nothing was taken since
	Disabled     *Disabled     `json:"disabled,omitempty"`

	Events   []Delivery `json:"events"`          // not settled, in the order of the log
	Attempts []Attempt  `json:"attempts"`        // the last ones, newest first
	Aside    []Aside    `json:"aside,omitempty"` // the last ones, newest last

	position events.Position
}

// Delivery is an event that is not settled.
type Delivery struct {
	Event    string    `json:"event"` // its ref
	State    State     `json:"state"`
	Attempts int       `json:"attempts"` // the one on its way included
	Since    time.Time `json:"since,omitzero"`
	Next     time.Time `json:"next,omitzero"`    // when it is tried again, or the receiver asked about it
	Status   int       `json:"status,omitempty"` // of the last answer, 0 if there was none
	Reason   string    `json:"reason,omitempty"`
}

// newDeliveries makes of a ledger what is shown of it. Backlog is left to the caller.
func newDeliveries(l ledger) Deliveries {
	d := Deliveries{Topics: []string{}, Counts: map[State]int{}, Events: []Delivery{}, Attempts: []Attempt{}}
	sending := map[string]bool{}
	for _, f := range l.orphanedIntents() {
		sending[f.Event] = true
		d.Events = append(d.Events, Delivery{Event: f.Event, State: Sending, Attempts: f.Attempt, Since: f.First})
	}
	for _, s := range []State{Waiting, InDoubt, Dead} {
		for ref, e := range l.entries[s.dir()] {
			if sending[ref] {
				continue // its entry stands until it is known what came of the attempt
			}
			d.Events = append(d.Events, Delivery{
				Event: ref, State: s, Attempts: e.Attempt, Since: e.Since, Next: e.Next, Status: e.Status, Reason: e.Reason,
			})
		}
	}
	for _, e := range d.Events {
		d.Counts[e.State]++
	}
	for _, a := range l.attempts {
		d.Attempts = append(d.Attempts, a)
	}
	if c := l.cursor; c != nil {
		d.Topics, d.position, d.FailingSince, d.Disabled = append(d.Topics, c.Topics...), c.At, c.FailingSince, c.Disabled
		d.Attempts, d.Aside = append(d.Attempts, c.Taken...), c.Aside
	}
	d.Cursor = d.position.String()
	slices.SortFunc(d.Events, func(a, b Delivery) int { return cmp.Compare(a.Event, b.Event) })
	slices.SortStableFunc(d.Attempts, func(a, b Attempt) int { return b.Time.Compare(a.Time) })
	return d
}

// Name is how people call the event: topic/id.
func (d Delivery) Name() string { return eventName(d.Event) }

// Name is how people call the event: topic/id.
func (a Attempt) Name() string { return eventName(a.Event) }

// Name is how people call the event: topic/id.
func (a Aside) Name() string { return eventName(a.Event) }

// Narrow leaves out the events that are in none of the states, if any are given, those whose state is older than since,
// the attempts before it, and all events but the first so many, if limit is above 0. It returns how many events were
// left out by that limit.
func (d *Deliveries) Narrow(states []State, since time.Time, limit int) (left int) {
	d.Events = slices.DeleteFunc(d.Events, func(e Delivery) bool {
		old := e.State != Sending && e.Since.Before(since) // what is being sent is of now
		return old || len(states) > 0 && !slices.Contains(states, e.State)
	})
	d.Attempts = slices.DeleteFunc(d.Attempts, func(a Attempt) bool { return a.Time.Before(since) })
	if limit > 0 && len(d.Events) > limit {
		left = len(d.Events) - limit
		d.Events = d.Events[:limit]
	}
	return left
}

// eventName is how people call the event with a ref: topic/id.
func eventName(ref string) string {
	topic, id, _, err := events.ParseRef(ref)
	if err != nil {
		return ref
	}
	return topic + "/" + id
}

// ParseStates reads names of states with commas between them.
func ParseStates(text string) (states []State, err error) {
	for name := range strings.SplitSeq(text, ",") {
		s := State(strings.ToLower(strings.TrimSpace(name)))
		if s != Sending && s.dir() == "" {
			return nil, fmt.Errorf("%w: there is no state %q; the states are %s, %s, %s and %s", ErrWrong, name, Sending, Waiting, InDoubt, Dead)
		}
		states = append(states, s)
	}
	return states, nil
}

// The states that only Operator.Find reports. The others are those of States.
const (
	Pending   State = "pending" // the webhook has not come to it yet
	Delivered State = "delivered"
	Dropped   State = "dropped" // by an operator, by in_doubt, or as an old dead letter
	Skipped   State = "skipped" // not chosen by start, topics, event_types or filter
	Unknown   State = "unknown" // settled, but the record doesn't reach back to it
)

// Fate is what became of one event.
type Fate struct {
	Delivery
	Attempts int       `json:"attempts,omitempty"` // as in Delivery; the number is not on record for settled events
	Recent   []Attempt `json:"recent_attempts"`    // those of the event among the webhook's last attempts, newest first
}

// Find returns what became of an event, named by its id, topic/id or ref. It works for as long as the event is in the
// log or on record. Errors are ErrNoEvent and ErrWrong, beside those of Look.
func (o *Operator) Find(ctx context.Context, id, name string) (Fate, error) {
	l, err := o.loadLedger(ctx, id)
	if err != nil {
		return Fate{}, err
	}
	d := newDeliveries(l)
	found, err := findByName(name, d.Events, func(e Delivery) string { return e.Event })
	if err == nil && found == nil {
		found, err = o.findSettledFate(ctx, l, d.Topics, name)
	}
	if err != nil {
		return Fate{}, err
	}
	return Fate{*found, found.Attempts, slices.DeleteFunc(d.Attempts, func(a Attempt) bool { return a.Event != found.Event })}, nil
}

// findSettledFate returns the fate of an event that is not being sent, waiting, in doubt or dead.
func (o *Operator) findSettledFate(ctx context.Context, l ledger, topics []string, name string) (*Delivery, error) {
	if l.history != nil {
		for _, s := range l.history.Selections {
			topics = append(topics, subtract(s.Topics, topics)...)
		}
	}
	if topic, _, ok := strings.Cut(name, "/"); ok && len(topics) > 0 && events.CheckTopic(topic) == nil {
		topics = []string{topic} // even if the webhook never had it
	}
	var logged []events.Listed
	err := events.List(ctx, o.store, topics, func(e events.Listed) error {
		if nameMatches(name, e.Ref()) {
			logged = append(logged, e)
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	e, err := findByName(name, logged, events.Listed.Ref)
	switch {
	case err != nil:
		return nil, err
	case e != nil:
		return l.deriveFate(*e, func() (events.Event, error) { return events.Read(ctx, o.store, *e) })
	}
	ref, err := findByName(name, slices.Sorted(maps.Keys(l.notes)), func(ref string) string { return ref })
	switch {
	case err != nil:
		return nil, err
	case ref != nil && l.history != nil:
		return l.notes[*ref].toDelivery(*ref), nil
	case len(topics) == 0:
		return nil, noEventError(name, nil, "it is not on record; of events outside etcd, only those that were not delivered are")
	}
	return nil, noEventError(name, nil, "it is neither on record nor in the log of "+strings.Join(topics, ", "))
}

func (n note) toDelivery(ref string) *Delivery {
	return &Delivery{Event: ref, State: n.State, Since: n.Since, Reason: n.Reason}
}

// deriveFate returns the fate of an event in the log that has no entry in the ledger. Such an event was delivered if a
// selection chose it and no note says otherwise. read returns the event.
func (l ledger) deriveFate(e events.Listed, read func() (events.Event, error)) (*Delivery, error) {
	ref, ahead := e.Ref(), l.cursor == nil || e.At.Compare(l.cursor.At) > 0
	if n, ok := l.notes[ref]; ok && l.history != nil {
		return n.toDelivery(ref), nil
	}
	if !ahead && (l.history == nil || e.At.Compare(l.history.Forgotten) <= 0) {
		return &Delivery{Event: ref, State: Unknown, Reason: "it is settled, but the record of delivered and dropped events doesn't reach back to it"}, nil
	}
	fate := &Delivery{Event: ref, State: Skipped, Reason: `it was published before the webhook began ("start" is "now")`}
	if l.history != nil {
		l.history.current().Until = l.cursor.readingAt()
		for _, s := range l.history.Selections {
			if e.At.Compare(s.After) <= 0 || e.At.Compare(s.Until) > 0 {
				continue
			}
			state, reason, err := s.classifyEvent(e, read)
			if err != nil || state != Skipped {
				return &Delivery{Event: ref, State: state, Reason: reason}, err
			}
			if reason != "" {
				fate.Reason = reason
			}
		}
	}
	if l.cursor == nil || e.At.Compare(l.cursor.readingAt()) > 0 && matchAny(l.cursor.Topics, e.Topic) {
		fate.State, fate.Reason = Pending, "the webhook has not come to it yet"
	} else if !matchAny(l.cursor.Topics, e.Topic) {
		fate.Reason = "its topic is not among topics"
	}
	return fate, nil
}

// classifyEvent applies a selection to an event in its stretch of the log, as the holder did.
func (s *selection) classifyEvent(listed events.Listed, read func() (events.Event, error)) (_ State, reason string, _ error) {
	switch m := s.findMask(listed.Topic, listed.At); {
	case !matchAny(s.Topics, listed.Topic) || m != nil && m.Others:
		return Skipped, "it was published before its topic was added", nil
	case m != nil:
		return Skipped, "", nil // an earlier selection has decided
	case strings.Contains(s.Filter, "now("):
		return Unknown, "it was delivered or filtered out; the filter depends on the time", nil
	}
	rule := spec{EventTypes: s.Types}
	e, err := read()
	if err == nil {
		err = rule.Filter.UnmarshalText([]byte(s.Filter))
	}
	if err != nil {
		return "", "", fmt.Errorf("find event %s: %w", eventName(listed.Ref()), err)
	}
	if wanted, _ := rule.selects(&e); !wanted { // if the filter fails, the event is a dead letter or has a note
		return Skipped, "event_types or filter left it out", nil
	}
	return Delivered, "", nil
}

// Choice says which events are meant: some by name, all in a state, or, to replay, all that was published after a
// position or since a time. One of these is set.
type Choice struct {
	Events []string // ids, topic/id, or refs
	All    State
	After  *events.Position
	Since  time.Time
	// Where that ends, if not before what is new: with the event at a position, or before a time. Without After or
	// Since it begins with the oldest.
	Until  *events.Position
	Before time.Time
}

// Plan is what is to be asked of a webhook's holder.
type Plan struct {
	Do     Action     `json:"do"`
	Events []Delivery `json:"events"` // that are to be replayed or dropped; those delivered before have no State
	// After is the position from which the log is read again, instead; Again is how many events of the topics lie
	// between there and the cursor.
	After string `json:"after,omitempty"`
	Until string `json:"until,omitempty"`
	Again int    `json:"again,omitempty"`
	// Disabled is set if the webhook is disabled: a replay sends nothing until it is enabled again.
	Disabled *Disabled `json:"disabled,omitempty"`

	id   string
	asks []Ask
}

// Plan finds the events that are chosen. It asks for nothing. Errors are ErrWrong and ErrNoEvent, beside those of Look.
func (o *Operator) Plan(ctx context.Context, id string, do Action, c Choice) (*Plan, error) {
	if err := c.validate(do); err != nil {
		return nil, err
	}
	d, err := o.loadDeliveries(ctx, id)
	if err != nil {
		return nil, err
	}
	p := &Plan{Do: do, Events: []Delivery{}, Disabled: d.Disabled, id: id}
	switch {
	case c.All != "":
		p.asks = []Ask{{Do: do, All: c.All}}
		for _, e := range d.Events {
			if e.State == c.All {
				p.Events = append(p.Events, e)
			}
		}
		return p, nil
	case len(c.Events) > 0:
		return p, o.planNamed(ctx, p, d, c.Events)
	case (c.After == nil || !c.Before.IsZero()) && len(d.Topics) == 0:
		return nil, fmt.Errorf("%w: its events do not lie in etcd, so that a time can't be found among them; name a position", ErrWrong)
	}
	return p, o.planRange(ctx, p, d, c)
}

// planRange finds the part of the log that is to be read again.
func (o *Operator) planRange(ctx context.Context, p *Plan, d Deliveries, c Choice) error {
	for _, end := range []struct {
		time time.Time
		at   **events.Position
	}{{c.Since, &c.After}, {c.Before, &c.Until}} {
		if end.time.IsZero() {
			continue
		}
		found, err := events.Since(ctx, o.store, d.Topics, end.time)
		if err != nil {
			return fmt.Errorf("%w: %w", ErrWrong, err)
		}
		*end.at = &found
	}
	if c.After == nil {
		c.After = &events.Position{}
	}
	last := d.position
	if c.Until != nil {
		if !events.AllRead(ctx, o.store) {
			return fmt.Errorf("%w: a node of an older release is there, which would go on to the end of the log; upgrade it first, or name events", ErrWrong)
		}
		p.Until = c.Until.String()
		if c.Until.Compare(last) < 0 {
			last = *c.Until
		}
	}
	p.After, p.asks = c.After.String(), []Ask{{Do: p.Do, After: c.After, Until: c.Until}}
	err := events.List(ctx, o.store, d.Topics, func(l events.Listed) error {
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

// validate says what is wrong with a choice.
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
		return fmt.Errorf("%w: name events, or say all in a state, or from where in the log on: one of these", ErrWrong)
	case c.All != "" && c.All.dir() == "":
		return fmt.Errorf("%w: all that is %q; it must be %s, %s or %s", ErrWrong, c.All, Waiting, InDoubt, Dead)
	case c.After != nil && !c.Since.IsZero() || c.Until != nil && !c.Before.IsZero():
		return fmt.Errorf("%w: a part of the log has one beginning and one end", ErrWrong)
	case do == Drop && c.Events == nil && c.All == "":
		return fmt.Errorf("%w: what is in the log can't be dropped, only what waits, is in doubt or dead", ErrWrong)
	}
	return nil
}

// planNamed finds events by name: among those that are not settled and then, to replay, in the log.
func (o *Operator) planNamed(ctx context.Context, p *Plan, d Deliveries, names []string) error {
	var missing []string
	for _, name := range names {
		found, err := findByName(name, d.Events, func(e Delivery) string { return e.Event })
		switch {
		case err != nil:
			return err
		case found != nil:
			p.addEvent(*found)
		default:
			missing = append(missing, name)
		}
	}
	if len(missing) == 0 {
		return nil
	}
	candidates := make([]string, 0, len(d.Events))
	for _, e := range d.Events {
		candidates = append(candidates, eventName(e.Event))
	}
	if p.Do == Drop {
		return noEventError(missing[0], candidates, "what can be dropped waits, is in doubt or dead: see drm deliveries")
	}
	return o.planSettled(ctx, p, d, missing, candidates)
}

// planSettled finds events in the log that are settled. One that does not lie in etcd is the holder's to find, by its
// ref.
func (o *Operator) planSettled(ctx context.Context, p *Plan, d Deliveries, names, candidates []string) error {
	if len(d.Topics) == 0 {
		for _, name := range names {
			if _, _, _, err := events.ParseRef(name); err != nil {
				return noEventError(name, candidates, "it is not on record, and its events do not lie in etcd; name one that was delivered by its ref, as drm deliveries -o json shows it")
			}
			p.addEvent(Delivery{Event: name})
		}
		return nil
	}
	logged := map[string][]events.Listed{}
	err := events.List(ctx, o.store, d.Topics, func(l events.Listed) error {
		for _, name := range names {
			if nameMatches(name, l.Ref()) {
				logged[name] = append(logged[name], l)
			}
		}
		if len(candidates) < maxSuggestionCandidates {
			candidates = append(candidates, eventName(l.Ref()))
		}
		return nil
	})
	for _, name := range names {
		if err != nil {
			return err
		}
		var found *events.Listed
		if found, err = findByName(name, logged[name], events.Listed.Ref); err == nil && found == nil {
			err = noEventError(name, candidates, "it is neither in the log nor on record")
		}
		switch {
		case err != nil:
			return err
		case found.At.Compare(d.position) > 0:
			return fmt.Errorf("replay event %s: %w yet: the webhook has not come to it, its log is taken up to %s", name, ErrNoEvent, d.Cursor)
		}
		p.addEvent(Delivery{Event: found.Ref()})
	}
	return nil
}

// maxSuggestionCandidates is how many names are looked through for the one that was meant.
const maxSuggestionCandidates = 10_000

// noEventError says that there is no such event, and which may have been meant of those known, by topic/id.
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

// addEvent has the plan ask for an event, once.
func (p *Plan) addEvent(e Delivery) {
	if slices.ContainsFunc(p.asks, func(a Ask) bool { return a.Event == e.Event }) {
		return
	}
	p.Events = append(p.Events, e)
	p.asks = append(p.asks, Ask{Do: p.Do, Event: e.Event})
}

// findByName returns the one that a name means; nil if there is none, and an error if there are several.
func findByName[T any](name string, among []T, ref func(T) string) (found *T, err error) {
	for i := range among {
		switch r := ref(among[i]); {
		case !nameMatches(name, r):
		case found != nil:
			return nil, fmt.Errorf("%w: %s is the name of %s and of %s; name the one that you mean", ErrWrong, name, eventName(ref(*found)), eventName(r))
		default:
			found = &among[i]
		}
	}
	return found, nil
}

// nameMatches tells whether a name, which may be an id, topic/id or a ref, is that of the event with a ref.
func nameMatches(name, ref string) bool {
	topic, id, _, err := events.ParseRef(ref)
	return name == ref || err == nil && (name == id || name == topic+"/"+id)
}
