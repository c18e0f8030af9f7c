package trim

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/eventlog"
	"github.com/drm-cluster/drm/metrics"
)

// deleteEvents deletes the events of d and the reservations of their ids. If a webhook still needed them, it stores
// the loss with the webhook, logs an error and sets t.lossErr.
func (t *trimmer) deleteEvents(ctx context.Context, d deletionList) (err error) {
	deleted := 0
	t.losses.isReal = t.losses.unfinished != nil // its losses are not counted again
	defer func() {
		if !t.losses.isReal {
			d.reason = metrics.TrimPassed
		}
		t.env.Meter.Trim(d.reason, deleted)
		if d.reason == metrics.TrimPassed || deleted == 0 {
			return
		}
		t.lossErr = fmt.Errorf("delete events: %d that not every webhook has delivered, from %s to %s: %s is exceeded",
			deleted, d.events[0].at, d.events[len(d.events)-1].at, describeLimit(d.reason))
		t.env.Log.Error("events were deleted that not every webhook has delivered", "events", deleted, "reason", d.reason,
			"from", d.events[0].at.String(), "to", d.events[len(d.events)-1].at.String())
	}()
	if d.reason == metrics.TrimPassed || len(d.events) == 0 {
		deleted, err = t.deleteKeys(ctx, d.events)
	} else {
		deleted, err = t.deleteNeeded(ctx, d)
	}
	return err
}

// describeLimit names the limit behind a reason for a loss. The reason max_events stands for the whole budget.
func describeLimit(reason string) string {
	if reason == metrics.TrimMaxEvents {
		return "the budget of max_events and etcd's space"
	}
	return reason
}

// deleteKeys deletes the events in list and the reservations of their ids, and returns the number of deleted events.
func (t *trimmer) deleteKeys(ctx context.Context, list []candidate) (deleted int, _ error) {
	for left := list; len(left) > 0; {
		n := min(len(left), cluster.MaxCommit/2)
		ops, claims := make([]cluster.Op, n), map[string]cluster.Op{}
		for i, e := range left[:n] {
			ops[i] = t.deleteOp(e.path, e.at.Rev)
			if claim := eventlog.ClaimOn(e.path); claim != "" { // if it exists, it was written at the event's revision
				claims[claim] = t.deleteOp(claim, e.at.Rev)
			}
		}
		done, err := t.commitDeletions(ctx, ops, slices.Collect(maps.Values(claims))...)
		if deleted += done; err != nil {
			return deleted, fmt.Errorf("delete events: %w", err)
		}
		left = left[n:]
	}
	return deleted, nil
}

// deleteOp returns a fenced operation that deletes path if it is still at revision rev.
func (t *trimmer) deleteOp(path string, rev int64) cluster.Op {
	return cluster.Op{If: []cluster.Guard{t.fence(), {Path: path, Rev: rev}}, Path: path, Delete: true}
}
