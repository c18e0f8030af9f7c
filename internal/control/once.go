package control

import (
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/times"
)

const (
	// onceRoot is the prefix of the markers of drm exec --once-in. Each holds a LastRun. The prefix sorts after the
	// range that nodes watch, where they would report a marker as malformed.
	onceRoot = "schedules-once/"
	// onceTimeout bounds MarkOnce. It outlasts an election in etcd.
	onceTimeout = 10 * time.Second
	// oncePrefix begins the expression of a schedule that the callers of drm exec --once-in keep themselves.
	oncePrefix = "once in "
)

// OnceIn returns the expression that is recorded for drm exec --once-in.
func OnceIn(period time.Duration) string { return oncePrefix + period.String() }

// MarkOnce creates the marker for name, and reports whether this call was the first. The marker is on a lease that is
// never renewed, so only etcd's clock decides when the period is over.
func MarkOnce(ctx context.Context, store cluster.Store, name, node string, period time.Duration) (first bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, onceTimeout)
	defer cancel()
	op := cluster.Op{If: []cluster.Guard{{Path: onceRoot + name}}, Path: onceRoot + name, Lease: cluster.LeaseID(rand.Int64() | 1)}
	op.Value, err = json.Marshal(LastRun{OnceIn(period), Run{Due: time.Now().UTC().Truncate(time.Second), Node: node, Result: RunClaimed}})
	if err == nil {
		_, err = store.Grant(ctx, op.Lease, period)
	}
	inDoubt := false
	for err == nil {
		var answer cluster.Answer
		answer, err = store.Commit(ctx, []cluster.Op{op})
		switch {
		case IsUnknownOutcome(err): // a retry recognises its own marker by the lease
			inDoubt, err = true, times.Sleep(ctx, 250*time.Millisecond)
		case err != nil: // a refusal ends the loop
		case answer.Results[0].Done || answer.Results[0].Read[0].Lease == op.Lease:
			return true, nil
		default:
			_ = store.Revoke(ctx, op.Lease) // otherwise it expires
			return false, nil
		}
	}
	if inDoubt { // the marker of a caller that doesn't run would keep all others from running in this period
		cleanup, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
		defer cancel()
		if store.Revoke(cleanup, op.Lease) != nil {
			err = fmt.Errorf("%w; the key may exist, and then no caller runs the command in this period", err)
		}
	}
	return false, fmt.Errorf("create %s: %w", op.Path, err)
}
