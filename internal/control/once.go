package control

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/drm-cluster/drm/cluster"
)

const (
	// onceRoot is the prefix of the markers of drm exec --once-in. Each holds a LastRun. The prefix sorts after the
	// range that nodes watch, where they would report a marker as malformed.
	onceRoot = "schedules-once/"
	// oncePrefix begins the expression of a schedule that the callers of drm exec --once-in keep themselves.
	oncePrefix = "once in "
	// maxStartJitter is how much later cron may start one call than the next; see Call.isNear.
	maxStartJitter = 10 * time.Second
)

// Call is one call of drm exec --once-in.
type Call struct {
	Node   string
	Period time.Duration
	// Due is when the call began, however long it has waited since. Cron starts the calls for one time at the same
	// reading of each machine's clock, so they have nearly the same Due even if the clocks differ.
	Due time.Time
}

func (c Call) expression() string { return oncePrefix + c.Period.String() }

// isNear reports whether t is less than a period from the call. The period is cut by a twentieth, up to maxStartJitter,
// so that a job with a period of 1m that has begun at 03:00:02 runs again at 03:01:01.
func (c Call) isNear(t time.Time) bool {
	return c.Due.Sub(t).Abs() < c.Period-min(c.Period/20, maxStartJitter)
}

// OnceState is what the store has about the earlier calls of a job.
//
// The history in Record has the time of each call that was chosen. Marker has that of the newest, also before it is in
// the history. Marker is on a lease of one period, which measures the period while clocks disagree.
type OnceState struct {
	Marker cluster.Record // its Rev is 0 if it is missing
	Record *ScheduleRecord
	// Denied means that the caller's role doesn't cover Record, which is then empty.
	Denied bool
}

// ReadOnce returns the marker and the record of a job, at one revision.
func (c *Client) ReadOnce(ctx context.Context, name string) (state OnceState, err error) {
	records, err := c.readPaths(ctx, onceRoot+name, SchedulePath(name))
	if errors.Is(err, cluster.ErrRefused) {
		records, err = c.readPaths(ctx, onceRoot+name)
		records, state.Denied = append(records, cluster.Record{}), true
	}
	if err != nil {
		return state, fmt.Errorf("read %s: %w", onceRoot+name, err)
	}
	state.Marker, state.Record = records[0], decodeSchedule(records[1])
	if state.Marker.Deleted {
		state.Marker = cluster.Record{Path: onceRoot + name}
	}
	return state, nil
}

// OnceVerdict says whether a call may run, by its time. It may if neither Taken nor Overtaken is set.
type OnceVerdict struct {
	// Taken is the time of a call in the same period that was chosen, or zero.
	Taken time.Time
	// Overtaken means that a call of a later period was chosen.
	Overtaken bool
	// WrongClock describes a time that is ahead of the caller's clock, or is empty.
	WrongClock string
}

// Judge compares a call with the chosen ones. now is the caller's clock.
//
// A time that is ahead of now overtakes no call, or one wrong clock would stop the job for good. While clocks are known
// to disagree, the marker's lease measures the period instead.
func (o OnceState) Judge(call Call, now time.Time) (v OnceVerdict) {
	chosen := o.Record.listChosen()
	if o.Marker.Rev != 0 {
		var marker Run
		_ = json.Unmarshal(o.Marker.Value, &marker) // a marker without a time excludes every call
		if marker.Due.IsZero() || o.Marker.Lease != 0 && (marker.Error != "" || isAhead(marker.Due, now)) {
			v.Taken, v.WrongClock = call.Due, marker.Error
		}
		if call.isNearRoundedMarker(marker) {
			v.Taken = marker.Due
		}
		chosen = slices.Insert(chosen, 0, marker)
	}
	for _, other := range slices.Backward(chosen) {
		ahead := isAhead(other.Due, now)
		if ahead {
			v.WrongClock = describeWrongClock(other, "the clock of "+call.Node)
		}
		if call.isNear(other.Due) {
			v.Taken = other.Due
		} else if other.Due.After(call.Due) && !ahead {
			v.Overtaken = true
		}
	}
	return v
}

// ReplaceMarker returns the write by which a call is chosen, unless another one has been since o was read. wrongClock
// is that of the call's OnceVerdict.
func (o OnceState) ReplaceMarker(call Call, now time.Time, wrongClock string) (op cluster.Op, err error) {
	op = cluster.Op{If: []cluster.Guard{{Path: o.Marker.Path, Rev: o.Marker.Rev}}, Path: o.Marker.Path}
	op.Value, err = json.Marshal(LastRun{call.expression(), Run{Due: call.Due, Node: call.Node, Result: RunClaimed, Error: wrongClock, Started: now}})
	return op, err
}

// triggerOnce lets the next call of a job run, although its period has had a run.
func (c *Client) triggerOnce(ctx context.Context, name string) error {
	state, err := c.ReadOnce(ctx, name)
	if err == nil && !state.Record.Since.IsZero() {
		err = c.recordTrigger(ctx, name)
	}
	if marker := state.Marker; err == nil && marker.Rev != 0 { // a newer marker is that of a call that is about to run
		_, err = c.commitWrites(ctx, cluster.Op{If: []cluster.Guard{{Path: marker.Path, Rev: marker.Rev}}, Path: marker.Path, Delete: true})
	}
	return err
}
