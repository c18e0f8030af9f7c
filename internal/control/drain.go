package control

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/nearest"
)

// UnknownNodeError is the error of an operation on a node that is not there.
type UnknownNodeError struct {
	Node  string
	Nodes []string // those that are there
}

func (e *UnknownNodeError) Error() string {
	if len(e.Nodes) == 0 {
		return fmt.Sprintf("no node %s; there are no nodes", e.Node)
	}
	text := fmt.Sprintf("no node %s; the nodes are %s", e.Node, strings.Join(e.Nodes[:min(len(e.Nodes), 50)], ", "))
	if meant := nearest.Name(e.Node, e.Nodes); meant != "" {
		text += "; did you mean " + meant + "?"
	}
	return text
}

// Cordon is the result of Client.Cordon, Uncordon or Drain.
type Cordon struct {
	Node   string          `json:"node"`
	Cordon *cluster.Cordon `json:"cordon"` // nil: the node is not cordoned
	Held   int             `json:"held"`   // how many resources it holds
	Before *cluster.Cordon `json:"-"`      // the cordon before the operation
}

// findCordon returns how a node stands. A node that is not there is an error, unless force is set.
func findCordon(s *cluster.Snapshot, node string, force bool) (Cordon, error) {
	info, exists := s.Node(node)
	result := Cordon{Node: node, Held: info.Held}
	if before, cordoned := s.Cordons()[node]; cordoned {
		result.Before, result.Cordon = &before, &before
	}
	if exists || force {
		return result, nil
	}
	unknown := &UnknownNodeError{Node: node}
	for _, n := range LiveNodes(s) {
		unknown.Nodes = append(unknown.Nodes, n.ID)
	}
	return result, unknown
}

// Cordon keeps new resources off a node, and ends its drain. With force the node need not be there.
func (c *Client) Cordon(ctx context.Context, node, reason string, force bool) (Cordon, error) {
	s, err := c.Snapshot(ctx)
	if err != nil {
		return Cordon{}, err
	}
	result, err := findCordon(s, node, force)
	if err == nil {
		_, err = c.putCordon(ctx, &result, reason, false)
	}
	return result, err
}

// putCordon writes the node's cordon and returns its revision. Of concurrent writes the last one wins.
func (c *Client) putCordon(ctx context.Context, result *Cordon, reason string, drain bool) (rev int64, err error) {
	result.Cordon = new(cmp.Or(result.Before, &cluster.Cordon{}).Mark(reason, drain, time.Now()))
	value, err := json.Marshal(result.Cordon)
	if err != nil {
		return 0, fmt.Errorf("encode cordon: %w", err)
	}
	answer, err := c.cfg.Store.Commit(ctx, []cluster.Op{{Path: cluster.CordonPath(result.Node), Value: value}})
	return answer.Rev, err
}

// Uncordon ends a node's cordon or drain. A node that is cordoned need not be there.
func (c *Client) Uncordon(ctx context.Context, node string) (Cordon, error) {
	s, err := c.Snapshot(ctx)
	if err != nil {
		return Cordon{}, err
	}
	result, err := findCordon(s, node, false)
	if result.Before == nil {
		return result, err
	}
	result.Cordon = nil
	_, err = c.cfg.Store.Commit(ctx, []cluster.Op{{Path: cluster.CordonPath(node), Delete: true}})
	return result, err
}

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
	d.progress.before, err = c.Statuses(ctx, s.Held(node))
	if err != nil {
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
		if now.Sub(p.updatedAt) < progressInterval && (here > 0 || !p.settledAt.IsZero()) {
			return true
		}
		p.update(s, now)
		done := false
		if !p.settledAt.IsZero() && now.Sub(p.checkedAt) >= time.Second {
			p.checkedAt = now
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
func (c *Client) checkNewHolders(ctx context.Context, s *cluster.Snapshot, p *DrainProgress) (healthy bool, err error) {
	p.silent, err = c.silentNodes(ctx, s, slices.Sorted(maps.Keys(p.byNode)))
	if err != nil {
		return false, err
	}
	if len(p.silent) > 0 {
		p.settledAt = p.checkedAt
	}
	if len(p.held) > 0 && p.checkedAt.Sub(p.settledAt) < settleTime {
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

const (
	// progressInterval is how often a drain's progress is worked out and shown at most.
	progressInterval = 250 * time.Millisecond
	// settleTime is for how long new holders must have noted no trouble. They look once a second.
	settleTime = 2 * time.Second
)

// DrainProgress is how far a drain has come.
type DrainProgress struct {
	node   string
	held   map[cluster.Key]bool    // what the node has held since it began
	before map[cluster.Key]*Status // of it, what was in trouble then

	Left        map[cluster.Key]string // what is not done, and why
	remaining   int                    // of it, what the node still holds
	bound       int                    // of that, what can go nowhere
	waiting     int                    // of what is left, what nobody holds
	byNode      map[string]int         // what others hold, by node
	ended       int                    // what nobody is to hold any more
	confirmed   bool                   // the node has said that nothing more comes to it
	newTroubles map[cluster.Key]string // with what new holders have had trouble that the node had not, when last asked
	Ill         int                    // with how much they have, as the node had
	silent      []string               // new holders that had not renewed their leases, when last asked
	updatedAt   time.Time
	settledAt   time.Time // since when everything has been elsewhere; zero: it is not
	checkedAt   time.Time // when troubles were last read
}

// trackHeld remembers what the node holds and returns how much that is.
func (p *DrainProgress) trackHeld(s *cluster.Snapshot) int {
	keys := s.Held(p.node)
	for _, k := range keys {
		p.held[k] = true
	}
	return len(keys)
}

// update works out where everything is that the node has held.
func (p *DrainProgress) update(s *cluster.Snapshot, now time.Time) {
	node := p.node
	bound := map[cluster.Key]string{}
	for _, b := range s.Bound(node) {
		bound[b.Key] = b.Reason + ": " + b.Detail
	}
	p.updatedAt, p.confirmed = now, s.Drained(node)
	p.remaining, p.bound, p.waiting, p.ended = 0, 0, 0, 0
	p.byNode, p.Left = map[string]int{}, map[cluster.Key]string{}
	for k := range p.held {
		info, known := s.Resource(k)
		switch {
		case info.Holder == node:
			p.remaining++
			p.Left[k] = "still on " + node
			if why := bound[k]; why != "" {
				p.bound++
				p.Left[k] += "; " + why
			}
		case !known || info.SpecRev == 0 || info.Paused || info.Pending != nil && info.Pending.Reason == cluster.UnheldInvalid:
			p.ended++
		case info.Pending != nil:
			p.waiting++
			p.Left[k] = info.Pending.Reason + ": " + info.Pending.Detail
		default:
			p.byNode[info.Holder]++
		}
	}
	switch {
	case !p.confirmed || len(p.Left) > 0:
		p.settledAt = time.Time{}
		return
	case p.settledAt.IsZero():
		p.settledAt, p.newTroubles, p.silent = now, nil, nil
	}
	maps.Copy(p.Left, p.newTroubles)
}

// compareStatuses takes in the statuses of the moved resources, and reports whether all is well that was so before.
func (p *DrainProgress) compareStatuses(troubles map[cluster.Key]*Status) bool {
	p.Ill, p.newTroubles = 0, map[cluster.Key]string{}
	for k, t := range troubles {
		switch _, before := p.before[k]; {
		case t.State == stateDone:
		case before:
			p.Ill++
		default:
			p.newTroubles[k] = fmt.Sprintf("in trouble on %s: %s: %s", t.Node, t.State, t.Error)
		}
	}
	return len(p.newTroubles) == 0
}

// Elsewhere says where what has moved is.
func (p *DrainProgress) Elsewhere() string {
	var parts []string
	for _, node := range slices.Sorted(maps.Keys(p.byNode)) {
		parts = append(parts, fmt.Sprintf("%d on %s", p.byNode[node], node))
	}
	if p.ended > 0 {
		parts = append(parts, fmt.Sprintf("%d removed or paused", p.ended))
	}
	return strings.Join(parts, ", ")
}

// String says how far the drain has come, in a line.
func (p *DrainProgress) String() string {
	node := p.node
	parts := []string{fmt.Sprintf("%s: %d of %d still here", node, p.remaining, len(p.held))}
	if len(p.held) == 0 {
		parts[0] = node + ": it holds nothing"
	}
	if p.bound > 0 {
		parts[0] += fmt.Sprintf(" (%d can go nowhere)", p.bound)
	}
	if p.waiting > 0 {
		parts = append(parts, fmt.Sprintf("%d waiting for a holder", p.waiting))
	}
	if e := p.Elsewhere(); e != "" {
		parts = append(parts, e)
	}
	switch {
	case p.remaining == 0 && !p.confirmed:
		parts = append(parts, "waiting for the node to say that nothing more comes to it")
	case !p.settledAt.IsZero() && len(p.silent) > 0:
		parts = append(parts, "no recent lease renewal from "+strings.Join(p.silent, ", "))
	case !p.settledAt.IsZero() && len(p.Left) > 0:
		some := slices.MinFunc(slices.Collect(maps.Keys(p.Left)), cluster.Key.Compare)
		parts = append(parts, fmt.Sprintf("%d in trouble there, such as %s: %s", len(p.Left), some, p.Left[some]))
	case !p.settledAt.IsZero() && len(p.held) > 0:
		parts = append(parts, "looking whether they run")
	}
	return strings.Join(parts, ", ")
}

// Total returns how many resources the node has held since the drain began.
func (p *DrainProgress) Total() int { return len(p.held) }
