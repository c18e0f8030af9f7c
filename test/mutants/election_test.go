package mutants

// electionMutants break the protection against a deposed etcd leader that renews or revokes the leases it knows.
var electionMutants = []mutant{
	{
		rule: "Trust ends within a TTL of the leader's last confirmation.", broken: "a deposed leader's acks extend trust",
		edits: []edit{{"trust.go", "			a.SentAt = min(a.SentAt, l.latestAnchor(freshAt, t.timing))\n", "			_ = freshAt\n"}},
		test:  "TestDeposedLeaderExtendsNoTrust", output: `two holders`,
	},
	{
		rule: "Trust ends within a TTL of the leader's last confirmation.", broken: "trust relies on the election timeout",
		edits: []edit{{"trust.go", "max(freshAt, l.requestedAt).Add(t.margin)", "max(freshAt, l.requestedAt).Add(t.livenessTimeout)"}},
		test:  "TestDeposedLeaderExtendsNoTrust", output: `two holders|` + overlap,
	},
	{
		rule: "Only a successful read confirms the leader.", broken: "a lock's failed read confirms the leader",
		edits: []edit{{"trust.go", "[]Op{{Read: []string{*path}}}); err == nil {", "[]Op{{Read: []string{*path}}}); err == nil || ctx.Err() != nil {"}},
		test:  "TestDeposedLeaderExtendsNoTrust", output: `two holders`,
	},
	{
		rule: "A lock lasts while the leader is confirmed.", broken: "a Locker confirms no leader",
		edits: []edit{{"trust.go", "		raiseInstant(&t.freshAt, began)\n", ""}},
		test:  "TestLocksShareOneConfirmation", output: `mine0 is held by ""`,
	},
	{
		rule: "A grant confirms the leader for its own lease.", broken: "a new lock depends on an old read",
		edits: []edit{{"trust.go", "max(freshAt, l.requestedAt).Add", "freshAt.Add"}},
		test:  "TestLockAfterAnIdlePeriodIsRenewed", output: `x is held by ""`,
	},
	{
		rule: "An ack from an earlier raft term than the last read is discarded.", broken: "any member's ack counts",
		edits: []edit{{"lease/keepalive.go", "raftTerm < r.round.minRaftTerm", "false"}},
		in:    "lease", test: "TestAcksFromAnEarlierTermAreDiscarded", output: `want the current leader's TTL`,
	},
	{
		rule: "A restore lowers the confirmed raft term.", broken: "the highest raft term stays confirmed",
		edits: []edit{{"lease/election.go", "sentAt >= e.confirmedAt", "raftTerm >= e.confirmed"}},
		in:    "lease", test: "TestTheLatestRequestConfirmsTheTerm", output: `a restore`,
	},
	{
		rule: "A node's key names the inherited leases in use.", broken: "no inherited lease is named",
		edits: []edit{{"election.go", "c.claims > 0 && l.isInherited(c)", "false"}},
		test:  "TestRevocationsInSimulation", output: overlap,
	},
	{
		rule: "A revoked lease is named until its runners have returned.", broken: "a lease is named only while it has claims",
		edits: []edit{{"election.go", "c.claims > 0 && l.isInherited(c)", "l.view.leases[c.id] > 0 && l.isInherited(c)"}},
		test:  "TestJoinerWaitsForRevokedRunners", output: overlap,
	},
	{
		rule: "A node that finds a named lease without claims makes no bids.", broken: "a joiner bids after a revocation",
		edits: []edit{{"bid.go", " || now < v.revoked.until {", " {"}},
		test:  "TestJoinerWaitsForRevokedRunners", output: overlap,
	},
	{
		rule: "A joiner waits only while the lease is named.", broken: "a joiner waits for a lease that is not named",
		edits: []edit{{"election.go", " || !spansCover(p.Inherited, id)", ""}},
		test:  "TestWaitForRevokedRunnersEnds", output: `has waited for`,
	},
	{
		rule: "A joiner waits for 1.25 TTLs at most.", broken: "each listing prolongs a joiner's wait",
		edits: []edit{{"election.go", " && v.revoked.leases[id] == 0", ""}},
		test:  "TestWaitForRevokedRunnersEnds", output: `are not as they should be`,
	},
	{
		rule: "Every unassigned resource has a reason.", broken: "a joiner's wait is reported as an imminent claim",
		edits: []edit{{"inspect.go", "if v.revoked.holder != nil {", "if false {"}},
		test:  "TestWaitForRevokedRunnersIsReported", output: `as deleted, want 10`,
	},
	{
		rule: "No runner starts on an inherited lease.", broken: "a late hand-off runs on an inherited lease",
		edits: []edit{{"hold.go", ", l.isInherited(h.lease):", ":"}},
		test:  "TestNothingStartsOnAnInheritedLease", output: `runs on the inherited lease`,
	},
	{
		rule: "An inherited lease gets no new claim.", broken: "an inherited intake lease stays announced",
		edits: []edit{{"term.go", "c.lost.Load() || l.isInherited(c)", "c.lost.Load()"}},
		test:  "TestInheritedLeasesAreRetired", output: `on the inherited lease|want each of 8 once`,
	},
	{
		rule: "An inherited lease gets no new claim.", broken: "bids use an inherited lease",
		edits: []edit{{"term.go", "l.isInherited(c) || !c.isTrusted", "!c.isTrusted"}},
		test:  "TestInheritedLeasesAreRetired", output: `on the inherited lease|want each of 8 once`,
	},
	{
		rule: "An unused inherited lease is retired.", broken: "inherited leases are renewed for ever",
		edits: []edit{{"election.go", "			c.retireReplaced()\n", ""}},
		test:  "TestInheritedLeasesAreRetired", output: `are left`,
	},
	{
		rule: "A node's key moves to a new lease after an election.", broken: "the node lease is never replaced",
		edits: []edit{{"loop.go", "	l.replaceNodeLease(now)\n", ""}},
		test:  "TestResumedLeaderRunsNothingTwice", output: overlap,
	},
	{
		rule: "A held lock's key moves to a new lease after an election.", broken: "a holder's lease is never replaced",
		edits: []edit{{"lock.go", "	defer k.replaceLeases(q)()\n", ""}},
		test:  "TestResumedLeaderTakesNoLock", output: `two holders`,
	},
	{
		rule: "A held lock's key moves to a new lease after an election.", broken: "a waiter's lease is replaced too late",
		edits: []edit{{"lock.go", "_ = k.replaceInheritedLease(waiting, q)", ""}},
		test:  "TestLockWaiterReplacesItsLease", output: `the lock was lost`,
	},
	{
		rule: "A key moves soon after a fault has ended.", broken: "a failed lease move is retried late",
		edits: []edit{{"election.go", "min(failures/attemptsPerLevel, maxBacklogLevel)", "maxBacklogLevel + 2"}},
		test:  "TestResumedLeaderTakesNoLock", output: `two holders`,
	},
	{
		rule: "A slow grant ends no lock.", broken: "a lock depends on a lease whose trust is nearly over",
		edits: []edit{{"lock.go", "l.deadline() < old.deadline()", "false"}},
		test:  "TestResumedLeaderTakesNoLock", output: `FAIL.*grant_slow`,
	},
	{
		rule: "A key that moves needs both leases.", broken: "a lock outlives the lease that replaces its own",
		edits: []edit{{"lock.go", "		held.add(t, l)\n", "		held.add(t, l)\n		held.newest().unwatch()\n"}},
		test:  "TestLockNeedsBothLeases", output: `two holders`,
	},
	{
		rule: "A lock's function that outlives its trust ends the process.", broken: "a replaced lease takes the deadline with it",
		edits: []edit{{"lock.go", "		held.newest().enforceDeadline()\n", ""}},
		test:  "TestLockKeepsItsDeadline", output: `has not ended in time`,
	},
	{
		rule: "An election delays no later failover.", broken: "others watch a node lease that was replaced",
		edits: []edit{{"takeover.go", "[]LeaseID{p.Lease}", "[]LeaseID{p.Term.Lease(0)}"}},
		test:  "TestFailoverAfterAnElection", output: `FAIL.*machine_lost`,
	},
	{
		rule: "The node lease is revoked first.", broken: "a replaced node lease is revoked last",
		edits: []edit{{"trust.go", "numbers[0] != slices.Min(numbers)", "false"}},
		test:  "TestReplacedNodeLeaseIsReportedFirst", output: `want the node lease`,
	},
}
