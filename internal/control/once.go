package control

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/times"
)

const (
	// onceRoot is the prefix of the marks of drm exec --once-in. Each holds a Schedule. The prefix sorts after the range
	// that nodes watch, where they would report a mark as malformed.
	onceRoot = "schedules-once/"
	// onceTimeout bounds MarkOnce. It outlasts an election in etcd.
	onceTimeout = 10 * time.Second
)

// MarkOnce creates the mark for name, and reports whether this call was the first. The mark is on a lease that is never
// renewed, so only etcd's clock decides when the period is over.
func MarkOnce(ctx context.Context, store cluster.Store, name, node string, period time.Duration) (first bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, onceTimeout)
	defer cancel()
	op := cluster.Op{If: []cluster.Guard{{Path: onceRoot + name}}, Path: onceRoot + name, Lease: cluster.LeaseID(rand.Int64() | 1)}
	op.Value, err = json.Marshal(Schedule{
		Expression: "once in " + period.String(), Due: time.Now().UTC().Truncate(time.Second), Node: node, Result: RunClaimed,
	})
	if err == nil {
		_, err = store.Grant(ctx, op.Lease, period)
	}
	for err == nil {
		var answer cluster.Answer
		answer, err = store.Commit(ctx, []cluster.Op{op})
		switch {
		case errors.Is(err, cluster.ErrRefused), errors.Is(err, cluster.ErrLeaseNotFound):
		case err != nil: // the outcome is unknown; the mark's lease will tell
			err = times.Pause(ctx, 250*time.Millisecond)
		case answer.Results[0].Done || answer.Results[0].Read[0].Lease == op.Lease:
			return true, nil
		default:
			_ = store.Revoke(ctx, op.Lease) // otherwise it expires
			return false, nil
		}
	}
	return false, fmt.Errorf("create %s: %w", op.Path, err)
}
