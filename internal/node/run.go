package node

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/node/crash"
	"github.com/drm-cluster/drm/internal/node/logs"
	"github.com/drm-cluster/drm/internal/node/schedule"
	"github.com/drm-cluster/drm/lease"
)

// Run joins the cluster and runs resources until ctx ends, then hands them over, waits for scheduled runs within
// FinishTimeout, and returns nil. It returns an error if another live process has this node's ID. Call it once.
func (n *Node) Run(ctx context.Context) error {
	if len(n.runners) == 0 {
		return errors.New("run node: it has no handler; call Handle first, or kinds.Add")
	}
	if !n.addTask() {
		return fmt.Errorf("run node: %w", lease.ErrClosed)
	}
	defer n.tasks.Done()
	if n.running.Swap(true) {
		return errors.New("run node: Run was already called; open a new node")
	}
	defer n.end(errEnded)
	defer n.logQueue.Flush()
	n.metrics.Know(slices.Collect(maps.Keys(n.runners)), nil)
	n.metrics.Collect(n.stats)
	switch err := n.AwaitEtcd(ctx); {
	case err != nil && (ctx.Err() != nil || n.isClosed()):
		return nil // the node holds nothing, so this is a clean shutdown
	case err != nil:
		return err
	}
	lines := logs.NewEvents(n.log)
	lines.ConfiguredTTL, lines.Outage, lines.OutageErrors = n.cfg.TTL, n.outage, n.cfg.OutageErrors
	defer lines.Close()
	pending := &pendingLogger{node: n, notStarted: map[cluster.Key]int{}}
	loop, err := n.newLoop(lines.Observe, pending.observe)
	if err != nil {
		return fmt.Errorf("run node: %w", err)
	}
	n.loop.Store(loop)
	n.singletons.leaving = ctx.Done()
	if n.extension.Close != nil {
		defer n.extension.Close()
	}
	finishing, cancel := schedule.ExtendContext(ctx, n.cfg.FinishTimeout)
	defer cancel(nil)
	if err = n.runWithServices(ctx, loop, n.services(pending)); ctx.Err() != nil {
		n.schedules.AwaitRuns(finishing, n.closed) // the program is about to close the node, or to exit
	}
	return err
}

// newLoop creates the node's event loop. The loop's events also go to the given observers.
func (n *Node) newLoop(observers ...func(cluster.Event)) (*cluster.Loop, error) {
	identity, checkLiveness := cluster.ProcessIdentity{}, lease.Judge
	var err error
	if n.cfg.Memory != nil {
		checkLiveness = nil // all in-memory nodes share one process
	} else if identity, err = lease.Self(); err != nil {
		n.log.Warn("a crash of this process can't be proven to the next one", "err", err)
	}
	observers = slices.Concat(n.extension.Observers, []func(cluster.Event){n.observeForMetrics}, observers, []func(cluster.Event){n.history.Observe})
	if n.cfg.Observe != nil {
		observers = append(observers, n.cfg.Observe)
	}
	self := n.cfg.Self
	self.Process, self.Labels = identity, map[string]string{}
	maps.Copy(self.Labels, n.cfg.Self.Labels)
	maps.Copy(self.Labels, n.extension.Labels)
	n.singletons.addLabels(self.Labels)
	n.access.Describe(&self)
	perLease := 0
	if n.etcd != nil {
		perLease = n.etcd.ClaimsPerLease(context.Background())
	}
	return cluster.New(cluster.Config{
		Self: self, Store: n.history.WrapStore(n.store), Runners: n.runners, Clock: n.clock, SleepUntil: n.sleepUntil,
		TTL: n.cfg.TTL, Slack: n.cfg.TakeoverSlack, DrainTimeout: n.cfg.DrainTimeout, Abort: n.closed, Judge: checkLiveness,
		StopBudget: n.cfg.StopTimeout, ClaimsPerLease: perLease, ReportLeases: n.newLeaseReporter(), Exit: n.exitFenced, Begin: n.beginRun,
		StopGrace:          n.cfg.StopGrace,
		SurvivesSuspension: n.cfg.NewLeaseReporter == nil, // a supervisor kills a process that was paused for too long
		Observe: func(e cluster.Event) {
			for _, observe := range observers {
				observe(e)
			}
		},
	})
}

// beginRun implements cluster.Config.Begin.
func (n *Node) beginRun(c cluster.Claim) {
	crash.LabelRun(context.Background(), c.Key)
	if n.extension.BeforeRun != nil {
		n.extension.BeforeRun(c)
	}
}

// services returns the background tasks that run beside the loop.
func (n *Node) services(pending *pendingLogger) []func(context.Context) error {
	all := append(slices.Clone(n.extension.Services), pending.run, n.history.Run, n.batcher.Run, n.reporter.Run,
		n.control.RunCache, n.singletons.createMissing)
	if n.etcd != nil {
		all = append(all, n.topics.Run, n.pollSpace, n.shortage.Run)
	}
	if len(n.runners) > len(n.extension.Runners) { // the node has handlers of its own
		all = append(all, n.newSweeper().Run)
	}
	return all
}

// newSweeper returns the Sweeper of a node with handlers. It logs only the first refusal, and no outage.
func (n *Node) newSweeper() *control.Sweeper {
	var warn sync.Once
	return &control.Sweeper{
		Client: n.api, CountNodes: func() int { return n.stats().Working },
		OnError: func(err error) {
			if errors.Is(err, cluster.ErrRefused) {
				warn.Do(func() { n.log.Warn("the saved values of removed resources can't be deleted", "err", err) })
			}
		},
	}
}

// runWithServices runs the loop, and the services until the loop has returned. A service's error makes the node leave.
func (n *Node) runWithServices(ctx context.Context, loop *cluster.Loop, services []func(context.Context) error) error {
	loopCtx, leave := context.WithCancel(ctx)
	defer leave()
	serving, stopServices := context.WithCancel(context.WithoutCancel(ctx))
	var group sync.WaitGroup
	defer group.Wait()
	defer stopServices()
	failed := make(chan error, len(services))
	for _, f := range services {
		group.Go(func() {
			if err := f(serving); err != nil && serving.Err() == nil {
				n.log.Error("a background task of the node failed; leaving the cluster", "err", err)
				failed <- err
				leave()
			}
		})
	}
	err := loop.Run(n.cpu.Bind(loopCtx))
	select {
	case serviceErr := <-failed:
		return errors.Join(serviceErr, err)
	default:
		return err
	}
}

// restartResource passes a restart request to the loop. Only a service calls it, so the loop exists.
func (n *Node) restartResource(ctx context.Context, key cluster.Key, rev int64) {
	_ = n.loop.Load().Restart(ctx, key, rev) // it fails only when the node has left
}

// stats returns the node's gauges. While the node waits for etcd at startup, they show only a stale view.
func (n *Node) stats() cluster.Stats {
	if loop := n.loop.Load(); loop != nil {
		stats := loop.Stats()
		// Readiness and the alert on low trust assume that handlers are cancelled one second before trust ends.
		stats.Trust = max(stats.Trust-(n.cfg.StopTimeout-defaultStopTimeout), 0)
		return stats
	}
	if !n.isJoining() {
		return cluster.Stats{}
	}
	return cluster.Stats{Stale: &cluster.Stale{Node: n.ID(), Since: n.openedAt, Stopped: true}}
}

// isJoining reports whether a node that has no loop yet is about to start one.
func (n *Node) isJoining() bool {
	return n.running.Load() || n.cfg.WaitForEtcd != nil && n.handles.Load()
}
