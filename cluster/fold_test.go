package cluster

import (
	"cmp"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"
)

// chaos makes random but valid changes in a world, as nodes, users and operators would.
type chaos struct {
	*world
	rng *rand.Rand
	v   *view // is always up to date, and is used to choose events
	now Instant

	validSpecsOnly bool // a later listing can't know the last valid spec
}

func newChaos(seed uint64) *chaos {
	return &chaos{world: newWorld(), rng: rand.New(rand.NewPCG(seed, 7)), v: newView("n0"), now: 1}
}

func (c *chaos) someNode() string { return fmt.Sprintf("n%d", c.rng.IntN(6)) }

func (c *chaos) someKey() Key { return key(c.rng.IntN(60)) }

// step makes one random change, of one or a few revisions.
func (c *chaos) step() {
	node, k := c.someNode(), c.someKey()
	p, s := c.v.peer(node), c.v.slots[k]
	switch n := c.rng.IntN(100); {
	case n < 8 && p == nil:
		c.join(c.randomNode(node))
	case n < 11 && p != nil:
		c.remove(NodePath(node))
	case n < 13 && p != nil:
		c.change(node, func(n *Node) { n.Leaving = !n.Leaving })
	case n < 16 && p != nil:
		c.change(node, func(n *Node) { n.Intake.Lease++ })
	case n < 18:
		c.put(CordonPath(node), Cordon{Reason: "test", Drain: c.rng.IntN(2) == 0}, 0)
	case n < 22:
		c.remove(CordonPath(node))
	case n < 45:
		c.put(ResourcePath(k), c.spec(), 0)
	case n < 48 && !c.validSpecsOnly:
		c.commit(Record{Path: ResourcePath(k), Value: []byte(`{"weight":-1}`)})
	case n < 53:
		c.remove(ResourcePath(k))
	case n < 56 && s != nil && s.holder != nil:
		c.remove(ClaimPath(k))
	case n < 60 && p != nil: // any node may claim any resource
		c.claim(node, k)
	case n < 64 && p != nil && s != nil && s.holder != nil:
		c.handOff(k, node)
	case n < 72: // leases of dead nodes expire, several together and in any order
		for _, p := range c.v.terms {
			if !p.isPresent() {
				c.expire(p)
				break
			}
		}
	case p != nil && !c.v.targetsStale:
		var keys []Key
		for s := range p.toClaim.all() {
			keys = append(keys, s.key)
		}
		c.claim(node, keys...)
	}
}

func (c *chaos) randomNode(id string) Node {
	n := Node{ID: id, Weight: 1 + c.rng.Int64N(3), Kinds: []string{"x"}, Zone: fmt.Sprintf("z%d", c.rng.IntN(2))}
	if c.rng.IntN(3) == 0 {
		room := c.rng.Int64N(40)
		n.Capacity = &room
	}
	return n
}

func (c *chaos) spec() map[string]any {
	s := map[string]any{"weight": 1 + c.rng.IntN(4), "paused": c.rng.IntN(8) == 0}
	if c.rng.IntN(4) == 0 {
		s["requires"] = map[string]string{"zone": fmt.Sprintf("z%d", c.rng.IntN(3))}
	}
	return s
}

// expire deletes some of a dead node's claims, in one revision.
func (c *chaos) expire(p *peer) {
	var paths []string
	for s := range p.held.all() {
		if c.rng.IntN(2) == 0 {
			paths = append(paths, ClaimPath(s.key))
		}
	}
	slices.Sort(paths)
	c.remove(paths...)
}

// follow brings c.v up to date.
func (c *chaos) follow() { c.deliverLog(c.v, c.rev, 1, c.now) }

// advanceClock lets some time pass for the given views.
func (c *chaos) advanceClock(views ...*view) {
	c.now = c.now.Add(time.Duration(c.rng.IntN(300)) * time.Millisecond)
	for _, v := range views {
		v.endCooldowns(c.now)
	}
}

func (c *chaos) start() {
	c.listTo(c.v, 10, c.now)
}

// After every event, loads, lists and counters match a recomputation from the slots. Every target is eligible, and a
// slot lacks one only if no node has capacity.
func TestFoldMatchesRecomputation(t *testing.T) {
	for seed := range uint64(60) {
		c := newChaos(seed)
		c.start()
		for range 400 {
			c.step()
			c.follow()
			audit(t, c.v)
			c.advanceClock(c.v)
			if c.v.replanDue(c.now) {
				c.v.replan(c.now)
				audit(t, c.v)
			}
		}
	}
}

// Views that fold the same events agree on every target, regardless of batching.
func TestTargetsDontDependOnBatches(t *testing.T) {
	for seed := range uint64(60) {
		c := newChaos(seed)
		other := newView("n1")
		c.start()
		c.listTo(other, 3, c.now)
		for range 60 {
			for range c.rng.IntN(12) {
				c.step()
				c.follow()
			}
			c.deliverLog(other, c.rev, 1+c.rng.IntN(50), c.now)
			if got, want := targets(other), targets(c.v); !maps.Equal(got, want) {
				t.Fatalf("seed %d: in lumps %v, one by one %v", seed, got, want)
			}
			if c.v.replanDue(c.now) {
				c.v.replan(c.now)
				other.replan(c.now)
			}
			c.advanceClock(c.v, other)
		}
	}
}

// A node lists and then registers. After the replan that follows its join, it has the same targets as all others.
func TestNewcomerAgrees(t *testing.T) {
	for seed := range uint64(60) {
		c := newChaos(seed)
		c.validSpecsOnly = true
		c.start()
		for range 300 {
			c.step()
			c.follow()
			c.advanceClock(c.v)
		}
		late := newView("late")
		c.listTo(late, 7, c.now)
		audit(t, late)
		c.join(Node{ID: "late"})
		c.deliverLog(c.v, c.rev, 1, c.now)
		c.deliverLog(late, c.rev, 1, c.now)
		// A listing doesn't show cooldowns, but they don't affect targets.
		c.v.targetsStale, late.targetsStale = true, true
		c.v.replan(c.now)
		late.replan(c.now)
		audit(t, c.v)
		audit(t, late)
		if got, want := targets(late), targets(c.v); !maps.Equal(got, want) {
			t.Fatalf("seed %d: the newcomer wants %v, the others %v", seed, got, want)
		}
	}
}

// A repeated listing, even one interleaved with events, leads to the same state as the events.
func TestListingAgain(t *testing.T) {
	for seed := range uint64(60) {
		c := newChaos(seed)
		c.start()
		missed := newView("n1")
		for round := range 30 {
			if round%3 == 0 { // interrupted after one page
				some := slices.SortedFunc(maps.Values(c.keys), func(a, b Record) int { return cmp.Compare(a.Path, b.Path) })
				missed.fold(Batch{Records: some[:len(some)/2], Rev: c.rev, Listing: true}, c.now, ignore)
			}
			for range c.rng.IntN(40) {
				c.step()
				c.follow()
			}
			c.listTo(missed, 5, c.now)
			audit(t, missed)
			for k, s := range c.v.slots {
				o := missed.slots[k]
				if c.v.unusable[ResourcePath(k)].rev != 0 {
					continue // each view uses the last valid spec that it has seen
				}
				if (s.exists() || s.holder != nil) && (o == nil || o.rev != s.rev || o.lease != s.lease || o.isUnassigned() != s.isUnassigned()) {
					t.Fatalf("seed %d: %s is %+v after listing, %+v after all events", seed, k, o, s)
				}
			}
			if len(missed.nodes) != len(c.v.nodes) || len(missed.cordons) != len(c.v.cordons) || missed.resources != c.v.resources {
				t.Fatalf("seed %d: %v after listing, %v after all events", seed, missed.nodes, c.v.nodes)
			}
		}
	}
}

// Between two listings, a holder takes back a released claim and an operator then deletes it. A node that saw only the
// release must wait as for any manual deletion, because the holder may still run the resource.
func TestReleasedThenListed(t *testing.T) {
	w := newWorld()
	w.join(Node{ID: "a", Weight: 1, Kinds: []string{"x"}})
	w.join(Node{ID: "b", Weight: 1, Kinds: []string{"x"}})
	w.put(ResourcePath(key(0)), spec(1), 0)
	w.claim("a", key(0))
	v := newView("b")
	w.listTo(v, 100, 1)
	lease := v.slots[key(0)].lease
	from := v.rev
	w.put(ClaimPath(key(0)), ClaimValue{Node: "a", Released: true}, lease)
	w.deliverLog(v, from+1, 1, 2)
	if !v.released[v.slots[key(0)]] {
		t.Fatal("the release was not reported")
	}
	w.put(ClaimPath(key(0)), ClaimValue{Node: "a"}, lease) // the response was lost and the resource resumed, so a runs it
	w.remove(ClaimPath(key(0)))                            // an operator
	w.listTo(v, 100, 3)                                    // the watch was compacted
	s := v.slots[key(0)]
	if v.notBefore[s] == 0 {
		t.Errorf("b may immediately claim a resource that a runs")
	}
}

// Invalid hand-written numbers are rejected with a specific error and affect nothing else. Such a node counts as gone,
// and such a resource stays pending with a reason.
func TestInvalidNumbers(t *testing.T) {
	for _, weight := range []string{"0", "-1", "NaN", "1e308", "1001", `"3"`, "9223372036854775807", "0.5"} {
		w, v, now := newViewWithBids(t, 6)
		node := strings.Replace(string(w.keys[NodePath("a")].Value), `"weight":1`, `"weight":`+weight, 1)
		w.commit(Record{Path: NodePath("bad"), Value: []byte(node), Lease: 1 << 40})
		w.commit(Record{Path: ResourcePath(key(100)), Value: fmt.Appendf(nil, `{"weight": %s}`, weight)})
		w.deliverLog(v, w.rev, 1, now)
		if v.peer("bad") != nil || len(v.newMalformed) != 2 {
			t.Errorf("weight %s: node %v; refused are %v", weight, v.peer("bad"), v.newMalformed)
		}
		if reason := v.unheldReason(v.slots[key(100)]); reason != UnheldInvalid {
			t.Errorf("weight %s: the resource is %s", weight, reason)
		}
		now = now.Add(time.Second)
		v.fold(Batch{Rev: v.rev, Fresh: now}, now, ignore)
		v.replan(now)
		if n := len(targets(v)); n != 6 {
			t.Errorf("weight %s: %d of 6 resources have a target", weight, n)
		}
		audit(t, v)
	}
}

// A node without capacity receives nothing, unusual zone names work like others, and a node's TTL doesn't affect the
// plan.
func TestOddNodes(t *testing.T) {
	w, now, none := newWorld(), Instant(time.Hour), int64(0)
	v := newView("")
	w.listTo(v, 100, now)
	w.join(Node{ID: "full", Capacity: &none})
	for i, zone := range []string{"", " ", "eu/1", "\x00", strings.Repeat("z", 1000), "zone=\"a\""} {
		w.join(Node{ID: fmt.Sprintf("n%d", i), Zone: zone})
		w.change(fmt.Sprintf("n%d", i), func(n *Node) { n.TTL = Duration(i) * Duration(time.Hour) })
	}
	for i := range 60 {
		w.put(ResourcePath(key(i)), spec(1), 0)
	}
	w.deliverLog(v, w.rev, 1, now)
	now = now.Add(time.Second)
	v.fold(Batch{Rev: v.rev, Fresh: now}, now, ignore)
	v.replan(now)
	given := map[string]int{}
	for _, node := range targets(v) {
		given[node]++
	}
	if len(given) != 6 || given["n0"] != 10 || given["n5"] != 10 {
		t.Errorf("nodes are given %v", given)
	}
	audit(t, v)
}
