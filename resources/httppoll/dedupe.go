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
	// segmentCapacity is the most items that are stored under one key, so batchSize items change at most three keys.
	segmentCapacity = 512
	// maxRewritten is the number of items from which a stored segment gets no more. A poll that finds one new item then
	// rewrites 0.5 kB on average, however large the window is.
	maxRewritten = 128
)

// dedupeWindow remembers delivered items as 8-byte hashes, in segments that are each one key in the store. New items go
// into the last segment, and the first segment is evicted as a whole.
//
// An item that is still listed is added again after a quarter of the TTL, or once max/2 newer items follow it. An item
// is therefore remembered for 1 to 1.5 times the TTL after it was last listed. If a list fills less than half of the
// window, none of its items is evicted between two polls, however far apart they are.
type dedupeWindow struct {
	max      int
	ttl      time.Duration
	segments []*segment
	size     int // items in all segments
}

// segment is a part of a dedupeWindow that is stored under one key.
type segment struct {
	number    uint64    // determines the key
	createdAt time.Time // when its first item was added
	items     []uint64
}

func newDedupeWindow(d dedupeSpec) *dedupeWindow {
	return &dedupeWindow{max: d.Max, ttl: time.Duration(d.TTL)}
}

// load appends a stored segment. Call it in key order.
func (w *dedupeWindow) load(r state.Record) error {
	number, err := strconv.ParseUint(strings.TrimPrefix(r.Name, seenDir), 16, 64)
	if err != nil || len(r.Value) < 8 || len(r.Value)%8 != 0 {
		return fmt.Errorf("read %s: %w", r.Name, errors.Join(err, errors.New("the value is corrupt; delete the key (items may then be delivered twice)")))
	}
	s := &segment{number: number, createdAt: time.Unix(int64(binary.BigEndian.Uint64(r.Value)), 0)}
	for at := 8; at < len(r.Value); at += 8 {
		s.items = append(s.items, binary.BigEndian.Uint64(r.Value[at:]))
	}
	w.segments, w.size = append(w.segments, s), w.size+len(s.items)
	return nil
}

// knownItems returns the items in the window. The value is true for an item that must be added again if it is still
// listed.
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

// needsRefresh reports whether s is so old that its items must be added again when they are listed.
func (w *dedupeWindow) needsRefresh(s *segment, now time.Time) bool {
	return now.Sub(s.createdAt) > w.ttl/4
}

// add adds items to the window and returns the writes that store the changed segments.
func (w *dedupeWindow) add(items []uint64, now time.Time) (changes []state.Change) {
	var changed []*segment
	for _, item := range items {
		capacity := segmentCapacity
		if len(changed) == 0 {
			capacity = maxRewritten
		}
		last := w.openSegment(capacity, now)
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

// evict removes segments that are too old or exceed max, and returns their deletions, at most as many as fit in one
// write. Call it only at the end of a poll, when the items that are still listed have been added again.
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

// openSegment returns the segment for the next item, starting a new one if the last is old or has capacity items.
func (w *dedupeWindow) openSegment(capacity int, now time.Time) *segment {
	if n := len(w.segments); n > 0 {
		last := w.segments[n-1]
		if len(last.items) < capacity && !w.needsRefresh(last, now) {
			return last
		}
	}
	s := &segment{number: w.nextNumber(), createdAt: now.Truncate(time.Second)}
	w.segments = append(w.segments, s)
	return s
}

// nextNumber returns the number of the next new segment.
func (w *dedupeWindow) nextNumber() uint64 {
	if len(w.segments) == 0 {
		return 1
	}
	return w.segments[len(w.segments)-1].number + 1
}

// key returns the segment's name in the store. Names sort in the order of their numbers.
func (s *segment) key() string { return fmt.Sprintf("%s%016x", seenDir, s.number) }

// encode returns the stored value: the Unix time of creation and then the items, 8 big-endian bytes each.
func (s *segment) encode() []byte {
	b := binary.BigEndian.AppendUint64(make([]byte, 0, 8+8*len(s.items)), uint64(s.createdAt.Unix()))
	for _, item := range s.items {
		b = binary.BigEndian.AppendUint64(b, item)
	}
	return b
}
