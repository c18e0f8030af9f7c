package mutants

// The library: Sync, Get, Watch, Singleton and RetryAfter.
var libraryMutants = []mutant{
	{
		rule: "Sync never overwrites a pause.", broken: "Sync writes without guards",
		edits: []edit{{"internal/control/sync.go", "{{Path: cluster.ResourcePath(key), Rev: stored.Rev}}", "{}"}},
		in:    "test/library", test: "TestSyncKeepsPauses", says: `etcd has`,
	},
	{
		rule: "Sync checks everything before it writes.", broken: "Sync ignores invalid specs",
		edits: []edit{{"internal/control/sync.go", "len(invalid) == 0", "len(invalid) <= 1"}},
		in:    "test/library", test: "TestInvalidSyncWritesNothing", says: `Sync with`,
	},
	{
		rule: "Sync deletes only the values of removed resources.", broken: "Sync deletes all saved values",
		edits: []edit{{"internal/control/spec.go", " && r.Rev <= removedAt[key]", ""}},
		in:    "test/library", test: "TestSyncRemovesOnlyItsKind", says: `etcd has`,
	},
	{
		rule: "Get reflects the node's own writes.", broken: "Get doesn't wait for the watch",
		edits: []edit{{"internal/control/cache.go", "required := max(k.required.Load(), 1)", "required := int64(1)"}},
		in:    "test/library", test: "TestGetSeesTheNodesOwnWrites", says: `lags behind|no such resource`,
	},
	{
		rule: "A stale status is unknown.", broken: "Watch never becomes stale",
		edits: []edit{{"internal/control/feed.go", "silence += feedTick", ""}},
		in:    "drmtest", test: "TestGetAndWatchReportAnOutage", says: `want the phase unknown`,
	},
	{
		rule: "Watch and List agree.", broken: "Watch ignores changes of nodes",
		edits: []edit{{"internal/control/mirror.go", "\tm.markUnheld()\n", ""}},
		in:    "drmtest", test: "TestGetAndWatchAgreeWithList", says: `List has`,
	},
	{
		rule: "Watch continues after a restore.", broken: "Watch ends at a restore",
		edits: []edit{{"internal/control/mirror.go", "!errors.Is(err, cluster.ErrRestored)", "true"}},
		in:    "test/library", test: "TestWatchAcrossARestoreAndClose", says: `after the restore`,
	},
	{
		rule: "A singleton is placed only where it is declared.", broken: "Singleton only prefers its label",
		edits: []edit{{"internal/node/singleton.go", `"requires"`, `"prefers"`}},
		in:    "drmtest", test: "TestSingletonRunsOnlyWhereItIsDeclared", says: `without a declaration`,
	},
	{
		rule: "A shutdown doesn't finish a singleton.", broken: "Singleton is done when it stops with the program",
		edits: []edit{{"internal/node/singleton.go", "\t\t<-ctx.Done()\n", ""}},
		in:    "test/library", test: "TestASingletonThatStopsWithItsProgramIsNotDone", says: `has left a status`,
	},
	{
		rule: "A named delay survives a move.", broken: "RetryAfter is recorded late",
		edits: []edit{{"cluster/outcome.go", "t.delay > 0 &&", "false &&"}},
		in:    "drmtest", test: "TestRetryAfterSurvivesMoves", says: `came after`,
	},
}
