package mutants

// trustMutants break the rules on how long a node may act on a lease.
var trustMutants = []mutant{
	{
		rule: "Trust is counted from before the request was sent.", broken: "a renewal counts from its answer",
		edits: []edit{{"trust.go", "raiseInstant(&l.until, a.SentAt.Add(t.window))", "raiseInstant(&l.until, now.Add(t.window))"}},
		test:  "TestTrustCountsFromTheRequest", output: `with only .* left on lease`,
	},
	{
		rule: "Trust is counted from before the request was sent.", broken: "a grant counts from its answer",
		edits: []edit{{"term.go", "	return t.newTrustedLease(id, sentAt, t.timing)", "	return t.newTrustedLease(id, max(sentAt, t.cfg.Clock()), t.timing)"}},
		test:  "TestTrustCountsFromTheRequest", output: `with only .* left on lease`,
	},
	{
		rule: "A lease whose trust has expired before the grant returns is not used.", broken: "the lease is used anyway",
		edits: []edit{{"term.go", "if !l.isTrusted(now, timing.stop) {", "if false {"}},
		test:  "TestLeaseGrantedTooLateIsDiscarded", output: `a deadline that passed`,
	},
	{
		rule: "A claim's trust is that of its own lease.", broken: "the node lease's trust holds for all claims",
		edits: []edit{{"trust.go", "if !l.lost.Load() && !l.isTrusted(now, t.timing.stop) {", "if l == t.all()[0] && !l.lost.Load() && !l.isTrusted(now, t.timing.stop) {"}},
		test:  "TestSingleLostLeaseStopsItsRunners", output: `had to exit`,
	},
	{
		rule: "The loss of a lease is permanent: no ack restores it.", broken: "an answer that comes late renews a lost lease",
		edits: []edit{{"trust.go", "		l.lose(ErrTrustEnded)\n	default:", "		fallthrough\n	default:"}},
		test:  "TestTrustIsLostForGood", output: `an answer revived the lease`,
	},
	{
		rule: "The margin covers two elections and a second.", broken: "the margin is halved",
		edits: []edit{{"trust.go", "counted - margin,", "counted - margin/2,"}},
		test:  "TestSimulation", output: `with only .* left on lease`,
	},
	{
		rule: "Runners are cancelled one stop budget before the deadline.", broken: "runners are cancelled at the deadline",
		edits: []edit{{"trust.go", "return !l.lost.Load() && now < l.deadline().Add(-stop)", "return !l.lost.Load() && now < l.deadline()"}},
		test:  "TestSimulation", output: `had to exit`,
	},
	{
		rule: "Trust expires on time even if the loop hangs.", broken: "the watchdog ends no trust",
		edits: []edit{{"trust.go", "				l.lose(ErrTrustEnded)\n", ""}},
		test:  "TestSimulation", output: `had to exit`,
	},
	{
		rule: "At the deadline the worker exits if any runner has not returned.", broken: "the worker does not exit",
		edits: []edit{{"trust.go", "n > 0 && now >= t.exitDeadline(l) {", "n > 0 && now < 0 {"}},
		test:  "TestAHangingRunnerEndsTheProcess", output: `the process has not ended`,
	},
	{
		// The loop also applies the batches that prove the view fresh, so either check catches a hanging loop. This
		// mutant removes both.
		rule: "Leases are renewed only if the loop has turned recently.", broken: "a hanging loop renews",
		edits: []edit{{"trust.go", "if err := t.checkLiveness(now); err != nil {", "if err := t.checkLiveness(0); err != nil {"}},
		test:  "TestHangingLoopGivesUpItsResources", output: `the stuck node still renews`,
	},
	{
		rule: "Leases are renewed only if the view was recently proven fresh.", broken: "a node that sees nothing renews",
		edits: []edit{{"trust.go", "age := now.Sub(Instant(t.freshAt.Load())); age > t.timing.livenessTimeout", "age := now.Sub(Instant(t.freshAt.Load())); age < 0"}},
		test:  "TestSilentWatchGivesUpResources", output: `the stuck node still renews`,
	},
	{
		rule: "Claim leases get TTL + 1 s, so a node's key is deleted before its claims.", broken: "all leases get the same TTL",
		edits: []edit{{"trust.go", "claimTTL: ttl + time.Second,", "claimTTL: ttl,"}},
		test:  "TestNodeKeyExpiresBeforeItsClaims", output: `are not as they should be`,
	},
	{
		rule: "The node lease is revoked first, so a node's key is deleted before its claims.", broken: "the node lease is revoked last",
		edits: []edit{
			{"term.go", "	if err := store.Revoke(ctx, ids[0]); err != nil {\n		return fmt.Errorf(\"revoke node lease %s: %w\", ids[0], err)\n	}\n	return revokeAll", "	return revokeAll"},
			{"term.go", "return revokeAll(ctx, store, ids[1:])", "return errors.Join(revokeAll(ctx, store, ids[1:]), store.Revoke(ctx, ids[0]))"},
		},
		test: "TestTheNodeLeaseIsRevokedFirst", output: `revoked in the order`,
	},
	{
		rule: "The margin is two election timeouts and the stop budget.", broken: "only a raised TTL reveals long elections",
		edits: []edit{{"term.go", "if election > timing.election {", "if false {"}},
		test:  "TestALongElectionTimeoutIsNoticed", output: `the margin is`,
	},
	{
		rule: "With SurvivesSuspension, runners get the stop budget from when the process resumes.", broken: "a resumed process exits immediately",
		edits: []edit{{"trust.go", "max(l.deadline(), l.lossSeenAt.Add(t.timing.stop))", "l.deadline()"}},
		test:  "TestProcessSurvivesASuspend", output: `exit after`,
	},
	{
		rule: "A gap is counted from when the holder may last have acted.", broken: "the gap starts when the loss is detected",
		edits: []edit{{"gap.go", "p.lastAliveAt = max(p.lastAliveAt, renewed)", "p.lastAliveAt = b.Fresh"}},
		test:  "TestGapAfterALostMachine", output: `is reported as`,
	},
	{
		rule: "A lost machine's resources are taken over only after its runners must have stopped.", broken: "the takeover is a second too early",
		edits: []edit{{"takeover.go", "polledAt.Sub(lastSeen) >= time.Duration(p.Silence)", "polledAt.Sub(lastSeen) >= time.Duration(p.Silence)-time.Second"}},
		test:  "TestLosses", output: overlap,
	},
	{
		rule: "A new leader's renewal times are used only after a TTL and an election.", broken: "a new leader's renewal times count immediately",
		edits: []edit{{"takeover.go", " && s.Led >= time.Duration(p.TTL)+2*l.term.timing.election", ""}},
		test:  "TestADeposedLeaderAcksRenewals", output: overlap,
	},
	{
		rule: "The monitor polls the claim leases as well as the node lease.", broken: "the node lease stands for all",
		edits: []edit{
			{"takeover.go", "		leases = append(leases, p.Intake.Lease)\n		leases = append(leases, l.view.leasesOf(p.Term)...)\n", ""},
			{"takeover.go", "Leases: toSpans(numbers, len(numbers))", "Leases: []Span{{0, maxLeases}}"},
		},
		test: "TestClaimsOutliveTheNodeLease", output: overlap,
	},
	{
		rule: "The deletion of a node's key does not free its claims.", broken: "claims without a node key count as free",
		edits: []edit{{"fold.go", "		v.removeNode(p, st)\n		p = nil", "		v.removeNode(p, st)\n		gone := p.Node\n		gone.Over = &Over{Leases: []Span{{0, maxLeases}}}\n		v.onTermOver(gone, r.Rev, st)\n		p = nil"}},
		test:  "TestADeletedKeyFreesNothing", output: `held by a, was taken by b|` + overlap,
	},
}
