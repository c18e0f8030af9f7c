package mutants

// readingMutants break the rules by which webhooks read and skip events.
var readingMutants = []mutant{
	{
		rule: "A retry is smaller than the read that failed.", broken: "a failed read leaves the window as it is",
		edits: []edit{{"internal/eventlog/fetch.go", "min(w.size, f.load/2)", "max(w.size, f.load/2)"}},
		in:    "internal/eventlog", test: "TestReadsKeepToTheWindowAndARetryIsSmaller", output: `a read has`,
	},
	{
		rule: "An edit of the filter sends nothing that was skipped.", broken: "a lazy cursor counts as exact",
		edits: []edit{{"resources/webhook/loop_resume.go", "if !last.Lazy ||", "if last.Lazy ||"}},
		in:    "resources/webhook", test: "TestAnEditAfterACrashSendsNothingThatWasSkipped", output: `the receiver got`,
	},
	{
		rule: "Skipped events cause no backpressure.", broken: "a lazy cursor ignores max-backlog",
		edits: []edit{{"resources/webhook/reader_lazy.go", "maxLazySkips, s.Backlog,", "maxLazySkips,"}},
		in:    "resources/webhook", test: "TestLazyCursorsAreWrittenRarelyButWithinTheSlack", output: `backlog: \d+ writes`,
	},
}
