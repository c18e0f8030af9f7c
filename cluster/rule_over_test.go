package cluster_test

import (
	"testing"
	"time"

	"github.com/drm-cluster/drm/cluster"
)

// What a crashed worker held is taken over by rewriting its claims: one write and one event for each. While a node
// lives that was made before, the supervisor revokes the leases instead, and the claims are made anew.
func TestClaimsOfACrashedNodeAreRewritten(t *testing.T) {
	for _, old := range []bool{false, true} {
		play(t, func(s *sim) {
			s.putAll(20)
			s.start("a")
			s.start("b")
			if old {
				s.joinOld()
			}
			s.settle(5 * time.Second)
			time.Sleep(5 * time.Second) // until half of it has moved
			held := s.claimsOf("a")
			s.require(len(held) > 5, "a holds %d", len(held))
			s.crash("a", true)
			took := s.settle(2 * time.Second)
			for _, before := range held {
				now, _ := s.memory.Get(before.Path)
				s.require(now.Rev > before.Rev, "%s was not taken over", before.Path)
				s.require((now.Created == before.Created) == !old, "%s was created at %d and %d; a live node is of an old version: %t",
					before.Path, before.Created, now.Created, old)
			}
			t.Logf("all run again after %v", took)
		})
	}
}

// joinOld registers a node that reads what the first version read, and runs nothing.
func (s *sim) joinOld() {
	on := cluster.TermID(1).Lease(0)
	store := s.memory.Client("old")
	_, err := store.Grant(s.t.Context(), on, time.Hour)
	op := cluster.Op{
		Path: cluster.NodePath("old"), Lease: on,
		Value: []byte(`{"term":1,"planners":[1,2],"kinds":["y"],"weight":1,"ttl":"8s","intake":{"lease":"10001","quota":1}}`),
	}
	if err == nil {
		_, err = store.Commit(s.t.Context(), []cluster.Op{op})
	}
	s.require(err == nil, "an old node can't join: %v", err)
}

// claimsOf returns the claims on the leases of a node's present term.
func (s *sim) claimsOf(name string) (claims []cluster.Record) {
	key, _ := s.memory.Get(cluster.NodePath(name))
	for _, r := range s.memory.List("claims/") {
		if r.Lease.Term() == key.Lease.Term() {
			claims = append(claims, r)
		}
	}
	return claims
}

// A node that is started again joins at once, over the key that says that its last term is over, also while all that
// others hold stays where it is.
func TestTheNextWorkerOverwritesWhatIsOver(t *testing.T) {
	t.Parallel()
	play(t, func(s *sim) {
		s.putAll(5)
		s.start("a")
		s.settle(5 * time.Second)
		s.crash("a", true)
		time.Sleep(100 * time.Millisecond) // its supervisor's word
		s.start("a")
		s.settle(time.Second)
	})
}

// A claim that comes late to a lease that is over, from the node whose that was, is as free as all on it.
func TestALateBidOfADeadNode(t *testing.T) {
	t.Parallel()
	play(t, func(s *sim) {
		w := &tamper{}
		a := s.start("a", tampered(w))
		time.Sleep(5 * time.Second)
		caught, deliver := w.catch(isBid)
		s.put(resource(0), "{}")
		<-caught
		s.crash("a", true)
		s.start("b") // which sees the key first, and then the claim
		time.Sleep(100 * time.Millisecond)
		s.memory.Client(a.process.name).Cut(false)
		deliver()
		s.settle(2 * time.Second)
	})
}
