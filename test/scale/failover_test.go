//go:build linux && e2e

package scale

import (
	"fmt"
	"runtime"
	"testing"
	"time"
)

// survivors is the number of nodes that take over the dead node's resources.
const survivors = 4

// TestDeathOfALargeNode crashes a node that holds many resources. The other nodes must take them over without losing a
// lease of their own.
func TestDeathOfALargeNode(t *testing.T) {
	s := newStage(t)
	n := max(*resources, *dead)
	s.putResources("nothing", "{}", n)
	victim := s.putFakeNode(1, "nothing", 0, *dead)
	if n > *dead {
		s.putFakeNode(2, "nothing", *dead, n)
	}
	c := newNodeSet(s)
	for i := range survivors {
		c.start(fmt.Sprintf("n%d", i))
	}
	c.awaitRunning(0, survivors)
	c.resetStats()
	c.s.sleep(2 * time.Second)
	idle := c.snapshot()
	c.resetStats()
	before := s.readLoad()
	victim.crash(s)
	c.awaitRunning(*dead, survivors)
	after := c.snapshot()
	used := s.readLoad().since(before)
	t.Logf("%d resources, %d of them of the node that died, %d nodes to take them", n, *dead, survivors)
	t.Logf("its death seen → all run elsewhere: %.2f s", after.lastStartAt.Sub(after.firstGoneAt).Seconds())
	t.Logf("a round of renewals: p50 %v, p99 %v, longest %v; while idle before: p50 %v, p99 %v, longest %v",
		percentile(after.renewals, 0.5), percentile(after.renewals, 0.99), percentile(after.renewals, 1),
		percentile(idle.renewals, 0.5), percentile(idle.renewals, 0.99), percentile(idle.renewals, 1))
	t.Logf("bids lost: %d of %d; processor time: %s", after.bidsLost, after.bidsLost+after.bidsWon, used)
	if after.leasesLost > 0 || after.termsLost > 0 {
		t.Errorf("the others lost %d leases and %d terms", after.leasesLost, after.termsLost)
	}
	if after.bidsLost*20 > after.bidsWon {
		t.Errorf("%d bids were lost of %d", after.bidsLost, after.bidsLost+after.bidsWon)
	}
}

// TestManyNodes takes a large cluster through every kind of membership change, and logs the cost of each. No resource
// may run twice, and no node may lose its term.
func TestManyNodes(t *testing.T) {
	if *nodes == 0 {
		t.Skip("it needs the machine to itself; run it with -nodes 10")
	}
	s := newStage(t)
	n, size := *resources, *nodes
	s.putResources("nothing", "{}", n)
	before := liveHeap()
	c := newNodeSet(s)
	members := map[string]*member{}
	next := 0
	join := func(k int) {
		for range k {
			id := fmt.Sprintf("n%03d", next)
			next++
			members[id] = c.start(id)
		}
	}
	takeMembers := func(k int) []*member {
		var chosen []*member
		for _, m := range members {
			if len(chosen) < k {
				chosen = append(chosen, m)
				delete(members, m.id)
			}
		}
		return chosen
	}
	// on a busy machine nodes join one by one, and each join moves resources
	c.measureStep("all start", n, n, func() { join(size); c.awaitBalance(n, size) })
	t.Logf("memory: %d KiB of live heap for each node, of which it runs %d resources and knows %d", (liveHeap()-before)>>10/size, n/size, n)
	tenth := max(1, size/5)
	c.measureStep("one dies", 0, n/size, func() { takeMembers(1)[0].crash(); c.awaitBalance(n, size-1) })
	c.measureStep(fmt.Sprintf("%d die at once", tenth), 0, n*tenth/(size-1), func() {
		for _, m := range takeMembers(tenth) {
			m.crash()
		}
		c.awaitBalance(n, size-1-tenth)
	})
	c.measureStep(fmt.Sprintf("%d join at once", tenth+1), n*(tenth+1)/size, 0, func() { join(tenth + 1); c.awaitBalance(n, size) })
	c.measureStep(fmt.Sprintf("%d restart in turn", *rolled), 2**rolled*n/size, 0, func() {
		for _, m := range takeMembers(*rolled) {
			m.leave()
			<-m.ended
			c.awaitRunning(n, size-1)
			members[m.id] = c.start(m.id)
			c.awaitBalance(n, size)
		}
	})
	c.measureStep(fmt.Sprintf("nothing, for %v", *rest), 0, 0, func() { s.sleep(*rest) })
}

// measureStep calls do, and logs its duration, cost, hand-offs and claims. moves and starts are the necessary numbers
// of hand-offs and claims. It fails the test if a term was lost, or if there were too many hand-offs or lost bids.
func (c *nodeSet) measureStep(what string, moves, starts int, do func()) {
	c.s.t.Helper()
	c.resetStats()
	load, traffic, began := c.s.readLoad(), c.s.readTraffic(), time.Now()
	do()
	took := time.Since(began)
	t, load := c.snapshot(), c.s.readLoad().since(load)
	now := c.s.readTraffic()
	c.s.t.Logf("%-22s %6.2f s; %d handed off (%d needed), %d claimed (%d), %d of %d bids lost; renewals p50 %v, p99 %v, longest %v",
		what, took.Seconds(), t.handOffs, moves, t.bidsWon, starts, t.bidsLost, t.bidsLost+t.bidsWon,
		percentile(t.renewals, 0.5), percentile(t.renewals, 0.99), percentile(t.renewals, 1))
	c.s.t.Logf("%-22s processor time: %v; etcd sent %.1f MiB of watch events and answers, %d events to watches",
		"", load, (now.sent-traffic.sent)/(1<<20), int(now.events-traffic.events))
	for _, trouble := range t.problems {
		c.s.t.Logf("%-22s %s", "", trouble)
	}
	if t.termsLost > 0 {
		c.s.t.Errorf("%s: %d terms were lost", what, t.termsLost)
	}
	if t.bidsLost > t.bidsWon/20+moves {
		c.s.t.Errorf("%s: %d bids were lost, %d won", what, t.bidsLost, t.bidsWon)
	}
	if t.handOffs > moves+moves/20+20 {
		c.s.t.Errorf("%s: %d resources were handed off, %d would have done", what, t.handOffs, moves)
	}
}

// liveHeap collects garbage, and returns the bytes allocated on this process's heap.
func liveHeap() int {
	var m runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&m)
	return int(m.HeapAlloc)
}
