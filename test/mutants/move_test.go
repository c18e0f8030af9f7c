package mutants

// moveMutants break the rules that an optional move and a planned stop discard no message.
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
		rule: "A feed moves only once it has caught up.", broken: "a steady backlog may move",
		edits: []edit{{"resources/internal/sink/move.go", " && int(b.heldCount) <= 2*b.Sink.spec.Batch.Max", ""}},
		in:    "resources/internal/pipeline", test: "TestAFeedThatIsBehindStays", output: `1 s: want`,
	},
	{
		rule: "A reconnect costs no buffer.", broken: "a feed may move as soon as its connection ends",
		edits: []edit{{"resources/internal/sink/outage.go", " && time.Since(o.disconnectedAt) >= stall.TrialAfter", ""}},
		in:    "resources/internal/pipeline", test: "TestAFeedThatIsCutOffMoves", output: `reconnect: want`,
	},
	{
		rule: "A backlog in a connection counts as buffered.", broken: "a stream moves as soon as its sink is repaired",
		edits: []edit{{"resources/internal/sink/move.go", "case backlog.Unread,", "case false,"}},
		in:    "resources/internal/pipeline", test: "TestAFeedStaysAfterARepair", output: `want a move after`,
	},
	{
		rule: "An optional move waits for the buffer.", broken: "an optional move has the flush of a drain",
		edits: []edit{{"resources/internal/sink/stop.go", "stop.IsOptional || isRetrying", "isRetrying"}},
		in:    "resources/internal/pipeline", test: "TestABusyFeedMovesWithoutALoss", output: `want all`,
	},
	{
		rule: "A planned stop delivers the buffer.", broken: "a stop has half a second",
		edits: []edit{{"resources/internal/sink/stop.go", "\tb.AwaitDelivery()\n", ""}},
		in:    "resources/internal/pipeline", test: "TestAPlannedStopDelivers", output: `messages within`,
	},
	{
		rule: "A dead sink delays no stop.", broken: "a stop waits for any sink",
		edits: []edit{{"resources/internal/sink/stop.go", "evenIfDead || !b.isSinkDead()", "true"}},
		in:    "resources/internal/pipeline", test: "TestAPlannedStopDelivers", output: `messages within`,
	},
	{
		rule: "An edit of the sink keeps the buffer.", broken: "the next run starts empty",
		edits: []edit{{"resources/internal/pipeline/feed.go", "f.restoreLeftover()", ""}},
		in:    "resources/internal/pipeline", test: "TestAnEditOfTheSinkKeepsTheBuffer", output: `at the new sink`,
	},
	{
		rule: "A buffer reaches no sink of another source.", broken: "a second edit inherits the buffer",
		edits: []edit{{"buffer.go", " && readSame(h.leftover.spec, r.spec)", ""}},
		in:    "cluster", test: "TestWhatAPlannedStopDoesWithABuffer", output: `source: want "discarded"`,
	},
	{
		rule: "Flushes hold up no other hand-off.", broken: "a flush keeps its place among the moves",
		edits: []edit{{"move.go", " || l.isFlushing(b.hold, now)", ""}},
		in:    "cluster", test: "TestFlushesHoldUpNoHandOff", output: `want 600 flushes`,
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
