//go:build linux

package campaign

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"time"
)

// crashLoopThreshold is the number of crashes from which rebalancing must leave a node out, for a minute at least.
const crashLoopThreshold = 3

// crashRepeatedly kills a node's worker again and again, each time when rebalancing has given it a resource, or has had
// the time to. The node is running when it returns.
func crashRepeatedly(c *campaign, f injection, _ *rand.Rand) (func() error, error) {
	id, began := nodeID(f.node), c.readTruth()
	for crashes := 1; crashes <= crashLoopThreshold+1; crashes++ {
		what := fmt.Sprintf("crash %d of %s", crashes, id)
		c.node(f.node).Worker.Kill()
		if c.requireConverged(what, time.Now(), boundImmediate) != nil {
			return nil, nil // it has recorded the violation
		}
		before := c.readTruth()
		if err := c.restartNodes(); err != nil {
			return nil, err
		}
		var moved []string
		c.awaitCondition(slack, func() bool { moved = c.readTruth().findMovesTo(id, before, began); return len(moved) > 0 })
		c.logf("after %s, healthy nodes have given it %v", what, moved)
		if crashes >= crashLoopThreshold && len(moved) > 0 {
			c.addViolation(checkCrashLoop, fmt.Errorf("after %s, %v moved there from healthy nodes", what, moved))
		}
	}
	return nil, nil
}

// findMovesTo returns the resources that node has got since before, directly from nodes that have not crashed since
// began. Only those nodes have seen all its crashes.
func (t *truth) findMovesTo(node string, before, began *truth) (resources []string) {
	for resource, changes := range t.claims {
		for i := max(len(before.claims[resource]), 1); i < len(changes); i++ {
			if from := changes[i-1].node; changes[i].node == node && from != "" && from != node && t.crashes[from] == began.crashes[from] {
				resources = append(resources, resource)
			}
		}
	}
	slices.Sort(resources)
	return resources
}

// endCrashLoops gracefully restarts each node that the rounds have put into a crash loop, which must bring its resources
// back. Later faults would otherwise hit a node that holds nothing.
func (c *campaign) endCrashLoops() {
	crashes := c.readTruth().crashes
	for i := range c.nodes {
		id := c.nodes[i].ID
		if len(c.allViolations()) > 0 || crashes[id]-c.endedCrashes[id] < crashLoopThreshold {
			continue
		}
		c.logf("%s is restarted gracefully, to end its crash loop", id)
		c.endedCrashes[id] = crashes[id]
		if err := c.restartGracefully(i); err != nil {
			c.addViolation(checkCalm, fmt.Errorf("after a crash loop: %w", err))
		}
	}
}
