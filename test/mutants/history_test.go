package mutants

// historyMutants break the rules of internal/history.
var historyMutants = []mutant{
	{
		rule: "Every crash of a node is counted.", broken: "a node that dies with its supervisor is not",
		edits: []edit{{"internal/history/query.go", "e.What == Lost && ", "e.What == Died && "}},
		in:    "internal/history", test: "TestRecentCrashes", says: `want 3 of b`,
	},
	{
		rule: "The history names the real cause.", broken: "nodes are blamed for an outage",
		edits: []edit{{"internal/history/fold.go", "case p.outage.explains(was, now.Over, p.now):", "case false:"}},
		test:  "TestAnOutageIsOneEntry", says: `lost`, in: "internal/history",
	},
	{
		rule: "The history names the real cause.", broken: "an outage is reported only when it begins",
		edits: []edit{{"internal/history/query.go", "ongoing := e.what == Outage && e.until.IsZero()", "ongoing := false"}},
		test:  "TestOngoingOutageIsReported", says: `want`, in: "internal/history",
	},
	{
		rule: "The history names the real cause.", broken: "an outage is never closed",
		edits: []edit{{"internal/history/follow.go", "defer p.settleOutage()", "_ = p"}},
		test:  "TestANodeThatDoesNotComeBackIsLost|TestOneNodeIsCutOff", says: `got \[|, [ab] reports`, in: "internal/history",
	},
	{
		rule: "The history names the real cause.", broken: "an unknown gap is reported as no gap",
		edits: []edit{{"internal/history/fold.go", "case c.GapUnknown || skipped:", "case skipped:"}},
		test:  "TestUnknownGapIsNotReportedAsShort", says: `the last entry`, in: "internal/history",
	},
}
