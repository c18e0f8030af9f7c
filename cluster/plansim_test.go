package cluster

import (
	"cmp"
	"container/heap"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/drm-cluster/drm/internal/testing/long"
)

// planSim simulates many views over one linearizable log, with delayed deliveries, requests and responses. It tests the
// plan when no two nodes see the same state at the same time. Runners, leases and trust are covered by sim.
type planSim struct {
	*world
	t     *testing.T
	rng   *rand.Rand
	now   Instant
	queue eventQueue
	made  int
	nodes []*planSimNode
	lag   time.Duration // maximum delay of a delivery

	offer func(*Node) // customizes each node's record

	bids, lost, moves int
	moved             map[Key]int
	settledAt         Instant // when the last claim was made
}

// planSimNode is a node of a planSim.
type planSimNode struct {
	sim     *planSim
	id      string
	knows   []int // supported planner versions
	v       *view
	arrives Instant // when the last batch sent to it arrives
	sent    int64   // last revision sent to it
	flying  int
	alarm   Instant // when its timer fires
	moving  map[Key]bool
	stuck   bool // alive, but never bids or hands off
	gone    bool
	stalled bool // its watch delivers nothing
}

// eventQueue is a heap of scheduled events, ordered by time and then by the order of scheduling.
type eventQueue []simEvent

type simEvent struct {
	at    Instant
	order int
	do    func()
}

func (a eventQueue) Len() int { return len(a) }
func (a eventQueue) Less(i, j int) bool {
	return cmp.Or(cmp.Compare(a[i].at, a[j].at), cmp.Compare(a[i].order, a[j].order)) < 0
}
func (a eventQueue) Swap(i, j int) { a[i], a[j] = a[j], a[i] }
func (a *eventQueue) Push(h any)   { *a = append(*a, h.(simEvent)) }
func (a *eventQueue) Pop() any {
	last := (*a)[len(*a)-1]
	*a = (*a)[:len(*a)-1]
	return last
}

func newPlanSim(t *testing.T, seed uint64) *planSim {
	return &planSim{
		world: newWorld(), t: t, rng: rand.New(rand.NewPCG(seed, 9)), now: Instant(time.Hour),
		lag: 50 * time.Millisecond, moved: map[Key]int{}, offer: func(*Node) {},
	}
}

// after schedules do after a random delay between least and most.
func (s *planSim) after(least, most time.Duration, do func()) {
	s.at(s.now.Add(least+time.Duration(s.rng.Int64N(int64(most-least)+1))), do)
}

func (s *planSim) at(at Instant, do func()) {
	s.made++
	heap.Push(&s.queue, simEvent{at, s.made, do})
}

// run advances the simulation by d.
func (s *planSim) run(d time.Duration) {
	end := s.now.Add(d)
	for len(s.queue) > 0 && s.queue[0].at <= end {
		h := heap.Pop(&s.queue).(simEvent)
		s.now = h.at
		h.do()
		s.deliver()
	}
	s.now = end
}

// start makes a node list and then register.
func (s *planSim) start(id string) *planSimNode {
	n := &planSimNode{sim: s, id: id, moving: map[Key]bool{}}
	s.nodes = append(s.nodes, n)
	node := Node{ID: id, Planners: planners}
	s.offer(&node)
	n.knows = node.Planners
	n.list()
	s.after(time.Millisecond, 10*time.Millisecond, func() { s.join(node) })
	var progress func()
	progress = func() {
		if !n.gone {
			n.send(Batch{Rev: n.sent, Fresh: s.now})
			s.after(100*time.Millisecond, 100*time.Millisecond, progress)
		}
	}
	progress()
	return n
}

// list delivers a listing to the node, for a new view or after a compaction.
func (n *planSimNode) list() {
	if n.v == nil {
		n.v = newView(n.id)
		n.v.planners = n.knows
	}
	n.sim.listTo(n.v, 500, n.sim.now)
	n.sent = n.sim.rev
}

// deliver sends each node the new revisions in order, each with a random lag.
func (s *planSim) deliver() {
	for _, n := range s.nodes {
		for n.sent < s.rev && !n.gone && !n.stalled {
			n.send(Batch{Records: s.log[n.sent], Rev: n.sent + 1})
			n.sent++
		}
	}
}

func (n *planSimNode) send(b Batch) {
	s := n.sim
	if n.stalled {
		return
	}
	n.arrives = max(n.arrives, s.now.Add(time.Millisecond+time.Duration(s.rng.Int64N(int64(s.lag)))))
	s.at(n.arrives, func() {
		if !n.gone {
			n.v.fold(b, s.now, ignore)
			n.turn()
		}
	})
}

// turn does the planning that a Loop does after each input.
func (n *planSimNode) turn() {
	v, now := n.v, n.sim.now
	if n.gone || n.stuck {
		return
	}
	if v.replanDue(now) {
		v.replan(now)
	}
	for n.flying < 8 {
		due := v.dueBids(now, 120)
		if len(due) == 0 {
			break
		}
		n.bid(due)
	}
	for _, m := range v.planMoves(now, len(n.moving), func(s *slot) bool { return !n.moving[s.key] }) {
		n.handOff(m.slot, m.to)
	}
	if me := v.peer(n.id); me != nil && me.Leaving {
		for s := range me.held.all() {
			if s.target != nil && !n.moving[s.key] && s.lease.Term() == me.Term && len(n.moving) < maxInFlight && v.credit(s.target) > 0 {
				n.handOff(s, s.target)
			}
		}
	}
	if me := v.peer(n.id); me != nil && me.onIntake > 900 {
		n.sim.change(n.id, func(node *Node) { node.Intake.Lease++ })
	}
	if at, ok := v.nextDue(now); ok && (n.alarm <= now || at < n.alarm) {
		n.alarm = at
		n.sim.at(at, n.turn)
	}
}

// bid claims the given resources in one request.
func (n *planSimNode) bid(due []*slot) {
	s := n.sim
	asked := s.now
	keys := make([]Key, len(due))
	for i, d := range due {
		d.bidPending = true
		keys[i] = d.key
	}
	n.flying++
	s.after(time.Millisecond, 10*time.Millisecond, func() {
		if n.gone || s.terms[n.id] != n.v.peerTerm(n.id) {
			return
		}
		won := s.claim(n.id, keys...)
		s.bids, s.lost = s.bids+len(keys), s.lost+len(keys)-won
		if won > 0 {
			s.settledAt = s.now
		}
		answer := s.readClaims(keys)
		rev := s.rev
		s.after(time.Millisecond, 10*time.Millisecond, func() {
			n.flying--
			n.v.foldResponse(answer, s.now, ignore)
			for _, d := range due {
				n.v.onBidResponse(d, s.now.Sub(asked), rev)
			}
			n.turn()
		})
	})
}

// readClaims returns the records that a request would read for the claims of keys.
func (s *planSim) readClaims(keys []Key) []Record {
	var records []Record
	for _, k := range keys {
		if r, ok := s.keys[ClaimPath(k)]; ok {
			records = append(records, r)
		} else {
			records = append(records, Record{Path: ClaimPath(k), Rev: s.rev, Deleted: true})
		}
	}
	return records
}

// handOff hands a resource off, guarded by its claim and by the target's key.
func (n *planSimNode) handOff(sl *slot, to *peer) {
	s, k, epoch, seen := n.sim, sl.key, sl.claimRev, to.rev
	n.moving[k] = true
	s.after(2*time.Millisecond, 20*time.Millisecond, func() {
		if s.keys[ClaimPath(k)].Rev == epoch && s.keys[NodePath(to.id)].Rev == seen && !n.gone {
			s.handOff(k, to.id)
			s.moves++
			s.moved[k]++
		}
		answer := s.readClaims([]Key{k})
		s.after(time.Millisecond, 10*time.Millisecond, func() {
			delete(n.moving, k)
			n.v.foldResponse(answer, s.now, ignore)
			n.turn()
		})
	})
}

func (v *view) peerTerm(id string) TermID {
	if p := v.peer(id); p != nil {
		return p.Term
	}
	return 0
}

// state returns the number of claims of each live node, and the number of unclaimed resources.
func (s *planSim) state() (held map[string]int, unheld int) {
	held = map[string]int{}
	for _, n := range s.nodes {
		if !n.gone {
			held[n.id] = len(s.claimsOf(n.id))
		}
	}
	for path := range s.keys {
		if place, err := ParsePath(path); err == nil && place.Family == "resources" {
			if _, ok := s.keys[ClaimPath(place.Key)]; !ok {
				unheld++
			}
		}
	}
	return held, unheld
}

func (s *planSim) add(from, to int) {
	for i := from; i < to; i++ {
		s.put(ResourcePath(key(i)), spec(1), 0)
	}
}

// pin adds resources that require a node.
func (s *planSim) pin(count int, node string) {
	for i := range count {
		s.put(ResourcePath(key(100_000+i)), json.RawMessage(`{"requires":{"node":"`+node+`"}}`), 0)
	}
}

func (s *planSim) boot(n int) {
	for i := range n {
		s.start(fmt.Sprintf("n%d", i))
	}
}

// planExpectation is the required result of a simulation case.
type planExpectation struct {
	lost   float64       // maximum percentage of bids lost
	moves  int           // exact number; -1 for any
	spread int           // maximum difference between the nodes' resource counts
	within time.Duration // from the start of the fault to the last claim; 0 for any
}

// check lets the cluster settle and compares the result with want.
func (s *planSim) check(since Instant, want planExpectation) {
	t := s.t
	t.Helper()
	s.run(15 * time.Second)
	held, unheld := s.state()
	least, most := 1<<30, 0
	for _, n := range held {
		least, most = min(least, n), max(most, n)
	}
	lost := 100 * float64(s.lost) / float64(max(1, s.bids))
	took := s.settledAt.Sub(since)
	t.Logf("%d bids, %.1f %% lost; %d moves; spread %d; last claim after %v", s.bids, lost, s.moves, most-least, took)
	most1 := 0
	for _, n := range s.moved {
		most1 = max(most1, n)
	}
	switch {
	case unheld > 0:
		t.Errorf("%d resources have no holder", unheld)
	case lost > want.lost:
		t.Errorf("%.1f %% of bids were lost, %.1f %% are the most", lost, want.lost)
	case want.moves >= 0 && s.moves != want.moves:
		t.Errorf("%d moves, want %d", s.moves, want.moves)
	case most-least > want.spread:
		t.Errorf("spread is %d, %d is the most: %v", most-least, want.spread, held)
	case want.within > 0 && took > want.within:
		t.Errorf("all were held after %v, %v is the most", took, want.within)
	}
	for _, n := range s.nodes {
		if !n.gone && !n.stuck {
			audit(t, n.v)
		}
	}
	moves := s.moves
	if s.run(60 * time.Second); s.moves != moves {
		t.Errorf("%d moves more in a minute of rest", s.moves-moves)
	}
}

// planCases are events in a cluster of many nodes, with their required results.
var planCases = []struct {
	name string
	run  func(s *planSim) (since Instant, want planExpectation)
}{
	{"boot", func(s *planSim) (Instant, planExpectation) {
		s.add(0, 1000)
		s.boot(10)
		return s.now, planExpectation{spread: 0, within: 2 * time.Second}
	}},
	{"resources before nodes and after", func(s *planSim) (Instant, planExpectation) {
		s.boot(5)
		s.run(3 * time.Second)
		s.add(0, 1000)
		return s.now, planExpectation{spread: 0, within: time.Second}
	}},
	{"crash of one", func(s *planSim) (Instant, planExpectation) {
		s.bootAndSettle(10, 1000)
		s.crash(s.nodes[3], 1)
		return s.now, planExpectation{spread: 1, within: time.Second}
	}},
	{"crash of one, leases in any order", func(s *planSim) (Instant, planExpectation) {
		s.bootAndSettle(10, 1000)
		s.crash(s.nodes[3], 20)
		return s.now, planExpectation{spread: 1, within: time.Second}
	}},
	{"crash of half", func(s *planSim) (Instant, planExpectation) {
		s.bootAndSettle(10, 1000)
		for _, n := range s.nodes[:5] {
			s.crash(n, 3)
		}
		return s.now, planExpectation{spread: 0, within: time.Second}
	}},
	{"join", func(s *planSim) (Instant, planExpectation) {
		s.bootAndSettle(10, 1000)
		s.start("late")
		return s.now, planExpectation{moves: 90, spread: 1}
	}},
	{"join beside a pinned resource", func(s *planSim) (Instant, planExpectation) {
		s.pin(1, "n0")
		s.bootAndSettle(10, 1000)
		s.start("late")
		return s.now, planExpectation{moves: 91, spread: 0}
	}},
	{"join of two beside many pinned resources", func(s *planSim) (Instant, planExpectation) {
		s.pin(300, "n0")
		s.bootAndSettle(4, 600)
		s.run(time.Minute)
		s.moves = 0
		s.start("late")
		s.start("later")
		return s.now, planExpectation{moves: 240, spread: 180}
	}},
	{"join beside a node of another kind", func(s *planSim) (Instant, planExpectation) {
		s.bootAndSettle(3, 900)
		s.offer = func(n *Node) {
			if n.ID == "work" {
				n.Kinds = []string{"other"}
			}
		}
		s.start("work")
		s.start("late")
		return s.now, planExpectation{moves: 225, spread: 225} // work has nothing to run
	}},
	{"leave", func(s *planSim) (Instant, planExpectation) {
		s.bootAndSettle(10, 1000)
		s.leaveCluster(s.nodes[4])
		return s.now, planExpectation{moves: 100, spread: 1}
	}},
	{"join amid a crash", func(s *planSim) (Instant, planExpectation) {
		s.bootAndSettle(10, 1000)
		s.crash(s.nodes[3], 10)
		s.start("late")
		return s.now, planExpectation{moves: -1, spread: 1}
	}},
	{"churn", func(s *planSim) (Instant, planExpectation) {
		s.bootAndSettle(10, 1000)
		for i := range 1000 {
			s.after(0, 3*time.Second, func() { s.toggle(500 + i) })
		}
		return s.now, planExpectation{spread: 2 * tolerancePercent} // each node has about 100
	}},
	{"nodes list again amid adds", func(s *planSim) (Instant, planExpectation) {
		s.bootAndSettle(10, 1000)
		for i := range 1000 {
			s.after(0, time.Second, func() { s.add(1000+i, 1001+i) })
		}
		for _, n := range s.nodes[:3] {
			s.after(300*time.Millisecond, 600*time.Millisecond, n.list)
		}
		return s.now, planExpectation{lost: 5, moves: -1, spread: 1}
	}},
	{"crash while one is stuck", func(s *planSim) (Instant, planExpectation) {
		s.bootAndSettle(10, 1000)
		s.nodes[1].stuck = true
		s.crash(s.nodes[3], 1)
		return s.now, planExpectation{lost: 5, moves: -1, spread: 20, within: 4 * time.Second}
	}},
	{"crash of one in three zones", func(s *planSim) (Instant, planExpectation) {
		s.offer = func(n *Node) { n.Zone = string(n.ID[1] % 3) }
		s.bootAndSettle(10, 1000)
		s.crash(s.nodes[3], 1)
		return s.now, planExpectation{spread: 1, within: time.Second}
	}},
	{"new nodes among old ones, of two zones", func(s *planSim) (Instant, planExpectation) {
		s.offer = func(n *Node) {
			n.Zone = string(n.ID[1] % 2)
			if n.ID[1] >= '5' {
				n.Planners = []int{planners[0], planners[0] + 1} // as in a release with a new planner
			}
		}
		s.bootAndSettle(10, 1000)
		s.crash(s.nodes[3], 1)
		s.crash(s.nodes[7], 1)
		s.start("late")
		return s.now, planExpectation{moves: -1, spread: 1, within: 2 * time.Second}
	}},
	{"restart before the leave is done", func(s *planSim) (Instant, planExpectation) {
		s.bootAndSettle(5, 1000)
		s.leaveCluster(s.nodes[2])
		s.run(30 * time.Millisecond)
		s.crash(s.nodes[2], 50)
		s.start("n2")
		return s.now, planExpectation{moves: -1, spread: 1}
	}},
}

// The plan works in a cluster whose nodes see each change at different times. The limits come from the study that chose
// this design: no bid is lost in starts, crashes and churn, few when nodes list again or one is stuck, and there are no
// unnecessary moves. Nodes with two planner versions use the older.
func TestPlanAmongMany(t *testing.T) {
	long.SkipUnlessLong(t)
	for _, c := range planCases {
		for seed := range uint64(3) {
			t.Run(fmt.Sprintf("%s/%d", c.name, seed), func(t *testing.T) {
				s := newPlanSim(t, seed)
				since, want := c.run(s)
				s.check(since, want)
			})
		}
	}
}

// Nodes that missed a change, and so plan from another state, converge with the others despite constant churn.
func TestDisagreementHeals(t *testing.T) {
	s := newPlanSim(t, 1)
	s.bootAndSettle(10, 500)
	for range 4000 {
		s.after(0, 4*time.Second, func() { s.toggle(s.rng.IntN(1500)) })
	}
	for _, n := range s.nodes[:3] {
		s.after(100*time.Millisecond, 200*time.Millisecond, func() { n.stalled = true })
		s.after(400*time.Millisecond, 500*time.Millisecond, func() {
			n.stalled = false
			n.list()
		})
	}
	s.run(2500 * time.Millisecond)
	t.Logf("%d of %d bids were lost on the way", s.lost, s.bids)
	bids, lost := s.bids, s.lost
	s.run(1500 * time.Millisecond)
	if s.lost > lost || s.bids == bids {
		t.Errorf("two seconds later %d of %d bids are lost", s.lost-lost, s.bids-bids)
	}
}

// bootAndSettle starts a cluster, lets it settle, and resets the counters.
func (s *planSim) bootAndSettle(nodes, resources int) {
	s.add(0, resources)
	s.boot(nodes)
	s.run(5 * time.Second)
	if held, unheld := s.state(); unheld > 0 || len(held) != nodes {
		s.t.Fatalf("%d resources have no holder, nodes have %v", unheld, held)
	}
	s.bids, s.lost, s.moves, s.settledAt = 0, 0, 0, 0
	clear(s.moved)
}

// toggle removes resource i with its claim, or adds it if it is absent.
func (s *planSim) toggle(i int) {
	k := key(i)
	if _, ok := s.keys[ResourcePath(k)]; !ok {
		s.add(i, i+1)
		return
	}
	s.remove(ResourcePath(k))
	s.after(10*time.Millisecond, 60*time.Millisecond, func() { s.remove(ClaimPath(k)) })
}

// crash kills a node. Its key is deleted first, and then its claims, in the given number of parts and in random order.
func (s *planSim) crash(n *planSimNode, parts int) {
	n.gone = true
	s.remove(NodePath(n.id))
	claims := s.claimsOf(n.id)
	s.rng.Shuffle(len(claims), func(i, j int) { claims[i], claims[j] = claims[j], claims[i] })
	for part := range slices.Chunk(claims, max(1, (len(claims)+parts-1)/parts)) {
		slices.Sort(part)
		s.after(0, time.Duration(parts)*10*time.Millisecond, func() { s.remove(part...) })
	}
}

// leaveCluster makes a node mark itself as leaving, and stop once it holds nothing.
func (s *planSim) leaveCluster(n *planSimNode) {
	s.change(n.id, func(node *Node) { node.Leaving = true })
	var look func()
	look = func() {
		if n.gone {
			return
		}
		if len(s.claimsOf(n.id)) == 0 {
			s.crash(n, 1)
			return
		}
		s.after(5*time.Millisecond, 5*time.Millisecond, look)
	}
	look()
}
