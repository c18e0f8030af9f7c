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

// A node that has others wait for its leases to expire still watches its neighbour, and hides no node behind it.
func TestTakeoverAtExpiryIsOneNodesChoice(t *testing.T) {
	t.Parallel()
	expiry := func(cfg *cluster.Config) { cfg.Slack = -1 }
	for _, lost := range [][]string{{"c"}, {"a", "c"}, {"b", "c"}} {
		play(t, func(s *sim) {
			s.memory.Put(cluster.CordonPath("b"), "") // so that everything can be taken over early
			s.putAll(20)
			s.start("a")
			s.start("b", expiry)
			s.start("c")
			s.settle(5 * time.Second)
			time.Sleep(15 * time.Second) // until the leader has been seen for long enough
			for _, name := range lost {
				s.crash(name, false)
			}
			if lost[0] == "a" {
				s.memory.Delete(cluster.CordonPath("b"))
			}
			s.settle(6500 * time.Millisecond)
		})
	}
}

// Under the TTL that TTLForSlack names, the slack passes between the end of a lost node's runner and the next one.
func TestTTLForSlack(t *testing.T) {
	t.Parallel()
	const slack = 10 * time.Second
	ttl := cluster.TTLForSlack(slack)
	if ttl > 25*time.Second || cluster.TTLForSlack(3900*time.Millisecond) != 0 || cluster.TTLForSlack(4*time.Second) <= 8*time.Second {
		t.Errorf("a slack of %v needs a TTL of %v", slack, ttl)
	}
	play(t, func(s *sim) {
		a := holdAlone(s, func(cfg *cluster.Config) { cfg.TTL, cfg.Slack = ttl, slack })
		a.client.Cut(true)
		for !s.ledger.isDead(a.process) {
			time.Sleep(10 * time.Millisecond)
		}
		time.Sleep(slack - 10*time.Millisecond)
		s.require(len(s.ledger.heldBy()) == 0, "the resource runs again before the slack is over")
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
