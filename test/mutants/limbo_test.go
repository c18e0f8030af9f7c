package mutants

// limboMutants break the liveness rules: a resource that can be held is held within a bounded time.
var limboMutants = []mutant{
	{
		rule: "A claim deleted while its holder's node key exists gets a cooldown.", broken: "a deleted claim is bid for at once",
		edits: []edit{{"fold.go", "v.notBefore[s] = st.now.Add(deletionCooldown(was))", ""}},
		test:  "TestSimulation", output: overlap,
	},
	{
		rule: "A claim deleted while its holder's node key exists gets a cooldown.", broken: "a leaving holder's claim gets no cooldown",
		edits: []edit{{"fold.go", "was != nil && was.isPresent() && (!v.released[s]", "was != nil && was.isStaying() && (!v.released[s]"}},
		test:  "TestScenarios/drain-unclaimed", output: `the plan differs from`,
	},
	{
		rule: "A claim that its holder has released is free immediately.", broken: "every deleted claim rests",
		edits: []edit{{"fold.go", "(!v.released[s] || st.listRev != 0)", "true"}},
		test:  "TestPausedAndResumed", output: `are not as they should be`,
	},
	{
		rule: "If a target is late, other nodes bid in order of rank.", broken: "nodes wait for a late target",
		edits: []edit{{"bid.go", "		if p != me && len(due) < limit {", "		if p == nil {"}},
		test:  "TestScenarios/late", output: `the plan differs from`,
	},
	{
		rule: "To run again after a spent epoch, the holder rewrites the claim on its own lease.", broken: "a spent epoch is never replaced",
		edits: []edit{{"hold.go", "	case h.epoch <= h.spentEpoch, l.isInherited(h.lease):\n		l.rewriteClaim(h)\n", "	case h.epoch <= h.spentEpoch:\n"}},
		test:  "TestALateHandOff", output: `are not as they should be|has no holder`,
	},
	{
		rule: "The cooldown of a deleted claim outlasts half a TTL of renewals plus a trust window.", broken: "a deleted claim rests for one TTL",
		edits: []edit{{"fold.go", "return time.Duration(p.TTL) * 5 / 4", "return time.Duration(p.TTL)"}},
		test:  "TestTimingKeepsItsBounds", output: `acts for longer than others wait`,
	},
	{
		rule: "A claim that appears after its request has timed out is adopted or released.", broken: "only claims with a response are held",
		edits: []edit{{"hold.go", "		h = l.newHold(s)\n", "		if _, bid := l.pendingBids[s.key]; !bid && !l.term.index[s.lease].intake {\n			return\n		}\n		h = l.newHold(s)\n"}},
		test:  "TestALateBid", output: `has no holder`,
	},
	{
		rule: "Hand-offs are limited by the target's credit.", broken: "a node that starts nothing is given everything",
		edits: []edit{
			{"move.go", "	left := p.Intake.Quota - p.onIntake\n", "	left := 1 << 20\n"},
		},
		test: "TestABlackHoleIsGivenNoMoreThanItsCredit", output: `claims are on lease`,
	},
	{
		rule: "Hand-offs are limited by the target's credit.", broken: "a hand-off is forgotten before the view shows it",
		edits: []edit{{"hold.go", "				m.landedRev = ans.Rev\n", ""}},
		test:  "TestAnIntakeLeaseTakesNoMoreThanItsQuota", output: `has more than 1,000 claims`,
	},
	{
		rule: "A new intake lease is announced only after all resources on the last one have started.", broken: "the next intake lease is named when the last is full",
		edits: []edit{{"term.go", "p.onIntake < max(1, l.cfg.ClaimsPerLease*9/10) || l.hasUnstartedHolds(c, now)", "p.onIntake < max(1, l.cfg.ClaimsPerLease*9/10)"}},
		test:  "TestABlackHoleIsGivenNoMoreThanItsCredit", output: `was given`,
	},
	{
		rule: "A new intake lease is announced only after all resources on the last one have started.", broken: "claims that arrive while the next lease is granted are not checked",
		edits: []edit{{"term.go", "case !gone && (p.onIntake < max(1, l.cfg.ClaimsPerLease*9/10) || l.hasUnstartedHolds(c, now)):", "case !gone && l.nextIntake == nil && (p.onIntake < max(1, l.cfg.ClaimsPerLease*9/10) || l.hasUnstartedHolds(c, now)):"}},
		test:  "TestIntakeLeaseWaitsForUnstartedClaims", output: `was given`,
	},
	{
		rule: "No runner is stopped for a move unless a guarded write got through in the last seconds.", broken: "moves begin although writes fail",
		edits: []edit{{"move.go", "if now.Sub(l.lastWriteAt) > writeProofTTL {", "if false {"}},
		test:  "TestNothingMovesWhileTheStoreIsFull", output: `was stopped for a move`,
	},
	{
		rule: "A stopped resource restarts when its hand-off is no longer needed.", broken: "an undone drain is not propagated",
		edits: []edit{{"move.go", "		if h.run == nil {\n			l.markDirty(h)\n		}\n", ""}},
		test:  "TestADrainUndoneStrandsNothing", output: `has no holder`,
	},
	{
		rule: "A stopped resource restarts when its hand-off is no longer needed.", broken: "the loss of the target is not propagated",
		edits: []edit{{"move.go", "		if h.run == nil {\n			l.markDirty(h)\n		}\n", ""}},
		test:  "TestADrainWithoutATargetStrandsNothing", output: `no other node can take`,
	},
	{
		rule: "A resource keeps running while it waits for credit.", broken: "a claim that lands on a drained node waits without a runner",
		edits: []edit{{"move.go", "l.isEvacuating() && l.view.credit(to) > 0", "l.isEvacuating()"}},
		test:  "TestADrainWaitsWithoutAGap", output: `not the resources handed to it`,
	},
	{
		rule: "A claim that lands on us and won't be run is released.", broken: "a paused resource is held",
		edits: []edit{{"hold.go", "case h.slot.rev == 0 || h.slot.paused:", "case h.slot.rev == 0:"}},
		test:  "TestSimulation", output: `held though it is paused`,
	},
	{
		rule: "A refused request is retried only after a delay.", broken: "leases are asked for without a pause",
		edits: []edit{{"term.go", "func (l *Loop) backOffRequests() { l.requestRetryAt = l.cfg.Clock().Add(retryInterval) }", "func (l *Loop) backOffRequests() {}"}},
		test:  "TestFullStoreIsRetriedWithBackoff", output: `requests in a second`,
	},
	{
		rule: "A resource's failures and backoff survive a change of holder.", broken: "the stored note is not read",
		edits: []edit{{"hold.go", "h.adoptStatus(status, l.cfg.Self.Version, l.out.respondedAt)", "_, h.stored.wasRead = status, true"}},
		test:  "TestBackoffOfAnEarlierHolderEnds", output: `the pause ended with its holder`,
	},
	{
		rule: "A resource that fails on one node is tried on another.", broken: "a failing resource stays on its node",
		edits: []edit{{"status.go", "		l.maybeStartTrial(h, now)\n", ""}},
		test:  "TestANodeWhereEverythingFailsShrinks", output: `says weight 100`,
	},
	{
		rule: "A node on which everything fails lowers its weight.", broken: "any evidence will do",
		edits: []edit{{"trial.go", "succeeded < minTrialEvidence || succeeded < 2*failed", "succeeded+failed == 0"}},
		test:  "TestFailedTrialsMarkNoNodeAsAiling", output: `ails: `,
	},
	{
		rule: "The status of a resource that was removed while unheld is deleted.", broken: "the status is never deleted",
		edits: []edit{{"loop.go", "	l.deleteOrphans()\n", ""}},
		test:  "TestRemovingAnUnheldResourceDeletesItsStatus", output: `left behind`,
	},
}
