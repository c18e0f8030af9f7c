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

// Snapshot is the cluster as somebody sees it who takes no part in it: the view and the plan that the nodes have, made
// of the same keys by the same code. What only nodes know is missing: how a resource fares at its holder, and what they
// remember, such as a claim deleted under a living holder before the snapshot was begun.
//
// Its methods are for one goroutine.
type Snapshot struct {
	view *view
	now  Instant
	wall time.Time
}

// Look lists the store and returns what it holds. It blocks until the listing is complete, ctx ends or the store can't
// go on; it writes nothing.
func Look(ctx context.Context, store Store, clock func() Instant) (*Snapshot, error) {
	var seen *Snapshot
	err := Watch(ctx, store, clock, func(s *Snapshot) bool {
		seen = s
		return false
	})
	return seen, err
}

// Watch follows the store and calls see once all is listed, then after each batch of changes and at least every second
// while the store answers, until see returns false. The snapshot is the same one each time, brought up to date. It
// blocks, writes nothing, and returns an error when ctx ends or the store can't go on.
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
			continue // Follow may be blocked on it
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
		return fmt.Errorf("look at the cluster: %w", context.Cause(ctx))
	default:
		return fmt.Errorf("look at the cluster: %w", err)
	}
}

func (s *Snapshot) fold(b Batch, now Instant) {
	s.now, s.wall = now, time.Now()
	s.view.fold(b, now, func(*slot, Record) {})
	s.view.endCooldowns(now)
	s.view.drainEvents()
	s.view.drainMalformed()
}

// Rev is the revision up to which everything has been seen.
func (s *Snapshot) Rev() int64 { return s.view.rev }

// Cluster tells of the whole cluster.
func (s *Snapshot) Cluster() ClusterInfo { return s.view.clusterInfo(s.now, s.wall) }

// Cordons returns the cordons there are, by node, which need not be there.
func (s *Snapshot) Cordons() map[string]Cordon {
	all := make(map[string]Cordon, len(s.view.cordons))
	for node, c := range s.view.cordons {
		all[node] = c.Cordon
	}
	return all
}

// Node tells of a node that is there, false if it is not.
func (s *Snapshot) Node(id string) (NodeInfo, bool) {
	p := s.view.peer(id)
	if p == nil {
		return NodeInfo{}, false
	}
	return s.view.nodeInfo(p), true
}

// Resource tells of one resource, false if there is none.
func (s *Snapshot) Resource(key Key) (ResourceInfo, bool) {
	slot := s.view.slots[key]
	if slot == nil {
		return ResourceInfo{}, false
	}
	return s.view.resourceInfo(slot, s.now, s.wall), true
}

// Resources returns the resources of a kind, or with "" of all, by key.
func (s *Snapshot) Resources(kind string) []ResourceInfo {
	var infos []ResourceInfo
	for _, slot := range s.view.page(kind, Key{}, len(s.view.slots)+1) {
		infos = append(infos, s.view.resourceInfo(slot, s.now, s.wall))
	}
	return infos
}

// Held returns what is claimed on leases of a node, of all its terms, in no order.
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

// Drained tells whether a node has acknowledged the drain that its cordon asks for: what it holds only gets less from
// there on. A node that is gone has.
func (s *Snapshot) Drained(node string) bool {
	p, drain := s.view.peer(node), s.view.drainRev(node)
	return drain != 0 && (p == nil || p.Draining == drain)
}

// Explanation says where a resource is and why, or why it is nowhere.
type Explanation struct {
	ResourceInfo
	Requires map[string]string `json:"requires,omitempty"`
	Prefers  map[string]string `json:"prefers,omitempty"`
	Target   string            `json:"target,omitempty"` // the node that the plan means it for
	Why      string            `json:"why"`              // a sentence for people
	Nodes    []Fit             `json:"nodes"`            // by id
}

// Fit says whether a node could have a resource.
type Fit struct {
	Node     string   `json:"node"`
	Holds    bool     `json:"holds,omitempty"`
	Fits     bool     `json:"fits"`
	Against  []string `json:"against,omitempty"` // what keeps it from being given the resource: sentences for people
	Load     int64    `json:"load"`              // without the resource
	Capacity *int64   `json:"capacity,omitempty"`
	Weight   int64    `json:"weight"`
	Zone     string   `json:"zone,omitempty"`
	Last     bool     `json:"last,omitempty"` // others have more of what the resource prefers: it comes after them
}

// Explain says why a resource is where it is, or why it is nowhere, and what each node has to do with it; false if
// there is no such resource.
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
		against := v.ineligibilityReasons(slot, p)
		e.Nodes = append(e.Nodes, Fit{
			Node: p.id, Holds: slot.holder == p, Fits: len(against) == 0, Against: against,
			Load: p.loadWithout(slot), Capacity: p.Capacity, Weight: p.Weight, Zone: p.Zone,
			Last: p.acceptsWork() && len(slot.class.prefers) > 0 && !slot.class.prefersNode(p),
		})
	}
	return e, true
}

// explainPlacement says why a resource is where it is.
func (s *Snapshot) explainPlacement(slot *slot) string {
	v, p := s.view, slot.holder
	switch {
	case p == nil && !slot.exists():
		return "it was removed, and nobody holds it any more"
	case slot.isUnheld() && slot.exists():
		return v.unheldDetail(slot, v.unheldReason(slot), s.now)
	case !slot.exists():
		return fmt.Sprintf("it was removed, and %s is about to let go of it", p.id)
	case slot.paused:
		return fmt.Sprintf("its spec pauses it, and %s is about to let go of it", p.id)
	case slot.invalid:
		return fmt.Sprintf("%s holds it and runs the last good spec, if it has one; the newest can't be read: %s",
			p.id, v.unusable[ResourcePath(slot.key)].err)
	case p.isStaying():
		for _, m := range s.Balance().Moves {
			if m.Key == slot.key {
				return fmt.Sprintf("%s holds it, and is to hand it to %s: it %s", p.id, m.To, m.Why)
			}
		}
		return fmt.Sprintf("%s holds it, and keeps it until it leaves, is drained or bears more than its part", p.id)
	case slot.target != nil:
		return fmt.Sprintf("%s holds it and is %s; it is to go to %s", p.id, p.state(), slot.target.id)
	}
	return fmt.Sprintf("%s holds it and is %s, but can hand it to nobody: %s",
		p.id, p.state(), v.unheldDetail(slot, v.pendingReason(slot.class), s.now))
}

// ineligibilityReasons says what keeps a node from being given a resource, nothing when it is eligible.
func (v *view) ineligibilityReasons(s *slot, p *peer) []string {
	var against []string
	object := func(format string, args ...any) { against = append(against, fmt.Sprintf(format, args...)) }
	if !p.acceptsWork() {
		switch state := p.state(); {
		case state != stateReady && v.cordons[p.id].Reason != "":
			object("it is %s: %s", state, v.cordons[p.id].Reason)
		case state != stateReady:
			object("it is %s", state)
		default:
			object("it doesn't know version %d of the planner", v.version)
		}
	}
	if !p.runsKind(s.class) {
		object("it runs %s, not %s", strings.Join(p.Kinds, ", "), s.class.kind)
	}
	for _, label := range slices.Sorted(maps.Keys(s.class.requires)) {
		wanted := s.class.requires[label]
		if has, ok := p.label(label); !ok {
			object("it has no label %s, which must be %s", label, wanted)
		} else if has != wanted {
			object("its label %s is %s, not %s", label, has, wanted)
		}
	}
	if room := p.Room() - p.loadWithout(s); room < int64(s.weight) {
		object("it has room for %d, and the resource weighs %d", max(room, 0), s.weight)
	}
	return against
}

// Balance is what balancing would move, and what comes of it.
type Balance struct {
	// Waits says why nothing moves now, "" when moves may begin. Nodes may know more: nothing moves for a while when
	// many of them have vanished at once, nor does a resource that has just moved.
	Waits  string  `json:"waits,omitempty"`
	Shares []Share `json:"shares"` // of the nodes that may be given something, by id
	Moves  []Move  `json:"moves"`  // by the nodes that give, then as they would
}

// Share is what a node bears now, and would after all moves.
type Share struct {
	Node      string `json:"node"`
	Weight    int64  `json:"weight"`
	Load      int64  `json:"load"`
	After     int64  `json:"after"`
	NoBalance bool   `json:"no_balance,omitempty"` // the node hands nothing off to even out the load
}

// Move is a resource that balancing would hand from one node to another.
type Move struct {
	Key
	Weight int64  `json:"weight"`
	From   string `json:"from"`
	To     string `json:"to"`
	Why    string `json:"why"` // for people
}

// Balance works out all that nodes would move for all of them to bear their parts, with the plan of the nodes. Nodes go
// there a limited number of moves at a time, and look anew after each. Just after a join, they also even out a small
// imbalance that a snapshot tolerates.
func (s *Snapshot) Balance() Balance {
	v := s.view
	at := max(s.now, v.balance.quietAt()) // that the nodes were listed just now is no reason to wait
	b := Balance{Waits: v.whyNoMoves(at), Shares: []Share{}, Moves: []Move{}}
	after := map[*peer]int64{}
	for _, p := range v.members {
		if !p.acceptsWork() {
			continue
		}
		v.balance.exactUntil = 0 // that the nodes were listed just now is no join
		moves := v.pickMoves(p, v.balanceFlows(p, at), math.MaxInt, at, func(*peer) int { return math.MaxInt }, func(*slot) bool { return true })
		clear(v.balance.moving) // pickMoves takes them for begun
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

// Rehearsal is what would become of all that a node holds.
type Rehearsal struct {
	To    map[string]int `json:"to"`    // how many resources would go to which node
	Bound []PendingInfo  `json:"bound"` // what would stay, since nobody else could take it, with the reasons, by key
}

// Rehearse works out where everything would go from a node if it were drained now.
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

// Bound returns what would stay with a node if it were drained now.
func (s *Snapshot) Bound(node string) []PendingInfo { return s.Rehearse(node).Bound }
