package cluster

import (
	"context"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"time"
)

// Snapshot is the cluster as seen by a program that is not a node. It computes the same view and plan as the nodes,
// from the same keys and with the same code. It lacks what only nodes know: a resource's condition at its holder, and
// history such as a claim deleted under a live holder before the snapshot began.
//
// A Snapshot is not safe for concurrent use.
type Snapshot struct {
	view *view
	now  Instant
	wall time.Time
}

// TakeSnapshot lists the store and returns a Snapshot of it. It blocks until the listing is complete, ctx ends or the
// store fails. It writes nothing.
func TakeSnapshot(ctx context.Context, store Store, clock func() Instant) (*Snapshot, error) {
	var seen *Snapshot
	err := Watch(ctx, store, clock, func(s *Snapshot) bool {
		seen = s
		return false
	})
	return seen, err
}

// Watch follows the store and calls see until it returns false: once the listing is complete, after each batch of
// changes, and at least every second while the store responds. Each call gets the same Snapshot, updated. Watch writes
// nothing, and returns an error if ctx ends or the store fails.
func Watch(ctx context.Context, store Store, clock func() Instant, see func(*Snapshot) (more bool)) error {
	following, cancel := context.WithCancel(ctx)
	batches := make(chan Batch, 16)
	ended := make(chan error, 1)
	go func() {
		ended <- store.Follow(following, batches)
		close(batches)
	}()
	s, first, more := &Snapshot{view: newView("")}, true, true
	for b := range batches {
		if !more {
			continue // Follow may be blocked on a send
		}
		s.fold(b, clock())
		if !s.view.listing.done || b.Listing && !b.Complete {
			continue
		}
		if first || s.view.replanDue(s.now) {
			s.view.replan(s.now)
			first = false
		}
		if more = see(s); !more {
			cancel()
		}
	}
	cancel()
	switch err := <-ended; {
	case !more:
		return nil
	case ctx.Err() != nil:
		return fmt.Errorf("read cluster state: %w", context.Cause(ctx))
	default:
		return fmt.Errorf("read cluster state: %w", err)
	}
}

// fold applies a batch to the snapshot's view and discards the resulting events.
func (s *Snapshot) fold(b Batch, now Instant) {
	s.now, s.wall = now, time.Now()
	s.view.fold(b, now, func(*slot, Record) {})
	s.view.endCooldowns(now)
	s.view.drainEvents()
	s.view.drainMalformed()
}

// Rev returns the revision up to which all changes are applied.
func (s *Snapshot) Rev() int64 { return s.view.rev }

// Cluster describes the whole cluster.
func (s *Snapshot) Cluster() ClusterInfo { return s.view.clusterInfo(s.now, s.wall) }

// Cordons returns all cordons by node id, including those of absent nodes.
func (s *Snapshot) Cordons() map[string]Cordon {
	all := make(map[string]Cordon, len(s.view.cordons))
	for node, c := range s.view.cordons {
		all[node] = c.Cordon
	}
	return all
}

// Node describes a live node. It returns false if there is none with that id.
func (s *Snapshot) Node(id string) (NodeInfo, bool) {
	p := s.view.peer(id)
	if p == nil {
		return NodeInfo{}, false
	}
	return s.view.nodeInfo(p), true
}

// Resource describes one resource. It returns false if the resource doesn't exist.
func (s *Snapshot) Resource(key Key) (ResourceInfo, bool) {
	slot := s.view.slots[key]
	if slot == nil {
		return ResourceInfo{}, false
	}
	return s.view.resourceInfo(slot, s.now, s.wall), true
}

// Resources returns the resources of a kind in key order. An empty kind selects all kinds.
func (s *Snapshot) Resources(kind string) []ResourceInfo {
	var infos []ResourceInfo
	for _, slot := range s.view.page(kind, Key{}, len(s.view.slots)+1) {
		infos = append(infos, s.view.resourceInfo(slot, s.now, s.wall))
	}
	return infos
}

// Held returns the resources claimed on a node's leases in any of its terms, in no particular order.
func (s *Snapshot) Held(node string) []Key {
	var keys []Key
	for _, p := range s.view.terms {
		if p.id != node {
			continue
		}
		for slot := range p.held.all() {
			keys = append(keys, slot.key)
		}
	}
	return keys
}

// Drained reports whether a node has a drain cordon and has acknowledged it or is gone. From then on the node receives
// no resources, but it may still hold some.
func (s *Snapshot) Drained(node string) bool {
	p, drain := s.view.peer(node), s.view.drainRev(node)
	return drain != 0 && (p == nil || p.Draining == drain)
}

// Explanation describes which node holds a resource and why, or why none does.
type Explanation struct {
	ResourceInfo
	Requires map[string]string `json:"requires,omitempty"`
	Prefers  map[string]string `json:"prefers,omitempty"`
	Target   string            `json:"target,omitempty"` // the node that the plan has chosen for it
	Why      string            `json:"why"`              // a human-readable sentence
	Nodes    []Fit             `json:"nodes"`            // by id
}

// Fit describes whether a node could hold a resource.
type Fit struct {
	Node     string   `json:"node"`
	Holds    bool     `json:"holds,omitempty"`
	Fits     bool     `json:"fits"`
	Against  []string `json:"against,omitempty"` // human-readable reasons why the node can't receive the resource
	Load     int64    `json:"load"`              // without the resource
	Capacity *int64   `json:"capacity,omitempty"`
	Weight   int64    `json:"weight"`
	Zone     string   `json:"zone,omitempty"`
	Last     bool     `json:"last,omitempty"` // other nodes match more of the preferred labels and come first
}

// Explain returns the reason for a resource's placement and how well each node fits it. It returns false if the
// resource doesn't exist.
func (s *Snapshot) Explain(key Key) (Explanation, bool) {
	v, slot := s.view, s.view.slots[key]
	if slot == nil {
		return Explanation{}, false
	}
	e := Explanation{ResourceInfo: v.resourceInfo(slot, s.now, s.wall), Why: s.explainPlacement(slot), Nodes: []Fit{}}
	if slot.target != nil {
		e.Target = slot.target.id
	}
	if slot.class == nil {
		return e, true
	}
	e.Requires, e.Prefers = slot.class.requires, slot.class.prefers
	for _, p := range v.members {
		reasons := v.ineligibilityReasons(slot, p)
		e.Nodes = append(e.Nodes, Fit{
			Node: p.id, Holds: slot.holder == p, Fits: len(reasons) == 0, Against: reasons,
			Load: p.loadWithout(slot), Capacity: p.Capacity, Weight: p.Weight, Zone: p.Zone,
			Last: p.acceptsWork() && len(slot.class.prefers) > 0 && !slot.class.prefersNode(p),
		})
	}
	return e, true
}

// explainPlacement returns a human-readable sentence on who holds the resource and what happens to it next.
func (s *Snapshot) explainPlacement(slot *slot) string {
	v, p := s.view, slot.holder
	switch {
	case p == nil && !slot.exists():
		return "it was removed, and no node holds it any more"
	case slot.isUnheld() && slot.exists():
		return v.unheldDetail(slot, v.unheldReason(slot), s.now)
	case !slot.exists():
		return fmt.Sprintf("it was removed, and %s is about to release it", p.id)
	case slot.paused:
		return fmt.Sprintf("its spec pauses it, and %s is about to release it", p.id)
	case slot.invalid:
		return fmt.Sprintf("%s holds it and runs the last valid spec, if it has one; the newest spec is invalid: %s",
			p.id, v.unusable[ResourcePath(slot.key)].err)
	case p.isStaying():
		for _, m := range s.Balance().Moves {
			if m.Key == slot.key {
				return fmt.Sprintf("%s holds it, and will hand it off to %s: it %s", p.id, m.To, m.Why)
			}
		}
		return fmt.Sprintf("%s holds it until that node leaves, is drained or has more than its share of the load", p.id)
	case slot.target != nil:
		return fmt.Sprintf("%s holds it and is %s; the resource will move to %s", p.id, p.state(), slot.target.id)
	}
	return fmt.Sprintf("%s holds it and is %s, but no other node can take it: %s",
		p.id, p.state(), v.unheldDetail(slot, v.pendingReason(slot.class), s.now))
}

// ineligibilityReasons returns human-readable reasons why p can't receive s, or nil if it can.
func (v *view) ineligibilityReasons(s *slot, p *peer) []string {
	var reasons []string
	addReason := func(format string, args ...any) { reasons = append(reasons, fmt.Sprintf(format, args...)) }
	if !p.acceptsWork() {
		switch state := p.state(); {
		case state != stateReady && v.cordons[p.id].Reason != "":
			addReason("it is %s: %s", state, v.cordons[p.id].Reason)
		case state != stateReady:
			addReason("it is %s", state)
		default:
			addReason("it doesn't support version %d of the planner", v.version)
		}
	}
	if !p.runsKind(s.class) {
		addReason("it runs %s, not %s", strings.Join(p.Kinds, ", "), s.class.kind)
	}
	for _, label := range slices.Sorted(maps.Keys(s.class.requires)) {
		wanted := s.class.requires[label]
		if has, ok := p.label(label); !ok {
			addReason("it has no label %s, which must be %s", label, wanted)
		} else if has != wanted {
			addReason("its label %s is %s, not %s", label, has, wanted)
		}
	}
	if room := p.Room() - p.loadWithout(s); room < int64(s.weight) {
		addReason("it has room for %d, and the resource weighs %d", max(room, 0), s.weight)
	}
	return reasons
}

// Balance lists the moves that rebalancing would make, and the resulting loads.
type Balance struct {
	// Waits is the reason why rebalancing must wait, or "" if it may run. The nodes may have further reasons that a
	// Snapshot can't see: a recent loss of many nodes, or the cooldown of a resource that has just moved.
	Waits  string  `json:"waits,omitempty"`
	Shares []Share `json:"shares"` // of the nodes that accept resources, by id
	Moves  []Move  `json:"moves"`  // by source node, then in the order of execution
}

// Share is a node's load now and after all moves.
type Share struct {
	Node      string `json:"node"`
	Weight    int64  `json:"weight"`
	Load      int64  `json:"load"`
	After     int64  `json:"after"`
	NoBalance bool   `json:"no_balance,omitempty"` // the node hands nothing off to even out the load
}

// Move is a hand-off that rebalancing would make.
type Move struct {
	Key
	Weight int64  `json:"weight"`
	From   string `json:"from"`
	To     string `json:"to"`
	Why    string `json:"why"` // human-readable
}

// Balance computes all moves that the nodes would make to even out the load, using their planner. The nodes make a
// limited number of moves at a time and recompute after each batch. Just after a join, they also correct a small
// imbalance that a Snapshot tolerates.
func (s *Snapshot) Balance() Balance {
	v := s.view
	at := max(s.now, v.balance.quietAt()) // the snapshot's own listing is no membership change
	b := Balance{Waits: v.whyNoMoves(at), Shares: []Share{}, Moves: []Move{}}
	after := map[*peer]int64{}
	for _, p := range v.members {
		if !p.acceptsWork() {
			continue
		}
		v.balance.exactUntil = 0 // the snapshot's own listing is no join
		moves := v.pickMoves(p, v.balanceFlows(p, at), math.MaxInt, at, func(*peer) int { return math.MaxInt }, func(*slot) bool { return true })
		clear(v.balance.moving) // pickMoves has recorded the moves as begun
		v.balance.order = nil
		for _, m := range moves {
			weight := int64(m.slot.weight)
			b.Moves = append(b.Moves, Move{Key: m.slot.key, Weight: weight, From: p.id, To: m.to.id, Why: moveReasons[m.cause]})
			after[p] -= weight
			after[m.to] += weight
		}
	}
	for _, p := range v.members {
		if p.acceptsWork() {
			b.Shares = append(b.Shares, Share{Node: p.id, Weight: p.Weight, Load: p.load, After: p.load + after[p], NoBalance: p.NoBalance})
		}
	}
	return b
}

// Rehearsal is the result of simulating the drain of a node.
type Rehearsal struct {
	To    map[string]int `json:"to"`    // number of resources by target node
	Bound []PendingInfo  `json:"bound"` // resources that no other node could take, with the reasons, by key
}

// Rehearse computes where a node's resources would go if it were drained now.
func (s *Snapshot) Rehearse(node string) Rehearsal {
	v, p, r := s.view, s.view.peer(node), Rehearsal{To: map[string]int{}, Bound: []PendingInfo{}}
	if p == nil {
		return r
	}
	p.cordoned, p.draining = true, true
	v.updatePeerSlots(p, foldContext{now: s.now})
	for slot := range p.held.all() {
		switch {
		case !slot.isActive():
		case slot.target != nil:
			r.To[slot.target.id]++
		default:
			reason := v.pendingReason(slot.class)
			r.Bound = append(r.Bound, PendingInfo{Key: slot.key, Reason: reason, Detail: v.unheldDetail(slot, reason, s.now), Since: s.wall})
		}
	}
	if v.applyCordon(p) {
		v.updatePeerSlots(p, foldContext{now: s.now})
	}
	slices.SortFunc(r.Bound, func(a, b PendingInfo) int { return a.Key.Compare(b.Key) })
	return r
}

// Bound returns the resources that would stay on a node if it were drained now.
func (s *Snapshot) Bound(node string) []PendingInfo { return s.Rehearse(node).Bound }
