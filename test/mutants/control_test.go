package mutants

// controlMutants break the rules of internal/control.
var controlMutants = []mutant{
	{
		rule: "Nothing is pruned while the files name a kind that no node runs.", broken: "the prune goes ahead",
		edits: []edit{{"internal/control/apply.go", "case len(p.unserved) > 0:", "case len(p.unserved) > 9:"}},
		in:    "cmd/drm", test: "TestApplyPrunesNothingInDoubt", output: `websocket/a removed`,
	},
	{
		rule: "Apply prunes only after every write has succeeded.", broken: "removals share a transaction with writes",
		edits: []edit{{"internal/control/change.go", " || (change.New == nil) != (changes[0].New == nil)", ""}},
		in:    "internal/control", test: "TestApplyKeepsConcurrentChanges", output: `pruned after a failed write`,
	},
	{
		rule: "A period of --once-in has one run.", broken: "a command is skipped after a lost answer",
		edits: []edit{{"internal/node/schedule/once_marker.go", " || c.lease != 0 && state.Marker.Lease == c.lease", ""}},
		test:  "TestOnceWithLostAnswers", output: `the call skips`, in: "internal/node/schedule",
	},
	{
		rule: "A handler's report is visible everywhere.", broken: "a report of an earlier run counts",
		edits: []edit{{"internal/control/resource.go", "report.Epoch == r.Epoch && ", ""}},
		in:    "internal/control", test: "TestPhases", output: `an earlier run`,
	},
	{
		rule: "A handler's report is visible everywhere.", broken: "an old run overwrites the next holder's report",
		edits: []edit{{"internal/control/reporter.go", "op.If = []cluster.Guard{{Path: cluster.ClaimPath(key), Rev: e.wanted.Epoch}}", ""}},
		in:    "internal/control", test: "TestReporter", output: `after the claim has moved`,
	},
	{
		rule: "A phase that can't be known is unknown.", broken: "an unknown phase is reported as running",
		edits: []edit{{"internal/control/resource.go", "r.Phase = Unknown", "r.Phase = Running"}},
		in:    "internal/control", test: "TestPhases", output: `without records`,
	},
	{
		rule: "A phase that can't be known is unknown.", broken: "the records count during an alarm",
		edits: []edit{{"internal/control/resource.go", `alarm != "" && !r.hasFinalStatus()`, `alarm == "none"`}},
		in:    "internal/control", test: "TestPhasesDuringAnAlarm", output: `another node's`,
	},
	{
		rule: "A dead node is no holder.", broken: "a dead node's claim counts as newer than the view",
		edits: []edit{{"internal/control/resource.go", "if read[1].Rev > viewRev {", "if viewRev > 0 {"}},
		in:    "internal/control", test: "TestDetailIgnoresTheClaimOfADeadNode", output: `the holder is`,
	},
	{
		rule: "Every interface of a node honours its backlog limit.", broken: "Publish ignores the backlog limit",
		edits: []edit{{"internal/control/publish.go", "= c.CheckTopicRoom(ctx, e.Topic)", "= nil"}},
		in:    "test/integration", test: "TestInterfacesPublishAlike", output: `HTTP refuses`,
	},
	{
		rule: "Sync never overwrites a pause.", broken: "Sync writes without guards",
		edits: []edit{{"internal/control/sync.go", ", cluster.Guard{Path: cluster.ResourcePath(key), Rev: stored.Rev})", ")"}},
		in:    "test/library", test: "TestSyncKeepsPauses", output: `etcd has`,
	},
	{
		rule: "Sync checks everything before it writes.", broken: "Sync ignores invalid specs",
		edits: []edit{{"internal/control/sync.go", "len(invalid) == 0", "len(invalid) <= 1"}},
		in:    "test/library", test: "TestInvalidSyncWritesNothing", output: `Sync with`,
	},
	{
		rule: "Sync deletes only the values of removed resources.", broken: "Sync deletes all saved values",
		edits: []edit{{"internal/control/saved.go", " && r.Rev <= removedAt[key]", ""}},
		in:    "test/library", test: "TestSyncWithoutMarksDeletesOnlyTheRemovedValues", output: `etcd has`,
	},
	{
		rule: "Get reflects the node's own writes.", broken: "Get doesn't wait for the watch",
		edits: []edit{{"internal/control/cache.go", "required := max(k.required.Load(), 1)", "required := int64(1)"}},
		in:    "test/library", test: "TestGetSeesTheNodesOwnWrites", output: `lags behind|no such resource`,
	},
	{
		rule: "A stale status is unknown.", broken: "Watch never becomes stale",
		edits: []edit{{"internal/control/follower.go", "silence += followTick", ""}},
		in:    "drmtest", test: "TestGetAndWatchReportAnOutage", output: `want the phase unknown`,
	},
	{
		rule: "Watch and List agree.", broken: "Watch ignores changes of nodes",
		edits: []edit{{"internal/control/mirror.go", "\tm.markUnheld()\n", ""}},
		in:    "drmtest", test: "TestGetAndWatchAgreeWithList", output: `List has`,
	},
	{
		rule: "Watch continues after a restore.", broken: "Watch ends at a restore",
		edits: []edit{{"internal/control/mirror.go", "!errors.Is(err, cluster.ErrRestored)", "true"}},
		in:    "test/library", test: "TestWatchAcrossARestoreAndClose", output: `after the restore`,
	},
	{
		rule: "Put of the same spec writes nothing.", broken: "Put always writes",
		edits: []edit{{"internal/control/spec.go", "return old.Lease == 0 &&", "return false &&"}},
		test:  "TestPutOfTheSameSpec", output: `it was run 3 times`, in: "drmtest",
	},
	{
		rule: "A schedule's record is fenced by its lock.", broken: "a former holder records a run",
		edits: []edit{{"internal/control/schedule.go", "op.If = append(op.If, lock)", "_ = lock"}},
		in:    "internal/node/schedule", test: "TestFaultsWhileRecording", output: `without the lock`,
	},
	{
		rule: "A precondition holds at the moment of the write.", broken: "the write has no guard",
		edits: []edit{{"internal/control/spec.go", "op.If = []cluster.Guard{{Path: op.Path, Rev: old.Rev}}", "op.If = nil"}},
		in:    "internal/node/server", test: "TestPreconditionIsAtomic", output: `overwrote`,
	},
	{
		rule: "A pause is no edit.", broken: "a paused resource is no longer ours",
		edits: []edit{{"internal/control/manager.go", " || s.isMarked() && hasDigestButForPause(spec, digest)", ""}},
		in:    "resources/source", test: "TestManagersAgree", output: `source: after pause`,
	},
	{
		rule: "A resource is removed once it is resumed and no longer listed.", broken: "a source waits for its list to change",
		edits: []edit{{"resources/source/reconciler.go", "!p.delaysRemoval && ", ""}},
		in:    "resources/source", test: "TestManagersAgree", output: `source: after pause, unlist, resume`,
	},
	{
		rule: "Stored digests stay valid.", broken: "the digests of older sources are unknown",
		edits: []edit{{"internal/control/same.go", " || digest == digestRoundedSpec(spec)", ""}},
		in:    "resources/source", test: "TestOlderOwnerRecord", output: `no longer listed`,
	},
	{
		rule: "A prune needs no permission for its mark.", broken: "a refused prune mark stops the prune",
		edits: []edit{{"internal/control/change.go", "errors.Is(err, cluster.ErrRefused) && slices", "errors.Is(err, errRaced) && slices"}},
		in:    "internal/control", test: "TestPruneWithoutPermissionForItsMark", output: `want neither`,
	},
}
