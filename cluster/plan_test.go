package cluster

import (
	"cmp"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
)

// members returns peers with the given weights that accept every resource.
func members(weights ...int64) []*peer {
	var ps []*peer
	for i, w := range weights {
		id := fmt.Sprintf("n%d", i)
		ps = append(ps, &peer{
			id: id, rev: 1, hash: xxhashOf(id),
			ID: id, Weight: w, Kinds: []string{"x"}, Planners: []int{planners[len(planners)-1]},
		})
	}
	return ps
}

// randomPlan returns randomly loaded peers, and slots of one class for which they are candidates.
func randomPlan(rng *rand.Rand, weighted, capped bool) ([]*peer, []*slot) {
	weights := make([]int64, 1+rng.IntN(8))
	for i := range weights {
		weights[i] = 1
		if weighted {
			weights[i] = 1 + rng.Int64N(5)
		}
	}
	ps := members(weights...)
	for _, p := range ps {
		p.load = rng.Int64N(30)
		if capped {
			room := p.load + rng.Int64N(30)
			p.Capacity = &room
		}
	}
	zones := []*zone{{}, {}, {}}
	for _, p := range ps {
		p.zone = zones[0]
		if rng.IntN(3) > 0 {
			p.zone = zones[rng.IntN(3)]
		}
		p.zone.load, p.zone.weight = p.zone.load+p.load, p.zone.weight+p.Weight
	}
	c := &class{name: "x", kind: "x", candidates: ps, preferred: ps}
	slots := make([]*slot, rng.IntN(80))
	for i := range slots {
		k := key(i)
		slots[i] = &slot{key: k, hash: xxhashOf(k.String()), weight: 1, class: c}
	}
	return ps, slots
}

func targetsOf(slots []*slot) map[Key]string {
	for _, s := range slots {
		s.target = nil
	}
	sortSlots(slots, mostConstrainedFirst)
	assignTargets(slots, setTestTarget)
	got := map[Key]string{}
	for _, s := range slots {
		if s.target != nil {
			got[s.key] = s.target.id
			s.target.load -= int64(s.weight)
		}
	}
	return got
}

func setTestTarget(s *slot, p *peer) {
	s.target = p
	p.load += int64(s.weight)
}

// Replanning after any part of a plan was executed gives the same targets for the rest.
func TestReplanIsUnchangedByItsExecution(t *testing.T) {
	for seed := range uint64(300) {
		rng := rand.New(rand.NewPCG(seed, 1))
		_, slots := randomPlan(rng, seed%2 == 0, seed%3 == 0)
		first := targetsOf(slots)
		var rest []*slot
		for _, s := range slots {
			if first[s.key] != "" && rng.IntN(2) == 0 {
				s.target.load += int64(s.weight) // claimed
			} else {
				rest = append(rest, s)
			}
		}
		for k, to := range targetsOf(rest) {
			if first[k] != to {
				t.Fatalf("seed %d: %s was for %s and is for %s after part of the plan was done", seed, k, first[k], to)
			}
		}
	}
}

// A plan doesn't depend on the order in which the slots are given.
func TestReplanHasNoHistory(t *testing.T) {
	for seed := range uint64(100) {
		rng := rand.New(rand.NewPCG(seed, 2))
		_, slots := randomPlan(rng, true, true)
		for _, s := range slots {
			s.weight = 1 + int16(rng.IntN(9))
		}
		first := targetsOf(slots)
		rng.Shuffle(len(slots), func(i, j int) { slots[i], slots[j] = slots[j], slots[i] })
		if again := targetsOf(slots); !maps.Equal(first, again) {
			t.Fatalf("seed %d: %v, then %v", seed, first, again)
		}
	}
}

// Unassigned resources level the loads: no node that received one has a higher weighted load than a node with capacity
// would have with one more.
func TestReplanEvensOut(t *testing.T) {
	for seed := range uint64(300) {
		rng := rand.New(rand.NewPCG(seed, 3))
		ps, slots := randomPlan(rng, seed%2 == 0, seed%3 == 0)
		got := targetsOf(slots)
		given := map[*peer]bool{}
		for _, s := range slots {
			if got[s.key] != "" {
				s.target.load++
				given[s.target] = true
			}
		}
		for _, a := range ps {
			for _, b := range ps {
				if given[a] && b.load < b.Room() && (a.load-1)*b.Weight > (b.load+1)*a.Weight {
					t.Fatalf("seed %d: %s has %d/%d, %s only %d/%d", seed, a.id, a.load, a.Weight, b.id, b.load, b.Weight)
				}
			}
			if a.load > a.Room() {
				t.Fatalf("seed %d: %s has %d of %d", seed, a.id, a.load, a.Room())
			}
		}
	}
}

// The hash gives equally loaded nodes equal shares, even if their ids differ by one digit.
func TestRendezvousIsFair(t *testing.T) {
	ps := members(1, 1, 1)
	won := map[string]int{}
	for i := range 3000 {
		s := &slot{hash: xxhashOf(key(i).String())}
		best := slices.MaxFunc(ps, func(a, b *peer) int { return cmp.Compare(rendezvous(s, a), rendezvous(s, b)) })
		won[best.id]++
	}
	for id, n := range won {
		if n < 900 || n > 1100 {
			t.Errorf("%s is first for %d of 3000", id, n)
		}
	}
}

// Quotas sum to the load, differ by at most one, and need no more moves than the surplus. Executing some moves leaves
// the others unchanged.
func TestDivideIsSteady(t *testing.T) {
	for seed := range uint64(500) {
		rng := rand.New(rand.NewPCG(seed, 4))
		ps, _ := randomPlan(rng, false, false)
		shares := sharesOf(ps)
		divideLoad(shares)
		checkQuotas(t, seed, shares)
		before := allFlows(shares)
		for from, flows := range before {
			for i := range flows {
				done := rng.Int64N(flows[i].weight + 1)
				from.load -= done
				flows[i].to.load += done
				flows[i].weight -= done
			}
		}
		shares = sharesOf(ps)
		divideLoad(shares)
		after := allFlows(shares)
		for _, p := range ps {
			left := slices.DeleteFunc(before[p], func(f flow) bool { return f.weight == 0 })
			if !slices.Equal(left, after[p]) {
				t.Fatalf("seed %d: %s was left with %v, and gives %v", seed, p.id, left, after[p])
			}
		}
	}
}

// A unit left by rounding goes to the node that had it before leaving, regardless of its current holder.
func TestRoundingRemainderReturnsToItsOrigin(t *testing.T) {
	for back := range 3 {
		shares := sharesOf(members(100, 100, 100))
		for i := range shares {
			shares[i].load, shares[i].home = 150, 100
		}
		shares[back].load, shares[back].home = 0, 101
		shares[(back+1)%3].load++
		if divideLoad(shares); shares[back].quota != 101 {
			t.Errorf("n%d had 101 of 301, and is to get back %d", back, shares[back].quota)
		}
	}
}

func checkQuotas(t *testing.T, seed uint64, shares []share) {
	t.Helper()
	var load, quota, excess int64
	least, most := shares[0].quota, shares[0].quota
	for _, sh := range shares {
		load += sh.load
		quota += sh.quota
		least, most = min(least, sh.quota), max(most, sh.quota)
	}
	for _, sh := range shares {
		excess += max(0, sh.load-sh.quota)
	}
	if load != quota || most-least > 1 {
		t.Fatalf("seed %d: load %d, quotas %d, from %d to %d", seed, load, quota, least, most)
	}
	if part := zoneParts(shares); excess < leastMoves(shares) || excess > leastMoves(shares)+int64(len(part)) || len(part) == 1 && excess != leastMoves(shares) {
		t.Fatalf("seed %d: excess %d, %d with one zone", seed, excess, leastMoves(shares))
	}
}

// leastMoves returns the minimum number of moves that evens out equal nodes.
func leastMoves(shares []share) int64 {
	loads := make([]int64, len(shares))
	var sum int64
	for i, sh := range shares {
		loads[i] = sh.load
		sum += sh.load
	}
	slices.SortFunc(loads, func(a, b int64) int { return cmp.Compare(b, a) })
	floor, spare := sum/int64(len(loads)), sum%int64(len(loads))
	var moves int64
	for i, load := range loads {
		part := floor
		if int64(i) < spare {
			part++
		}
		moves += max(0, load-part)
	}
	return moves
}

func sharesOf(ps []*peer) []share {
	var shares []share
	for _, p := range ps {
		shares = append(shares, share{peer: p, load: p.load, room: p.Room()})
	}
	return shares
}

func allFlows(shares []share) map[*peer][]flow {
	flows := map[*peer][]flow{}
	for _, sh := range shares {
		flows[sh.peer] = matchSurplus(shares, sh.peer)
	}
	return flows
}

// Planning and rebalancing compute the same quotas, or every cluster start would end in moves.
func TestPlanLeavesNothingToBalance(t *testing.T) {
	for seed := range uint64(300) {
		rng := rand.New(rand.NewPCG(seed, 5))
		ps, slots := randomPlan(rng, true, seed%3 == 0)
		for _, p := range ps {
			p.load = 0
		}
		got := targetsOf(slots)
		for _, s := range slots {
			if got[s.key] != "" {
				s.target.load++
			}
		}
		shares := sharesOf(ps)
		divideLoad(shares)
		for p, flows := range allFlows(shares) {
			if len(flows) > 0 {
				t.Fatalf("seed %d: %s is to give %v", seed, p.id, flows)
			}
		}
	}
}

// zonePart is the node count and total quota of a zone.
type zonePart struct{ nodes, quota int64 }

func zoneParts(shares []share) map[*zone]zonePart {
	parts := map[*zone]zonePart{}
	for _, sh := range shares {
		part := parts[sh.peer.zone]
		parts[sh.peer.zone] = zonePart{part.nodes + 1, part.quota + sh.quota}
	}
	return parts
}

// checkZones requires that each zone has its share of the total, rounded up or down.
func checkZones(t *testing.T, seed uint64, shares []share, all int64) {
	t.Helper()
	for _, part := range zoneParts(shares) {
		if off := part.quota*int64(len(shares)) - all*part.nodes; max(off, -off) >= int64(len(shares)) {
			t.Fatalf("seed %d: a zone of %d nodes out of %d is to have %d of %d", seed, part.nodes, len(shares), part.quota, all)
		}
	}
}

// Losing any zone leaves no more than its nodes' rounded share unheld. This holds for a plan from scratch, and for
// rebalancing from any distribution.
func TestZonesGetTheirShares(t *testing.T) {
	for seed := range uint64(500) {
		rng := rand.New(rand.NewPCG(seed, 6))
		ps, _ := randomPlan(rng, false, false)
		shares, all := sharesOf(ps), int64(0)
		for i := range shares {
			all += shares[i].load
		}
		divideLoad(shares)
		checkZones(t, seed, shares, all)
		for i := range shares {
			shares[i].load = 0
		}
		fillQuotas(shares, all)
		checkZones(t, seed, shares, all)
	}
}

// Resources that are created one by one spread over the zones as evenly as those planned together.
func TestOneByOneOverZones(t *testing.T) {
	for seed := range uint64(100) {
		ps := members(1, 1, 1, 1, 1, 1)
		zones := []*zone{{weight: 2}, {weight: 2}, {weight: 2}}
		for i, p := range ps {
			p.zone = zones[i/2]
		}
		c := &class{name: "x", kind: "x", candidates: ps, preferred: ps}
		for i := range 12 {
			s := &slot{hash: xxhashOf(key(int(seed)*12 + i).String()), weight: 1, class: c}
			bestTarget(s).addLoad(1)
			least, most := zones[0].load, zones[0].load
			for _, z := range zones {
				least, most = min(least, z.load), max(most, z.load)
			}
			if most-least > 1 {
				t.Fatalf("seed %d: after %d resources, zones have from %d to %d", seed, i+1, least, most)
			}
		}
	}
}
