package drm

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/internal/logs"
	"github.com/drm-cluster/drm/lease"
)

// Run takes part until ctx ends, then hands over what this process holds and returns nil. It also returns when another
// live process has this node's ID. Call it once.
func (n *Node) Run(ctx context.Context) error {
	if len(n.handlers) == 0 {
		return errors.New("run node: it has no handler; call Handle first, or kinds.Add")
	}
	if err := n.begin(); err != nil {
		return fmt.Errorf("run node: %w", err)
	}
	defer n.over.Done()
	defer n.logQueue.Flush()
	n.parts.Metrics.Know(slices.Collect(maps.Keys(n.handlers)), nil)
	n.parts.Metrics.Collect(n.stats)
	if n.host.AwaitEtcd != nil {
		switch err := n.host.AwaitEtcd(ctx); {
		case ctx.Err() != nil:
			return nil // the node holds nothing, so it has left in order
		case err != nil:
			return err
		}
	}
	lines := logs.NewEvents(n.log)
	lines.Asked = n.o.TTL
	defer lines.Close()
	loop, err := n.newLoop(lines)
	if err != nil {
		return fmt.Errorf("run node: %w", err)
	}
	n.loop.Store(loop)
	err = n.beside(ctx, loop)
	for _, after := range n.parts.After {
		after()
	}
	if errors.Is(err, cluster.ErrDuplicate) && n.host.Etcd == nil {
		return fmt.Errorf("run node: %w; set Options.ID to a name that only this one has, or leave it empty", err)
	}
	return err
}

// begin notes that Run goes on, unless it must not.
func (n *Node) begin() error {
	n.ending.Lock()
	defer n.ending.Unlock()
	if n.isClosed() {
		return ErrClosed
	}
	if n.running.Swap(true) {
		return errors.New("it runs already, or has run; open another one")
	}
	n.over.Add(1)
	return nil
}

// newLoop makes the loop out of all the parts.
func (n *Node) newLoop(lines *logs.Events) (*cluster.Loop, error) {
	life, judge := cluster.Life{}, lease.Judge
	var err error
	if n.host.Memory != nil {
		judge = nil // its nodes are all one process
	} else if life, err = lease.Self(); err != nil {
		n.log.Warn("a crash of this process can't be proven to the next one", "err", err)
	}
	look := &lookout{node: n, paused: map[cluster.Key]int{}}
	n.parts.Beside = append(n.parts.Beside, look.run, n.history.Run)
	watch := append(n.parts.Watch, n.parts.Metrics.Observe, lines.Observe, look.observe, n.history.Observe)
	if n.host.Observe != nil {
		watch = append(watch, n.host.Observe)
	}
	self := n.o.self(life)
	self.Labels = map[string]string{}
	maps.Copy(self.Labels, n.o.Labels)
	maps.Copy(self.Labels, n.parts.Labels)
	n.host.Access.Describe(&self)
	onLease := 0
	if n.parts.Store != nil {
		n.parts.Beside = append(n.parts.Beside, n.space)
		onLease = n.parts.Store.ClaimsPerLease(context.Background())
	}
	return cluster.New(cluster.Config{
		Self: self, Store: n.history.Watching(n.store), Runners: n.handlers, Clock: n.clock, Reads: []string{events.Form},
		TTL: n.o.TTL, Slack: n.o.TakeoverSlack, DrainTimeout: n.o.DrainTimeout, Abort: n.closed, Judge: judge,
		ClaimsPerLease: onLease, Guard: n.guard(), Exit: n.exit, OutliveNaps: n.outlivesNaps(),
		Begin: n.parts.Begin,
		Observe: func(e cluster.Event) {
			for _, told := range watch {
				told(e)
			}
		},
	})
}

// beside runs the loop, and all that a node does beside it until it has left.
func (n *Node) beside(ctx context.Context, loop *cluster.Loop) error {
	leave, drain := context.WithCancel(ctx)
	defer drain()
	serving, shut := context.WithCancel(context.WithoutCancel(ctx))
	var group sync.WaitGroup
	defer group.Wait()
	defer shut()
	all := append(n.parts.Beside, n.parts.Book.Run)
	if n.parts.Topics != nil {
		all = append(all, n.parts.Topics.Run)
	}
	failed := make(chan error, len(all))
	for _, f := range all {
		group.Go(func() {
			if err := f(serving); err != nil && serving.Err() == nil {
				n.log.Error("a part of the node ended; leaving", "err", err)
				failed <- err
				drain()
			}
		})
	}
	err := loop.Run(leave)
	select {
	case broken := <-failed:
		return errors.Join(broken, err)
	default:
		return err
	}
}

// stats returns the node's gauges. While it waits for etcd at its start, they say only that it has no view.
func (n *Node) stats() cluster.Stats {
	if loop := n.loop.Load(); loop != nil {
		return loop.Stats()
	}
	if !n.isJoining() {
		return cluster.Stats{}
	}
	return cluster.Stats{Stale: &cluster.Stale{Node: n.o.ID, Since: n.openedAt, Stopped: true}}
}

// isJoining reports whether a node without a loop is about to have one.
func (n *Node) isJoining() bool { return n.running.Load() || n.host.AwaitEtcd != nil }
