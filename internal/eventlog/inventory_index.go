package eventlog

import (
	"context"
	"fmt"
	"iter"
	"slices"

	"github.com/drm-cluster/drm/events"
)

const (
	// eventsPerLock is how many entries ListEvents copies at a time, so that a long topic holds up no Subscription.
	eventsPerLock = 256
	// eventsPerMeasurement is the most events that Measure reads in one request.
	eventsPerMeasurement = 16
)

// Inventory returns the index for the log's budget. The first call starts following the log; until it is listed, the
// index is empty.
func (l *Log) Inventory() Inventory {
	l.startOnce.Do(func() { close(l.started) })
	return logInventory{l}
}

// logInventory implements Inventory.
type logInventory struct{ *Log }

// totals sums up the entries of a Log that are not deleted.
type totals struct{ events, bytes, unmeasured int64 }

// add adds e if sign is 1, and subtracts it if sign is -1.
func (t *totals) add(e *entry, sign int64) {
	t.events += sign
	t.bytes += sign * int64(e.bytes)
	if e.bytes == 0 {
		t.unmeasured += sign
	}
}

// measureEntry records what the budget must know of the value of e. The caller holds l.mu.
func (l *Log) measureEntry(e *entry, value []byte) {
	if e.deletedRev != 0 {
		return
	}
	l.totals.add(e, -1)
	e.bytes, e.isAdmitted = int32(len(value)+Overhead), isMarkedAdmitted(value)
	l.totals.add(e, 1)
}

// CountTotal implements Inventory.
func (l logInventory) CountTotal() (events, bytes, unmeasured int64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.totals.events, l.totals.bytes, l.totals.unmeasured
}

// ListTopics implements Inventory.
func (l logInventory) ListTopics() (names []string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for name, t := range l.topics {
		if len(t.byPath) > 0 {
			names = append(names, name)
		}
	}
	return names
}

// ListEvents implements Inventory.
func (l logInventory) ListEvents(topic string) iter.Seq[Stored] {
	return func(yield func(Stored) bool) {
		var chunk []Stored
		for after, more := (events.Position{}), true; more; more = len(chunk) == eventsPerLock {
			chunk = l.appendEvents(chunk[:0], topic, after)
			for _, e := range chunk {
				if after = (events.Position{Rev: e.Rev, Name: e.Name}); !yield(e) {
					return
				}
			}
		}
	}
}

// appendEvents fills chunk up to eventsPerLock with the events of a topic after a position.
func (l logInventory) appendEvents(chunk []Stored, topic string, after events.Position) []Stored {
	l.mu.Lock()
	defer l.mu.Unlock()
	t := l.topics[topic]
	if t == nil {
		return chunk
	}
	chunk = slices.Grow(chunk, min(len(t.byPath), eventsPerLock))
	for i := t.indexAfter(after); i < len(t.entries) && len(chunk) < eventsPerLock; i++ {
		if e := t.entries[i]; e.deletedRev == 0 {
			chunk = append(chunk, Stored{Path: e.path, Rev: e.at.Rev, Name: e.at.Name, Bytes: int64(e.bytes), IsAdmitted: e.isAdmitted})
		}
	}
	return chunk
}

// CatchUp implements Inventory.
func (l logInventory) CatchUp(ctx context.Context) error { return l.catchUp(ctx) }

// Measure implements Inventory.
func (l logInventory) Measure(ctx context.Context) error {
	for entries := range slices.Chunk(l.listUnmeasured(), eventsPerMeasurement) {
		for entries = l.dropMeasured(entries); len(entries) > 0; entries = l.dropMeasured(entries) {
			if _, err := l.fetchValues(ctx, entries, 0); err != nil {
				return fmt.Errorf("read the sizes of events: %w", err)
			}
		}
	}
	return nil
}

// dropMeasured removes the entries that were read or deleted meanwhile.
func (l logInventory) dropMeasured(entries []*entry) []*entry {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.DeleteFunc(entries, func(e *entry) bool { return e.bytes > 0 || e.deletedRev != 0 })
}

func (l logInventory) listUnmeasured() (entries []*entry) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.totals.unmeasured == 0 {
		return nil
	}
	for _, t := range l.topics {
		for _, e := range t.entries {
			if e.bytes == 0 && e.deletedRev == 0 {
				entries = append(entries, e)
			}
		}
	}
	return entries
}
