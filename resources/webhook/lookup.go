package webhook

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/drm-cluster/drm/events"
)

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
