package control

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/drm-cluster/drm/cluster"
)

// DrainOptions are the options of Drain.
type DrainOptions struct {
	Reason string
	Force  bool // also if the node is unknown, or no other node can take some resources
	DryRun bool // only compute where the resources would go
	// UntilExit attaches the cordon to the node's lease, so that etcd deletes both together.
	UntilExit bool
	// AwaitLocks makes AwaitDrain wait for all locks of the node, and not only for its scheduled runs. A service may hold
	// its lock for ever.
	AwaitLocks bool
	// OwnEpoch is that of a lock under which the caller runs, or 0. The drain ignores that lock.
	OwnEpoch int64
}

// Drain is a drain that has begun.
type Drain struct {
	Cordon
	cluster.Rehearsal
	// Moving is the number of resources that other nodes take: the sum of To.
	Moving int `json:"moving"`
	// Discards lists the moving feeds whose sink is blocked, by key. A hand-off drops what it doesn't accept in time.
	Discards []BlockedFeed `json:"discards"`
	// Others lists what else runs on the node's machine. After AwaitDrain, it has what is left.
	Others []Occupant `json:"others"`

	options  DrainOptions
	rev      int64 // the revision of the cordon
	progress DrainProgress
}

// ErrBound is the error of Drain if no other node can take some resources; Drain.Bound lists them.
var ErrBound = errors.New("some resources can go nowhere else")

// Drain makes a node hand all its resources off to other nodes. It doesn't wait for that; see AwaitDrain.
func (c *Client) Drain(ctx context.Context, node string, o DrainOptions) (*Drain, error) {
	s, err := c.Snapshot(ctx)
	if err != nil {
		return nil, err
	}
	cordon, err := c.findCordon(ctx, s, node, o.Force)
	if err != nil {
		return nil, err
	}
	d := &Drain{Cordon: cordon, Rehearsal: s.Rehearse(node), options: o, progress: DrainProgress{node: node, held: map[cluster.Key]bool{}}}
	for _, count := range d.To {
		d.Moving += count
	}
	if !o.DryRun && len(d.Bound) > 0 && !o.Force && (d.Before == nil || !d.Before.Drain) {
		return d, ErrBound
	}
	d.progress.trackHeld(s)
	d.progress.before, err = c.Statuses(ctx, s.Held(node))
	if err != nil {
		return nil, err
	}
	d.Discards, err = c.findDiscards(ctx, d)
	switch {
	case err != nil || o.DryRun:
	case o.UntilExit:
		d.rev, err = c.putCordonUntilExit(ctx, &d.Cordon, o.Reason)
	default:
		d.rev, err = c.putCordon(ctx, &d.Cordon, o.Reason, true, cluster.Record{})
	}
	if err == nil {
		err = c.loadOthers(ctx, s, d)
	}
	return d, err
}

// BlockedFeed is a feed whose messages wait in its holder's memory, because its sink doesn't accept them.
type BlockedFeed struct {
	cluster.Key
	Error string `json:"last_error"`
}

// findDiscards returns the value of d.Discards, from the statuses before the drain.
func (c *Client) findDiscards(ctx context.Context, d *Drain) ([]BlockedFeed, error) {
	moving := maps.Clone(d.progress.before)
	for _, b := range d.Bound {
		delete(moving, b.Key)
	}
	var paths []string
	for _, key := range slices.SortedFunc(maps.Keys(moving), cluster.Key.Compare) {
		if status := moving[key]; status.State == StateSinkBlocked && status.Node == d.Node {
			paths = append(paths, cluster.ResourcePath(key))
		}
	}
	specs, err := c.readPaths(ctx, paths...)
	if err != nil {
		return nil, fmt.Errorf("read the specs of blocked feeds: %w", err)
	}
	feeds := []BlockedFeed{}
	for _, spec := range specs {
		if _, key := splitPath(spec.Path); !canSourceWait(key.Kind, spec.Value) {
			feeds = append(feeds, BlockedFeed{key, moving[key].Error})
		}
	}
	return feeds, nil
}

// canSourceWait reports whether a feed leaves its messages at the source while its sink is blocked, so that the next
// holder reads them.
func canSourceWait(kind string, spec []byte) bool {
	var fields struct{ Mode string }
	_ = json.Unmarshal(spec, &fields) // a spec without a mode has a buffer
	return kind == "http_poll" || kind == "redis" && (fields.Mode == "stream" || fields.Mode == "list")
}

// AwaitDrain waits until the node holds nothing, its scheduled runs have ended, and the new holders have renewed their
// leases and recorded no new trouble for settleTime. It calls show with each update, and returns the last progress,
// also with an error.
func (c *Client) AwaitDrain(ctx context.Context, d *Drain, show func(*DrainProgress)) (*DrainProgress, error) {
	p := &d.progress
	var failed error
	err := c.Watch(ctx, func(s *cluster.Snapshot) bool {
		switch {
		case s.Rev() < d.rev:
			return true
		case !s.Cordons()[d.Node].Drain:
			failed = fmt.Errorf("drain %s: another client has ended the drain, or it has ended with the node's lease; %s", d.Node, p)
			return false
		}
		now := time.Now()
		here := p.trackHeld(s)
		if now.Sub(p.updatedAt) < progressInterval && (here > 0 || !p.settledAt.IsZero()) {
			return true
		}
		p.update(s, now)
		done := false
		if now.Sub(p.checkedAt) >= time.Second || p.settledAt.Equal(now) {
			p.checkedAt = now
			if done, failed = c.checkDrained(ctx, s, d); failed != nil {
				return false
			}
		}
		show(p)
		return !done
	})
	return p, errors.Join(failed, err)
}

// checkDrained reports whether the drain is complete. It reads the machine's jobs last, because one may begin at any
// time.
func (c *Client) checkDrained(ctx context.Context, s *cluster.Snapshot, d *Drain) (done bool, err error) {
	p := &d.progress
	if !p.settledAt.IsZero() {
		done, err = c.checkNewHolders(ctx, s, p)
	}
	if err == nil && (done || len(p.Awaited) > 0) {
		err = c.loadOthers(ctx, s, d)
	}
	return done && len(p.Awaited) == 0, err
}

// loadOthers sets d.Others, and those of them for which the drain waits.
func (c *Client) loadOthers(ctx context.Context, s *cluster.Snapshot, d *Drain) error {
	others, err := c.listOccupants(ctx, s, d.Node, d.options.OwnEpoch)
	if err != nil {
		return err
	}
	d.Others = others
	d.progress.Awaited = slices.DeleteFunc(slices.Clone(others), func(o Occupant) bool {
		return o.Type != OccupantRun && (o.Type != OccupantLock || !d.options.AwaitLocks)
	})
	return nil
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
	if len(p.held) > 0 && (p.checkedAt.Sub(p.settledAt) < settleTime || len(p.Awaited) > 0) { // a run may take hours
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
	// progressInterval is the minimum time between updates of a drain's progress.
	progressInterval = 250 * time.Millisecond
	// settleTime is how long the new holders must report no trouble. They record trouble once a second.
	settleTime = 2 * time.Second
)

// DrainProgress tracks where the resources of a draining node are.
type DrainProgress struct {
	node   string
	held   map[cluster.Key]bool    // every resource that the node has held since the drain began
	before map[cluster.Key]*Status // the statuses of those that were in trouble before the drain

	Left         map[cluster.Key]string // the resources that have not finished moving, with the reason
	Awaited      []Occupant             // the runs and locks that have yet to end
	remaining    int                    // how many the node still holds
	bound        int                    // how many of remaining no other node can take
	waiting      int                    // how many have no holder
	byNode       map[string]int         // how many each other node holds
	ended        int                    // how many were removed, paused or made invalid
	confirmed    bool                   // the node has confirmed that it accepts no more resources
	newTroubles  map[cluster.Key]string // resources that began to fail on their new holder, at the last check
	StillFailing int                    // how many were in trouble before the drain and still are
	silent       []string               // new holders that had not renewed their leases, at the last check
	updatedAt    time.Time
	settledAt    time.Time // when the last resource got its new holder; zero until then
	checkedAt    time.Time // when the statuses were last read
}

// trackHeld adds the resources that the node holds in s to p.held, and returns their number.
func (p *DrainProgress) trackHeld(s *cluster.Snapshot) int {
	keys := s.Held(p.node)
	for _, k := range keys {
		p.held[k] = true
	}
	return len(keys)
}

// update recomputes from s where each resource in p.held is now.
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

// compareStatuses counts the moved resources that failed before the drain and still do, records new failures, and
// reports whether there are no new ones.
func (p *DrainProgress) compareStatuses(troubles map[cluster.Key]*Status) bool {
	p.StillFailing, p.newTroubles = 0, map[cluster.Key]string{}
	for k, t := range troubles {
		switch _, before := p.before[k]; {
		case t.State == stateDone:
		case before:
			p.StillFailing++
		default:
			p.newTroubles[k] = fmt.Sprintf("in trouble on %s: %s: %s", t.Node, t.State, t.Error)
		}
	}
	return len(p.newTroubles) == 0
}

// DescribeDestinations describes where the moved resources are, such as "3 on a, 2 on b".
func (p *DrainProgress) DescribeDestinations() string {
	var parts []string
	for _, node := range slices.Sorted(maps.Keys(p.byNode)) {
		parts = append(parts, fmt.Sprintf("%d on %s", p.byNode[node], node))
	}
	if p.ended > 0 {
		parts = append(parts, fmt.Sprintf("%d removed or paused", p.ended))
	}
	return strings.Join(parts, ", ")
}

// String describes the progress in one line.
func (p *DrainProgress) String() string {
	node := p.node
	parts := []string{fmt.Sprintf("%s: %d of %d still here", node, p.remaining, len(p.held))}
	if len(p.held) == 0 {
		parts[0] = node + ": it holds no resource"
	}
	if p.bound > 0 {
		parts[0] += fmt.Sprintf(" (%d can go nowhere)", p.bound)
	}
	if p.waiting > 0 {
		parts = append(parts, fmt.Sprintf("%d waiting for a holder", p.waiting))
	}
	if e := p.DescribeDestinations(); e != "" {
		parts = append(parts, e)
	}
	switch {
	case p.remaining == 0 && !p.confirmed:
		parts = append(parts, "waiting for the node to confirm the drain")
	case !p.settledAt.IsZero() && len(p.silent) > 0:
		parts = append(parts, "no recent lease renewal from "+strings.Join(p.silent, ", "))
	case !p.settledAt.IsZero() && len(p.Left) > 0:
		example := slices.MinFunc(slices.Collect(maps.Keys(p.Left)), cluster.Key.Compare)
		parts = append(parts, fmt.Sprintf("%d in trouble there, such as %s: %s", len(p.Left), example, p.Left[example]))
	case !p.settledAt.IsZero() && len(p.held) > 0:
		parts = append(parts, "checking that they run")
	}
	if len(p.Awaited) > 0 {
		parts = append(parts, "waiting for "+p.Awaited[0].Key())
	}
	if len(p.Awaited) > 1 {
		parts[len(parts)-1] += fmt.Sprintf(" and %d more", len(p.Awaited)-1)
	}
	return strings.Join(parts, ", ")
}

// Total returns how many resources the node has held since the drain began.
func (p *DrainProgress) Total() int { return len(p.held) }
