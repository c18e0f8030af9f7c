package cluster

import (
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"
)

// A Snapshot agrees with the plan: on each node's eligibility, on the resources that a drain leaves behind, and on the
// rebalancing moves. Querying it changes nothing.
func TestSnapshotIsThePlan(t *testing.T) {
	bound, moves := 0, 0
	for seed := range uint64(40) {
		c := newChaos(seed)
		c.start()
		for range 150 {
			c.step()
			c.follow()
			c.advanceClock(c.v)
		}
		s := &Snapshot{view: c.newListedView(""), now: c.now, wall: time.Unix(1e9, 0)}
		for _, slot := range s.view.slots {
			for _, p := range s.view.members {
				if slot.class == nil {
					continue
				}
				if against := s.view.ineligibilityReasons(slot, p); (len(against) == 0) != s.view.isEligible(slot, p) {
					t.Fatalf("seed %d: %s is against %s on %s, and eligible is %t", seed, against, slot.key, p.id, s.view.isEligible(slot, p))
				}
			}
		}
		for _, p := range s.view.members {
			bound += compareBound(t, c, p.id)
		}
		c.settleAll()
		moves += compareMoves(t, c)
	}
	if bound < 20 || moves < 20 {
		t.Errorf("only %d resources were bound and %d would move: the test shows nothing", bound, moves)
	}
}

// settleAll makes all nodes present and uncordoned with new weights, and executes all pending claims and hand-offs.
func (c *chaos) settleAll() {
	for i := range 6 {
		node := fmt.Sprintf("n%d", i)
		if _, there := c.keys[NodePath(node)]; !there {
			c.join(c.randomNode(node))
		}
		c.remove(CordonPath(node))
		c.change(node, func(n *Node) { n.Leaving, n.Weight = false, 1+c.rng.Int64N(5) })
	}
	slots := slices.Collect(maps.Values(c.newListedView("").slots))
	sortSlots(slots, heaviestFirst)
	for _, slot := range slots {
		if slot.target != nil && slot.isUnheld() {
			c.remove(ClaimPath(slot.key))
			c.claim(slot.target.id, slot.key)
		} else if slot.target != nil {
			c.handOff(slot.key, slot.target.id)
		}
	}
}

// newListedView returns the view of a node that lists now.
func (c *chaos) newListedView(id string) *view {
	v := newView(id)
	c.listTo(v, 1000, c.now)
	v.replan(c.now)
	return v
}

// compareBound compares the resources that Bound predicts a drain to leave behind with those that it does.
func compareBound(t *testing.T, c *chaos, node string) int {
	t.Helper()
	s := &Snapshot{view: c.newListedView(""), now: c.now}
	was := *s.view.peer(node)
	bound := s.Bound(node)
	audit(t, s.view)
	if now := s.view.peer(node); now.draining != was.draining || now.cordoned != was.cordoned {
		t.Fatalf("to ask about %s has changed it", node)
	}
	v := c.newListedView("")
	p := v.peer(node)
	p.cordoned, p.draining = true, true
	v.updatePeerSlots(p, foldContext{now: c.now})
	n := 0
	for slot := range p.held.all() {
		if slot.isActive() && slot.target == nil {
			n++
		}
	}
	if len(bound) != n {
		t.Fatalf("%d are reported as bound to %s, want %d", len(bound), node, n)
	}
	return n
}

// compareMoves compares a snapshot's moves with those that each node computes.
func compareMoves(t *testing.T, c *chaos) int {
	t.Helper()
	s := &Snapshot{view: c.newListedView(""), now: c.now}
	b := s.Balance()
	if b.Waits != "" {
		return 0
	}
	var want []Move
	for _, p := range s.view.members {
		v := c.newListedView(p.id)
		v.balance.exactUntil = 0 // no node has joined recently
		for _, m := range v.planMoves(c.now.Add(quietPeriod), 0, func(*slot) bool { return true }) {
			want = append(want, Move{Key: m.slot.key, Weight: int64(m.slot.weight), From: p.id, To: m.to.id, Why: moveReasons[m.cause]})
		}
	}
	if !slices.Equal(b.Moves, want) {
		t.Fatalf("who looks on sees the moves %v, the nodes make %v", b.Moves, want)
	}
	for _, share := range b.Shares {
		after := s.view.peer(share.Node).load
		for _, m := range want {
			switch share.Node {
			case m.From:
				after -= m.Weight
			case m.To:
				after += m.Weight
			}
		}
		if share.After != after {
			t.Fatalf("%s has load %d after all moves, but %d was reported", share.Node, after, share.After)
		}
	}
	return len(want)
}

// The gauges, which don't visit each slot, match a full count.
func TestGaugesMatchAFullCount(t *testing.T) {
	for seed := range uint64(20) {
		c := newChaos(seed)
		c.start()
		for range 300 {
			c.step()
			c.follow()
			c.advanceClock(c.v)
			wall := time.Unix(1e9, 0)
			nodes, resources, unheld := c.v.gauges(c.now, wall)
			want := map[string]Unheld{}
			total := 0
			for _, s := range c.v.slots {
				if s.exists() {
					total++
				}
				p := c.v.pendingInfo(s, c.now, wall)
				if p == nil || s.holder != nil { // a dead node's claims are counted together
					continue
				}
				u := want[p.Reason]
				if u.Count == 0 || p.Since.Before(u.Oldest) {
					u.Oldest = p.Since
				}
				u.Count++
				want[p.Reason] = u
			}
			for reason, got := range unheld {
				if reason != UnheldWaiting && reason != UnheldDeleted && got != want[reason] {
					t.Fatalf("seed %d: %s is %+v, want %+v", seed, reason, got, want[reason])
				}
			}
			if resources["x"] != total || nodes[stateReady]+nodes[stateLeaving]+nodes[stateCordoned]+nodes[stateDraining] != len(c.v.nodes) {
				t.Fatalf("seed %d: nodes %v of %d, resources %v of %d", seed, nodes, len(c.v.nodes), resources, total)
			}
			info := c.v.clusterInfo(c.now, wall)
			pending := 0
			for _, u := range info.Pending {
				pending += u.Count
			}
			if info.Held+pending != info.Resources || info.Resources != total {
				t.Fatalf("seed %d: %d held, %d pending of %d", seed, info.Held, pending, total)
			}
		}
	}
}

// A loop that needs a second to count its gauges spends most of its time on other work, and still publishes them.
func TestSlowCountsLeaveTimeForTheWatch(t *testing.T) {
	const length = time.Minute
	var now Instant
	l := &Loop{view: newView("a")}
	l.stats.Store(&Stats{})
	l.cfg.Clock = func() Instant { // it is read before and after each count
		now = now.Add(time.Second)
		return now
	}
	var free time.Duration
	for ; now.Sub(0) < length; now, free = now.Add(statsInterval), free+statsInterval {
		before := l.stats.Load()
		if l.publishStats(now); l.stats.Load() == before || l.Stats().Nodes == nil {
			t.Fatalf("want gauges at each interval, got %+v", l.Stats())
		}
	}
	if free < length/2 {
		t.Errorf("want most of %v left for other work, got %v", length, free)
	}
}
