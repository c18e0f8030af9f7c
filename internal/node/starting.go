package node

import (
	"context"
	"sync"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/stall"
	"github.com/drm-cluster/drm/internal/control"
)

// DeferStart makes each run of a registered kind count as starting, and its gap continue, until the run first reports a
// condition. drm work uses it, because a process waits for its turn to start. Call it before Run.
func (n *Node) DeferStart(kind string) {
	n.runners[kind] = &deferredRunner{Runner: n.runners[kind], node: n}
}

// TrackHealth returns a new Health, by which the node judges the current run of key in place of its reports. The kind
// was passed to DeferStart. The handler of drm work calls it, because a drm.Resource doesn't show its Hooks.
func (n *Node) TrackHealth(key cluster.Key) *stall.Health {
	hooks, _ := n.runners[key.Kind].(*deferredRunner).hooks.Load(key.ID)
	return hooks.(*stall.Hooks).TrackHealth()
}

// deferredRunner is the runner of a kind that was passed to DeferStart.
type deferredRunner struct {
	cluster.Runner
	node  *Node
	hooks sync.Map // the *stall.Hooks of each run, by the ID of its resource
}

// Opens implements cluster.Opener.
func (*deferredRunner) Opens(state string) bool { return state != control.StateStarting }

// Run implements cluster.Runner.
func (r *deferredRunner) Run(ctx context.Context, c cluster.Claim) error {
	r.hooks.Store(c.Key.ID, c.Hooks)
	defer r.hooks.CompareAndDelete(c.Key.ID, c.Hooks)
	starting, report := cluster.Condition{State: control.StateStarting}, c.Report
	followsGap := c.Change == cluster.ChangeTakeover || c.Change == cluster.ChangeHandOff
	if followsGap {
		starting.Complete = new(c.LastRun) // the gap stays open if the run is stopped while it waits
	}
	report(starting)
	r.node.reporter.SetWaiting(c.Key, c.Epoch)
	var started sync.Once
	c.Report = func(condition cluster.Condition) {
		report(condition)
		started.Do(func() {
			gap := time.Duration(-1)
			if followsGap && !c.LastRun.IsZero() {
				gap = max(time.Since(c.LastRun), 0)
			}
			r.node.metrics.ObserveGap(c.Change, gap)
		})
	}
	return r.Runner.Run(ctx, c)
}

// observeForMetrics passes e to the metrics, without the gap that a deferredRunner records when its run has started.
func (n *Node) observeForMetrics(e cluster.Event) {
	if e.Type == cluster.Started {
		if _, deferred := n.runners[e.Key.Kind].(*deferredRunner); deferred {
			e.Reason, e.Gap = "", -1
		}
	}
	n.metrics.Observe(e)
}
