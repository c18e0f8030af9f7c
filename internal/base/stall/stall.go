// Package stall lets a run that can't deliver tell its node whether another node should try.
//
// A feed or a webhook keeps running while its destination fails, so the node sees no failed runs or connection
// attempts. The run reports an *Error in its condition instead. Only failures without an answer count towards a trial
// on another node, because any answer shows that this machine reaches the destination.
//
// A user's handler counts no attempts, so the node judges it by its reports, through a Health.
//
// A run with buffered messages can refuse a trial, and any other optional move, through its Hooks. At a planned
// stop, the Hooks give it time to deliver them, or pass them on to the next run.
//
// In turn, the node tells a run of an operator's retry: by Error.Retry or, if it starts a new run, by the Hooks.
package stall

import (
	"errors"
	"time"
)

// TrialAfter is how long attempts must have gone unanswered before another node is tried. It is a time and not a number
// of attempts, because five attempts take a second for one spec and hours for another.
const TrialAfter = 15 * time.Second

// Error is the error of a run that can't deliver. It must not be modified once it is reported.
type Error struct {
	Err        error
	Unanswered Streak
	// Pinned means that a move would now have to wait for requests. Buffered messages are protected by the run's Hooks.
	Pinned bool
	// Retry, if set, ends the run's backoff without blocking. The node calls it in place of a restart, which would lose
	// the run's buffer.
	Retry func()
}

// Error returns the text of e.Err.
func (e *Error) Error() string { return e.Err.Error() }

// Unwrap returns e.Err.
func (e *Error) Unwrap() error { return e.Err }

// Find returns a copy of the *Error that err wraps, or the zero Error.
func Find(err error) Error {
	if e, ok := errors.AsType[*Error](err); ok {
		return *e
	}
	return Error{}
}

// Streak describes consecutive attempts that got no answer. The zero Streak has none.
type Streak struct {
	// Destination and Cause are the same on all nodes that have the same failure, whichever resources they hold.
	Destination, Cause string

	first, last time.Time
}

// Add records an attempt to reach destination that failed with err.
func (s *Streak) Add(destination string, err error, now time.Time) {
	for errors.Unwrap(err) != nil { // the wrappers name the resource's own subject, path or message
		err = errors.Unwrap(err)
	}
	if !s.HasBegun() {
		s.first = now
	}
	s.Destination, s.Cause, s.last = destination, err.Error(), now
}

// HasBegun reports whether the last attempt got no answer.
func (s Streak) HasBegun() bool { return !s.first.IsZero() }

// HasLasted reports whether the first and the last attempt are at least d apart.
func (s Streak) HasLasted(d time.Duration) bool { return s.last.Sub(s.first) >= d }
