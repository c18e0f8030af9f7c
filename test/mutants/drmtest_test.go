package mutants

// drmtest: a simulated fault must be as harsh as the real one.
var drmtestMutants = []mutant{
	{
		rule: "A killed node runs no clean-up.", broken: "Kill cancels the contexts",
		edits: []edit{{"drmtest/process.go", "\t\tp.parkIfAbandoned(c)\n", ""}},
		in:    "drmtest", test: "TestKillRunsNoCleanup", says: `the handler ran after Kill`,
	},
	{
		rule: "A killed node releases no lock.", broken: "Kill revokes the leases",
		edits: []edit{{"drmtest/link.go", "return nil // the lease stays", "return l.client.Revoke(ctx, id) //"}},
		in:    "drmtest", test: "TestFaultsOfANodeThatOnlyLocks", says: `the next Lock returned`,
	},
	{
		rule: "A restart of the store extends every lease.", broken: "leases expire in a simulated outage",
		edits: []edit{{"cluster/clustertest/memory.go", "m.electLeader(now)", ""}},
		in:    "drmtest", test: "TestStoreOutage", says: `didn't extend`,
	},
}
