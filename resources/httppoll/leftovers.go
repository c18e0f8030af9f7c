package httppoll

import (
	"encoding/binary"
	"errors"
	"slices"

	"github.com/drm-cluster/drm/internal/state"
	"github.com/drm-cluster/drm/metrics"
	"github.com/drm-cluster/drm/resources/internal/pipeline"
	"github.com/drm-cluster/drm/resources/internal/sink"
)

// leftoversName is the name of the leftovers in the state store. Its value has 8 big-endian bytes for each key.
const leftoversName = "unsettled"

var errNotListedAgain = errors.New("the resource had to stop before the sink accepted them, and the server has not sent them again")

// leftovers are the unsettled messages of a run that the server may have forgotten. Their keys are stored, and the next
// run looks for them in its first pass or, with a cursor, for as long as its polls list nothing else:
//
//	left over 1 2 3, listed 1 2 3 4 ─▶ 1 2 3 4
//	left over 1 2 3, listed 1 3 4   ─▶ 1 gap 3 4, and one counts as lost
//
// The gap can't wait for the last page, so it may turn out to be needless. The count does wait. The zero value is empty.
type leftovers struct {
	stored []uint64 // the keys under leftoversName

	missing   []uint64 // the last run's keys that no page has listed, in order, until their gap is settled
	preceding []uint64 // the last run's keys on the current page that come before all of missing
	gapAt     uint64   // the position of the gap for missing; 0 until that is queued
	counted   bool     // reportLost has ended the search
}

// load restores the keys that the last run has stored.
func (l *leftovers) load(value []byte) {
	for ; len(value) >= 8; value = value[8:] {
		l.missing = append(l.missing, binary.BigEndian.Uint64(value))
	}
	l.stored = slices.Clone(l.missing)
}

// markListed records the ids of a page, before its messages are queued.
func (l *leftovers) markListed(ids ...string) {
	if len(l.missing) == 0 || l.counted {
		return
	}
	listed := make(map[uint64]bool, len(ids))
	for _, id := range ids {
		listed[hashKey(id)] = true
	}
	for l.preceding = nil; len(l.missing) > 0 && listed[l.missing[0]]; l.missing = l.missing[1:] {
		l.preceding = append(l.preceding, l.missing[0])
	}
	l.missing = slices.DeleteFunc(l.missing, func(key uint64) bool { return listed[key] })
}

// reportGapBefore queues the gap if the message with the given key would otherwise overtake a missing one.
func (l *leftovers) reportGapBefore(key uint64, feed *pipeline.Feed) {
	if !slices.Contains(l.preceding, key) {
		l.reportGap(feed)
	}
}

func (l *leftovers) reportGap(feed *pipeline.Feed) {
	if len(l.missing) > 0 && l.gapAt == 0 {
		feed.EndGap(sink.Gap{Reason: errNotListedAgain.Error()})
		l.gapAt = feed.Position()
	}
}

// reportLost accounts for the messages that are still missing when no later poll can list them.
func (l *leftovers) reportLost(feed *pipeline.Feed) {
	if len(l.missing) > 0 && !l.counted {
		feed.CountLoss(metrics.DropStopped, len(l.missing), errNotListedAgain)
		l.reportGap(feed)
	}
	l.counted = true
}

// listChanges returns the write that brings the stored keys up to date, if one is needed. own has the keys that this
// run would leave over.
func (l *leftovers) listChanges(own []uint64, settled uint64) []state.Change {
	if l.counted && l.gapAt <= settled {
		l.missing = nil
	}
	keys := slices.Concat(l.missing, own)
	if slices.Equal(keys, l.stored) {
		return nil
	}
	l.stored = keys
	change := state.Change{Name: leftoversName, Delete: len(keys) == 0}
	for _, key := range keys {
		change.Value = binary.BigEndian.AppendUint64(change.Value, key)
	}
	return []state.Change{change}
}
