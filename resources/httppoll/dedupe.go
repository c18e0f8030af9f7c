package httppoll

import (
	"encoding/binary"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/drm-cluster/drm/state"
)

const (
	seenDir = "seen/"
	// segmentCapacity is how many items are remembered under one key: what one new item makes to be written anew is 4 KiB
	// at the most, however many are remembered, and atOnce of them take three keys of one write.
	segmentCapacity = 512
)

// dedupeWindow remembers delivered items by 8 bytes each, in segments, each a key in the store. New items go into the last
// segment, and the first is forgotten as a whole. An item that is still listed is added again once a quarter of its
// time to live is over, or half of all items came after it. So an item is remembered for 1 to 1.5 times its time to
// live after it was last listed. And nothing of a list that fills less than half of the window is forgotten between two
// polls, however far apart they are.
type dedupeWindow struct {
	max      int
	ttl      time.Duration
	segments []*segment
	size     int // of all
}

type segment struct {
	number    uint64    // its name
	createdAt time.Time // when its first item was added
	items     []uint64
}

func newDedupeWindow(d dedupeSpec) *dedupeWindow {
	return &dedupeWindow{max: d.Max, ttl: time.Duration(d.TTL)}
}

// load adds a segment as it lies in the store. They come in the order of their names.
func (w *dedupeWindow) load(r state.Record) error {
	number, err := strconv.ParseUint(strings.TrimPrefix(r.Name, seenDir), 16, 64)
	if err != nil || len(r.Value) < 8 || len(r.Value)%8 != 0 {
		return fmt.Errorf("read %s: %w", r.Name, errors.Join(err, errors.New("it is not what drm has written there; delete the key, and items may come twice")))
	}
	s := &segment{number: number, createdAt: time.Unix(int64(binary.BigEndian.Uint64(r.Value)), 0)}
	for at := 8; at < len(r.Value); at += 8 {
		s.items = append(s.items, binary.BigEndian.Uint64(r.Value[at:]))
	}
	w.segments, w.size = append(w.segments, s), w.size+len(s.items)
	return nil
}

// knownItems returns the items that are remembered. The value is true for those to add again when they are still listed.
func (w *dedupeWindow) knownItems(now time.Time) map[uint64]bool {
	known := make(map[uint64]bool, w.size)
	behind := w.size
	for _, s := range w.segments {
		behind -= len(s.items)
		for _, item := range s.items {
			known[item] = behind >= w.max/2 || w.needsRefresh(s, now)
		}
	}
	return known
}

// needsRefresh tells whether a segment is so old that its items are to be added again.
func (w *dedupeWindow) needsRefresh(s *segment, now time.Time) bool {
	return now.Sub(s.createdAt) > w.ttl/4
}

// add remembers items and returns what is to be written for it.
func (w *dedupeWindow) add(items []uint64, now time.Time) (changes []state.Change) {
	var changed []*segment
	for _, item := range items {
		last := w.openSegment(now)
		last.items = append(last.items, item)
		w.size++
		if len(changed) == 0 || changed[len(changed)-1] != last {
			changed = append(changed, last)
		}
	}
	for _, s := range changed {
		changes = append(changes, state.Change{Name: s.key(), Value: s.encode()})
	}
	return changes
}

// evict returns the deletions of segments that are too old or too many, at most one write's worth; nil if there are
// none. Call it at the end of a poll: before, items that are still listed may be among them.
func (w *dedupeWindow) evict(now time.Time) (changes []state.Change) {
	for len(w.segments) > 1 && len(changes) < state.MaxChanges {
		first := w.segments[0]
		if w.size-len(first.items) < w.max && now.Sub(first.createdAt) <= w.ttl+w.ttl/2 {
			break
		}
		w.segments, w.size = w.segments[1:], w.size-len(first.items)
		changes = append(changes, state.Change{Name: first.key(), Delete: true})
	}
	return changes
}

// openSegment returns the segment that takes the next item.
func (w *dedupeWindow) openSegment(now time.Time) *segment {
	number := uint64(1)
	if n := len(w.segments); n > 0 {
		last := w.segments[n-1]
		if len(last.items) < segmentCapacity && !w.needsRefresh(last, now) {
			return last
		}
		number = last.number + 1
	}
	s := &segment{number: number, createdAt: now.Truncate(time.Second)}
	w.segments = append(w.segments, s)
	return s
}

// name is that of the key. The order of names is that of numbers.
func (s *segment) key() string { return fmt.Sprintf("%s%016x", seenDir, s.number) }

func (s *segment) encode() []byte {
	b := binary.BigEndian.AppendUint64(make([]byte, 0, 8+8*len(s.items)), uint64(s.createdAt.Unix()))
	for _, item := range s.items {
		b = binary.BigEndian.AppendUint64(b, item)
	}
	return b
}
