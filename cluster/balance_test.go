package cluster

import (
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"
)

// newLopsidedView returns a's view of a settled cluster of a, b and c in which a holds everything.
func newLopsidedView(t *testing.T, resources int) (*world, *view, Instant) {
	t.Helper()
	w, v, now := newViewWithBids(t, resources)
	for i := range resources {
		w.claim("a", key(i))
	}
	w.deliverLog(v, w.rev, 1, now)
	now = now.Add(time.Minute)
	v.fold(Batch{Rev: v.rev, Fresh: now}, now, ignore)
	if v.replanDue(now) {
		v.replan(now)
	}
	return w, v, now
}

func alwaysMovable(*slot) bool { return true }

// A node's hand-offs stay within the targets' credit, in total and in each call.
func TestBalanceStaysWithinCredit(t *testing.T) {
	w, v, now := newLopsidedView(t, 90)
	for _, id := range []string{"b", "c"} {
		w.change(id, func(n *Node) { n.Intake.Quota = 20 })
	}
	w.deliverLog(v, w.rev, 1, now)
	moving := map[*slot]bool{}
	for range 3 {
		for _, m := range v.planMoves(now, len(moving), func(s *slot) bool { return !moving[s] }) {
			moving[m.slot] = true
		}
	}
	if want := 2 * v.credit(v.peer("b")); len(moving) != want || want != 20 {
		t.Errorf("%d moves are under way, want %d", len(moving), want)
	}
}

// The longest-held resources move first, and moved resources stay for a cooldown.
func TestBalanceTakesTheLongestHeld(t *testing.T) {
	_, v, now := newLopsidedView(t, 9)
	moves := v.planMoves(now, 0, alwaysMovable)
	if len(moves) != 6 {
		t.Fatalf("%d moves, want 6", len(moves))
	}
	for _, m := range moves {
		if m.slot.claimRev > v.slots[key(5)].claimRev {
			t.Errorf("%s moves, held since %d", m.slot.key, m.slot.claimRev)
		}
	}
	w2, v2, now := newViewWithBids(t, 6)
	for i := range 6 {
		w2.claim("b", key(i))
	}
	for i := range 6 {
		w2.handOff(key(i), "a")
	}
	w2.deliverLog(v2, w2.rev, 1, now)
	v2.targetsStale = false
	if moves := v2.planMoves(now.Add(quietPeriod), 0, alwaysMovable); len(moves) > 0 {
		t.Errorf("%d resources move on that have only just come", len(moves))
	}
	if moves := v2.planMoves(now.Add(moveCooldown), 0, alwaysMovable); len(moves) != 4 {
		t.Errorf("%d resources move after the cooldown, want 4", len(moves))
	}
}

// A node has claimed one kind after another. However few moves it may make at a time, it gives a third of each kind to
// either peer, the longest held first, and a dry run names the same resources.
func TestBalanceTakesAFairSampleOfTheKinds(t *testing.T) {
	for _, atOnce := range []int{1, 1000} {
		w, v, now := newLopsidedView(t, 0)
		sizes := map[string]int{"webhook": 90, "websocket": 30, "sse": 6}
		for kind, n := range sizes {
			for i := range n {
				k := Key{kind, fmt.Sprint(i)}
				w.put(ResourcePath(k), spec(1), 0)
				w.claim("a", k)
			}
		}
		for _, id := range []string{"a", "b", "c"} {
			w.change(id, func(n *Node) { n.Kinds = slices.Sorted(maps.Keys(sizes)) })
		}
		w.deliverLog(v, w.rev, 1, now)
		now = now.Add(time.Minute)
		v.replan(now)
		listed := newView("")
		w.listTo(listed, 1000, now)
		listed.replan(now)
		predicted := map[Key]bool{}
		for _, m := range (&Snapshot{view: listed, now: now.Add(time.Minute)}).Balance().Moves {
			predicted[m.Key] = true
		}
		moved := map[string]int{}
		for range 200 {
			now = now.Add(time.Second)
			for _, p := range v.members {
				p.Intake.Quota = p.onIntake + atOnce
			}
			for _, m := range v.planMoves(now, 0, alwaysMovable) {
				k := m.slot.key
				if k.ID != fmt.Sprint(moved[k.Kind]) || !predicted[k] {
					t.Errorf("%s moves after %d of its kind; predicted: %v", k, moved[k.Kind], predicted[k])
				}
				moved[k.Kind]++
				w.commit(w.claimRecord(m.to.id, k))
			}
			w.deliverLog(v, w.rev, 1, now)
		}
		if want := map[string]int{"webhook": 60, "websocket": 20, "sse": 4}; !maps.Equal(moved, want) {
			t.Errorf("with a credit of %d, %v have moved, want %v", atOnce, moved, want)
		}
	}
}

// While resources are created and removed, an imbalance of a few percent is tolerated. Nothing moves while more than a
// few are unheld.
func TestBalanceWaits(t *testing.T) {
	w, v, now := newViewWithBids(t, 300)
	for i := range 300 {
		w.claim([]string{"a", "a", "a", "b", "b", "b", "c", "c", "c", "a"}[min(i%9+i/291, 9)], key(i))
	}
	w.deliverLog(v, w.rev, 1, now)
	v.targetsStale = false
	now = now.Add(exactBalancePeriod / 2)
	if len(v.planMoves(now, 0, alwaysMovable)) == 0 {
		t.Error("nothing moves at rest after a join")
	}
	clear(v.balance.moving)
	w.put(ResourcePath(key(300)), spec(1), 0)
	w.deliverLog(v, w.rev, 1, now)
	if n := len(v.planMoves(now, 0, alwaysMovable)); n > 0 {
		t.Errorf("%d resources move while others come", n)
	}
	w, v, now = newLopsidedView(t, 90)
	for i := range 5 {
		w.put(ResourcePath(key(90+i)), spec(1), 0)
	}
	w.deliverLog(v, w.rev, 1, now)
	if n := len(v.planMoves(now.Add(time.Minute), 0, alwaysMovable)); n > 0 {
		t.Errorf("%d resources move while others have no holder", n)
	}
}

// Nodes that are not interchangeable are balanced in pairs, as far as their labels allow.
func TestBalanceInPairs(t *testing.T) {
	w, now := newWorld(), Instant(time.Hour)
	var views []*view
	for _, id := range []string{"n1", "n2", "n3"} {
		v := newView(id)
		w.listTo(v, 100, now)
		views = append(views, v)
	}
	w.join(Node{ID: "n1", Kinds: []string{"x"}})
	w.join(Node{ID: "n2", Kinds: []string{"x", "y"}})
	w.join(Node{ID: "n3", Kinds: []string{"y"}})
	for i := range 90 {
		w.put(ResourcePath(key(i)), spec(1), 0)
		w.claim("n1", key(i))
	}
	w.put(ResourcePath(Key{"y", "1"}), spec(1), 0)
	w.claim("n3", Key{"y", "1"})
	moved := 0
	for range 4 {
		now = now.Add(time.Minute)
		for _, v := range views {
			w.deliverLog(v, w.rev, 100, now)
			v.targetsStale = false
			for _, m := range v.planMoves(now, 0, alwaysMovable) {
				if !m.to.canRun(m.slot.class) {
					t.Fatalf("%s is given %s", m.to.id, m.slot.key)
				}
				w.handOff(m.slot.key, m.to.id)
				moved++
			}
		}
	}
	if a, b := views[0].peer("n1").load, views[0].peer("n2").load; a != 45 || b != 45 || moved != 45 {
		t.Errorf("n1 bears %d and n2 %d of 90 after %d moves", a, b, moved)
	}
}
