package mutants

// outageMutants break drm's behaviour and reports during an outage of etcd or a provider.
var outageMutants = []mutant{
	{
		rule: "A gap covers the time without a runner.", broken: "a new term forgets the state of the last one",
		edits: []edit{{"loop.go", "next.inheritLosses(l.view)", "_ = next"}},
		test:  "TestGapAfterAllLeasesExpired|TestGapAfterARestartOfAllNodes", output: `a run came as`,
	},
	{
		rule: "A gap covers the time without a runner.", broken: "a fenced node revokes its leases without a note",
		edits: []edit{{"takeover.go", "if end.reason == \"\" {", "if true {"}},
		test:  "TestGapAfterANodeHasFencedItself", output: `a run came as`,
	},
	{
		rule: "A gap covers the time without a runner.", broken: "an election is overlooked",
		edits: []edit{{"gap.go", "if b.Leader != v.leader {", "if v.leader == 0 {"}},
		test:  "TestGapAfterAMachineWasLostWithTheLeader|TestGapAfterTheStoreWasDown", output: `a run came as`,
	},
	{
		rule: "A gap covers the time without a runner.", broken: "a restarted cluster is taken for a new one",
		edits: []edit{{"gap.go", "u.beforeListing = u.recorded && key.Rev <= u.listedAt", "u.beforeListing = false"}},
		test:  "TestGapAfterARestartOfAllNodes", output: `want a takeover`,
	},
	{
		rule: "A gap covers the time without a runner.", broken: "a new cluster is taken for a restarted one",
		edits: []edit{{"gap.go", "u.beforeListing = u.recorded && key.Rev <= u.listedAt", "u.beforeListing = true"}},
		test:  "TestANewClusterHasNoGaps", output: `never ran`,
	},
	{
		rule: "A gap covers the time without a runner.", broken: "an adopted claim is taken for new",
		edits: []edit{{"hold.go", "case h.change != ChangeAdopted || v.Cause == CauseNew:", "case true:"}},
		test:  "TestGapOfAnAdoptedClaim", output: `a run came as`,
	},
	{
		rule: "A gap covers the time without a runner.", broken: "a released claim forgets when its run was complete",
		edits: []edit{{"hold.go", "new(h.findDowntimeStart(l.cfg.Clock())), h.complete", "new(h.findDowntimeStart(l.cfg.Clock())), nil"}},
		test:  "TestGapAfterAPauseBeginsWhenTheRunWasComplete", output: `was complete until`,
	},
	{
		rule: "A stale view is reported.", broken: "a stale view counts its holders",
		edits: []edit{{"inspect.go", "info.markUnknown(l.stale)", "_ = info"}},
		test:  "TestStaleViewIsReported", output: `the cluster is`,
	},
	{
		rule: "The history names the real cause.", broken: "a pause is taken for an outage",
		edits: []edit{{"inspect.go", "if l.wokeAt > contact {", "if false {"}},
		test:  "TestAPausedNodeHasSeenNoOutage", output: `etcd_outage`, in: "internal/control/history",
	},
	{
		rule: "A fenced node resumes by itself.", broken: "the supervisor is notified only after the store has responded",
		edits: []edit{{"loop.go", "\t\tl.term.stop()\n", "\t\tdefer l.term.stop()\n"}},
		test:  "TestAFencedNodeIsNotKilled", output: `deadline has passed`,
	},
	{
		rule: "Elections and short stalls stop no resource.", broken: "the TTL ignores how long an election takes",
		edits: []edit{{"trust.go", "trust = 2*election + electionOverhead", "trust = minTrust"}},
		test:  "TestTrustOutlastsALongElection", output: `was run`,
	},
	{
		rule: "Elections and short stalls stop no resource.", broken: "leases are renewed once a second",
		edits: []edit{{"trust.go", "min(max(ttl/16, 100*time.Millisecond), 500*time.Millisecond)", "time.Second"}},
		test:  "TestAShortStallCostsNothing", output: `was run`,
	},
	{
		rule: "Healthy resources are left alone.", broken: "every imbalance is evened out",
		edits: []edit{{"move.go", "case !withinTolerance(shares),", "case true,"}},
		test:  "TestASmallImbalanceIsTolerated", output: `moves after three`,
	},
	{
		rule: "Healthy resources are left alone.", broken: "a join is tolerated",
		edits: []edit{{"fold.go", "if p.acceptsWork() && !accepted {", "if false && !accepted {"}},
		test:  "TestAJoiningNodeGetsASmallShare", output: `want 2`,
	},
	{
		rule: "A joining node gets its exact share.", broken: "exact balancing ends before its moves are confirmed",
		edits: []edit{{"move.go", "case even && len(v.balance.moving) == 0 &&", "case even &&"}},
		test:  "TestJoinCompletesAfterALostHandOff", output: `lacks its share`,
	},
	{
		rule: "Healthy resources are left alone.", broken: "balancing can't be turned off",
		edits: []edit{{"move.go", " || me.NoBalance {", " {"}},
		test:  "TestBalancingCanBeTurnedOff", output: `moves after a join`,
	},
	{
		rule: "Healthy resources are left alone.", broken: "a shared failure is tried elsewhere",
		edits: []edit{{"trial.go", "nodes = append(nodes, node)", "_ = node"}},
		test:  "TestASharedFailureCausesNoTrials", output: `moves`,
	},
	{
		rule: "Healthy resources are left alone.", broken: "the load of trials is evened out",
		edits: []edit{{"move.go", "lent := max(p.lent, -p.load)", "lent := int64(0)"}},
		test:  "TestTrialsDisplaceNoHealthyResource", output: `healthy resources were moved`,
	},
	{
		rule: "A resource that fails on only one node is tried on another.", broken: "an inherited failure is published",
		edits: []edit{{"trial.go", "!failing || attempts < 1", "!failing || attempts < 0"}},
		test:  "TestAnInheritedFailureIsNotPublished", output: `where nothing has failed`,
	},
	{
		rule: "Healthy resources are left alone.", broken: "an empty ailing node is not tested before it gets its share",
		edits: []edit{{"fold.go", "case p.held.n == 0 && n.Weight > was.Weight:", "case false:"}},
		test:  "TestANodeWhereEverythingFailsShrinks", output: `says weight 100`,
	},
	{
		rule: "Retries let an overloaded store recover.", broken: "the delay ignores the store's backlog",
		edits: []edit{{"backoff.go", "if b.failures > 1 {", "if false {"}},
		test:  "TestRecoveryOnASlowDisk", output: `not within`,
	},
	{
		rule: "Retries let an overloaded store recover.", broken: "locks retry without the backoff",
		edits: []edit{{"lock.go", "if err := k.awaitRetry(ctx); err != nil {", "if err := ctx.Err(); err != nil {"}},
		test:  "TestLockBackoffOutlastsACall", output: `leases were requested`,
	},
	{
		rule: "A backoff lasts no longer than necessary.", broken: "a store that is always slow is never tried",
		edits: []edit{{"backoff.go", "b.tolerance += b.tolerance / 8", "b.tolerance += 0"}},
		test:  "TestBackoffEndsOnAStoreThatIsAlwaysSlow", output: `not within`,
	},
	{
		rule: "A backoff lasts no longer than necessary.", broken: "a stable term doesn't reset the backoff",
		edits: []edit{{"term.go", "l.backoff.recordStart()", ""}},
		test:  "TestBackoffIsResetByAStableTerm", output: `not within`,
	},
	{
		rule: "A backoff lasts no longer than necessary.", broken: "an abort doesn't end the backoff",
		edits: []edit{{"loop.go", "case <-l.cfg.Abort:\n\t\t\tcancel()", "case <-l.cfg.Abort:"}},
		test:  "TestBackoffEndsWithAnAbort", output: `after the abort`,
	},
	{
		rule: "A backoff lasts no longer than necessary.", broken: "a cancelled Lock counts as overload",
		edits: []edit{{"lock.go", "time.Since(began) >= promptLatency", "time.Since(began) >= 0"}},
		test:  "TestLockCancelledAtOnceCausesNoBackoff", output: `the next Lock took`,
	},
	{
		rule: "No trial moves a resource that has much to lose.", broken: "trials ignore the buffer",
		edits: []edit{{"cluster/trial.go", " || h.findStall().Pinned", ""}},
		in:    "cluster", test: "TestUnansweredDeliveriesAreTriedElsewhere", output: `want one each`,
	},
	{
		rule: "An ailing node keeps resources that have much to lose.", broken: "a lower weight ignores the buffer",
		edits: []edit{{"cluster/move.go", " && !h.findStall().Pinned", ""}},
		in:    "cluster", test: "TestUnansweredDeliveriesAreTriedElsewhere", output: `want one each`,
	},
	{
		rule: "A sink that fails on all nodes causes no trial.", broken: "the signature has the source's host",
		edits: []edit{{"cluster/trial.go", "case unanswered.HasBegun():", "case false:"}},
		in:    "cluster", test: "TestASinkThatIsDownForAllCausesNoTrials", output: `want none`,
	},
	{
		rule: "A retry keeps a feed's buffer.", broken: "a retry restarts a blocked feed",
		edits: []edit{{"cluster/hold.go", "restart = false", "_ = restart"}},
		in:    "cluster", test: "TestRetryDoesNotRestartARunWithABuffer", output: `want 1 starts`,
	},
}
