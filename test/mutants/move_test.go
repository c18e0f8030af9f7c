package mutants

// moveMutants break the rule that an optional move discards no message.
var moveMutants = []mutant{
	{
		rule: "An optional move discards no message.", broken: "every blocked feed may move",
		edits: []edit{{"resources/internal/sink/move.go", "case b.mayDiscard(backlog):", "case true:"}},
		in:    "resources/internal/pipeline", test: "TestWhichFeedsMayMove", output: `want the verdict`,
	},
	{
		rule: "A busy feed moves only after a test of its sink.", broken: "a sink without an error counts as working",
		edits: []edit{{"resources/internal/sink/move.go", "b.testSink(backlog):", "true:"}},
		in:    "resources/internal/pipeline", test: "TestWhichFeedsMayMove", output: `want the verdict`,
	},
	{
		rule: "A slow feed moves only if its flush can end.", broken: "any backlog may move",
		edits: []edit{{"resources/internal/sink/move.go", "stall.MaxFlush.Seconds()*3/4", "1e9"}},
		in:    "resources/internal/pipeline", test: "TestAFeedWithASlowSinkMoves", output: `70 s: want`,
	},
	{
		rule: "A reconnect costs no buffer.", broken: "a feed may move as soon as its connection ends",
		edits: []edit{{"resources/internal/sink/outage.go", " && time.Since(o.disconnectedAt) >= stall.TrialAfter", ""}},
		in:    "resources/internal/pipeline", test: "TestAFeedThatIsCutOffMoves", output: `reconnect: want`,
	},
	{
		rule: "A backlog in a connection counts as buffered.", broken: "a stream moves as soon as its sink is repaired",
		edits: []edit{{"resources/internal/sink/move.go", "case backlog.Unread:", "case false:"}},
		in:    "resources/internal/pipeline", test: "TestAFeedStaysAfterARepair", output: `want a move after`,
	},
	{
		rule: "An optional move waits for the buffer.", broken: "an optional move has the flush of a drain",
		edits: []edit{{"resources/internal/sink/buffer.go", "b.flushForMove()", ""}},
		in:    "resources/internal/pipeline", test: "TestABusyFeedMovesWithoutALoss", output: `want all`,
	},
	{
		rule: "A queued move asks its run again.", broken: "a move begins whatever the run says",
		edits: []edit{{"move.go", "return verdict != stall.Stay", "return true"}},
		in:    "cluster", test: "TestAQueuedMoveAsksAgain", output: `want no move`,
	},
	{
		rule: "A run that stays holds up no other.", broken: "rebalancing chooses runs that refuse",
		edits: []edit{{"move.go", "!eligible || l.judgeMove(h) != stall.Stay", "true"}},
		in:    "cluster", test: "TestRebalancingPassesOverRunsThatStay", output: `want 7 moves`,
	},
}
