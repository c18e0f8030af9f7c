package mutants

// ageingMutants break the rules by which trim's sweep loses no event, and frees no id that is in use.
var ageingMutants = []mutant{
	{
		rule: "A revocation deletes no accepted event.", broken: "a lease that publishers still choose is revoked",
		edits: []edit{{"resources/trim/sweep.go", "eventlog.CountBucketsSince(id, now) >= openBuckets && ", ""}},
		in:    "resources/trim", test: "TestOnlyEmptyClosedLeasesAreRevoked", output: `there are the leases`,
	},
	{
		rule: "Only trim deletes events, so that it can record their loss.", broken: "a lease with events is left to end",
		edits: []edit{{"resources/trim/sweep.go", "return t.env.Etcd.ExtendLease(ctx, id)", "return nil"}},
		in:    "resources/trim", test: "TestSweepWithTheRoleOfNodes", output: `want only the first extended`,
	},
	{
		rule: "An id stays reserved while its event exists.", broken: "the sweep trusts its listing",
		edits: []edit{{"resources/trim/sweep.go", "op.If = append(op.If, cluster.Guard{Path: event})", ""}},
		in:    "resources/trim", test: "TestSweepSparesAReservationThatIsUsedAgain", output: `there are the reservations`,
	},
}
