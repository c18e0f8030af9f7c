package node

import (
	"context"
	"time"

	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/node/schedule"
)

// RunSchedule sets the fields of job that describe the node, and runs the job.
func (n *Node) RunSchedule(ctx context.Context, job schedule.Job) error {
	if err := n.AwaitEtcd(ctx); err != nil && ctx.Err() == nil { // the job would retry a configuration error indefinitely
		return err
	}
	job.Node, job.Control, job.Log, job.Closed, job.Now = n.ID(), n.control, n.log.With("schedule", job.Name), n.closed, time.Now
	if n.etcd != nil {
		job.Prefix = n.etcd.Prefix()
	}
	defer n.logQueue.Flush()
	return job.Run(ctx)
}

// MarkOnce calls control.MarkOnce with this node's store and ID.
func (n *Node) MarkOnce(ctx context.Context, name string, period time.Duration) (first bool, err error) {
	return control.MarkOnce(ctx, n.store, name, n.ID(), period)
}
