//go:build linux

package campaign

import (
	"cmp"
	"fmt"
	"maps"
	"regexp"
	"slices"

	"github.com/drm-cluster/drm/internal/testing/fleet"
)

// reportedEntry is an entry of drm's history.
type reportedEntry struct {
	ID              int64 `json:",string"`
	What, Node, Why string
	Count           int
	Moves           []struct {
		From, To string
		Epoch    int64 `json:",string"`
	}
}

func (e reportedEntry) isCrash() bool { return e.What == "died" || e.What == "lost" }

// compareHistories checks each live node's history of the cluster, and each resource's history on one of them.
func (c *campaign) compareHistories(t *truth) error {
	if t.down {
		return nil // the history is frozen, and says so
	}
	return compareEachNode(t, func(n *fleet.Node) error {
		var history struct{ Entries []reportedEntry }
		if err := n.Get(c.ctx, "/v1/history?moves=0", &history); err != nil {
			return err
		}
		began := history.Entries[0].ID
		p := problems{t.compareCrashes(history.Entries)}
		if t.full && !slices.ContainsFunc(history.Entries, func(e reportedEntry) bool { return e.What == "etcd_alarm" }) {
			p.addf("no entry has the alarm")
		}
		for i, resource := range slices.Sorted(maps.Keys(t.runners)) {
			if t.live[i%len(t.live)] != n {
				continue
			}
			history.Entries = nil
			if err := n.Get(c.ctx, "/v1/history?resource="+resource, &history); err != nil {
				return err
			}
			if err := t.compareMoves(resource, history.Entries, began); err != nil {
				p.addf("%s: %w; its history is %+v", resource, err, history.Entries[max(len(history.Entries)-6, 0):])
			}
		}
		return p.err()
	})
}

// compareCrashes checks that the entries have unique IDs, invent no crash, and count what each dead node held.
func (t *truth) compareCrashes(entries []reportedEntry) error {
	var p problems
	crashes := map[string]int{}
	for i, e := range entries {
		if i > 0 && e.ID <= entries[i-1].ID {
			p.addf("the entry %+v follows %+v", e, entries[i-1])
		}
		if e.isCrash() && e.wasSeen() {
			crashes[e.Node]++
		}
	}
	for node, n := range crashes {
		if n > t.crashes[node] {
			p.addf("%s has crashed %d times, not %d", node, t.crashes[node], n)
		}
	}
	for node, end := range t.dead {
		switch e := findCrash(entries, node, end); {
		case end.graceful, t.isForgotten(end), end.rev <= entries[0].ID:
		case e == nil && !slices.ContainsFunc(entries, func(e reportedEntry) bool { return e.What == "etcd_outage" }):
			p.addf("no entry says that %s has ended at revision %d", node, end.rev)
		case e != nil && e.wasSeen() && e.Count != len(end.held):
			p.addf("%s held %d resources, but its entry is %+v", node, len(end.held), *e)
		}
	}
	return p.err()
}

// These reasons say that a node has ended while the reporting node had no contact with etcd. It then doesn't know how,
// or what the node held.
const (
	sinceOutage = "it has not come back since the outage of etcd"
	unseenEnd   = "it ended while this node was not following etcd"
)

func (e reportedEntry) wasSeen() bool { return e.Why != sinceOutage && e.Why != unseenEnd }

// findCrash returns the entry for the end of a node, or nil.
func findCrash(entries []reportedEntry, node string, end ending) *reportedEntry {
	i := slices.IndexFunc(entries, func(e reportedEntry) bool { return e.isCrash() && e.Node == node && e.ID >= end.rev })
	if i < 0 {
		return nil
	}
	return &entries[i]
}

// compareMoves checks that the history of a resource has its real holders in their order, and ends at the present one.
// It must have every holder since the revision began, the last compaction, and the last time that a node has rejoined.
func (t *truth) compareMoves(resource string, entries []reportedEntry, began int64) error {
	claims := t.claims[resource]
	holder, epoch, arrivals := "", int64(0), map[int64]string{}
	for _, e := range entries {
		for _, m := range e.Moves {
			isTrue := slices.ContainsFunc(claims, func(c change) bool { return c.rev == m.Epoch && c.node == m.To })
			switch {
			case m.Epoch < epoch:
				return fmt.Errorf("the move at revision %d follows one at %d", m.Epoch, epoch)
			case m.From != m.To && m.To != "" && !isTrue:
				return fmt.Errorf("it did not move to %s at revision %d", m.To, m.Epoch)
			}
			holder, epoch, arrivals[m.Epoch] = m.To, m.Epoch, m.To
		}
	}
	want := ""
	for _, c := range claims {
		if c.node != "" && c.node != want && c.rev > max(began, t.compactedAt, t.rejoinedAt) && arrivals[c.rev] != c.node {
			return fmt.Errorf("its move to %s at revision %d is missing", c.node, c.rev)
		}
		want = c.node
	}
	if t.dead[want].rev != 0 {
		want = ""
	}
	if holder != want {
		return fmt.Errorf("it ends at the holder %q, want %q", holder, want)
	}
	return nil
}

var lastHolder = regexp.MustCompile(`(?:→|\bon) (n\d+|nowhere)\b`)

// compareHistoryCommand checks that the table of drm history KIND/ID ends at the holder, for the resource that has had
// most changes.
func (c *campaign) compareHistoryCommand(t *truth) error {
	if t.down || t.full {
		return nil // the resource may have no holder
	}
	busiest := resourceKey(slices.MaxFunc(c.baseResources(), func(a, b string) int {
		return cmp.Compare(len(t.claims[resourceKey(a).String()]), len(t.claims[resourceKey(b).String()]))
	})).String()
	table, err := c.readCommand("history", busiest, "--since=48h") // a node's clock may be a day ahead
	if err != nil {
		return err
	}
	if holders := lastHolder.FindAllSubmatch(table, -1); holders == nil || string(holders[len(holders)-1][1]) != t.runners[busiest] {
		return fmt.Errorf("%s runs on %s, but its history is:\n%s", busiest, t.runners[busiest], table)
	}
	return nil
}
