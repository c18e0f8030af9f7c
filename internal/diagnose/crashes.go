package diagnose

import (
	"cmp"
	"context"
	"maps"
	"net/url"
	"slices"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/history"
	"github.com/drm-cluster/drm/internal/server"
)

// crashLoop is the number of recent crashes that makes a crash loop, as in the alert DrmWorkerCrashLooping.
const crashLoop = 3

// checkCrashes looks for crash loops. The nodes' histories have the crashes that another node has witnessed. Those of a
// single node, or of all nodes together, are only in etcd's history up to rev.
func (o *doctor) checkCrashes(ctx context.Context, caller *server.Caller, nodes []cluster.Node, conditions []condition, rev int64) {
	crashes, began := witnessedCrashes(ctx, caller, nodes)
	if began.IsZero() {
		o.find("crashes", Unknown, "", "no node answers with its history")
		return
	}
	before := len(o.found)
	for i, n := range nodes {
		uptime := time.Duration(conditions[i].Uptime)
		if uptime == 0 || time.Since(began) > history.CrashWindow {
			continue
		}
		causes, err := o.etcd.PastCrashes(ctx, n, rev, history.CrashWindow-uptime)
		if err != nil {
			o.find("crashes", Unknown, "", "look for crashes of node %s: %v", n.ID, err)
			break
		}
		if len(causes) > len(crashes[n.ID]) {
			crashes[n.ID] = causes
		}
	}
	for _, id := range slices.Sorted(maps.Keys(crashes)) {
		if causes := crashes[id]; len(causes) >= crashLoop {
			o.find("crashes", Warning, "read the node's log before each restart, and check its memory limit",
				"node %s is in a crash loop: %d crashes in %.0f minutes; last cause: %s", id, len(causes), history.CrashWindow.Minutes(), cmp.Or(causes[0], "unknown"))
		}
	}
	if len(o.found) == before {
		o.find("crashes", OK, "", "no node is in a crash loop")
	}
}

// witnessedCrashes returns the causes of recent crashes by node, latest first, from the longest history that a node
// has, and the time at which that history began. The time is zero if no node answers.
func witnessedCrashes(ctx context.Context, caller *server.Caller, nodes []cluster.Node) (map[string][]string, time.Time) {
	histories := make([]*history.Told, len(nodes))
	server.CallEach(ctx, nodes, func(ctx context.Context, i int, n cluster.Node) {
		if h, err := caller.History(ctx, n, url.Values{"since": {history.CrashWindow.String()}, "moves": {"0"}}); err == nil {
			histories[i] = h
		}
	})
	longest := &history.Told{}
	for _, h := range histories {
		if h != nil && (longest.Began.IsZero() || h.Began.Before(longest.Began)) {
			longest = h
		}
	}
	crashes := map[string][]string{}
	for _, e := range slices.Backward(longest.Entries) {
		if e.IsCrash() {
			crashes[e.Node] = append(crashes[e.Node], e.Why)
		}
	}
	return crashes, longest.Began
}
