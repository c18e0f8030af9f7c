package diagnose

import (
	"slices"
	"strings"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/cmd/drm/internal/terminal"
	"github.com/drm-cluster/drm/internal/control/history"
	"github.com/drm-cluster/drm/internal/node"
)

// checkPeers checks the calls that the nodes have just made to each other. It records one finding for each called node
// and remedy, and ignores calls to the nodes in withoutAPI.
func (d *doctor) checkPeers(nodes []cluster.Node, conditions []node.Condition, withoutAPI map[string]bool) {
	type failure struct {
		node, remedy, example string
		callers               []string
	}
	var failures []failure
	calls := 0
	for i, c := range conditions {
		for _, peer := range c.Peers {
			if withoutAPI[peer.Node] {
				continue
			}
			if calls++; peer.Error == "" {
				continue
			}
			at := slices.IndexFunc(failures, func(f failure) bool { return f.node == peer.Node && f.remedy == peer.Remedy })
			if at < 0 {
				at, failures = len(failures), append(failures, failure{node: peer.Node, remedy: peer.Remedy, example: peer.Error})
			}
			failures[at].callers = append(failures[at].callers, nodes[i].ID)
		}
	}
	for _, f := range failures {
		d.addFinding("peers", Warning, terminal.Sanitize(f.remedy), "node %s can't be called by %s, so forwarding and fetching the history fail: %s",
			f.node, strings.Join(f.callers, ", "), f.example)
	}
	if calls > 0 && len(failures) == 0 {
		d.addFinding("peers", OK, "", "all responding nodes reach the others: %s succeeded", terminal.Count(calls, "call"))
	}
}

// checkHistories reports the nodes that could not fetch the history when they started. That is a warning while the
// node that has the history still runs, because the history can then be saved. The nodes in withoutAPI offer none.
func (d *doctor) checkHistories(nodes []cluster.Node, conditions []node.Condition, withoutAPI map[string]bool) {
	for i, c := range conditions {
		f := c.HistoryFailure
		if f == nil || withoutAPI[f.Node] || time.Since(f.At) > history.Retention {
			continue
		}
		state := OK
		if slices.ContainsFunc(nodes, func(n cluster.Node) bool { return n.ID == f.Node && n.Term == f.Term }) {
			state = Warning
		}
		d.addFinding("history", state, remedyIf(state, terminal.Sanitize(f.Remedy+"; then restart node "+nodes[i].ID+" before node "+f.Node)),
			"node %s has no history from before %s, because fetching it failed: %s", nodes[i].ID, f.At.UTC().Format("2006-01-02 15:04 MST"), f.Error)
	}
}
