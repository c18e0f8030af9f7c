package httppoll

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/drm-cluster/drm/internal/state"
)

const (
	seenDir = "seen/"
	// segmentCapacity is the most items that are stored under one key, so batchSize items change at most three keys.
	segmentCapacity = 512
	// maxRewritten is the number of items from which a stored segment gets no more. A poll that finds one new item then
	// rewrites 0.5 kB on average, however large the window is.
	maxRewritten = 128
	// maxListed is the number of items of one poll that are remembered. They take 2 MB in etcd, and up to twice that
	// while they are added again.
	maxListed = 250_000
)

// dedupeWindow remembers delivered items as 8-byte hashes, in segments that are each one key in the store. New items go
// into the last segment, and the first segment is evicted as a whole.
//
// The window has room for max items, and for a long list on top. A segment becomes stale after a quarter of the TTL, or
// once only max/2 items of room are left before it. A poll adds the items of stale segments again if it lists them, and
// then evicts only segments that were stale when it began. So no item of the last poll is ever forgotten, and others are
// remembered for 1 to 1.5 times the TTL after they were last listed, as far as max allows.
type dedupeWindow struct {
	max      int
	ttl      time.Duration
	segments []*segment
	size     int // items in all segments

	listRoom int // in addition to max
	stale    int // the number of segments at the start that evict may remove

	base, storedBase int64          // see generation.go
	removed          []state.Change // by remove, until add returns them
}

// segment is a part of a dedupeWindow that is stored under one key.
type segment struct {
	number    uint64    // determines the key
	createdAt time.Time // when its first item was added
	items     []uint64
}

func newDedupeWindow(d dedupeSpec) *dedupeWindow {
	return &dedupeWindow{max: d.Max, ttl: d.chooseTTL()}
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

// knownItems begins a poll, and returns the items in the window. The value is true for an item that must be added again
// if it is still listed. length is the last result of trackLength.
func (w *dedupeWindow) knownItems(now time.Time, length int) map[uint64]bool {
	// With an eighth to spare, a list of 80,000 is written again after 15,000 new items, and not after 5,000.
	w.listRoom, w.stale = length+length/8, 0
	known := make(map[uint64]bool, min(w.size, w.max+length))
	behind := w.size
	for i, s := range w.segments {
		behind -= len(s.items)
		isStale := behind >= (w.max+1)/2+w.listRoom || w.needsRefresh(s, now)
		if isStale && w.stale == i {
			w.stale++
		}
		for _, item := range s.items {
			known[item] = isStale
		}
	}
	return known
}

// trackLength returns the length of the list for which the window needs room, or 0 if max suffices. last is the previous
// result, and added the number of new items among those listed. The length falls only by that number, so that a response
// that is empty or short by mistake evicts nothing.
func (w *dedupeWindow) trackLength(last, listed, added int) int {
	if length := max(listed, last-added); length > w.max/2 {
		return length
	}
	return 0
}

// needsRefresh reports whether s is so old that its items must be added again when they are listed.
func (w *dedupeWindow) needsRefresh(s *segment, now time.Time) bool {
	return now.Sub(s.createdAt) > w.ttl/4
}

// add adds items to the window and returns the writes that store all changes. The new items come first, so that a crash
// between two writes doesn't repeat them in another generation.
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
		w.removed = slices.DeleteFunc(w.removed, func(c state.Change) bool { return c.Name == s.key() })
	}
	changes, w.removed = slices.Concat(changes, w.listBaseChanges(), w.removed), nil
	return changes
}

// remove removes the items that match, and reports whether there were any. The next call of add stores that. The last
// segment stays even if it is empty, so that no number is used twice.
func (w *dedupeWindow) remove(match func(item uint64) bool) bool {
	size, stale := w.size, w.stale
	var kept []*segment
	for i, s := range w.segments {
		before := len(s.items)
		s.items = slices.DeleteFunc(s.items, match)
		w.size -= before - len(s.items)
		if len(s.items) == 0 && i < len(w.segments)-1 {
			w.removed = append(w.removed, state.Change{Name: s.key(), Delete: true})
			if i < stale {
				w.stale--
			}
			continue
		}
		if kept = append(kept, s); len(s.items) < before {
			w.removed = append(w.removed, state.Change{Name: s.key(), Value: s.encode()})
		}
	}
	w.segments = kept
	return w.size < size
}

// evict removes stale segments that are too old or have no room, and returns their deletions. Call it only at the end
// of a poll, when the items that are still listed have been added again. The last segment stays, as a guard against an
// empty response, unless the spec expects items to return.
func (w *dedupeWindow) evict(now time.Time) (changes []state.Change) {
	for w.stale > 0 && (len(w.segments) > 1 || w.size > 0 && w.ttl < defaultTTL) {
		first := w.segments[0]
		if w.size-len(first.items) < w.max+w.listRoom && now.Sub(first.createdAt) <= w.ttl+w.ttl/2 {
			break
		}
		if len(w.segments) == 1 { // an empty one takes its place, so that no number is used twice
			empty := w.openSegment(0, now)
			changes = append(changes, state.Change{Name: empty.key(), Value: empty.encode()})
		}
		w.segments, w.size, w.stale = w.segments[1:], w.size-len(first.items), w.stale-1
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
