package mutants

// electionMutants break the protection against a deposed etcd leader that revokes the leases it knows.
var electionMutants = []mutant{
	{
		rule: "A node's key moves to a new lease after an election.", broken: "the node lease is never replaced",
		edits: []edit{{"loop.go", "	l.replaceNodeLease(now)\n", ""}},
		test:  "TestResumedLeaderRunsNothingTwice", output: `while their holder may run them`,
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
		edits: []edit{{"term.go", "min(failures/attemptsPerLevel, maxBacklogLevel)", "maxBacklogLevel + 2"}},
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
		rule: "An election delays no later failover.", broken: "a replaced node lease is revoked last",
		edits: []edit{{"trust.go", "numbers[0] != slices.Min(numbers)", "false"}},
		test:  "TestFailoverAfterAnElection", output: `FAIL.*beside_an_old_node`,
	},
}
