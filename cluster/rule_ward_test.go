package cluster_test

import (
	"testing"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/cluster/clustertest"
)

// What a lost machine held runs elsewhere as soon as its runners must be over, and not when etcd deletes its claims: a
// trust window and the slack after its last renewal.
func TestALostMachineIsFoundOut(t *testing.T) {
	t.Parallel()
	play(t, func(s *sim) {
		s.putAll(50)
		for _, name := range []string{"a", "b", "c", "d"} {
			s.start(name)
		}
		s.settle(5 * time.Second)
		time.Sleep(15 * time.Second) // until the leader has been seen for long enough
		held := s.claimsOf("b")
		s.crash("b", false)
		took := s.settle(5500 * time.Millisecond)
		for _, before := range held {
			now, _ := s.memory.Get(before.Path)
			s.require(now.Created == before.Created, "%s was deleted before it was taken over", before.Path)
		}
		t.Logf("all run again after %v", took)
		s.crash("c", false)
		s.crash("d", false)
		t.Logf("all run again after %v, two being lost", s.settle(6500*time.Millisecond))
	})
}

// A deposed leader goes on to ack renewals, of which the new one knows nothing: whoever has had such an ack holds on
// for longer than the new one's word would have it.
func TestADeposedLeaderAcksRenewals(t *testing.T) {
	for _, ttl := range []time.Duration{8 * time.Second, 20 * time.Second} {
		play(t, func(s *sim) {
			a := holdAlone(s, func(cfg *cluster.Config) { cfg.TTL = ttl })
			s.memory.Adjust(func(set *clustertest.Settings) { set.StaleAcks = 1 })
			s.memory.ChangeLeader(0)
			time.Sleep(2 * time.Second)
			a.client.Cut(true)
			time.Sleep(2 * ttl)
		})
	}
}

// A node's key can be lost while the claims' leases are renewed: of them others have to know, too.
func TestClaimsOutliveTheNodeLease(t *testing.T) {
	t.Parallel()
	play(t, func(s *sim) {
		w := &tamper{}
		holdAlone(s, tampered(w))
		w.set(func() { w.renew = func(id cluster.LeaseID) bool { return number(id) != 0 } })
		time.Sleep(20 * time.Second)
	})
}

// Somebody deletes a node's key: its runners go on until it hears of that, and nobody else begins before its leases
// end.
func TestADeletedKeyFreesNothing(t *testing.T) {
	t.Parallel()
	play(t, func(s *sim) {
		a := holdAlone(s, func(*cluster.Config) {})
		a.client.Cut(true)
		s.memory.Delete(cluster.NodePath("a"))
		time.Sleep(20 * time.Second)
	})
}

// holdAlone has node a hold one resource whose runner ends only with its process, beside a node that holds nothing.
func holdAlone(s *sim, change func(*cluster.Config)) *simNode {
	s.ledger.leastLeft = 0 // what counts is that nobody else has begun
	s.put(resource(0), `{"hangs":true}`)
	a := s.start("a", change, s.linger)
	s.settle(5 * time.Second)
	s.start("b")
	time.Sleep(20 * time.Second) // until the leader has been seen for long enough
	a.mayExit.Store(true)
	return a
}
