package webhook

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/resources"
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

// inferMatches sets the match of entries that an older release has attempted under the filter of s, if that filter
// reads the clock and so can't be asked again.
func (l ledger) inferMatches(s *spec) {
	if l.history == nil || !readsClock(s.Filter.String()) {
		return
	}
	for _, entries := range l.entries {
		for ref, e := range entries {
			if e.Match == "" && e.Attempt > 0 && l.history.hasOnlyRule(s, ref) {
				e.Match = s.hashRule()
				entries[ref] = e
			}
		}
	}
}

// hasOnlyRule reports whether the event ref was read under the event_types and filter of s, and under no others.
func (h *history) hasOnlyRule(s *spec, ref string) (wasRead bool) {
	_, _, at, _ := events.ParseRef(ref)
	for i, sel := range h.Selections {
		if at.Compare(sel.After) <= 0 || i < len(h.Selections)-1 && at.Compare(sel.Until) > 0 {
			continue
		}
		if sel.Filter != s.Filter.String() || !slices.Equal(sel.Types, s.EventTypes) {
			return false
		}
		wasRead = true
	}
	return wasRead
}

// candidate is an event that is not in memory, and may have to be withheld.
type candidate struct {
	ref   string
	match match
}

// loadEvent returns the event of d for an attempt or a probe. An event that is still in memory was selected by this
// run. The error may be errWithheld or events.ErrGone.
func (sc *scope) loadEvent(d *delivery) (events.Event, error) {
	if d.event != nil {
		return *d.event, nil
	}
	return sc.spec.readSelected(sc.ctx, sc.source.Get, candidate{d.ref, d.match})
}

// subjectError is the error of a stream for a message that the spec's subjects or consumer exclude.
type subjectError interface {
	error
	ExcludedSubject() string
}

// readSelected reads an event with get, and returns it if the spec selects it. The error may be errWithheld or
// events.ErrGone.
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
	if topic, _, _, err := events.ParseRef(c.ref); err == nil && s.Source.jetstream == nil && !matchAny(s.Topics, topic) {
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

// withhold makes d a dead letter because of an errWithheld error, and cancels its attempt or probe. The pacer doesn't
// count a failure, because the receiver was not called. d must not be in the due heap.
func (l *lane) withhold(d *delivery, cause error, now time.Time) {
	if l.active[d.ref] != nil && !d.needsProbe() {
		d.attempt--
	}
	delete(l.active, d.ref)
	l.cursorDirty = true
	l.deleteNote(d.ref) // a replay has noted the event as delivered
	l.putWithheld(d, cause, now)
	l.markSettled(d, resources.FateDead, now)
}

// putWithheld queues the write of the dead letter for a withheld event.
func (l *lane) putWithheld(d *delivery, cause error, since time.Time) {
	d.match, d.deadReason = matchNone, cause.Error()
	if errors.Is(cause, errInherited) {
		d.match = matchInherited
	}
	if d.dir == doubtDir {
		d.deadReason += "; it was in doubt, so an earlier attempt may have arrived"
	}
	l.putEntry(d, deadDir, entry{Since: since, Reason: d.deadReason})
}

// deadLetterUnfiltered makes a dead letter of an event on which the filter or the ordering key can't be evaluated. Only
// in the first case is the event withheld.
func (l *lane) deadLetterUnfiltered(e events.Event, cause error, now time.Time) {
	d := &delivery{ref: e.Ref(), match: l.rule, deadReason: cause.Error()}
	if l.unsettled[d.ref] != nil || l.active[d.ref] != nil { // the log is read again
		l.advancePast(e, now)
		return
	}
	d.firstAttemptAt = l.deleteDeadLetter(d.ref)
	if err := l.spec.checkContent(&e); err != nil {
		l.putWithheld(d, err, now)
	} else {
		l.putEntry(d, deadDir, entry{Since: now, Reason: d.deadReason})
	}
	l.skip(e, now)
	l.onFate(resources.FateDead, d)
}

// settleDeselected handles an unacknowledged message whose subject an edit has excluded. If the stream would delete it,
// and the ledger has no record of it, it is withheld.
func (l *lane) settleDeselected(ref string, now time.Time) {
	_, hasNote := l.notes.byRef[ref]
	if l.checkpoints.current.KeepsAcked || hasNote || l.isDead(ref) || l.unsettled[ref] != nil || l.active[ref] != nil {
		l.queueAck(ref)
		return
	}
	l.withhold(&delivery{ref: ref}, errOtherSubject, now)
}
