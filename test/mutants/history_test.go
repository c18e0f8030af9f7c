package mutants

// historyMutants break the rules of internal/control/history, and of the reports of departed nodes.
var historyMutants = []mutant{
	{
		rule: "The change stream says why a resource is unassigned now.", broken: "a reason outlasts an outage",
		edits: []edit{{"internal/control/history/fold.go", "tl.recordUnassigned(r.Rev) // as beginEntry would", ""}},
		in:    "internal/control/history", test: "TestReturnFromAnOutageChangesUnassignedResources", output: `want the unassigned`,
	},
	{
		rule: "Every crash of a node is counted.", broken: "a node that dies with its supervisor is not",
		edits: []edit{{"internal/control/history/query.go", "e.What == Lost && ", "e.What == Died && "}},
		in:    "internal/control/history", test: "TestRecentCrashes", output: `want 3 of b`,
	},
	{
		rule: "The history names the real cause.", broken: "nodes are blamed for an outage",
		edits: []edit{{"internal/control/history/fold.go", "case tl.outage.explains(was, now.Over, tl.now):", "case false:"}},
		test:  "TestAnOutageIsOneEntry", output: `lost`, in: "internal/control/history",
	},
	{
		rule: "The history names the real cause.", broken: "the last known holder is blamed for an unseen takeover",
		edits: []edit{{"internal/control/history/fold.go", " && tl.relisting && !tl.hasEnded(was):", " && false:"}},
		test:  "TestAnUnseenTakeoverBlamesNoLiveNode", output: `no crash of b`, in: "internal/control/history",
	},
	{
		rule: "The history names the real cause.", broken: "an outage is reported only when it begins",
		edits: []edit{{"internal/control/history/query.go", "!e.isOngoing()", "true"}},
		test:  "TestOngoingOutageIsReported", output: `want`, in: "internal/control/history",
	},
	{
		rule: "The history names the real cause.", broken: "an outage is never closed",
		edits: []edit{{"internal/control/history/follow.go", "defer tl.settleOutage()", "_ = tl"}},
		test:  "TestANodeThatDoesNotComeBackIsLost|TestOneNodeIsCutOff", output: `got \[|, [ab] reports`, in: "internal/control/history",
	},
	{
		rule: "The history names the real cause.", broken: "an unknown gap is reported as no gap",
		edits: []edit{{"internal/control/history/fold.go", "case c.GapUnknown || skipped:", "case skipped:"}},
		test:  "TestUnknownGapIsNotReportedAsShort", output: `the last entry`, in: "internal/control/history",
	},
	{
		rule: "Reports are true.", broken: "a rebalancing joins that of an earlier restart",
		edits: []edit{{"internal/control/history/history.go", " || e.id < tl.nodeEntry && tl.nodeEntry <= rev", ""}},
		test:  "TestQuickRestarts", output: `r1 a>b, r1 a>b`, in: "internal/control/history",
	},
	{
		rule: "Reports are true.", broken: "a resource's moves are in the order of their entries",
		edits: []edit{{"internal/control/history/query.go", "cmp.Compare(a.moves[a.i].rev, b.moves[b.i].rev)", "cmp.Compare(a.id, b.id)"}},
		test:  "TestHistoryOfOneResource", output: `want`, in: "internal/control/history",
	},
	{
		rule: "Reports are true.", broken: "a dead node holds its resources until its claims expire",
		edits: []edit{{"internal/control/history/fold.go", "tl.openLosses(was, now.Over, r.Rev)", "_ = was"}},
		test:  "TestOutcomeOfADeath", output: `before its claims expire`, in: "internal/control/history",
	},
	{
		rule: "Reports are true.", broken: "entries share an ID",
		edits: []edit{{"internal/control/history/history.go", "\t\te.id++\n", ""}},
		test:  "TestEntriesOfOneTransaction", output: `finds the entry`, in: "internal/control/history",
	},
	{
		rule: "Reports are true.", broken: "an open page keeps an outdated reason",
		edits: []edit{{"internal/control/history/history.go", "tl.recordUnassigned(rev)", "_ = rev"}},
		test:  "TestChangesOfPhaseAndReason", output: `x/pending`, in: "internal/control/history",
	},
	{
		rule: "Reports are true.", broken: "an open page misses that a process has started",
		edits: []edit{{"internal/control/history/fold.go", "return tl.waiting[path] != was", "return tl.waiting[path] && !was"}},
		test:  "TestChangesOfPhaseAndReason", output: `x/held`, in: "internal/control/history",
	},
	{
		rule: "Reports are true.", broken: "a dead node's resources are read after their failover",
		edits: []edit{{"internal/control/nodes.go", "for live.Over != nil {", "for false {"}},
		test:  "TestResourcesOfANodeThatIsMarkedAsOver", output: `want dead`, in: "internal/control",
	},
	{
		rule: "Reports are true.", broken: "a dead node is reported by an earlier term",
		edits: []edit{{"internal/control/nodes.go", "again != nil {", "again != nil && false {"}},
		test:  "TestDeathSoonAfterARestart", output: `second term`, in: "internal/control",
	},
	{
		rule: "Reports are true.", broken: "an unseen end counts as a crash",
		edits: []edit{{"internal/control/history/fold.go", "case tl.relisting: // it may", "case false: // it may"}},
		test:  "TestAnUnseenEndIsNoCrash", output: `want no crash`, in: "internal/control/history",
	},
	{
		rule: "Reports are true.", broken: "an alarm of etcd never ends",
		edits: []edit{{"internal/control/history/outage.go", "tl.endLocalEntry(e)", "_ = e"}},
		test:  "TestAnAlarmIsOneEntry", output: `want a minute`, in: "internal/control/history",
	},
	{
		rule: "Reports are true.", broken: "a gap that only the history knows is unknown",
		edits: []edit{{"internal/control/history/history.go", "m.gap == unknownGap && open.gap == noGap", "false && open.gap == noGap"}},
		test:  "TestOutcomeOfADeath", output: `want a gap`, in: "internal/control/history",
	},
}
