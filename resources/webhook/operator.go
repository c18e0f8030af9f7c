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

// Errors that callers of Operator can test for.
var (
	ErrNoEvent = errors.New("no such event")
	// ErrWrong means that the request is invalid.
	ErrWrong = errors.New("invalid request for a webhook")
	// ErrRefused means that the holder rejected the request. The wrapping error has its reason.
	ErrRefused = errors.New("the holder refused the request")
)

// Operator inspects the deliveries of webhooks, and requests that holders replay or drop events. It needs only the
// store, so it works outside a node. It is safe for concurrent use.
type Operator struct{ store *lease.Store }

// NewOperator returns an Operator that uses store.
func NewOperator(store *lease.Store) *Operator { return &Operator{store} }

// Look returns the state of a webhook's deliveries. The error is cluster.ErrNoResource if the webhook has neither a
// spec nor a ledger.
func (o *Operator) Look(ctx context.Context, id string) (Deliveries, error) {
	l, d, err := o.loadDeliveries(ctx, id)
	if d.Skipped = l.history.listSkips(id); err != nil || len(d.Topics) == 0 {
		return d, err
	}
	d.Backlog = new(int)
	next := events.NewWindow(2*maxLazySkips, func(a, b events.Listed) int { return a.At.Compare(b.At) })
	err = events.List(ctx, o.store, d.Topics, func(e events.Listed) error {
		if e.At.Compare(d.position) > 0 {
			*d.Backlog++
			next.Add(e)
		}
		if i := l.history.findSkip(e.At); i >= 0 && l.notes[e.Ref()].State == "" {
			d.Skipped[i].Events++
		}
		return nil
	})
	d.Skipped = slices.DeleteFunc(d.Skipped, func(r SkippedRange) bool { return r.Events == 0 })
	if err != nil {
		return d, err
	}
	unread, _ := next.First()
	n, err := l.countSkipped(ctx, o.store, unread)
	if n > 0 {
		*d.Backlog, d.Cursor = *d.Backlog-n, unread[n-1].At.String()
	}
	return d, err
}

// loadDeliveries is like Look, but without the backlog and the skipped ranges. It also returns the ledger.
func (o *Operator) loadDeliveries(ctx context.Context, id string) (ledger, Deliveries, error) {
	l, err := o.loadLedger(ctx, id)
	d := newDeliveries(l)
	if err == nil {
		err = o.markGone(ctx, l, d.Events)
	}
	return l, d, err
}

// loadLedger reads a webhook's ledger. The error is cluster.ErrNoResource if there is neither a ledger nor a spec.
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
			err = fmt.Errorf("inspect %s: %w", k, cluster.ErrNoResource)
		}
	}
	return l, err
}

// Retry requests an immediate attempt for every waiting event, and returns the number of those events. Unless no event
// is waiting, it blocks as Carry does.
func (o *Operator) Retry(ctx context.Context, id string) (n int, err error) {
	p, err := o.Plan(ctx, id, Replay, Choice{All: Waiting})
	if err != nil || len(p.Events)+p.Gone+p.Withheld == 0 {
		return 0, err
	}
	return o.Carry(ctx, p)
}

// Carry submits a plan to the webhook's holder, and returns the number of events affected. That number is 0 for the
// replay of a range of the log, where it is unknown. Carry updates p.Withheld, p.Unchecked and p.Gone.
//
// Carry blocks until the holder has stored the result. If ctx ends first, the error is state.ErrUnanswered and names
// the holder. ErrRefused is wrapped with the holder's reason. Requests that completed before an error are not undone.
func (o *Operator) Carry(ctx context.Context, p *Plan) (done int, err error) {
	k := cluster.Key{Kind: Kind, ID: p.id}
	p.Withheld, p.Unchecked = 0, 0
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
		p.Withheld += result.Withheld
		p.Unchecked += result.Unchecked
		p.Gone = max(p.Gone, result.Gone) // only the holder can look into a stream
	}
	return done, nil
}

// readAskResult reads from the cursor the holder's result for the operator request with revision rev.
func (o *Operator) readAskResult(ctx context.Context, k cluster.Key, rev int64) (askResult, error) {
	found, err := o.store.Read(ctx, cluster.StatePath(k, cursorName))
	if err != nil {
		return askResult{}, fmt.Errorf("read the result for %s: %w", k, err)
	}
	var c cursor
	if err := json.Unmarshal(found[0].Value, &c); !found[0].Deleted && err == nil {
		for _, a := range c.Answers {
			if a.Rev == rev {
				return a, nil
			}
		}
	}
	return askResult{}, fmt.Errorf("read the result for %s: the holder deleted the request without storing a result; check the deliveries again", k)
}

// State is the state of an event's delivery.
type State string

// The states of an event that the ledger records individually.
const (
	Sending State = "sending" // an attempt is in flight, or its holder has died and no other has taken over yet
	Waiting State = "waiting" // for a retry, or for an earlier event with the same ordering key
	InDoubt State = "in_doubt"
	Dead    State = "dead"
)

// States returns Sending, Waiting, InDoubt and Dead, in the order in which an event goes through them.
func States() []State { return []State{Sending, Waiting, InDoubt, Dead} }

// dir returns the ledger directory of the entries in state s, or "" if there is none.
func (s State) dir() string {
	return map[State]string{Waiting: waitingDir, InDoubt: doubtDir, Dead: deadDir}[s]
}

// Deliveries is a snapshot of a webhook's ledger, for operators.
type Deliveries struct {
	Topics []string `json:"topics"` // empty if the events are stored outside etcd
	Cursor string   `json:"cursor"` // the position up to which the log has been consumed
	// Backlog is the number of events in Topics after Cursor, before filtering. It is nil without topics.
	Backlog *int `json:"backlog,omitempty"`

	Counts       map[State]int `json:"counts"`
	FailingSince time.Time     `json:"failing_since,omitzero"` // the first failure since the last delivery
	Disabled     *Disabled     `json:"disabled,omitempty"`

	Events   []Delivery `json:"events"`          // sending, waiting, in doubt or dead, in log order
	Attempts []Attempt  `json:"attempts"`        // the most recent, newest first
	Aside    []Aside    `json:"aside,omitempty"` // the most recent, newest last

	Skipped []SkippedRange `json:"skipped,omitempty"` // until they are replayed or have left the log
	Lost    *Losses        `json:"lost,omitempty"`    // nil if the webhook has lost no event

	position, furthest events.Position // they differ during the replay of a range
}

// Delivery describes the delivery of one event.
type Delivery struct {
	Event    string    `json:"event"` // the event's ref
	State    State     `json:"state"`
	Attempts int       `json:"attempts"` // including the one in flight
	Since    time.Time `json:"since,omitzero"`
	Next     time.Time `json:"next,omitzero"`    // the time of the next attempt or probe
	Status   int       `json:"status,omitempty"` // of the last response, or 0 if there was none
	Reason   string    `json:"reason,omitempty"`
	Gone     bool      `json:"gone,omitempty"` // the event has left the log, and can't be replayed
}

// newDeliveries converts a ledger to Deliveries. It does not set Backlog and Skipped.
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
				continue // its entry is out of date until the outcome of the attempt is stored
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
		d.Attempts, d.Aside, d.furthest = append(d.Attempts, c.Taken...), c.Aside, c.furthest()
	}
	if lost := sumLosses(l.trimmed, l.losses); lost.total() > 0 {
		d.Lost = &lost
	}
	d.Cursor = d.position.String()
	slices.SortFunc(d.Events, func(a, b Delivery) int { return cmp.Compare(a.Event, b.Event) })
	slices.SortStableFunc(d.Attempts, func(a, b Attempt) int { return b.Time.Compare(a.Time) })
	return d
}

// Name returns the event's name as shown to users: topic/id.
func (d Delivery) Name() string { return eventName(d.Event) }

// Name returns the event's name as shown to users: topic/id.
func (a Attempt) Name() string { return eventName(a.Event) }

// Name returns the event's name as shown to users: topic/id.
func (a Aside) Name() string { return eventName(a.Event) }

// Narrow filters d in place. It keeps the events that are in one of states (in any, if states is empty) and entered
// that state at since or later, and the attempts made at since or later. If limit is positive, it then keeps only the
// first limit events, and returns how many that removed.
func (d *Deliveries) Narrow(states []State, since time.Time, limit int) (left int) {
	d.Events = slices.DeleteFunc(d.Events, func(e Delivery) bool {
		old := e.State != Sending && e.Since.Before(since) // an attempt in flight is always current
		return old || len(states) > 0 && !slices.Contains(states, e.State)
	})
	d.Attempts = slices.DeleteFunc(d.Attempts, func(a Attempt) bool { return a.Time.Before(since) })
	if limit > 0 && len(d.Events) > limit {
		left = len(d.Events) - limit
		d.Events = d.Events[:limit]
	}
	return left
}

// eventName converts a ref to topic/id. It returns a malformed ref unchanged.
func eventName(ref string) string {
	topic, id, _, err := events.ParseRef(ref)
	if err != nil {
		return ref
	}
	return topic + "/" + id
}

// ParseStates parses a comma-separated list of the states that States returns.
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
	Pending   State = "pending" // the webhook has not reached it yet
	Delivered State = "delivered"
	Dropped   State = "dropped" // by an operator, by in_doubt, or as an old dead letter
	Skipped   State = "skipped" // excluded by start, topics, event_types or filter, or in a SkippedRange
	Unknown   State = "unknown" // settled, but older than the recorded history
)

// Fate is the delivery state of one event, as Find returns it.
type Fate struct {
	Delivery
	Attempts int       `json:"attempts,omitempty"` // as in Delivery; not recorded for settled events
	Recent   []Attempt `json:"recent_attempts"`    // this event's share of the webhook's recent attempts, newest first
}

// Find returns the fate of the event whose id, topic/id or ref is name. The event must still be in the log or in the
// ledger. Errors are ErrNoEvent, ErrWrong and those of Look.
func (o *Operator) Find(ctx context.Context, id, name string) (Fate, error) {
	l, d, err := o.loadDeliveries(ctx, id)
	if err != nil {
		return Fate{}, err
	}
	found, err := findByName(name, d.Events, func(e Delivery) string { return e.Event })
	if err == nil && found == nil {
		found, err = o.findSettledFate(ctx, id, l, d.Topics, name)
	}
	if err != nil {
		return Fate{}, err
	}
	return Fate{*found, found.Attempts, slices.DeleteFunc(d.Attempts, func(a Attempt) bool { return a.Event != found.Event })}, nil
}

// findSettledFate returns the fate of an event that is not being sent, waiting, in doubt or dead.
func (o *Operator) findSettledFate(ctx context.Context, id string, l ledger, topics []string, name string) (*Delivery, error) {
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
		if err := l.passIfSkipped(ctx, o.store, *e); err != nil {
			return nil, err
		}
		return l.deriveFate(id, *e, func() (events.Event, error) { return events.Read(ctx, o.store, *e) })
	}
	ref, err := findByName(name, slices.Sorted(maps.Keys(l.notes)), func(ref string) string { return ref })
	switch {
	case err != nil:
		return nil, err
	case ref != nil && l.history != nil:
		return l.notes[*ref].toDelivery(*ref), nil
	case len(topics) == 0:
		return nil, noEventError(name, nil, "the webhook has no record of it; for a source outside etcd, only undelivered events are recorded")
	}
	return nil, noEventError(name, nil, "it is neither in the webhook's records nor in the log of "+strings.Join(topics, ", "))
}

// toDelivery returns the fate that n records for the event ref.
func (n note) toDelivery(ref string) *Delivery {
	return &Delivery{Event: ref, State: n.State, Since: n.Since, Reason: n.Reason}
}

// deriveFate returns the fate of an event that is in the log and has no entry in the ledger. Such an event was
// delivered if a selection includes it and no note overrides that. read loads the event.
func (l ledger) deriveFate(id string, e events.Listed, read func() (events.Event, error)) (*Delivery, error) {
	ref, ahead := e.Ref(), l.cursor == nil || e.At.Compare(l.cursor.At) > 0
	if n, ok := l.notes[ref]; ok && l.history != nil {
		return n.toDelivery(ref), nil
	}
	if i := l.history.findSkip(e.At); i >= 0 && matchAny(l.cursor.Topics, e.Topic) {
		s := l.history.Skips[i]
		return &Delivery{Event: ref, State: Skipped, Since: s.Since, Reason: s.explain(id)}, nil
	}
	if !ahead && (l.history == nil || e.At.Compare(l.history.Forgotten) <= 0) {
		return &Delivery{Event: ref, State: Unknown, Reason: "the event is settled, but older than the record of delivered and dropped events"}, nil
	}
	fate := &Delivery{Event: ref, State: Skipped, Reason: `the event was published before the webhook started ("start" is "now")`}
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
		fate.State, fate.Reason = Pending, "the webhook has not reached the event yet"
	} else if !matchAny(l.cursor.Topics, e.Topic) {
		fate.Reason = "the event's topic is not in the webhook's topics"
	}
	return fate, nil
}

// classifyEvent applies s to an event in its range of the log, as the holder did, and returns the resulting state.
func (s *selection) classifyEvent(listed events.Listed, read func() (events.Event, error)) (_ State, reason string, _ error) {
	switch m := s.findMask(listed.Topic, listed.At); {
	case !matchAny(s.Topics, listed.Topic) || m != nil && m.Others:
		return Skipped, "the event was published before its topic was added", nil
	case m != nil:
		return Skipped, "", nil // an earlier selection has decided
	case readsClock(s.Filter):
		return Unknown, "the event was delivered or filtered out; the filter depends on the time", nil
	}
	rule := spec{EventTypes: s.Types}
	e, err := read()
	if err == nil {
		err = rule.Filter.UnmarshalText([]byte(s.Filter))
	}
	if err != nil {
		return "", "", fmt.Errorf("find event %s: %w", eventName(listed.Ref()), err)
	}
	if wanted, _ := rule.selects(&e); !wanted || s.wasSkipped(&e) { // if the filter fails, the event is a dead letter or has a note
		return Skipped, "excluded by event_types or filter", nil
	}
	return Delivered, "", nil
}

// Choice selects the events to replay or drop, in exactly one of three ways: by name, by state, or, for a replay, by a
// range of the log that starts after a position or at a time.
type Choice struct {
	Events []string // ids, topic/id, or refs
	All    State
	After  *events.Position
	Since  time.Time
	// Until or Before ends the range: with the event at a position, or before a time. Without them it extends to the
	// end of the log. Without After and Since it starts with the oldest event.
	Until  *events.Position
	Before time.Time
}

// Plan describes a replay or a drop before Carry submits it to the webhook's holder.
type Plan struct {
	Do     Action     `json:"do"`
	Events []Delivery `json:"events"` // the events to replay or drop; those already delivered have no State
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
}

// Plan resolves c to the events that the action would affect. It changes nothing. Errors are ErrWrong, ErrNoEvent and
// those of Look.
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
		p.asks = []Ask{{Do: do, All: c.All}}
		for _, e := range d.Events {
			if e.State == c.All {
				p.Events = append(p.Events, e)
			}
		}
	case len(c.Events) > 0:
		if err := o.planNamed(ctx, p, d, c.Events); err != nil {
			return p, err
		}
	case (c.After == nil || !c.Before.IsZero()) && len(d.Topics) == 0:
		return nil, fmt.Errorf("%w: its events are not stored in etcd and can't be searched by time; give a position", ErrWrong)
	default:
		return p, o.planRange(ctx, p, d, c)
	}
	if err := p.excludeGone(c); err != nil {
		return p, err
	}
	o.excludeWithheld(ctx, p, l, c)
	return p, nil
}

// PlanAll returns a plan for each webhook that has events in the state all, by the webhook's id. It reads only the keys
// of the ledgers, so the events have only a ref and a state, and include those that a replay will omit. The ledger of
// a removed webhook has a plan too. The error may be ErrWrong.
func (o *Operator) PlanAll(ctx context.Context, do Action, all State) (map[string]*Plan, error) {
	if err := (Choice{All: all}).validate(do); err != nil {
		return nil, err
	}
	plans, dir := map[string]*Plan{}, all.dir()
	root := strings.TrimSuffix(cluster.StatePath(cluster.Key{Kind: Kind}, ""), "/")
	err := o.store.List(ctx, lease.Range{Below: root, KeysOnly: true}, func(b cluster.Batch) error {
		for _, r := range b.Records {
			id, name, _ := strings.Cut(strings.TrimPrefix(r.Path, root), "/")
			ref, ok := strings.CutPrefix(name, dir)
			if !ok {
				continue
			}
			if plans[id] == nil {
				plans[id] = &Plan{Do: do, id: id, asks: []Ask{{Do: do, All: all}}}
			}
			plans[id].Events = append(plans[id].Events, Delivery{Event: ref, State: all})
		}
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("list the deliveries of all webhooks: %w", err)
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
		found, err := events.Since(ctx, o.store, d.Topics, end.time)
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
		if !events.AllRead(ctx, o.store) {
			return fmt.Errorf("%w: a node runs an older release, which would replay to the end of the log; upgrade it first, or name events", ErrWrong)
		}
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
	}
	return nil
}

// planNamed adds the named events to p. It searches the ledger's entries first and then, for a replay, the log.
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
		return noEventError(missing[0], candidates, "only events that are waiting, in doubt or dead can be dropped; see drm deliveries")
	}
	return o.planSettled(ctx, p, d, missing, candidates)
}

// planSettled adds named events that have no ledger entry to p, looking them up in the log. Events stored outside etcd
// must be named by ref, and are looked up by the holder. known lists names to suggest.
func (o *Operator) planSettled(ctx context.Context, p *Plan, d Deliveries, names, candidates []string) error {
	if len(d.Topics) == 0 {
		for _, name := range names {
			if _, _, _, err := events.ParseRef(name); err != nil {
				return noEventError(name, candidates, "the webhook has no record of it, and its source is outside etcd; name a delivered event by its ref, as drm deliveries -o json shows it")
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
			err = noEventError(name, candidates, "it is neither in the log nor in the webhook's records")
		}
		switch {
		case err != nil:
			return err
		case found.At.Compare(d.position) > 0:
			return fmt.Errorf("replay event %s: %w yet: the webhook has not reached it, and has consumed the log only up to %s", name, ErrNoEvent, d.Cursor)
		}
		p.addEvent(Delivery{Event: found.Ref()})
	}
	return nil
}

// maxSuggestionCandidates limits the names that are searched for a "did you mean" suggestion.
const maxSuggestionCandidates = 10_000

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

// addEvent adds a request for e to the plan, unless it has one.
func (p *Plan) addEvent(e Delivery) {
	if slices.ContainsFunc(p.asks, func(a Ask) bool { return a.Event == e.Event }) {
		return
	}
	p.Events = append(p.Events, e)
	p.asks = append(p.asks, Ask{Do: p.Do, Event: e.Event})
}

// findByName returns the candidate whose ref matches name, or nil if there is none. It returns an error if
// several match.
func findByName[T any](name string, candidates []T, ref func(T) string) (found *T, err error) {
	for i := range candidates {
		switch r := ref(candidates[i]); {
		case !nameMatches(name, r):
		case found != nil:
			return nil, fmt.Errorf("%w: %s is the name of %s and of %s; give topic/id or the ref", ErrWrong, name, eventName(ref(*found)), eventName(r))
		default:
			found = &candidates[i]
		}
	}
	return found, nil
}

// nameMatches reports whether name is the id, the topic/id or the ref of the event ref.
func nameMatches(name, ref string) bool {
	topic, id, _, err := events.ParseRef(ref)
	return name == ref || err == nil && (name == id || name == topic+"/"+id)
}
