package webhook

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/internal/eventlog"
	"github.com/drm-cluster/drm/internal/state"
	"github.com/drm-cluster/drm/lease"
	"github.com/drm-cluster/drm/metrics"
)

// LossRecorder stores with each webhook the events that trim is about to take from it. It serves one run of trim,
// and is not safe for concurrent use.
type LossRecorder struct {
	store    *lease.Store
	fence    cluster.Guard
	meter    metrics.Meter
	logger   *slog.Logger
	unstored map[string]trimmedRecord // by the webhook's id
}

// NewLossRecorder returns a LossRecorder that writes only while fence holds.
func NewLossRecorder(store *lease.Store, fence cluster.Guard, meter metrics.Meter, logger *slog.Logger) *LossRecorder {
	return &LossRecorder{store, fence, meter, logger, map[string]trimmedRecord{}}
}

// subscriber is the stored state of a webhook that decides which events it loses.
type subscriber struct {
	needs    []Need
	history  *selectionHistory // may be nil
	rule     *spec             // nil if the webhook selects every event
	before   trimmedRecord
	record   trimmedRecord
	lostSpan span // of this batch
}

// eventsPerRead is how many events Count has in memory at a time.
const eventsPerRead = 32

// Count adds the events of a deletion to the losses of webhooks, logs them, and counts a gap for each webhook. It skips
// a webhook whose last loss has the same batch. readers has the ids of the webhooks that may need each topic, and
// entries has the ledger entries that refer to each ref, as id/name. It returns how many webhooks lose events.
// Call Flush before the events are deleted.
func (r *LossRecorder) Count(ctx context.Context, batch, reason string, deleted []eventlog.Listed, readers, entries map[string][]string) (affected int, _ error) {
	all, unsettled := map[string]*subscriber{}, map[string][]string{}
	for _, e := range deleted {
		for _, id := range readers[e.Topic] {
			all[id] = nil
		}
		for _, path := range entries[e.Ref()] {
			if id, name, _ := strings.Cut(path, "/"); name == waitingDir+e.Ref() || name == doubtDir+e.Ref() {
				all[id], unsettled[e.Path] = nil, append(unsettled[e.Path], id)
			}
		}
	}
	if err := r.loadSubscribers(ctx, all); err != nil {
		return 0, fmt.Errorf("read the state of webhooks: %w", err)
	}
	for chunk := range slices.Chunk(deleted, eventsPerRead) {
		read := sync.OnceValues(func() ([]*events.Event, error) { return readEvents(ctx, r.store, chunk) })
		for i, e := range chunk {
			for _, id := range unsettled[e.Path] {
				all[id].record.Unsettled++
				all[id].lostSpan.extend(span{e.At, e.At})
			}
			for _, id := range readers[e.Topic] {
				if err := all[id].countIfUnread(e, i, read); err != nil {
					return 0, fmt.Errorf("read events: %w", err)
				}
			}
		}
	}
	for id, s := range all {
		if s.before.Batch == batch || s.record == s.before {
			continue
		}
		if s.lostSpan != (span{}) {
			s.record.describeLoss(s.lostSpan, reason, time.Now())
			affected++
			r.meter.Gap()
			r.logger.Warn("a webhook loses events", "kind", Kind, "resource", id, "unread", s.record.Events-s.before.Events,
				"unsettled", s.record.Unsettled-s.before.Unsettled, "reason", reason)
		}
		s.record.Batch = batch
		r.unstored[id] = s.record
	}
	return affected, nil
}

// countIfUnread counts e if the webhook has not consumed it and would select it. The content of e is element i of the
// result of read. An event counts if its filter can't be evaluated.
func (s *subscriber) countIfUnread(e eventlog.Listed, i int, read func() ([]*events.Event, error)) error {
	if !slices.ContainsFunc(s.needs, func(n Need) bool { return e.At.Compare(n.After) > 0 && matchAny(n.Topics, e.Topic) }) {
		return nil
	}
	s.record.Examined = laterPosition(s.record.Examined, e.At)
	if s.history.excludesEvent(e.Topic, e.At) {
		return nil
	}
	if s.rule != nil {
		found, err := read()
		if err != nil {
			return err
		}
		if found[i] != nil && s.rule.excludesEvent(found[i]) {
			return nil
		}
	}
	s.record.Events++
	s.lostSpan.extend(span{e.At, e.At})
	return nil
}

// readEvents returns the listed events, with nil for each one that is gone.
func readEvents(ctx context.Context, store *lease.Store, listed []eventlog.Listed) ([]*events.Event, error) {
	paths, found := make([]string, len(listed)), make([]*events.Event, len(listed))
	for i, e := range listed {
		paths[i] = e.Path
	}
	records, err := store.Read(ctx, paths...)
	for i, rec := range records {
		if !rec.Deleted && rec.Rev == listed[i].At.Rev {
			found[i] = new(eventlog.FromRecord(rec))
		}
	}
	return found, err
}

// loadSubscribers sets the value of each id in all.
func (r *LossRecorder) loadSubscribers(ctx context.Context, all map[string]*subscriber) error {
	const keysEach = 4
	for ids := range slices.Chunk(slices.Collect(maps.Keys(all)), cluster.MaxCommit/keysEach) {
		var paths []string
		for _, id := range ids {
			k := cluster.Key{Kind: Kind, ID: id}
			paths = append(paths, cluster.ResourcePath(k), cluster.StatePath(k, cursorName), cluster.StatePath(k, selectionsName), cluster.StatePath(k, TrimmedName))
		}
		records, err := r.store.Read(ctx, paths...)
		if err != nil {
			return err
		}
		for i, id := range ids {
			own := records[i*keysEach:]
			s := newSubscriber(own[0], own[1], own[2])
			if unstored, ok := r.unstored[id]; ok {
				s.before = unstored
			} else if !own[3].Deleted {
				s.before = parseTrimmed(own[3].Value, own[3].Rev)
			}
			s.record, all[id] = s.before, s
		}
	}
	return nil
}

// newSubscriber decodes the records of a webhook. If its spec is removed or invalid, its last selection applies.
func newSubscriber(specRecord, cursorRecord, selections cluster.Record) *subscriber {
	s := &subscriber{}
	var need *Need
	if !cursorRecord.Deleted {
		need = ReadEntry(cursorName, cursorRecord.Value).Cursor
		l, _ := parseLedger([]state.Record{{Name: cursorName, Value: cursorRecord.Value}, {Name: selectionsName, Value: selections.Value}})
		s.needs, s.history = []Need{*need}, l.history
	}
	if !specRecord.Deleted {
		s.needs = NeedsOf(specRecord.Value, specRecord.Created, need)
	}
	rule, err := parseSpec(specRecord.Value)
	if err != nil && !cluster.IsTolerated(err) {
		rule = &spec{}
		if s.history != nil && rule.Filter.UnmarshalText([]byte(s.history.current().Filter)) == nil {
			rule.EventTypes = s.history.current().Types
		}
	}
	if len(rule.EventTypes) > 0 || !rule.Filter.Empty() {
		s.rule = rule
	}
	return s
}

// lossReport is the operator request that passes trim's record to a running webhook.
type lossReport struct {
	Do      Action          `json:"do"`
	Trimmed json.RawMessage `json:"trimmed"`
}

// Flush stores the counted losses. After an error, such as the cluster.ErrRefused of a full etcd, the rest stays in
// memory for the next call.
func (r *LossRecorder) Flush(ctx context.Context) error {
	for len(r.unstored) > 0 {
		var ids []string
		var ops []cluster.Op
		for id, record := range r.unstored {
			k, value := cluster.Key{Kind: Kind, ID: id}, mustMarshal(record)
			path := cluster.StatePath(k, TrimmedName)
			guards := []cluster.Guard{r.fence, {Path: path, Rev: record.rev}} // a delayed request must not undo a later one
			ids, ops = append(ids, id), append(ops,
				cluster.Op{If: guards, Path: cluster.AskPath(k, TrimmedName), Value: mustMarshal(lossReport{actionReport, value})},
				cluster.Op{If: guards, Path: path, Value: value})
			if len(ops)+2 > cluster.MaxCommit {
				break
			}
		}
		answer, err := r.store.Commit(ctx, ops)
		if err != nil {
			return fmt.Errorf("store the losses of webhooks: %w", err)
		}
		for i, id := range ids {
			result, record := answer.Results[2*i], r.unstored[id]
			switch {
			case result.Done:
				delete(r.unstored, id)
				continue
			case result.Read[0].Deleted || result.Read[0].Rev != r.fence.Rev:
				return state.ErrFenced
			case result.Read[1].Deleted:
				record.rev = 0
			default: // an earlier request without a response was applied
				record.rev = result.Read[1].Rev
			}
			r.unstored[id] = record
		}
	}
	return nil
}
