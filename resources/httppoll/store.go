package httppoll

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/state"
	"github.com/drm-cluster/drm/metrics"
	"github.com/drm-cluster/drm/resources/internal/pipeline"
	"github.com/drm-cluster/drm/resources/internal/polling"
	"github.com/drm-cluster/drm/resources/internal/sink"
)

// lazyWriteInterval is the minimum time since the last write before a minor change gets a write of its own.
const lazyWriteInterval = 10 * time.Minute

// acceptedName is the name in the state store of the store.sinkHash with which a poll with a cursor last delivered a
// message. It is no part of the record, which is not written while messages wait.
const acceptedName = "accepted"

// store holds what a run remembers of its polls and connections, and writes it to etcd as far as the sink has the
// messages that it has passed.
type store struct {
	spec     *spec
	feed     *pipeline.Feed // nil during load
	runState *state.RunState
	held     context.Context // Claim.Held

	// record is the stored record, plus changes that are not yet worth a write or that wait for the sink.
	record    record
	recordAt  uint64 // the position in the feed that record has reached
	unsaved   bool   // record is to be written as soon as recordAt is settled
	writtenAt time.Time
	earlier   *record // settled and not yet written, while record is not settled; usually nil

	hasChanged bool // the last poll has delivered a changed body

	window    *dedupeWindow
	entities  entityTable
	disowned  []state.Change  // the deletions of what another account has stored, until reportDiscarded
	discarded string          // why load has given up the position, until reportDiscarded
	unsettled []queuedItem    // added to window once they are settled
	failed    map[uint64]bool // keys of the items whose failed expression this run has reported
	backlog   backlog
	leftovers leftovers

	sinkHash     string // of the spec's sink, transform and filter
	isSinkStored bool   // acceptedName has sinkHash
}

// queuedItem is the key of an item or a body, and its position in the feed.
type queuedItem struct{ key, position uint64 }

// load restores the record and the dedupe window from the previous holder's stored state. It discards the parts
// that a changed spec invalidates, and everything if the state is of another account.
func (s *store) load(batcher *state.Batcher, c cluster.Claim) error {
	records, err := s.runState.Load(s.held)
	if err != nil {
		return err
	}
	stamp := control.NewStamp(c)
	empty := record{Hashes: countingVersion, Skipping: true, Account: stamp}
	s.window, s.record = newDedupeWindow(s.spec.Dedupe), empty
	for _, r := range records {
		switch {
		case r.Name == recordName:
			s.record = record{}
			if err := json.Unmarshal(r.Value, &s.record); err != nil {
				return fmt.Errorf("read stored state: %w; delete the key state/%s/%s (items may then be delivered again)", err, c.Key, recordName)
			}
		case r.Name == leftoversName:
			s.leftovers.load(r.Value)
		case r.Name == generationName:
			if err := s.window.loadBase(r); err != nil {
				return err
			}
		case r.Name == acceptedName && string(r.Value) == s.sinkHash:
			s.isSinkStored, s.backlog.sinkHasWorked = true, true
		case strings.HasPrefix(r.Name, seenDir):
			if err := s.window.load(r); err != nil {
				return err
			}
		case strings.HasPrefix(r.Name, entitiesDir) && s.spec.Emit == emitDiff:
			if err := s.entities.load(r); err != nil {
				return err
			}
		}
	}
	switch disowned, err := stamp.Disowns(s.held, batcher, c.Key, s.record.Account); {
	case err != nil:
		return err
	case disowned:
		empty.Changes = s.record.Changes // it is part of message ids
		s.window, s.entities, s.record = newDedupeWindow(s.spec.Dedupe), entityTable{}, empty
		s.disowned, s.discarded = listDeletions(records), pipeline.OtherAccount
	case s.record.Account != stamp:
		s.record.Account, s.unsaved = stamp, true
	}
	if len(s.window.segments) == 0 {
		s.window.base = c.SpecRev
	}
	s.upgradeRecord()
	s.record.Skipping = s.record.Skipping && s.spec.SkipExisting
	if rev := c.SpecRev; s.record.Spec != rev {
		// The spec was put again. The user expects a poll now, and different headers or credentials may change the
		// response.
		s.record.Spec, s.record.LastPoll, s.record.Validators = rev, polling.LastPoll{}, polling.Validators{}
	}
	s.entities.epoch = c.Epoch
	if s.spec.Emit == emitDiff { // changes may have been sent since, and the list may have returned to that ETag
		s.record.Validators = polling.Validators{}
	}
	if origin := s.spec.cursorOrigin(); s.record.Origin != origin {
		if s.record.Cursor != "" && s.record.Cursor != s.spec.Cursor.Initial {
			s.discarded, s.unsaved = "cursor.param, cursor.extract or cursor.initial was edited, so the cursor was discarded", false
		}
		s.record.Cursor, s.record.Origin = s.spec.Cursor.Initial, origin
	}
	return nil
}

// listDeletions returns the deletions of the remembered items and entities among records.
func listDeletions(records []state.Record) (deletions []state.Change) {
	for _, r := range records {
		if strings.HasPrefix(r.Name, seenDir) || strings.HasPrefix(r.Name, entitiesDir) {
			deletions = append(deletions, state.Change{Name: r.Name, Delete: true})
		}
	}
	return deletions
}

// reportDiscarded queues the gap for a position that load has given up, and deletes the items of another
// account. It is called when the server has answered, so that the gap covers everything before the new position, and a
// spec that never works destroys nothing.
func (s *store) reportDiscarded() error {
	if err := s.writeChanges(s.held, s.disowned); err != nil {
		return err
	}
	if s.discarded != "" {
		s.feed.EndGap(sink.Gap{Reason: s.discarded})
		s.disowned, s.discarded, s.recordAt = nil, "", s.feed.Position()
	}
	return nil
}

// saveRecord records a successful poll whose messages are queued, in one write with the settled items and with refresh,
// further keys for the dedupe window. Minor changes are written only if the last write is lazyWriteInterval old.
func (s *store) saveRecord(r record, refresh []uint64) error {
	old := s.record
	long := time.Duration(s.spec.Interval) >= polling.Long // the next holder must know whether a poll was missed
	urgent := len(refresh)+len(s.unsettled) > 0 || long || r.hasMovedFrom(&old) || old.Hashes != r.Hashes && s.spec.Emit == emitItems
	hasChanged := old.Changes != r.Changes
	// Changes in a row share a write, so a crash may repeat a body. The sink event is left out, because a webhook must
	// not get a body twice.
	if r.reserved = 0; hasChanged && s.hasChanged && !urgent && s.spec.Sink.Type() != metrics.SinkEvent {
		urgent = r.reserveChanges(old)
	} else {
		urgent = urgent || hasChanged || old.Print != r.Print || old.reserved > 0
	}
	s.hasChanged = hasChanged
	changed := (old.Validators != r.Validators || old.responseState != r.responseState) && s.spec.Emit != emitDiff // see load
	s.setRecord(r)
	s.unsaved = s.unsaved || urgent || changed && time.Since(s.writtenAt) >= lazyWriteInterval
	return s.writeSettled(s.held, refresh)
}

// writeLast is writeSettled at the end of a run. It stores a body that was stored as unknown.
func (s *store) writeLast(ctx context.Context) error {
	s.unsaved, s.record.reserved = s.unsaved || s.record.reserved > 0, 0
	return s.writeSettled(ctx, nil)
}

// setRecord replaces the record in memory with one that has passed all queued messages.
// The replaced one is still written if only it is settled, or a feed whose every response ends with a bad message would
// never store its position.
func (s *store) setRecord(r record) {
	if s.unsaved && s.feed.IsSettled(s.recordAt) && !s.feed.IsSettled(s.feed.Position()) {
		s.earlier = new(s.record)
	}
	s.record, s.recordAt = r, s.feed.Position()
}

// writeSettled adds the settled items and refresh to the dedupe window, and stores the changes. It stores an unsaved
// record in the same write, unless the record has passed messages that are not settled.
func (s *store) writeSettled(ctx context.Context, refresh []uint64) error {
	settled := s.feed.Settled()
	for len(s.unsettled) > 0 && s.unsettled[0].position <= settled {
		refresh, s.unsettled = append(refresh, s.unsettled[0].key), s.unsettled[1:]
	}
	s.unsettled = s.unsettled[max(0, len(s.unsettled)-max(s.spec.Dedupe.Max, batchSize)):] // the window would forget them too
	if len(s.unsettled) == 0 {
		s.unsettled = nil // thousands of resources wait for their next poll
	}
	s.entities.settle(settled)
	changes := append(s.window.add(refresh, time.Now()), s.entities.takeWrites()...)
	changes = append(changes, s.leftovers.listChanges(s.backlog.listKeysAtRisk(settled), settled)...)
	if s.backlog.sinkHasWorked && !s.isSinkStored {
		changes, s.isSinkStored = append(changes, state.Change{Name: acceptedName, Value: []byte(s.sinkHash)}), true
	}
	due := s.earlier
	if s.unsaved && s.recordAt <= settled {
		due, s.unsaved = &s.record, false
	}
	if due != nil {
		value, err := due.encode()
		if err != nil {
			return err
		}
		changes = append(changes, state.Change{Name: recordName, Value: value})
		s.earlier, s.writtenAt = nil, time.Now()
	}
	return s.writeChanges(ctx, changes)
}

// writeChanges stores changes in order, in as few writes as possible.
func (s *store) writeChanges(ctx context.Context, changes []state.Change) error {
	for batch := range slices.Chunk(changes, state.MaxChanges) {
		if err := s.runState.Write(ctx, batch...); err != nil {
			return err
		}
	}
	return nil
}

// forgetOldItems deletes the segments of the window that are too old or too many.
func (s *store) forgetOldItems() error {
	return s.writeChanges(s.held, s.window.evict(time.Now()))
}

// recordFailure remembers that an expression has failed on the item with the given id, and reports whether that is new.
func (s *store) recordFailure(id string) (isNew bool) {
	key := hashKey(id)
	if s.failed[key] {
		return false
	}
	if s.failed == nil || len(s.failed) >= 4*maxListed {
		s.failed = map[uint64]bool{}
	}
	s.failed[key] = true
	return true
}
