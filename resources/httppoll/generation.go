package httppoll

import (
	"fmt"
	"strconv"

	"github.com/drm-cluster/drm/internal/state"
)

// A message's id names a change. An item that was forgotten is delivered again when it returns, and must not look like
// a duplicate then. So its id ends with the generation of the dedupe window, which grows whenever that forgets anything:
//
//	open ─▶ "9f…-g70"    locked ─▶ "3c…-g70", and open is forgotten    open ─▶ "9f…-g71"
//
// The window forgets only after a delivery, so a message that a crash or a move repeats has the id that it had.
//
// The generation is the number of evicted segments, which also counts what earlier releases evict, plus a base that
// counts removals. A new window takes the revision of its spec as the base, and so avoids the ids of a deleted resource
// of the same name.

// generationName is the name of the base in the state store. Its value is decimal.
const generationName = "generation"

// loadBase restores the base of the generation.
func (w *dedupeWindow) loadBase(r state.Record) (err error) {
	if w.base, err = strconv.ParseInt(string(r.Value), 10, 64); err != nil {
		return fmt.Errorf("read %s: %w; delete the key (messages may then get the ids of earlier ones)", r.Name, err)
	}
	w.storedBase = w.base
	return nil
}

// listBaseChanges returns the write that brings the stored base up to date, if one is needed.
func (w *dedupeWindow) listBaseChanges() []state.Change {
	if w.base == w.storedBase || len(w.segments) == 0 {
		return nil
	}
	w.storedBase = w.base
	return []state.Change{{Name: generationName, Value: strconv.AppendInt(nil, w.base, 10)}}
}

func (w *dedupeWindow) generation() int64 {
	if len(w.segments) == 0 {
		return w.base
	}
	return w.base + int64(w.segments[0].number) - 1
}

// nameChange returns the id of the message for the item with the given id. The window of an earlier release that has
// forgotten nothing is in generation 0, which keeps that release's ids.
func (w *dedupeWindow) nameChange(id string) string {
	if w.generation() == 0 {
		return id
	}
	return id + "-g" + strconv.FormatInt(w.generation(), 10)
}

// expectsReturns reports whether an item with an id of its own is a new change when it is listed again after dedupe.ttl.
// A spec declares that by shortening the TTL. Otherwise its id names one change, and receivers can discard a repetition.
func (s *spec) expectsReturns() bool { return s.Dedupe.chooseTTL() < defaultTTL }
