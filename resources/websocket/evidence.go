package websocket

import (
	"slices"
	"strings"

	"github.com/drm-cluster/drm/resources/internal/expr"
	"github.com/drm-cluster/drm/resources/internal/pipeline"
	"github.com/drm-cluster/drm/resources/internal/sink"
)

// A server that has forgotten a session rarely refuses to resume it. It greets the client with a new session, or goes on
// with its newest messages. So asking to resume proves nothing, and the gap since the last connection stays open until
// the values that resume.capture finds on the new connection decide:
//
//	a session id, the same as before           resumed
//	a position that continues the last one     resumed; see pipeline.Order
//	another session id                         gap, also after a position that continues
//	a position that restarts or skips          gap, also after the same session id
//	a position that has no order               gap, unless another value or resume.invalid_when vouches for it
//	a sparse position after max_age            the same, because the server may have skipped some
//	no value in the first item                 gap, because a later value would come too late to place it
//
// The spec doesn't say which value is which. How a value behaves within a connection does.

// trait records how a captured value has behaved.
type trait struct {
	pipeline.Order
	Moves  bool `json:"moves,omitempty"`  // it has changed within a connection
	Steady bool `json:"steady,omitempty"` // it came without data, or later data has left it unchanged
}

// isSessionID reports whether the value names a session, and is not a position in it.
func (t trait) isSessionID() bool { return t.Steady && !t.Moves }

// resumeVerdict is what a captured value says about a resume. The highest verdict of a message counts.
type resumeVerdict int

const (
	noVerdict resumeVerdict = iota
	outdated
	unordered
	resumed
	discontinued
	newSession
)

// evidence is what a connection has shown about its resume.
type evidence struct {
	awaited  bool      // the server was asked to resume, and has not shown yet whether it does
	captured []string  // the names of the values that this connection has captured
	excused  *sink.Gap // the gap that the resume seems to have filled; nil once it is reported
	// overlaps means that the previous connection is still open. Positions then say nothing, because either connection
	// may have the next message.
	overlaps bool
	// outdated means that the values were last known to be the server's newest more than resume.max_age ago.
	outdated bool
}

// verdictReasons explains the verdicts that cause a gap.
var verdictReasons = map[resumeVerdict]string{
	noVerdict: "the first message has no value for resume.capture; if it is no data, exclude it with filter",
	outdated:  "resume.%s may be older than resume.max_age", unordered: "the values of resume.%s have no order",
	discontinued: "resume.%s does not continue", newSession: "resume.%s has changed",
}

// awaitEvidence prepares judging the resume of a new connection.
func (s *session) awaitEvidence() {
	s.gapIsCertain = s.gap != nil && s.gapIsCertain
	s.evidence = evidence{awaited: s.resumed && !s.gapIsCertain, outdated: s.resumed && s.resume.isOutdated()}
	if old := s.oldSession; old != nil && s.gap == nil {
		from := old.transport.watermark.FindGapStart()
		s.evidence = evidence{overlaps: true, excused: &sink.Gap{From: from, Reason: "the server requested a connection to another url"}}
	}
}

// judgeResume closes the open gap, or makes it certain, if a message's captured values decide about it. isData means
// that the message has items for the sink, which the gap must precede.
func (s *session) judgeResume(captured map[string]any, isData bool) {
	if s.resume == nil {
		return
	}
	e := &s.evidence
	v, name := s.resume.observe(captured, isData, e)
	asked := s.established || len(s.spec.Resume.Send) == 0 // a greeting precedes resume.send, and can't confirm it
	switch {
	case e.excused != nil && (v == newSession || v == discontinued && !e.overlaps):
		s.gap, e.excused = e.excused, nil
	case !e.awaited, v == noVerdict && (!isData || !s.established):
		return
	case v == resumed || v == unordered && !s.spec.Resume.InvalidWhen.Empty():
		if asked {
			e.awaited, e.excused, s.gap = false, s.gap, nil
			s.resume.inGap = 0
		}
		return
	}
	e.awaited, s.gapIsCertain = false, true
	if s.gap != nil {
		s.gap.Reason += "; the session may not have been resumed: " + strings.Replace(verdictReasons[v], "%s", name, 1)
	}
}

// observe updates the traits with the values that a message has captured. e lists the names that the connection has
// captured before, and is extended. The others are compared with the values from the last connection, and observe
// returns their verdict and the name that gives it.
func (rs *resumeState) observe(captured map[string]any, isData bool, e *evidence) (highest resumeVerdict, by string) {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	for name := range rs.spec.Capture {
		t := rs.traits[name]
		previous, known := formatCaptured(rs.valuesLocked()[name])
		next, found := formatCaptured(captured[name])
		switch {
		case found && !slices.Contains(e.captured, name):
			e.captured = append(e.captured, name)
			if v := t.judgeFirst(previous, next, e.outdated); known && v > highest {
				highest, by = v, name
			}
			t.Steady = t.Steady || !isData
		case found && known && next != previous:
			t.Moves = true
			t.Observe(previous, next)
		case known && isData:
			t.Steady = true
		}
		rs.traits[name] = t
	}
	return highest, by
}

// judgeFirst returns the verdict of the first value of a connection. previous is empty if there was none before.
func (t *trait) judgeFirst(previous, next string, isOutdated bool) resumeVerdict {
	switch {
	case next == previous && previous != "":
		return resumed
	case previous == "", strings.Contains(next, "://"): // a server may name another address at any time
		return noVerdict
	case t.isSessionID():
		return newSession
	case t.ObserveResume(previous, next):
		if isOutdated && !t.Consecutive {
			return outdated
		}
		return resumed
	case pipeline.IsRewind(previous, next):
		return resumed
	case pipeline.HaveSameForm(previous, next):
		return discontinued
	}
	return unordered
}

// formatCaptured returns a captured value as text that is the same before and after it was stored. It returns false for
// nil.
func formatCaptured(v any) (string, bool) {
	text, ok := pipeline.FormatScalar(v)
	if !ok {
		encoded, _ := expr.Canonical(v) // a value that can't be encoded can't be stored either
		text = string(encoded)
	}
	return text, v != nil
}
