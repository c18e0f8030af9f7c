// Package crashloop decides which nodes are in a crash loop, and how long rebalancing waits for them. The engine, the
// metric drm_cluster_recent_crashes and the reports all apply this rule, each to the crashes that it has seen.
package crashloop

import (
	"fmt"
	"maps"
	"slices"
	"time"
)

const (
	// Window is how long a crash counts. It spans three restarts at Kubernetes' longest backoff, 5 minutes.
	Window = 20 * time.Minute
	// Threshold is the number of crashes within Window that make a crash loop, as in the alert DrmWorkerCrashLooping.
	Threshold = 3

	// MinWait is the shortest time that a node in a crash loop must last before rebalancing gives it resources.
	MinWait = time.Minute
	// MaxWait is the longest such time. A node that always lasts longer doesn't reach Threshold.
	MaxWait = Window / (Threshold - 1)

	// Lookback is the age of the oldest join or crash that can affect a wait.
	Lookback = MaxWait + 2*Window
)

// Counter counts the recent crashes of the nodes of one cluster. Its zero value is ready for use. Calls must be in
// order of time, and not concurrent.
//
// A container may get a new name at each start. So a node that joins under an unknown name succeeds the node that has
// crashed last and not returned, and takes over its crashes. Unrelated losses don't add up, because the count grows
// only if the successor itself crashes.
type Counter struct {
	crashes []crash              // oldest first
	endedAt map[string]time.Time // the known names, and when each was last seen to end
}

// crash is one abrupt end of a node.
type crash struct {
	node   string
	owner  string // the node, or its latest successor
	at     time.Time
	lasted time.Duration // how long the node had run since the previous crash; 0 if there was none

	returnedAt time.Time // when the owner joined afterwards; zero: not yet
	waitEnd    time.Time // when the owner has lasted long enough; zero: this crash causes no wait
	cleared    bool      // the owner has shut down gracefully since
}

// RecordCrash records that a node has ended abruptly.
func (c *Counter) RecordCrash(node string, at time.Time) {
	c.RecordEnd(node, at)
	next := crash{node: node, owner: node, at: at}
	if last := c.findLastCrash(node); last != nil && !last.returnedAt.IsZero() {
		next.lasted = at.Sub(last.returnedAt)
	}
	c.crashes = append(c.crashes, next)
}

// RecordShutdown records that a node has shut down gracefully, as for a repair. Its earlier crashes then cause no wait.
// CountCrashes still includes them.
func (c *Counter) RecordShutdown(node string, at time.Time) {
	c.RecordEnd(node, at)
	for i := range c.crashes {
		if c.crashes[i].owner == node {
			c.crashes[i].cleared = true
		}
	}
}

// RecordEnd records that a node has gone for another or an unknown reason, so that its return succeeds no other node.
func (c *Counter) RecordEnd(node string, at time.Time) {
	c.dropExpired(at)
	if c.endedAt == nil {
		c.endedAt = map[string]time.Time{}
	}
	c.endedAt[node] = at
}

// RecordJoin records that a node has joined. A crashed node that returns takes its crashes back from any successor.
func (c *Counter) RecordJoin(node string, at time.Time) {
	c.dropExpired(at)
	predecessor := c.findPredecessor(node)
	for i := range c.crashes {
		if past := &c.crashes[i]; past.owner != node && (past.owner == predecessor || past.node == node) {
			past.owner, past.returnedAt = node, time.Time{}
		}
	}
	last := c.findLastCrash(node)
	if last == nil || !last.returnedAt.IsZero() {
		return
	}
	count, longest := 0, time.Duration(0)
	for i := range c.crashes {
		if past := &c.crashes[i]; past.owner == node {
			past.returnedAt, past.waitEnd = at, time.Time{}
			if !past.cleared {
				count, longest = count+1, max(longest, past.lasted)
			}
		}
	}
	if count >= Threshold {
		last.waitEnd = at.Add(min(max(2*longest, MinWait), MaxWait))
	}
}

// FindWait returns how much longer a node must last before rebalancing gives it resources, or 0. A node in a crash loop
// must last twice as long as it did between its recent crashes, from MinWait to MaxWait. So the wait doubles each time
// for a node that crashes of the load that it receives.
func (c *Counter) FindWait(node string, now time.Time) time.Duration {
	if last := c.findLastCrash(node); last != nil && last.waitEnd.After(now) {
		return last.waitEnd.Sub(now)
	}
	return 0
}

// ExplainWait returns an error that says why and for how long rebalancing waits for a node, or nil if it doesn't.
func (c *Counter) ExplainWait(node string, now time.Time) error {
	wait := c.FindWait(node, now)
	if wait == 0 {
		return nil
	}
	who := "node " + node
	if crashed := c.findLastCrash(node).node; crashed != node {
		who += " replaces " + crashed + ", which"
	}
	return fmt.Errorf("%s is in a crash loop, so rebalancing moves nothing to %s for another %v", who, node, max(wait.Round(time.Second), time.Second))
}

// CountCrashes returns the number of crashes within Window, by node. The crashes of a node and its successors are
// counted under the name that has crashed last.
func (c *Counter) CountCrashes(now time.Time) map[string]int {
	counts, names := map[string]int{}, map[string]string{}
	for _, past := range c.crashes {
		names[past.owner] = past.node
	}
	for _, past := range c.crashes {
		if now.Sub(past.at) < Window {
			counts[names[past.owner]]++
		}
	}
	return counts
}

// findLastCrash returns the latest crash that node owns, or nil if there is none since its last graceful shutdown.
func (c *Counter) findLastCrash(node string) *crash {
	for i, past := range slices.Backward(c.crashes) {
		if past.owner == node && !past.cleared {
			return &c.crashes[i]
		}
	}
	return nil
}

// findPredecessor returns the crashed node that a joining node succeeds, or "".
func (c *Counter) findPredecessor(node string) string {
	if _, known := c.endedAt[node]; known {
		return ""
	}
	for _, past := range slices.Backward(c.crashes) {
		if past.returnedAt.IsZero() && !past.cleared {
			return past.owner
		}
	}
	return ""
}

// dropExpired deletes the crashes and names that are older than Window.
func (c *Counter) dropExpired(now time.Time) {
	c.crashes = slices.DeleteFunc(c.crashes, func(past crash) bool { return now.Sub(past.at) >= Window })
	maps.DeleteFunc(c.endedAt, func(_ string, at time.Time) bool { return now.Sub(at) >= Window })
}
