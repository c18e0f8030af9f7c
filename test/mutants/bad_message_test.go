package mutants

// badMessageMutants break the rules by which bad messages and stops cost no good messages.
var badMessageMutants = []mutant{
	{
		rule: "The messages behind a bad one have their own retries.", broken: "a bad message uses up the time of its batch",
		edits: []edit{{"resources/internal/sink/search.go", "t.renewDeadline()", ""}},
		in:    "resources/internal/sink", test: "TestShortOutageBesideBadMessages", output: `want all others`,
	},
	{
		rule: "A sink that has worked is offered every message.", broken: "a search has no last round",
		edits: []edit{{"resources/internal/sink/search.go", "case t.hasWorked && !s.lastRound", "case false && !s.lastRound"}},
		in:    "resources/internal/sink", test: "TestGoodMessageAmongBadOnes", output: `want 1 and`,
	},
	{
		rule: "A search backs off during an outage.", broken: "a search tries every message at once",
		edits: []edit{{"resources/internal/sink/search.go", "next >= s.allowance || ", ""}},
		in:    "resources/internal/sink", test: "TestSearchWaitsForTheSink", output: `want 999 in order`,
	},
	{
		rule: "A search ends in bounded time.", broken: "a search waits for every timeout",
		edits: []edit{{"resources/internal/sink/search.go", " || overtimeLeft <= 0", ""}},
		in:    "resources/internal/sink", test: "TestSearchEnds", output: `want at most`,
	},
	{
		rule: "A rejected batch is split.", broken: "a rejected batch is bad as a whole",
		edits: []edit{{"resources/internal/sink/retry.go", "case n > 1:", "case false:"}},
		in:    "resources/internal/sink", test: "TestOnlyOffendingMessagesAreDropped", output: `taken were`,
	},
	{
		rule: "A cursor waits for a sink that has never worked.", broken: "a new sink counts as working",
		edits: []edit{{"resources/httppoll/store.go", " && string(r.Value) == s.sinkHash", ""}},
		in:    "resources/httppoll", test: "TestRejectedMessagesOfPolls", output: `a_new_sink_that_is_broken`,
	},
	{
		rule: "Bad responses don't block a poll's next run.", broken: "a new run forgets that the sink has worked",
		edits: []edit{{"resources/httppoll/store.go", "sinkHasWorked = true, true", "sinkHasWorked = true, false"}},
		in:    "resources/httppoll", test: "TestRejectedMessagesOfPolls", output: `bad_pages_and_a_crash`,
	},
	{
		rule: "A stop lets a poll deliver its response.", broken: "a poll has no grace",
		edits: []edit{{"resources/httppoll/httppoll.go", "HasGrace: true", "HasGrace: false"}},
		in:    "resources/httppoll", test: "TestStopDeliversTheResponse", output: `before the run ended`,
	},
}
