//go:build e2e

package mutants

// moveMutants break the rule that an optional move discards no message.
var moveMutants = []mutant{
	{
		rule: "An optional move discards no message.", broken: "every blocked feed may move",
		edits: []edit{{"sink/move.go", "case b.mayDiscard(backlog):", "case true:"}},
		in:    "internal/feed/pipeline", test: "TestWhichFeedsMayMove", output: `want the verdict`,
	},
	{
		rule: "A busy feed moves only after a test of its sink.", broken: "a sink without an error counts as working",
		edits: []edit{{"sink/move.go", "case backlog.Settled >= b.sinkTest.position:", "case true:"}},
		in:    "internal/feed/pipeline", test: "TestWhichFeedsMayMove", output: `hung: want`,
	},
	{
		rule: "A backlog in a connection counts as buffered.", broken: "a stream moves as soon as its sink is repaired",
		edits: []edit{{"sink/move.go", "case backlog.Unread:", ""}},
		in:    "internal/feed/pipeline", test: "TestAFeedStaysAfterARepair", output: `want a move after`,
	},
	{
		rule: "An optional move waits for the buffer.", broken: "an optional move has the flush of a drain",
		edits: []edit{{"sink/buffer.go", "b.flushForMove()", ""}},
		in:    "internal/feed/pipeline", test: "TestABusyFeedMovesWithoutALoss", output: `want all`,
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
