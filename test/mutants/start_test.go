package mutants

// startMutants break the rules on when a runner may start.
var startMutants = []mutant{
	{
		rule: "Start only on a lease of this term.", broken: "claims of an earlier term of the node are its own",
		edits: []edit{
			{"hold.go", "l.isOwnClaim(s) && l.term.index[s.lease] != nil", "l.isOwnClaim(s)"},
			{"hold.go", "s.lease != 0 && s.lease.Term() == l.term.id", "s.lease != 0 && (s.lease.Term() == l.term.id || l.pastTerms[s.lease.Term()] != ownEnd{})"},
			{"hold.go", "h.lease = l.term.index[h.slot.lease]\n", "h.lease = l.term.index[h.slot.lease]\n\t\tif h.lease == nil {\n\t\t\th.lease = l.term.all()[0]\n\t\t}\n"},
		},
		test: "TestAnEarlierTermsClaimsAreNotRun", output: `ran on an earlier term's claim|though its claim in the store|with only .* left`,
	},
	{
		rule: "Start only on a trusted lease.", broken: "a lease that is lost or past its trust will do",
		edits: []edit{
			{"hold.go", "case h.lease.lost.Load():", "case false:"},
			{"hold.go", "case h.lease.isTrusted(now, l.term.timing.stop):", "default:"},
		},
		test: "TestNothingStartsOnALostLease", output: `with only .* left on lease`,
	},
	{
		rule: "Per key the highest revision wins.", broken: "an answer is believed though the watch is past it",
		edits: []edit{{"fold.go", "if s == nil || r.Rev <= s.claimRev || r.Rev <= v.rev {", "if s == nil {"}},
		test:  "TestResponseOvertakenByTheWatch", output: overlap,
	},
	{
		rule: "An epoch whose runner has ended never runs again.", broken: "the end of a run spends nothing",
		edits: []edit{{"run.go", "	h.spentEpoch = max(h.spentEpoch, r.epoch)\n", ""}},
		test:  "TestSimulation", output: `runs on .* at epoch \d+ after epoch`,
	},
	{
		rule: "An epoch for which a hand-off was sent never runs again, regardless of the response.", broken: "a hand-off spends nothing",
		edits: []edit{{"hold.go", "	h.spentEpoch = max(h.spentEpoch, h.epoch)\n	l.enqueue", "	l.enqueue"}},
		test:  "TestALateHandOff", output: overlap,
	},
	{
		rule: "An epoch for which a release was sent never runs again, regardless of the response.", broken: "a release spends nothing",
		edits: []edit{{"hold.go", "	h.spentEpoch = max(h.spentEpoch, h.epoch)\n	op.If", "	op.If"}},
		test:  "TestALateRelease", output: overlap,
	},
	{
		rule: "A deletion or overwrite of a node's claim stops its runner immediately.", broken: "the runner of a deleted claim goes on",
		edits: []edit{{"hold.go", "case !mine || h.slot.claimRev != h.run.epoch:", "case false:"}},
		test:  "TestSimulation", output: overlap + `|has no holder`,
	},
	{
		rule: "On compaction: relist and diff by mod revision.", broken: "a relist compares holders",
		edits: []edit{{"fold.go", "	if !v.shouldApply(r, v.claimRev(s), st) {", "	if !v.shouldApply(r, v.claimRev(s), st) || st.listRev != 0 && s.lease == r.Lease {"}},
		test:  "TestAForeignPutFoundByListing", output: `though its claim in the store|was not run again`,
	},
	{
		rule: "On compaction: synthesize deletes.", broken: "a claim that is missing from a relist keeps running",
		edits: []edit{{"fold.go", "	for _, path := range gone {", "	for _, path := range gone[:0] {"}},
		test:  "TestADeletionFoundByListing", output: `though it was removed`,
	},
	{
		rule: "A panic of a runner is one resource's failure.", broken: "a panic ends the process",
		edits: []edit{{"run.go", "if p := recover(); p != nil {", "if p := any(nil); p != nil {"}},
		test:  "TestSimulation", output: `panic: flaky`,
	},
	{
		rule: "A permanent error quarantines until the spec changes.", broken: "a permanent error is retried",
		edits: []edit{{"status.go", "case IsPermanent(r.err):", "case false:"}},
		test:  "TestAPermanentErrorIsNotRepeated", output: `ran \d+ times`,
	},
}
