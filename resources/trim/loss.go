package trim

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/internal/eventlog"
	"github.com/drm-cluster/drm/internal/state"
	"github.com/drm-cluster/drm/resources/webhook"
)

// Events that webhooks need are deleted in batches, each in four steps, because thousands of webhooks don't fit into
// the transaction of a deletion:
//
//	store the batch ─▶ store each webhook's loss, with the batch's ID ─▶ delete the events ─▶ delete the batch
//
// The next holder finishes a stored batch first, so a crash neither hides a loss nor counts it twice. A full etcd
// refuses the first two steps. The events are then deleted anyway, and the losses stay in memory until it has room.
const (
	batchName         = "deleting" // in the resource's state
	maxEventsPerBatch = 2000       // their refs take at most 430 kB
)

// lossBatch is the value of the entry batchName.
type lossBatch struct {
	ID     string   `json:"id"`
	Reason string   `json:"reason"`
	Refs   []string `json:"refs"` // in log order
}

// lossState is the part of a trimmer that records losses.
type lossState struct {
	recorder   *webhook.LossRecorder
	unfinished *lossBatch // nil between batches
	// isReal means that the present deletion takes an event from a webhook. It doesn't if the cursors are only behind
	// events that their webhooks exclude.
	isReal bool
}

// audience names the webhooks that may need the events of a deletionList.
type audience struct {
	readers map[string][]string // by topic: the ids of the webhooks that have not passed all of its events
	entries map[string][]string // by ref: the ledger entries that refer to the event, as id/name
}

// toListed returns the identity of the event.
func (c candidate) toListed() eventlog.Listed {
	topic, id, _ := strings.Cut(c.at.Name, "/")
	return eventlog.Listed{Topic: topic, ID: id, At: c.at, Path: c.path}
}

// findAudience reads all webhooks, and returns those that may need the events in list.
func (t *trimmer) findAudience(ctx context.Context, list []candidate) (audience, error) {
	a, newest := audience{map[string][]string{}, map[string][]string{}}, map[string]events.Position{}
	for _, c := range list {
		e := c.toListed()
		a.entries[e.Ref()], newest[e.Topic] = nil, e.At
	}
	addReader := func(id, topic string, after events.Position) {
		if ids := a.readers[topic]; newest[topic].Compare(after) > 0 && (len(ids) == 0 || ids[len(ids)-1] != id) {
			a.readers[topic] = append(ids, id)
		}
	}
	err := forEachWebhook(ctx, t.env.Etcd, func(id, name, ref string) {
		if others, ok := a.entries[ref]; ok {
			a.entries[ref] = append(others, id+"/"+name)
		}
	}, func(id string, _ []byte, needs []webhook.Need) {
		for _, n := range needs {
			for _, name := range n.Topics {
				if !strings.Contains(name, "*") {
					addReader(id, name, n.After)
					continue
				}
				for topic := range newest {
					if eventlog.Match(name, topic) {
						addReader(id, topic, n.After)
					}
				}
			}
		}
	})
	return a, err
}

// deleteNeeded stores which webhooks lose the events of d, and deletes the events. It returns how many it has deleted.
func (t *trimmer) deleteNeeded(ctx context.Context, d deletionList) (deleted int, _ error) {
	a, err := t.findAudience(ctx, d.events)
	if err != nil {
		return 0, err
	}
	for list := range slices.Chunk(d.events, maxEventsPerBatch) {
		if err := t.recordLosses(ctx, d.reason, list, a); err != nil {
			return deleted, err
		}
		done, err := t.deleteKeys(ctx, list)
		if deleted += done; err != nil {
			return deleted, err
		}
		t.losses.unfinished = nil // the next batch overwrites the stored one
	}
	return deleted, t.deleteBatch(ctx)
}

// recordLosses stores a batch for the events in list, unless they are the rest of an unfinished one, and then the
// losses of the webhooks.
func (t *trimmer) recordLosses(ctx context.Context, reason string, list []candidate, a audience) error {
	listed, refs := make([]eventlog.Listed, len(list)), make([]string, len(list))
	for i, c := range list {
		listed[i] = c.toListed()
		refs[i] = listed[i].Ref()
		t.losses.isReal = t.losses.isReal || len(a.entries[refs[i]]) > 0
	}
	if t.losses.unfinished == nil {
		t.losses.unfinished = &lossBatch{rand.Text(), reason, refs}
		value, _ := json.Marshal(t.losses.unfinished) // it has only strings
		if err := ignoreRefusal(t.runState.Write(t.claim.Held, state.Change{Name: batchName, Value: value})); err != nil {
			return err
		}
	}
	why := fmt.Sprintf("%s deleted events because of %s", Key, describeLimit(reason))
	affected, err := t.losses.recorder.Count(ctx, t.losses.unfinished.ID, why, listed, a.readers, a.entries)
	if err != nil {
		return err
	}
	t.losses.isReal = t.losses.isReal || affected > 0
	return ignoreRefusal(t.losses.recorder.Flush(ctx))
}

// deleteBatch deletes the stored batch, whose events are all deleted.
func (t *trimmer) deleteBatch(ctx context.Context) error {
	t.losses.unfinished = nil
	_, err := t.env.Etcd.Commit(ctx, []cluster.Op{{If: []cluster.Guard{t.fence()}, Path: cluster.StatePath(Key, batchName), Delete: true}})
	return err
}

// resumeDeletion stores the losses that etcd has refused, and finishes an interrupted batch. It must precede each pass.
func (t *trimmer) resumeDeletion(ctx context.Context) error {
	b := t.losses.unfinished
	if b == nil {
		return ignoreRefusal(t.losses.recorder.Flush(ctx))
	}
	rest, refs := deletionList{reason: b.Reason}, slices.Sorted(slices.Values(b.Refs))
	err := eventlog.List(ctx, t.env.Etcd, []string{"*"}, func(e eventlog.Listed) error {
		if _, found := slices.BinarySearch(refs, e.Ref()); found {
			rest.events = append(rest.events, candidate{path: e.Path, at: e.At})
		}
		return ctx.Err()
	})
	switch {
	case err != nil:
		return err
	case len(rest.events) == 0:
		return t.deleteBatch(ctx)
	}
	slices.SortFunc(rest.events, func(a, b candidate) int { return a.at.Compare(b.at) })
	return t.deleteEvents(ctx, rest)
}

// restoreLosses prepares t.losses from the state that the previous holder has stored. It ignores a malformed batch.
func (t *trimmer) restoreLosses(records []state.Record) {
	t.losses.recorder = webhook.NewLossRecorder(t.env.Etcd, t.fence(), t.env.Meter, t.env.Log)
	for _, rec := range records {
		if b := new(lossBatch); rec.Name == batchName && json.Unmarshal(rec.Value, b) == nil {
			t.losses.unfinished = b
		}
	}
}

// isLossRecord reports whether trim itself writes the key at path for the resource k.
func isLossRecord(k cluster.Key, path string) bool {
	return k.Kind == webhook.Kind && (path == cluster.StatePath(k, webhook.TrimmedName) || path == cluster.AskPath(k, webhook.TrimmedName))
}

// ignoreRefusal returns err, unless etcd has refused a write.
func ignoreRefusal(err error) error {
	if errors.Is(err, cluster.ErrRefused) {
		return nil
	}
	return err
}
