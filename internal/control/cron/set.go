package cron

import "time"

// MaxCounted is the highest count of a Span.
const MaxCounted = 100_000

// Set has the times of several expressions. A time that two of them share counts once.
type Set []*Expression

// Next returns the first time after t, or the zero time if there is none.
func (s Set) Next(t time.Time) (first time.Time) {
	for _, e := range s {
		if next := e.Next(t); first.IsZero() || !next.IsZero() && next.Before(first) {
			first = next
		}
	}
	return first
}

// IsDue reports whether there is a time in (after, until].
func (s Set) IsDue(after, until time.Time) bool {
	next := s.Next(after)
	return !next.IsZero() && !next.After(until)
}

// FindNewest returns the newest time in (after, until], which must exist. It bisects, because after may be any number
// of times ago.
func (s Set) FindNewest(after, until time.Time) time.Time {
	for until.Sub(after) > time.Second {
		if middle := after.Add(until.Sub(after) / 2); s.IsDue(middle, until) {
			after = middle
		} else {
			until = middle
		}
	}
	return s.Next(after)
}

// Span describes consecutive times of a Set.
type Span struct {
	First, Last time.Time
	Count       int // at most MaxCounted
}

// FindSpan returns the times in (after, until]. The Span is zero if there are none.
func (s Set) FindSpan(after, until time.Time) (span Span) {
	if !s.IsDue(after, until) {
		return span
	}
	span = Span{First: s.Next(after), Last: s.FindNewest(after, until), Count: 1}
	for t := span.First; t.Before(span.Last) && span.Count < MaxCounted; t = s.Next(t) {
		span.Count++
	}
	return span
}
