//go:build linux

package campaign

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/testing/fleet"
	"github.com/drm-cluster/drm/lease"
)

// truth is what has really happened, by the campaign's own record: its processes, the connections and deliveries that
// its servers have seen, and its watches of etcd.
type truth struct {
	runners map[string]string // by KIND/ID: the node that does the resource's work now, or "" if none does
	live    []*fleet.Node     // the nodes that run and are reachable
	dead    map[string]ending // by ID: the other nodes
	crashes map[string]int    // by ID: the terms that have ended without a graceful shutdown

	claims, specs map[string][]change
	compactedAt   int64 // etcd has forgotten the revisions before this one
	rejoinedAt    int64 // a process has begun a further term at this revision, and may have missed earlier ones
	full, down    bool  // etcd rejects writes; etcd has no quorum
	slow          bool  // etcd's disks are throttled
	fenced        bool  // one of the live nodes has no term
}

// ending is the end of a node's last term.
type ending struct {
	rev        int64 // 0 if etcd doesn't show the end yet
	graceful   bool
	held       []string // the resources that the node held then
	failedOver int      // how many of them another node has claimed next
}

// readTruth returns the campaign's record as it is now.
func (c *campaign) readTruth() *truth {
	t := &truth{
		runners: map[string]string{}, dead: map[string]ending{}, crashes: map[string]int{}, claims: c.claims.all(),
		specs: c.specs.all(), compactedAt: c.compactedAt, full: c.etcdFull, down: c.lacksQuorum(), slow: c.disksSlow,
	}
	for _, id := range c.baseResources() {
		t.runners[resourceKey(id).String()] = ""
	}
	for _, name := range invalidResources {
		t.runners[name] = ""
	}
	for _, conn := range c.liveConns() {
		t.runners[resourceKey(conn.Resource).String()] = c.holder(conn.Resource, conn.Epoch)
	}
	keys := c.nodeKeys.all()
	for _, n := range c.nodes {
		last := t.readTerms(n.ID, keys[n.ID])
		t.runners[pollName(n.ID)] = ""
		if !isRunning(n) || c.unreachable[n.ID] {
			t.dead[n.ID] = last
			continue
		}
		t.live, t.fenced = append(t.live, n), t.fenced || last.rev != 0
		if c.polls.isDelivering(n.ID) {
			t.runners[pollName(n.ID)] = n.ID
		}
	}
	return t
}

// readTerms records the crashes and rejoins among the changes of a node's key, and returns the end of its last term.
func (t *truth) readTerms(node string, changes []change) (last ending) {
	var live, latest change // the key while its term lasts, and when it last did
	for _, c := range changes {
		isLive := c.lease != 0 && !c.over
		if live.lease != 0 && (!isLive || c.lease.Term() != live.lease.Term()) {
			last = t.describeEnd(live, c.rev)
			if !live.leaving {
				t.crashes[node]++
			}
		}
		if live = (change{}); !isLive {
			continue
		}
		if c.process == latest.process && c.lease.Term() != latest.lease.Term() {
			t.rejoinedAt = max(t.rejoinedAt, c.rev)
		}
		live, latest, last = c, c, ending{}
	}
	return last
}

// describeEnd returns the end, at revision rev, of the term in a node's key.
func (t *truth) describeEnd(key change, rev int64) ending {
	end := ending{rev: rev, graceful: key.leaving}
	for resource, changes := range t.claims {
		after, _ := slices.BinarySearchFunc(changes, rev, func(c change, rev int64) int { return cmp.Compare(c.rev, rev) })
		if after == 0 || changes[after-1].lease.Term() != key.lease.Term() {
			continue
		}
		end.held = append(end.held, resource)
		if slices.ContainsFunc(changes[after:], func(c change) bool {
			return c.node != "" && c.node != key.name && !t.wasRemoved(resource, rev, c.rev)
		}) {
			end.failedOver++
		}
	}
	return end
}

// wasRemoved reports whether a resource was removed between two revisions. A bid that was under way can still claim it,
// which is no failover.
func (t *truth) wasRemoved(resource string, after, before int64) bool {
	return slices.ContainsFunc(t.specs[resource], func(c change) bool { return c.version == 0 && after < c.rev && c.rev < before })
}

// lacksQuorum reports whether most of etcd's members are down.
func (c *campaign) lacksQuorum() bool { return len(c.memberDown) > memberCount/2 }

// isUnsteady reports whether etcd's slow disks have fenced a node. On a busy machine that recurs for as long as they are
// slow, with pauses of up to a minute before a node rejoins, so the truth changes faster than a report can be read.
func (t *truth) isUnsteady() bool { return t.slow && t.fenced }

// isForgotten reports whether etcd has compacted the revisions that show how a node has ended.
func (t *truth) isForgotten(end ending) bool { return end.rev <= t.compactedAt }

// mayBeTroubled reports whether a resource is a poll that is troubled although it works. A slow etcd makes it fall
// behind its interval. After its run has failed and its holder has restarted it, it stays troubled until one run has
// lasted a minute, also across a lost claim.
func (t *truth) mayBeTroubled(resource string) bool {
	if !strings.HasPrefix(resource, pollName("")) {
		return false
	}
	failed, last := false, change{}
	hasRecovered := func(at cluster.Instant) bool { return last.lease != 0 && at.Sub(last.seen) >= time.Minute+slack }
	for _, c := range t.claims[resource] {
		failed, last = c.version > 1 || failed && !hasRecovered(c.seen), c
	}
	return t.slow || failed && !hasRecovered(lease.Boottime())
}

// countRunning counts the resources of a kind that run on a node.
func (t *truth) countRunning(kind, node string) (n int) {
	for resource, runner := range t.runners {
		if runner == node && strings.HasPrefix(resource, kind+"/") {
			n++
		}
	}
	return n
}
