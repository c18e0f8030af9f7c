package node

import (
	"context"
	"time"

	"github.com/drm-cluster/drm/internal/node/schedule"
	"github.com/drm-cluster/drm/lease"
)

// NewJob returns a job with the fields that describe the node.
func (n *Node) NewJob(name string) *schedule.Job {
	return &schedule.Job{
		Name: name, FinishTimeout: n.cfg.FinishTimeout,
		Node: n.ID(), Control: n.control, Group: n.schedules, Log: n.log.With("schedule", name), Closed: n.closed, Now: time.Now,
	}
}

// RunSchedule runs a job from NewJob. Close waits for it, so that the job can record its last run.
func (n *Node) RunSchedule(ctx context.Context, job *schedule.Job) error {
	if err := n.AwaitEtcd(ctx); err != nil && ctx.Err() == nil { // the job would retry a configuration error indefinitely
		return err
	}
	if !n.addTask() {
		return lease.ErrClosed
	}
	defer n.tasks.Done()
	defer n.logQueue.Flush()
	return job.Run(ctx)
}
