package events

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/lease"
)

// Listed is an event that lies in the log, without what it says.
type Listed struct {
	Topic, ID string
	At        Position
	Path      string // of its key
}

// Ref is that of the event.
func (l Listed) Ref() string { return Event{Topic: l.Topic, ID: l.ID, At: l.At}.Ref() }

// List passes on what lies in some topics, names or globs, whoever publishes and reads meanwhile, in no order. It reads
// keys only; an error of each ends it.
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

// Read returns a listed event; the error is ErrGone if it was deleted or overwritten since.
func Read(ctx context.Context, store *lease.Store, l Listed) (Event, error) {
	found, err := store.Read(ctx, l.Path)
	if err == nil && (found[0].Deleted || found[0].Rev != l.At.Rev) {
		err = ErrGone
	}
	if err != nil {
		return Event{}, fmt.Errorf("read event %s: %w", l.Ref(), err)
	}
	return readEvent(found[0]), nil
}

// Excerpt is a part of a topic, for people to look at: events in the order of the log. More says that others come after
// them.
type Excerpt struct {
	Events []Event
	More   bool
}

// maxExcerptBytes is how many bytes of values an excerpt has, unless a single event has more.
const maxExcerptBytes = 4 << 20

// Look returns the first events of a topic after a position or, without one, the last that there are: at most so many,
// at least one, and fewer where they are large. It lists the keys of the topic, which takes a second for some hundred
// thousand, in memory that does not grow with them.
func Look(ctx context.Context, store *lease.Store, topic string, after *Position, limit int) (Excerpt, error) {
	order := func(a, b Listed) int { return a.At.Compare(b.At) }
	if after == nil {
		order = func(a, b Listed) int { return b.At.Compare(a.At) }
	}
	w := NewWindow(limit, order)
	err := List(ctx, store, []string{topic}, func(l Listed) error {
		if after == nil || l.At.Compare(*after) > 0 {
			w.Add(l)
		}
		return ctx.Err()
	})
	if err != nil {
		return Excerpt{}, err
	}
	first, more := w.First()
	found, cut, err := readExcerpt(ctx, store, first)
	if err != nil {
		return Excerpt{}, fmt.Errorf("read events of topic %s: %w", topic, err)
	}
	if after == nil {
		slices.Reverse(found)
		return Excerpt{Events: found}, nil
	}
	return Excerpt{Events: found, More: more || cut}, nil
}

// readExcerpt reads events until they are too large together, which cut tells. It leaves out what was deleted or overwritten
// meanwhile.
func readExcerpt(ctx context.Context, store *lease.Store, listed []Listed) (found []Event, truncated bool, err error) {
	size := 0
	for chunk := range slices.Chunk(listed, 16) {
		var paths []string
		for _, l := range chunk {
			paths = append(paths, l.Path)
		}
		records, err := store.Read(ctx, paths...)
		if err != nil {
			return nil, false, err
		}
		for i, r := range records {
			if r.Deleted || r.Rev != chunk[i].At.Rev {
				continue
			}
			if size += len(r.Value); size > maxExcerptBytes && len(found) > 0 {
				return found, true, nil
			}
			e := readEvent(r)
			found = append(found, e)
		}
	}
	return found, false, nil
}

// MarshalJSON tells of an event by the names that CloudEvents has, with its position and topic, and with its extensions
// in an object.
func (e Event) MarshalJSON() ([]byte, error) {
	out := struct {
		ID          string            `json:"id"`
		OwnID       string            `json:"own_id,omitempty"`
		Topic       string            `json:"topic"`
		Position    string            `json:"position"`
		Type        string            `json:"type"`
		Source      string            `json:"source"`
		Subject     string            `json:"subject,omitempty"`
		Schema      string            `json:"dataschema,omitempty"`
		Time        time.Time         `json:"time,omitzero"`
		Extensions  map[string]string `json:"extensions,omitempty"`
		Published   time.Time         `json:"published,omitzero"`
		Aside       string            `json:"put_aside,omitempty"`
		ContentType string            `json:"datacontenttype,omitempty"`
		Data        any               `json:"data,omitempty"`
		Bytes       []byte            `json:"data_base64,omitempty"`
	}{
		e.ID, e.OwnID, e.Topic, e.At.String(), e.Type, e.Source, e.Subject, e.Schema, e.Time, e.Extensions, e.Published, e.Aside, e.ContentType, nil, nil,
	}
	if e.OwnID == e.ID {
		out.OwnID = ""
	}
	switch {
	case len(e.Data) == 0:
	case isJSON(e.ContentType) && json.Valid(e.Data):
		out.Data = json.RawMessage(e.Data)
	case utf8.Valid(e.Data):
		out.Data = string(e.Data)
	default:
		out.Bytes = e.Data
	}
	return json.Marshal(out)
}

// ErrNoTimes says that the log can't be searched by time, since its events have none.
var ErrNoTimes = errors.New("no event there says when it was published or happened")

// Since returns the position before the first event of some topics that was published at a time or later; the zero
// Position if that is the very first. For events without a time of publishing, such as those put with etcdctl, it uses
// the time at which they happened, and assumes that these are in order. An event without a usable time counts with
// those after it.
func Since(ctx context.Context, store *lease.Store, topics []string, t time.Time) (Position, error) {
	var all []Listed
	err := List(ctx, store, topics, func(l Listed) error { all = append(all, l); return nil })
	if err != nil {
		return Position{}, err
	}
	slices.SortFunc(all, func(a, b Listed) int { return a.At.Compare(b.At) })
	s := timeSearch{ctx: ctx, store: store, since: t, foundTime: len(all) == 0}
	first, end := s.bisect(all, func(e *Event) time.Time { return e.Published })
	begin, _ := s.bisect(all[first:end], eventTimeSince(s.floor))
	first += begin
	switch {
	case s.err != nil:
		return Position{}, fmt.Errorf("find what was published since %s: %w", t.Format(time.RFC3339), s.err)
	case !s.foundTime:
		return Position{}, fmt.Errorf("find what was published since %s: %w; name a position instead", t.Format(time.RFC3339), ErrNoTimes)
	case first == 0:
		return Position{}, nil
	}
	return all[first-1].At, nil
}

// timeSearch looks for a time among events.
type timeSearch struct {
	ctx       context.Context
	store     *lease.Store
	since     time.Time
	foundTime bool      // some event had a time
	floor     time.Time // of the last event that was found to be earlier
	err       error
}

// eventTimeSince returns when an event happened; the zero time if that is before the time of an event that is known to be
// older.
func eventTimeSince(floor time.Time) func(*Event) time.Time {
	return func(e *Event) time.Time {
		if e.Time.Before(floor) {
			return time.Time{}
		}
		return e.Time
	}
}

// bisect searches by one of the events' times, which it takes to be in order. The event that is looked for lies from
// first to end: everything before first is earlier, and end is of the time or later. Events in between have no such
// time.
func (s *timeSearch) bisect(among []Listed, when func(*Event) time.Time) (first, end int) {
	last := len(among) // where the half that was looked at ended
	for end = last; first < last && s.err == nil; {
		middle := first + (last-first)/2
		at, t := s.firstTime(among[middle:last], when)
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

// firstTime returns the time of the first event that has one, and which that is; the zero time if none does.
func (s *timeSearch) firstTime(among []Listed, when func(*Event) time.Time) (i int, t time.Time) {
	const chunkSize = 64
	for i < len(among) && s.err == nil {
		var paths []string
		for _, l := range among[i:min(i+chunkSize, len(among))] {
			paths = append(paths, l.Path)
		}
		records, err := s.store.Read(s.ctx, paths...)
		s.err = err
		for _, r := range records {
			e := readEvent(r)
			if t := when(&e); !r.Deleted && !t.IsZero() {
				s.foundTime = true
				return i, t
			}
			i++
		}
	}
	return 0, time.Time{}
}

// Window keeps the first few of many items, by an order, whatever order they come in. It holds twice as many at most.
type Window[T any] struct {
	limit      int
	compare    func(a, b T) int
	items      []T
	isFull     bool // all has the first ones, sorted, up to most
	overflowed bool
}

// NewWindow returns a window of so many, at least one.
func NewWindow[T any](limit int, compare func(a, b T) int) *Window[T] {
	return &Window[T]{limit: limit, compare: compare}
}

// Add offers one.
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

func (w *Window[T]) trim() {
	slices.SortFunc(w.items, w.compare)
	if len(w.items) >= w.limit {
		w.isFull, w.overflowed = true, w.overflowed || len(w.items) > w.limit
		clear(w.items[w.limit:])
		w.items = w.items[:w.limit]
	}
}

// First returns what was kept, sorted, and whether something was left out.
func (w *Window[T]) First() (first []T, more bool) {
	w.trim()
	return w.items, w.overflowed
}
