//go:build linux

package campaign

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/drm-cluster/drm/internal/testing/builddir"
)

// brokenBuild is drm with one rule broken, and the check that must notice when some faults are made.
type brokenBuild struct {
	check  string
	broken string
	edits  []edit
	faults []string
}

// edit is one change to a file of the repository, whose text must be there exactly once.
type edit struct{ file, from, to string }

// synchronousLog makes a node write each log line before it goes on. The campaign reads from the logs which writes a
// node has sent, and a queued line would be lost when the node is killed.
var synchronousLog = edit{
	"internal/node/logs/queue.go", "func (q Queue) Handle(ctx context.Context, r slog.Record) error {\n",
	"func (q Queue) Handle(ctx context.Context, r slog.Record) error {\n	if q.next != nil {\n		return q.next.Handle(ctx, r)\n	}\n",
}

// applyEdits returns the edited files. A text that is not found exactly once is an error, so that the edits follow the
// code.
func applyEdits(edits ...edit) ([]replacement, error) {
	root, err := builddir.Root()
	if err != nil {
		return nil, err
	}
	texts := map[string]string{}
	for _, e := range edits {
		path := filepath.Join(root, e.file)
		if texts[path] == "" {
			text, err := os.ReadFile(path)
			if err != nil {
				return nil, fmt.Errorf("break %s: %w", e.file, err)
			}
			texts[path] = string(text)
		}
		if n := strings.Count(texts[path], e.from); n != 1 {
			return nil, fmt.Errorf("break %s: it holds this text %d times, and not once:\n%s", e.file, n, e.from)
		}
		texts[path] = strings.Replace(texts[path], e.from, e.to, 1)
	}
	var all []replacement
	for path, text := range texts {
		all = append(all, replacement{path, text})
	}
	return all, nil
}

func brokenBuilds() []brokenBuild {
	return slices.Concat(listBrokenEngines(), listBrokenStores(), listBrokenReports())
}

func listBrokenEngines() []brokenBuild {
	forAMinute := edit{"cluster/trust.go", "a.SentAt.Add(t.window))", "a.SentAt.Add(t.window+time.Minute))"}
	return []brokenBuild{
		{
			check: checkHeldTwice, broken: "a renewal is trusted for a minute more",
			edits: []edit{forAMinute}, faults: []string{"packets to a node dropped"},
		},
		{
			check: checkLocks, broken: "a renewal is trusted for a minute more",
			edits: []edit{forAMinute}, faults: []string{"packets from a node dropped"},
		},
		{
			check: checkLocks, broken: "a lock is trusted without a confirmation of the leader",
			edits: []edit{{
				"cluster/trust.go", "a.SentAt = min(a.SentAt, l.latestAnchor(freshAt, t.timing))\n",
				"if t.lockPath == nil {\na.SentAt = min(a.SentAt, l.latestAnchor(freshAt, t.timing))\n}\n",
			}},
			faults: []string{"etcd leader starved in a partition"},
		},
		{
			check: checkHeldTwice, broken: "a node that joins ignores revoked leases",
			edits:  []edit{{"cluster/fold.go", "		v.startRevocationWaits(now)\n", ""}},
			faults: []string{"etcd leader paused with a node"},
		},
		{
			check: checkFrozen, broken: "whoever writes to a connection doesn't ask the clock whether trust has ended",
			edits:  []edit{{"cluster/run.go", "c.Context.Err() == nil && !r.lease.isTrusted(r.term.cfg.Clock(), r.term.timing.stop) {", "false {"}},
			faults: []string{"machine frozen"},
		},
		{
			check: checkEpochs, broken: "the end of a run spends nothing",
			edits:  []edit{{"cluster/run.go", "	h.spentEpoch = max(h.spentEpoch, r.epoch)\n", ""}},
			faults: []string{"compacted behind a watch"},
		},
		{
			check: checkCalm, broken: "a deleted claim rests for an hour",
			edits:  []edit{{"cluster/fold.go", "return time.Duration(p.TTL) * 5 / 4", "return time.Hour"}},
			faults: []string{"claims deleted by hand"},
		},
		{
			check: checkTrust, broken: "a renewal is trusted for a minute more",
			edits: []edit{forAMinute}, faults: []string{"etcd without a majority"},
		},
		{
			check: checkCrashLoop, broken: "rebalancing ignores crashes",
			edits:  []edit{{"cluster/crashloop.go", "p.crashLooping = looping", "p.crashLooping = false"}},
			faults: []string{"crash loop"},
		},
		{
			check: checkLeaks, broken: "each run leaves a goroutine behind",
			edits:  []edit{{"cluster/run.go", "	l.running.Add(1)\n", "	go func() { select {} }()\n	l.running.Add(1)\n"}},
			faults: []string{"ten times the resources"},
		},
		{
			check: checkLinear, broken: "a rewrite is unconditional",
			edits: []edit{{
				"cluster/hold.go", "If: []Guard{{ClaimPath(h.key), h.epoch}}, Path: ClaimPath(h.key), Value: encodeClaim(value), Lease: on.id,",
				"Path: ClaimPath(h.key), Value: encodeClaim(value), Lease: on.id,",
			}},
			faults: []string{"compacted behind a watch"},
		},
		{
			check: checkLogs, broken: "some runs panic",
			edits:  []edit{{"cluster/run.go", "		defer l.returnRun(r)\n", "		defer l.returnRun(r)\n		if r.epoch%50 == 0 {\n			panic(claim.Key)\n		}\n"}},
			faults: []string{"ten times the resources"},
		},
	}
}

func listBrokenStores() []brokenBuild {
	return []brokenBuild{
		{
			check: checkAccount, broken: "one write in seven is applied but not reported",
			edits:  []edit{{"lease/commit.go", "	s.cfg.Log.LogAttrs(ctx, slog.LevelDebug, commitSent,", "	if s.commits.Load()%7 == 0 {\n		return func(cluster.Answer, error) {}\n	}\n	s.cfg.Log.LogAttrs(ctx, slog.LevelDebug, commitSent,"}},
			faults: []string{"compacted behind a watch"},
		},
		{
			check: checkForeign, broken: "every cluster ID is accepted",
			edits: []edit{
				{"lease/choice.go", "if id == 0 || chosen == nil || id == chosen.id {", "if true {"},
				{"lease/choice.go", "		s.preferred.Store(voters[rand.IntN(len(voters))])\n", "		_ = rand.Int\n"},
			},
			faults: []string{"etcd member returns as its own cluster"},
		},
	}
}

func listBrokenReports() []brokenBuild {
	return []brokenBuild{
		{
			check: checkTruth, broken: "a dead node's resources are read after their failover",
			edits:  []edit{{"internal/control/nodes.go", "for live.Over != nil {", "for false {"}},
			faults: []string{"worker killed"},
		},
		{
			check: checkTruth, broken: "a write without a response counts as not applied",
			edits:  []edit{{"cluster/status.go", "			key.RecordUnknown()\n", ""}},
			faults: []string{"responses to writes lost"},
		},
		{
			check: checkTruth, broken: "an open page ignores that a node is gone",
			edits:  []edit{{"internal/node/page/data.js", "    applyNode(cluster, node);", "    if (node.state !== 'gone') applyNode(cluster, node);"}},
			faults: []string{"worker killed"},
		},
		{
			check: checkTruth, broken: "a resource's moves are listed in reverse",
			edits:  []edit{{"internal/control/history/query.go", "a.moves[a.i].rev, b.moves[b.i].rev", "b.moves[b.i].rev, a.moves[a.i].rev"}},
			faults: []string{"rolling restart"},
		},
	}
}
