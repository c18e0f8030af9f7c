package webhook

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"sync"

	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/internal/base/limit"
	"github.com/drm-cluster/drm/internal/eventlog"
)

// The ledger outlives the spec under which it was written, and an operator can name any event. An event that is read
// again for an attempt, a probe or a copy therefore comes from spec.readSelected. If the spec doesn't select it, the
// event is withheld: it becomes a dead letter of which no copy is sent.

// errWithheld is wrapped by every error that says why the spec doesn't select an event.
var errWithheld = errors.New("withheld")

// errInherited is why the events of a removed webhook are withheld from another account under the same name.
var errInherited = fmt.Errorf("%w: %w; if the event is meant for this receiver, replay it by name or with --since, and otherwise drop it",
	errWithheld, errOtherAccount)

var errOtherSubject = newWithheldError("the source's subjects don't include the event's subject")

// newWithheldError returns an errWithheld error with a cause and the remedy. The cause must not quote the event's data.
func newWithheldError(cause string) error {
	return fmt.Errorf("%w: %s; drop the event, or change the spec to select it and replay it", errWithheld, cause)
}

// match records in the ledger how an event was selected: it is the result of spec.hashRule when the event was taken
// from the log, or one of the constants. It is empty if that is unknown, as in the entries of older releases.
type match string

const (
	matchNone      match = "none"      // the event was withheld
	matchInherited match = "inherited" // the event was selected for another account; see errInherited
)

// hashRule returns a hash of the fields that select events, except topics, which can be checked against a ref. It is
// empty if the spec has no such fields.
func (s *spec) hashRule() match {
	rule := []any{s.EventTypes, s.Filter.String()}
	if stream := s.Source.jetstream; stream != nil {
		rule = append(rule, stream.Name(), stream.Subjects, stream.Consumer)
	} else if len(s.EventTypes) == 0 && s.Filter.Empty() {
		return ""
	}
	sum := sha256.Sum256(fmt.Appendf(nil, "%q", rule))
	return match(hex.EncodeToString(sum[:8]))
}

// candidate is an event that is not in memory, and may have to be withheld.
type candidate struct {
	ref   string
	match match
}

// newCandidate returns the event ref, whose entry has the match m. To name an event overrules matchInherited.
func newCandidate(ref string, m match, isNamed bool) candidate {
	if isNamed && m == matchInherited {
		m = ""
	}
	return candidate{ref, m}
}

// subjectError is the error of a stream for a message that the spec's subjects or consumer exclude.
type subjectError interface {
	error
	ExcludedSubject() string
}

// readSelected reads an event with get, and returns it if the spec selects it. The error may be errWithheld or
// eventlog.ErrGone.
func (s *spec) readSelected(ctx context.Context, get func(context.Context, string) (events.Event, error), c candidate) (events.Event, error) {
	if err := s.checkOrigin(c); err != nil {
		return events.Event{}, err
	}
	e, err := get(ctx, c.ref)
	if _, excluded := errors.AsType[subjectError](err); excluded {
		return events.Event{}, errOtherSubject
	}
	if err != nil {
		return events.Event{}, fmt.Errorf("read event %s again: %w", c.ref, err)
	}
	// A filter that calls now() decides once. Otherwise a filter for fresh events would cancel their retries.
	if readsClock(s.Filter.String()) && c.match == s.hashRule() {
		return e, nil
	}
	if err := s.checkContent(&e); err != nil {
		return events.Event{}, err
	}
	return e, nil
}

// checkOrigin returns an errWithheld error if c belongs to another account or to a topic that the spec lacks.
func (s *spec) checkOrigin(c candidate) error {
	if c.match == matchInherited {
		return errInherited
	}
	if topic, _, _, err := eventlog.ParseRef(c.ref); err == nil && s.Source.jetstream == nil && !matchAny(s.Topics, topic) {
		return newWithheldError("topics doesn't include the event's topic")
	}
	return nil
}

// checkContent returns an errWithheld error unless e passes event_types and filter.
func (s *spec) checkContent(e *events.Event) error {
	switch selected, err := s.selects(e); {
	case err != nil:
		return newWithheldError(err.Error())
	case !selected:
		return newWithheldError("event_types or filter excludes the event")
	}
	return nil
}

// hasSelected reports whether the spec is known to select c, without reading the event.
func (s *spec) hasSelected(c candidate) bool {
	rule := s.hashRule()
	return s.checkOrigin(c) == nil && (rule == "" || rule == c.match)
}

// lookup is the result of spec.lookUp.
type lookup struct {
	gone      []string         // refs
	withheld  map[string]error // by ref
	unchecked int              // events that may have to be withheld, and could not be read
}

// lookUp finds the candidates that are gone or must be withheld. It reads them with get, for up to lookupTimeout.
func (s *spec) lookUp(ctx context.Context, get func(context.Context, string) (events.Event, error), all []candidate) lookup {
	ctx, cancel := limit.WithTimeout(ctx, lookupTimeout, nil).FixDeadline()
	defer cancel()
	errs := make([]error, len(all))
	var workers sync.WaitGroup
	for first := range min(lookupWorkers, len(all)) {
		workers.Go(func() {
			for i := first; i < len(all); i += lookupWorkers {
				if errs[i] = cmp.Or(s.checkOrigin(all[i]), ctx.Err()); errs[i] == nil {
					_, errs[i] = s.readSelected(ctx, get, all[i])
				}
			}
		})
	}
	workers.Wait()
	found := lookup{withheld: map[string]error{}}
	for i, err := range errs {
		switch {
		case errors.Is(err, errWithheld):
			found.withheld[all[i].ref] = err
		case errors.Is(err, eventlog.ErrGone):
			found.gone = append(found.gone, all[i].ref)
		case err != nil && !s.hasSelected(all[i]):
			found.unchecked++
		}
	}
	return found
}

// excludesEvent reports whether event_types or filter certainly exclude e.
func (s *spec) excludesEvent(e *events.Event) bool {
	selected, err := s.selects(e)
	return err == nil && !selected
}

// newSelection returns the spec's rule for the log after a position.
func (s *spec) newSelection(after events.Position) selection {
	return selection{After: after, Topics: s.Topics, Types: s.EventTypes, Filter: s.Filter.String()}
}
