package control

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/drm-cluster/drm/cluster"
)

// DrainOptions are the options of Drain.
type DrainOptions struct {
	Reason string
	Force  bool // also if the node is not there, or some of its resources can go nowhere else
	DryRun bool // only work out where the resources would go
}

// Drain is a drain that has begun.
type Drain struct {
	Cordon
	cluster.Rehearsal

	rev      int64 // of the cordon
	progress DrainProgress
}

// ErrBound is the error of Drain if some resources can go nowhere else; Drain.Bound lists them.
var ErrBound = errors.New("some resources can go nowhere else")

// Drain has a node hand all its resources to others. It returns at once; see AwaitDrain.
func (c *Client) Drain(ctx context.Context, node string, o DrainOptions) (*Drain, error) {
	s, err := c.Snapshot(ctx)
	if err != nil {
		return nil, err
	}
	cordon, err := findCordon(s, node, o.Force)
	if err != nil {
		return nil, err
	}
	d := &Drain{Cordon: cordon, Rehearsal: s.Rehearse(node), progress: DrainProgress{node: node, held: map[cluster.Key]bool{}}}
	switch {
	case o.DryRun:
		return d, nil
	case len(d.Bound) > 0 && !o.Force && (d.Before == nil || !d.Before.Drain):
		return d, ErrBound
	}
	d.progress.trackHeld(s)
	if d.progress.before, err = c.Statuses(ctx, s.Held(node)); err != nil {
		return nil, err
	}
	d.rev, err = c.putCordon(ctx, &d.Cordon, o.Reason, true)
	return d, err
}

// AwaitDrain waits until the node holds nothing, and the new holders have renewed their leases and recorded no new
// trouble for settleTime. It calls show as the drain goes on, and returns the last progress, also with an error.
func (c *Client) AwaitDrain(ctx context.Context, d *Drain, show func(*DrainProgress)) (*DrainProgress, error) {
	p := &d.progress
	var failed error
	err := c.Watch(ctx, func(s *cluster.Snapshot) bool {
		switch {
		case s.Rev() < d.rev:
			return true
		case !s.Cordons()[d.Node].Drain:
			failed = fmt.Errorf("drain %s: somebody has ended the drain; %s", d.Node, p)
			return false
		}
		now := time.Now()
		here := p.trackHeld(s)
		if now.Sub(p.surveyed) < surveyInterval && (here > 0 || !p.settled.IsZero()) {
			return true
		}
		p.survey(s, now)
		done := false
		if !p.settled.IsZero() && now.Sub(p.checked) >= time.Second {
			p.checked = now
			if done, failed = c.checkNewHolders(ctx, s, p); failed != nil {
				return false
			}
		}
		show(p)
		return !done
	})
	return p, errors.Join(failed, err)
}

// checkNewHolders reports whether the new holders have renewed their leases, and recorded no new trouble, for
// settleTime. A claim alone proves nothing: a lost machine is handed resources until its loss is noticed.
func (c *Client) checkNewHolders(ctx context.Context, s *cluster.Snapshot, p *DrainProgress) (well bool, err error) {
	if p.silent, err = c.silentNodes(ctx, s, slices.Sorted(maps.Keys(p.on))); err != nil {
		return false, err
	}
	if len(p.silent) > 0 {
		p.settled = p.checked
	}
	if len(p.held) > 0 && p.checked.Sub(p.settled) < settleTime {
		return false, nil
	}
	statuses, err := c.Statuses(ctx, slices.Collect(maps.Keys(p.held)))
	return err == nil && p.compareStatuses(statuses), err
}

// silentNodes returns those of nodes that are not known to have renewed their lease within the last second.
func (c *Client) silentNodes(ctx context.Context, s *cluster.Snapshot, nodes []string) (silent []string, err error) {
	leases := make([]cluster.LeaseID, len(nodes))
	for i, id := range nodes {
		node, _ := s.Node(id)
		leases[i] = node.Lease
	}
	answer, err := c.cfg.Store.Silence(ctx, leases)
	if errors.Is(err, cluster.ErrRefused) {
		return nil, err
	}
	for i, id := range nodes {
		if err != nil || answer.Leases[i] != 0 {
			silent = append(silent, id)
		}
	}
	return silent, nil
}
