package cluster_test

import (
	"testing"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/cluster/clustertest"
)

// The holder's runner goes on until its process exits. The ledger reports a peer that starts before then.
func TestPeersHonourALongerStopBudget(t *testing.T) {
	t.Parallel()
	faults := []func(*sim){
		func(*sim) {},
		func(s *sim) { s.memory.Delete(cluster.NodePath("a")) },
		func(s *sim) {
			s.memory.Adjust(func(set *clustertest.Settings) { set.StaleAcks = 1 })
			s.memory.ChangeLeader(0)
			time.Sleep(2 * time.Second)
		},
	}
	for stop, ttl := range map[time.Duration]time.Duration{3 * time.Second: 13 * time.Second, 20 * time.Second: 47 * time.Second} {
		for _, fault := range faults {
			play(t, func(s *sim) {
				a := holdAlone(s, func(cfg *cluster.Config) { cfg.TTL, cfg.StopBudget = ttl, stop })
				time.Sleep(ttl) // until the leader has been seen for long enough
				fault(s)
				a.client.Cut(true)
				time.Sleep(stop)
				s.require(!s.ledger.isDead(a.process), "the process exits within its stop budget")
				time.Sleep(ttl)
				s.require(s.counts()["b"] == 1, "the peer has not taken over")
			})
		}
	}
}
