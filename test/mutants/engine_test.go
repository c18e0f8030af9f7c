package mutants

// engineMutants break the rules of cluster and cluster/clustertest that no other table covers.
var engineMutants = []mutant{
	{
		rule: "A planned stop gets its grace period.", broken: "a command loses its grace at the drain timeout",
		edits: []edit{{"term.go", "l.leaveDeadline.Add(l.cfg.StopGrace)", "l.leaveDeadline"}},
		test:  "TestALeavingNodeGivesEveryRunnerItsGrace", output: ` 0 had their grace`,
	},
	{
		rule: "A restart request affects only a run that is older than the request.", broken: "a repeated request restarts the next run",
		edits: []edit{{"run.go", " && h.run.epoch < rev:", ":"}},
		in:    "cluster", test: "TestRestartIsGracefulAndHappensOnce", output: `2 runs were stopped`,
	},
	{
		rule: "A restart request runs a finished job once.", broken: "a repeated request runs it again",
		edits: []edit{{"run.go", "stateDone && h.epoch < rev:", "stateDone:"}},
		in:    "cluster", test: "TestRestartRunsAFinishedJobOnce", output: `got 3 runs`,
	},
	{
		rule: "A removed resource's saved values are forgotten.", broken: "a run continues if its resource is recreated immediately",
		edits: []edit{{"hold.go", "h.specChanged || h.run == run }", "h.specChanged && h.run == run }"}},
		in:    "drmtest", test: "TestValueSavedAfterARemovalIsDiscarded", output: `loaded`,
	},
	{
		rule: "A spec that ran before keeps running under a version with stricter validation.", broken: "a legacy spec is refused like a new one",
		edits: []edit{{"hold.go", "!(IsTolerated(err) && l.mayHaveRun(h, rev))", "true"}},
		test:  "TestLegacySpecKeepsRunningWithAWarning", output: `of the old one is noted`,
	},
	{
		rule: "A spec that only earlier versions accepted is rejected when it is put.", broken: "a new legacy spec runs with a warning",
		edits: []edit{{"legacy.go", "return rev <= l.firstListRev || h.specRev == 0 && h.nextRunChange() != ChangeNew", "return rev > 0"}},
		test:  "TestLegacySpecKeepsRunningWithAWarning", output: `of the new one is noted`,
	},
	{
		rule: "The reported error is that of the newest spec.", broken: "the second mistake is taken for one in place of a good spec",
		edits: []edit{{"hold.go", "case h.spec == nil || h.isBlocked():", "case h.specRev == 0:"}},
		test:  "TestNewestInvalidSpecIsReported", output: `after "wrong`,
	},
	{
		rule: "A retry delay specified by a runner survives a move.", broken: "RetryAfter is recorded late",
		edits: []edit{{"cluster/status.go", "t.delay > 0 &&", "false &&"}},
		in:    "drmtest", test: "TestRetryAfterSurvivesMoves", output: `came after`,
	},
	{
		rule: "TryLock gets a free lock.", broken: "a loser counts as a holder",
		edits: []edit{{"lockqueue.go", "!value.Tentative && ", ""}},
		test:  "TestTryLockWaitsOutLeftoverKeys", output: `was refused a free lock`,
	},
	{
		rule: "A joining node revokes only leases that are proven over.", broken: "it revokes all that have claims",
		edits: []edit{{"takeover.go", "s.staleClaimRev != 0 && v.ended.covers(s.lease) && v.ended.loss(s.lease).node == node", "s.lease != 0"}},
		test:  "TestAJoiningNodeRevokesOnlyLeasesThatAreOver", output: `want only the lease that is over`,
	},
	{
		rule: "Peers wait for the holder's stop budget.", broken: "a peer goes by its own stop budget",
		edits: []edit{{"takeover.go", ">= time.Duration(p.Silence)", ">= l.term.timing.silence(l.cfg.Slack)"}},
		test:  "TestPeersHonourALongerStopBudget", output: overlap,
	},
	{
		rule: "A restart of the store extends every lease.", broken: "leases expire in a simulated outage",
		edits: []edit{{"cluster/clustertest/memory.go", "m.electLeader(now)", ""}},
		in:    "drmtest", test: "TestStoreOutage", output: `didn't extend`,
	},
}
