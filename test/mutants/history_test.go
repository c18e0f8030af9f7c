//go:build e2e

package mutants

// historyMutants break the rules of internal/control/history.
var historyMutants = []mutant{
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
		rule: "The history names the real cause.", broken: "an outage is reported only when it begins",
		edits: []edit{{"internal/control/history/query.go", "ongoing := e.what == Outage && e.until.IsZero()", "ongoing := false"}},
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
}
