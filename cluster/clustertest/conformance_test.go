package clustertest

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/drm-cluster/drm/cluster"
)

// openMemory returns an open function for TestStore whose clients all use the Network n.
func openMemory(n Network) func(t *testing.T) Cluster {
	return func(*testing.T) Cluster {
		m := NewMemory(1)
		m.Adjust(func(s *Settings) { s.MinTTL, s.Page = time.Second, 7 })
		return Cluster{
			Store: func(name string) cluster.Store {
				c := m.Client(name)
				c.Adjust(func(is *Network) { *is = n })
				return c
			},
			Clock: m.Now,
			TTL:   time.Second,
		}
	}
}

// Each of these faults was injected to confirm that a subtest fails: expiry at 0.4 of the TTL; a lease's keys deleted
// in separate revisions; a deleted lease acked as alive; a renewal without effect; SentAt just before the call, or just
// after the ack; TTLs not rounded; guards ignored, or evaluated op by op; keys not detached from their old lease by a
// put; unknown leases accepted, or checked where guards fail; absent reads without a revision; MaxCommit, MaxParts and
// double writes not checked; a cancelled context ignored; keys delivered from outside the range; a change skipped, or
// delivered twice; a revision delivered in two halves; Fresh set to the time of delivery; Fresh only every ten seconds.
func TestMemoryConforms(t *testing.T) {
	for name, network := range map[string]Network{
		"perfect": {},
		"bad": {
			Request:     Span{Max: 20 * time.Millisecond},
			Answer:      Span{Max: 20 * time.Millisecond},
			Watch:       Span{Max: 800 * time.Millisecond},
			SlowAnswers: 0.02,
			Slow:        Span{Max: 3 * time.Second},
			Relist:      Span{Max: 200 * time.Millisecond},
		},
	} {
		for _, c := range conformance {
			t.Run(name+"/"+c.name, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) { c.test(t, openMemory(network)(t)) })
			})
		}
	}
}

func TestMemoryConformsInRealTime(t *testing.T) { TestStore(t, openMemory(Network{})) }
