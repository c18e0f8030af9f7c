package eventlog

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/lease"
)

// Listed identifies a stored event, without its content.
type Listed struct {
	Topic, ID string
	At        events.Position
	Path      string // of the event's key
}

// Ref returns the event's ref; see Event.Ref.
func (l Listed) Ref() string { return events.Event{Topic: l.Topic, ID: l.ID, At: l.At}.Ref() }

// List calls each for every stored event of topics, which are names or globs, in no particular order. Events may be
// published and read meanwhile. List reads only keys, and stops at the first error from each.
func List(ctx context.Context, store *lease.Store, topics []string, each func(Listed) error) error {
	for i, glob := range topics {
		prefix, _, isGlob := strings.Cut(glob, "*")
		if !isGlob {
			prefix += "/"
		}
		err := store.List(ctx, lease.Range{Below: Root + prefix, KeysOnly: true}, func(b cluster.Batch) error {
			for _, r := range b.Records {
				l, ok := listedOf(r)
				duplicate := slices.ContainsFunc(topics[:i], func(before string) bool { return Match(before, l.Topic) })
				if !ok || duplicate || !Match(glob, l.Topic) {
					continue
				}
				if err := each(l); err != nil {
					return err
				}
			}
			return nil
		})
		if err != nil {
			return fmt.Errorf("list topics %s: %w", glob, err)
		}
	}
	return nil
}

// List is the function List on the store of l.
func (l *Log) List(ctx context.Context, topics []string, each func(Listed) error) error {
	return List(ctx, l.store, topics, each)
}

// Read returns a listed event; the error is ErrGone if it was deleted or overwritten since.
func Read(ctx context.Context, store *lease.Store, l Listed) (events.Event, error) {
	found, err := store.Read(ctx, l.Path)
	if err == nil && (found[0].Deleted || found[0].Rev != l.At.Rev) {
		err = ErrGone
	}
	if err != nil {
		return events.Event{}, fmt.Errorf("read event %s: %w", l.Ref(), err)
	}
	return FromRecord(found[0]), nil
}

// ErrNoTimes means that the log can't be searched by time, because its events have none.
var ErrNoTimes = errors.New("no event in these topics has a time")

// Since returns the position before the first event of topics that was published at t or later, or the zero Position if
// that is the very first event. For events without a publishing time, such as those put with etcdctl, it uses
// Event.Time, and assumes that those times are in order. An event without a usable time is grouped with the events
// after it.
func Since(ctx context.Context, store *lease.Store, topics []string, t time.Time) (events.Position, error) {
	var all []Listed
	err := List(ctx, store, topics, func(l Listed) error { all = append(all, l); return nil })
	if err != nil {
		return events.Position{}, err
	}
	slices.SortFunc(all, func(a, b Listed) int { return a.At.Compare(b.At) })
	s := timeSearch{ctx: ctx, store: store, since: t, foundTime: len(all) == 0}
	first, end := s.bisect(all, func(e *events.Event) time.Time { return e.Published })
	begin, _ := s.bisect(all[first:end], eventTimeSince(s.floor))
	first += begin
	switch {
	case s.err != nil:
		return events.Position{}, fmt.Errorf("find events published since %s: %w", t.Format(time.RFC3339), s.err)
	case !s.foundTime:
		return events.Position{}, fmt.Errorf("find events published since %s: %w; give a position instead", t.Format(time.RFC3339), ErrNoTimes)
	case first == 0:
		return events.Position{}, nil
	}
	return all[first-1].At, nil
}

// timeSearch is a binary search for a time among listed events.
type timeSearch struct {
	ctx       context.Context
	store     *lease.Store
	since     time.Time
	foundTime bool      // some event had a time
	floor     time.Time // the time of the last event found to be before since
	err       error
}

// eventTimeSince returns a function that returns Event.Time, or the zero time if that is before floor. floor is the
// time of an event that is known to be older, so an earlier time is implausible.
func eventTimeSince(floor time.Time) func(*events.Event) time.Time {
	return func(e *events.Event) time.Time {
		if e.Time.Before(floor) {
			return time.Time{}
		}
		return e.Time
	}
}

// bisect searches candidates by the time that when returns, which it assumes to be in order. All events before index
// first are earlier than s.since, and the event at end is not. The events in between have no such time.
func (s *timeSearch) bisect(candidates []Listed, when func(*events.Event) time.Time) (first, end int) {
	last := len(candidates) // the end of the range that remains to be searched
	for end = last; first < last && s.err == nil; {
		middle := first + (last-first)/2
		at, t := s.firstTime(candidates[middle:last], when)
		switch {
		case t.IsZero():
			last = middle
		case t.Before(s.since):
			first, s.floor = middle+at+1, t
		default:
			last, end = middle, middle+at
		}
	}
	return first, end
}

// firstTime returns the index and time of the first event that has a time, or the zero time if none has.
func (s *timeSearch) firstTime(candidates []Listed, when func(*events.Event) time.Time) (i int, t time.Time) {
	const chunkSize = 64
	for i < len(candidates) && s.err == nil {
		var paths []string
		for _, l := range candidates[i:min(i+chunkSize, len(candidates))] {
			paths = append(paths, l.Path)
		}
		records, err := s.store.Read(s.ctx, paths...)
		s.err = err
		for _, r := range records {
			e := FromRecord(r)
			if t := when(&e); !r.Deleted && !t.IsZero() {
				s.foundTime = true
				return i, t
			}
			i++
		}
	}
	return 0, time.Time{}
}

// Window retains the smallest items of a sequence, up to a limit, in whatever order they are added. It holds at most
// twice the limit in memory.
type Window[T any] struct {
	limit      int
	compare    func(a, b T) int
	items      []T
	isFull     bool // items starts with limit sorted items
	overflowed bool
}

// NewWindow returns a Window for the limit smallest items by compare. limit must be at least 1.
func NewWindow[T any](limit int, compare func(a, b T) int) *Window[T] {
	return &Window[T]{limit: limit, compare: compare}
}

// Add offers an item to the window.
func (w *Window[T]) Add(v T) {
	if w.isFull && w.compare(v, w.items[w.limit-1]) >= 0 {
		w.overflowed = true
		return
	}
	w.items = append(w.items, v)
	if len(w.items) >= 2*w.limit {
		w.trim()
	}
}

// trim sorts the items and discards those beyond the limit.
func (w *Window[T]) trim() {
	slices.SortFunc(w.items, w.compare)
	if len(w.items) >= w.limit {
		w.isFull, w.overflowed = true, w.overflowed || len(w.items) > w.limit
		clear(w.items[w.limit:])
		w.items = w.items[:w.limit]
	}
}

// First returns the retained items, sorted, and reports whether any were discarded.
func (w *Window[T]) First() (first []T, more bool) {
	w.trim()
	return w.items, w.overflowed
}
