package mutants

// One control layer: the command line, the HTTP API and the library agree.
var controlMutants = []mutant{
	{
		rule: "A restart request affects only a run that is older than the request.", broken: "a repeated request restarts the next run",
		edits: []edit{{"run.go", " && h.run.epoch < rev {", " {"}},
		in:    "cluster", test: "TestRestartIsGracefulAndHappensOnce", says: `2 runs were stopped`,
	},
	{
		rule: "A tail is bounded.", broken: "a tap keeps any number of bytes",
		edits: []edit{{"internal/rates/tap.go", " || t.bytes >= maxTapBytes", ""}},
		in:    "internal/rates", test: "TestTapIsBounded", says: `want 8 kept`,
	},
	{
		rule: "A removed resource's saved values are forgotten.", broken: "Load returns what was saved before the removal",
		edits: []edit{{"./resource.go", "if err == nil && !forgotten {", "if _ = forgotten; err == nil {"}},
		in:    "test/integration", test: "TestInterfacesRemoveAlike", says: `want again-1`,
	},
	{
		rule: "A removed resource's saved values are forgotten.", broken: "what a handler saves as it stops is kept",
		edits: []edit{{"./runner.go", "; !removed {", "; !removed || err == nil {"}},
		in:    "drmtest", test: "TestWhatIsSavedAfterARemovalIsForgotten", says: `loaded`,
	},
	{
		rule: "A removed resource's saved values are forgotten.", broken: "its run goes on if it is put again at once",
		edits: []edit{{"hold.go", "h.changed || h.run == run }", "h.changed && h.run == run }"}},
		in:    "drmtest", test: "TestWhatIsSavedAfterARemovalIsForgotten", says: `loaded`,
	},
	{
		rule: "Only a removal forgets saved values.", broken: "a run under the last good spec takes itself for removed",
		edits: []edit{{"./runner.go", "max(r.claim.Epoch, r.claim.SpecRev)", "r.claim.SpecRev"}},
		in:    "drmtest", test: "TestSavedValuesSurviveAnInvalidSpec", says: `loaded`,
	},
	{
		rule: "A handler's report is visible everywhere.", broken: "a report of an earlier run counts",
		edits: []edit{{"internal/control/resource.go", "report.Epoch == info.Epoch && ", ""}},
		in:    "internal/control", test: "TestPhases", says: `an earlier run`,
	},
	{
		rule: "A handler's report is visible everywhere.", broken: "an old run overwrites the next holder's report",
		edits: []edit{{"internal/control/reporter.go", "op.If = []cluster.Guard{{Path: cluster.ClaimPath(key), Rev: e.wanted.Epoch}}", ""}},
		in:    "internal/control", test: "TestReporter", says: `after the claim has moved`,
	},
	{
		rule: "A phase that can't be known is unknown.", broken: "it is running",
		edits: []edit{{"internal/control/resource.go", "info.Epoch, Unknown", "info.Epoch, Running"}},
		in:    "internal/control", test: "TestPhases", says: `without records`,
	},
	{
		rule: "A process that is no node goes on after a restore.", broken: "not if it has called List",
		edits: []edit{{"lease/pin.go", "	p.followers--\n", ""}},
		in:    "test/library", test: "TestLockAfterARestore", says: `after the restore`,
	},
	{
		rule: "A dead node is no holder.", broken: "its claim counts as newer than the view",
		edits: []edit{{"internal/control/resource.go", "if read[1].Rev > viewRev {", "if viewRev > 0 {"}},
		in:    "internal/control", test: "TestDetailIgnoresTheClaimOfADeadNode", says: `the holder is`,
	},
	{
		rule: "Every interface retries alike.", broken: "a node doesn't retry waiting events",
		edits: []edit{{"internal/node/extension.go", "control.Kind{Retry: n.extension.RetryEvents[name]}", "control.Kind{}"}},
		in:    "test/integration", test: "TestInterfacesRetryAlike", says: `HTTP doesn't retry`,
	},
	{
		rule: "Every interface of a node honours its backlog limit.", broken: "Publish doesn't",
		edits: []edit{{"internal/control/publish.go", "= c.CheckTopicRoom(ctx, e.Topic)", "= nil"}},
		in:    "test/integration", test: "TestInterfacesPublishAlike", says: `HTTP refuses`,
	},
}
