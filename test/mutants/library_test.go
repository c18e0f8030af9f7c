package mutants

// libraryMutants break the rules of drmtest, internal/node and the root package.
var libraryMutants = []mutant{
	{
		rule: "A removed resource's saved values are forgotten.", broken: "Load returns the value saved before the removal",
		edits: []edit{{"./saved.go", "if isOlder && record.Rev < origin.OwnFrom {", "if false {"}},
		in:    "drmtest", test: "TestPrunedValuesReturnOnlyWithTheSameSpec", output: `want to load`,
	},
	{
		rule: "A removed resource's saved values are forgotten.", broken: "the value that a stopping handler saves is kept",
		edits: []edit{{"./saved.go", "!origin.Disowns(began) {", "!origin.Disowns(began) || err == nil {"}},
		in:    "drmtest", test: "TestValueSavedAfterARemovalIsDiscarded", output: `loaded`,
	},
	{
		rule: "Only a removal forgets saved values.", broken: "a run under the last good spec takes itself for removed",
		edits: []edit{{"./saved.go", "max(r.claim.Epoch, r.claim.SpecRev)", "r.claim.SpecRev"}},
		in:    "drmtest", test: "TestSavedValuesSurviveAnInvalidSpec", output: `loaded`,
	},
	{
		rule: "Every interface retries alike.", broken: "a node doesn't retry waiting events",
		edits: []edit{{"internal/node/extension.go", "control.Kind{Retry: n.extension.RetryEvents[name]}", "control.Kind{}"}},
		in:    "test/integration", test: "TestInterfacesRetryAlike", output: `HTTP doesn't retry`,
	},
	{
		rule: "What needs etcd says so in drmtest.", broken: "a webhook panics",
		edits: []edit{{"resources/extension.go", "if env.Etcd == nil {", "if false {"}},
		in:    "kinds", test: "TestKindsThatNeedEtcdSaySoInMemory", output: `nil pointer`,
	},
	{
		rule: "What needs etcd says so in drmtest.", broken: "reading a topic panics",
		edits: []edit{{"internal/node/http.go", "if n.etcd == nil {\n\t\treturn eventlog.", "if false {\n\t\treturn eventlog."}},
		in:    "drmtest", test: "TestReadingATopicOverHTTPNeedsEtcd", output: `nil pointer`,
	},
	{
		rule: "A test reads events in the order of the log.", broken: "they are ordered by key",
		edits: []edit{{"drmtest/drmtest.go", "return a.At.Compare(b.At)", "return 0"}},
		in:    "drmtest", test: "TestPublishedEventsCanBeRead", output: `the events of orders are`,
	},
	{
		rule: "Publish ends when its store is closed.", broken: "it retries until its context ends",
		edits: []edit{{"internal/eventlog/publish.go", " errors.Is(err, lease.ErrClosed),", ""}},
		in:    "drmtest", test: "TestPublishWaitsForTheStore", output: `want ErrClosed`,
	},
	{
		rule: "A killed node runs no clean-up.", broken: "Kill cancels the contexts",
		edits: []edit{{"drmtest/process.go", "\t\tp.parkIfAbandoned(c)\n", ""}},
		in:    "drmtest", test: "TestKillRunsNoCleanup", output: `the handler ran after Kill`,
	},
	{
		rule: "A killed node releases no lock.", broken: "Kill revokes the leases",
		edits: []edit{{"drmtest/link.go", "return nil // the lease stays", "return l.client.Revoke(ctx, id) //"}},
		in:    "drmtest", test: "TestFaultsOfANodeThatOnlyLocks", output: `the next Lock returned`,
	},
	{
		rule: "A singleton is placed only where it is declared.", broken: "Singleton only prefers its label",
		edits: []edit{{"internal/node/singleton.go", `"requires"`, `"prefers"`}},
		in:    "drmtest", test: "TestSingletonRunsOnlyWhereItIsDeclared", output: `without a declaration`,
	},
	{
		rule: "A shutdown doesn't finish a singleton.", broken: "Singleton is done when it stops with the program",
		edits: []edit{{"internal/node/singleton.go", "\t\t<-ctx.Done()\n", ""}},
		in:    "test/library", test: "TestASingletonThatStopsWithItsProgramIsNotDone", output: `has left a status`,
	},
	{
		rule: "Nothing waits for the log.", broken: "a node logs synchronously",
		edits: []edit{{"internal/node/node.go", "CountLogs(n.logQueue)", "CountLogs(cmp.Or(cfg.Log, slog.Default()).Handler())"}},
		test:  "TestABlockedLogStopsNothing", output: `waits for its log`, in: "test/library",
	},
	{
		rule: "A Save without an answer has an unknown outcome.", broken: "an unanswered Save reports only ErrFenced",
		edits: []edit{{"./resource.go", "	case errors.Is(err, ErrUnknownOutcome):", "	case false:"}},
		test:  "TestSaveOfUnknownOutcome", output: `without an answer`, in: "drmtest",
	},
	{
		rule: "Save returns when its context ends.", broken: "Save waits for an earlier write",
		edits: []edit{{"./resource.go", "	err := r.lockState(ctx)\n	if err == nil {", "	err := r.lockState(r.held)\n	if err == nil {"}},
		test:  "TestCallsReturnWithTheirContext", output: `call 0 took`, in: "drmtest",
	},
	{
		rule: "A handler that is stopping can still save.", broken: "Save gives up with Hold's context",
		edits: []edit{{"./resource.go", "if r.run.Err() == nil {", "if true {"}},
		test:  "TestSaveWhileStopping", output: `Save returned`, in: "drmtest",
	},
	{
		rule: "A stop timeout doesn't shorten the tolerated outage.", broken: "the TTL ignores the stop budget",
		edits: []edit{{"internal/node/config.go", "DefaultTTL), c.StopTimeout)", "DefaultTTL), time.Second)"}},
		in:    "drmtest", test: "TestStopTimeoutCoversSlowFunctions", output: `a short outage has stopped`,
	},
	{
		rule: "A lock's function has the stop timeout to return.", broken: "locks keep the default stop budget",
		edits: []edit{{"internal/node/node.go", " StopBudget: n.cfg.StopTimeout,", ""}},
		in:    "drmtest", test: "TestStopTimeoutCoversSlowFunctions", output: `stop budget of 1s|starts of the job`,
	},
}
