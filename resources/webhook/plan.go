package webhook

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/nearest"
)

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
