//go:build linux

package scale

import (
	"fmt"
	"runtime"
	"testing"
	"time"
)

// survivors is how many nodes take over what the dead one held.
const survivors = 4

// TestDeathOfALargeNode has one node hold very much and die. What it held runs elsewhere soon after the others have
// seen that, and what they hold themselves doesn't suffer: no lease is lost.
func TestDeathOfALargeNode(t *testing.T) {
	s := newStage(t)
	n := max(*resources, *dead)
	s.put("nothing", "{}", n)
	victim := s.strange(1, "nothing", 0, *dead)
	if n > *dead {
		s.strange(2, "nothing", *dead, n)
	}
	c := newCrew(s)
	for i := range survivors {
		c.start(fmt.Sprintf("n%d", i))
	}
	c.running(0, survivors)
	c.fresh()
	c.s.pass(2 * time.Second)
	calm := c.read()
	c.fresh()
	before := s.load()
	victim.dies(s)
	c.running(*dead, survivors)
	after := c.read()
	used := s.load().since(before)
	t.Logf("%d resources, %d of them of the node that died, %d nodes to take them", n, *dead, survivors)
	t.Logf("its death seen → all run elsewhere: %.2f s", after.last.Sub(after.gone).Seconds())
	t.Logf("a round of renewals: p50 %v, p99 %v, longest %v; in calm before: p50 %v, p99 %v, longest %v",
		percentile(after.renewals, 0.5), percentile(after.renewals, 0.99), percentile(after.renewals, 1),
		percentile(calm.renewals, 0.5), percentile(calm.renewals, 0.99), percentile(calm.renewals, 1))
	t.Logf("bids lost: %d of %d; processor time: %s", after.lost, after.lost+after.won, used)
	if after.leases > 0 || after.terms > 0 {
		t.Errorf("the others lost %d leases and %d terms", after.leases, after.terms)
	}
	if after.lost*20 > after.won {
		t.Errorf("%d bids were lost of %d", after.lost, after.lost+after.won)
	}
}

// TestManyNodes takes a cluster of many nodes through all that changes who holds what, and tells what each step cost.
// Nothing ever runs twice, and no node loses its term.
func TestManyNodes(t *testing.T) {
	if *nodes == 0 {
		t.Skip("it needs the machine to itself; run it with -nodes 10")
	}
	s := newStage(t)
	n, size := *resources, *nodes
	s.put("nothing", "{}", n)
	before := heap()
	c := newCrew(s)
	crowd := map[string]*member{}
	next := 0
	join := func(k int) {
		for range k {
			id := fmt.Sprintf("n%03d", next)
			next++
			crowd[id] = c.start(id)
		}
	}
	some := func(k int) []*member {
		var chosen []*member
		for _, m := range crowd {
			if len(chosen) < k {
				chosen = append(chosen, m)
				delete(crowd, m.id)
			}
		}
		return chosen
	}
	c.step("all start", n, n, func() { join(size); c.even(n, size) }) // one after the other on a busy machine: each that comes gets its share
	t.Logf("memory: %d KiB of live heap for each node, of which it runs %d resources and knows %d", (heap()-before)>>10/size, n/size, n)
	tenth := max(1, size/5)
	c.step("one dies", 0, n/size, func() { some(1)[0].die(); c.even(n, size-1) })
	c.step(fmt.Sprintf("%d die at once", tenth), 0, n*tenth/(size-1), func() {
		for _, m := range some(tenth) {
			m.die()
		}
		c.even(n, size-1-tenth)
	})
	c.step(fmt.Sprintf("%d join at once", tenth+1), n*(tenth+1)/size, 0, func() { join(tenth + 1); c.even(n, size) })
	c.step(fmt.Sprintf("%d restart in turn", *rolled), 2**rolled*n/size, 0, func() {
		for _, m := range some(*rolled) {
			m.leave()
			<-m.ended
			c.running(n, size-1)
			crowd[m.id] = c.start(m.id)
			c.even(n, size)
		}
	})
	c.step(fmt.Sprintf("nothing, for %v", *rest), 0, 0, func() { s.pass(*rest) })
}

// step does something and tells what it took: how much was moved and started, of which so much was needed, and what it
// cost.
func (c *crew) step(what string, moves, starts int, do func()) {
	c.s.t.Helper()
	c.fresh()
	load, traffic, began := c.s.load(), c.s.traffic(), time.Now()
	do()
	took := time.Since(began)
	t, load := c.read(), c.s.load().since(load)
	now := c.s.traffic()
	c.s.t.Logf("%-22s %6.2f s; %d handed off (%d needed), %d claimed (%d), %d of %d bids lost; renewals p50 %v, p99 %v, longest %v",
		what, took.Seconds(), t.handed, moves, t.won, starts, t.lost, t.lost+t.won,
		percentile(t.renewals, 0.5), percentile(t.renewals, 0.99), percentile(t.renewals, 1))
	c.s.t.Logf("%-22s processor time: %v; etcd sent %.1f MiB of watch events and answers, %d events to watches",
		"", load, (now.sent-traffic.sent)/(1<<20), int(now.events-traffic.events))
	for _, trouble := range t.trouble {
		c.s.t.Logf("%-22s %s", "", trouble)
	}
	if t.terms > 0 {
		c.s.t.Errorf("%s: %d terms were lost", what, t.terms)
	}
	if t.lost > t.won/20+moves {
		c.s.t.Errorf("%s: %d bids were lost, %d won", what, t.lost, t.won)
	}
	if t.handed > moves+moves/20+20 {
		c.s.t.Errorf("%s: %d resources were handed off, %d would have done", what, t.handed, moves)
	}
}

// heap is what is reachable in this process, in bytes.
func heap() int {
	var m runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&m)
	return int(m.HeapAlloc)
}
