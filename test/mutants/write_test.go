package mutants

// writeMutants break the rules on a node's writes to the store.
var writeMutants = []mutant{
	{
		rule: "The claims of a term that is over are free.", broken: "late claims of an ended term are not free",
		edits: []edit{{"fold.go", "case v.ended.covers(r.Lease):", "case false:"}},
		test:  "TestALateBidOfADeadNode", output: `are not as they should be`,
	},
	{
		rule: "A term creates its node key and never overwrites.", broken: "a node key is overwritten",
		edits: []edit{
			{"term.go", "op: Op{If: []Guard{{path, l.view.ended.keys[self.ID]}}, Path: path,", "op: Op{Path: path,"},
			{"term.go", "p != nil && p.rev != 0 {\n		l.checkDuplicateID(p, now)", "p != nil && p.rev < 0 {\n		l.checkDuplicateID(p, now)"},
		},
		test: "TestSimulation", output: `was overwritten`,
	},
	{
		rule: "Claim: if the key does not exist, then put.", broken: "a bid has no guard",
		edits: []edit{{"bid.go", "If: []Guard{{ClaimPath(key), s.staleClaimRev}}, Path: ClaimPath(key)", "Path: ClaimPath(key)"}},
		test:  "TestSimulation", output: overlap + `|was taken by`,
	},
	{
		rule: "Never write a claim without its lease.", broken: "a bid puts without one",
		edits: []edit{{"bid.go", "If: []Guard{{ClaimPath(key), s.staleClaimRev}}, Path: ClaimPath(key), Value: value, Lease: on.id,", "If: []Guard{{ClaimPath(key), s.staleClaimRev}}, Path: ClaimPath(key), Value: value,"}},
		test:  "TestSimulation", output: `on no lease`,
	},
	{
		rule: "Claim leases carry at most 1,000 keys each.", broken: "one lease takes all",
		edits: []edit{{"term.go", "return l.cfg.ClaimsPerLease - c.claims - c.reserved", "return 100*l.cfg.ClaimsPerLease - c.claims - c.reserved"}},
		test:  "TestThreeThousandResources", output: `claims are on lease`,
	},
	{
		rule: "One batch per lease: a lease that is gone rejects a whole request.", broken: "requests on all leases go together",
		edits: []edit{
			{"store.go", "if len(o.queues[r.op.Lease]) == 0 {\n		o.order = append(o.order, r.op.Lease)", "if len(o.queues[0]) == 0 {\n		o.order = append(o.order, 0)"},
			{"store.go", "o.queues[r.op.Lease] = append(o.queues[r.op.Lease], r)", "o.queues[0] = append(o.queues[0], r)"},
		},
		test: "TestARequestIsOnOneLease", output: `on several leases`,
	},
	{
		rule: "The loss of the node's key ends the term.", broken: "a term goes on without its node key",
		edits: []edit{{"loop.go", "case p == nil || p.rev == 0 || p.Term != l.term.id:", "case p == nil && l.leaving:"}},
		test:  "TestALostNodeKeyEndsTheTerm", output: `has not begun another term|nil pointer`,
	},
	{
		rule: "An old term is revoked only when its worker is proven dead.", broken: "a life that can't be judged counts as dead",
		edits: []edit{{"term.go", "	case liveness == Dead:\n", "	case liveness != Alive:\n"}},
		test:  "TestUnknownLivenessRevokesNoLeases", output: overlap,
	},
	{
		rule: "A second process with a live node's id is refused, with that node's address.", broken: "a second process waits",
		edits: []edit{{"term.go", "case liveness == Alive && !p.Leaving:", "case false:"}},
		test:  "TestASecondProcessIsRefused", output: `was not refused`,
	},
	{
		rule: "A restored etcd: end the term, drop the view.", broken: "a term goes on over a restored store",
		edits: []edit{
			{"store.go", "if errors.Is(err, ErrRestored) {", "if errors.Is(nil, ErrRestored) {"},
			{"loop.go", "	if errors.Is(err, ErrRestored) {\n		l.endTerm(endRestored, err)\n		return\n	}\n	l.endTerm(endError, err)", "	_ = err"},
		},
		test: "TestARestoredStoreEndsTheTerm", output: `has not begun another term|ended because it was fenced`,
	},
	{
		rule: "A node writes no format beside one that can't read it.", broken: "it joins beside a node of 0.6",
		edits: []edit{{"term.go", "if l.waitsForOldNode() {", "if false {"}},
		test:  "TestNodeWaitsBesideAnOldRelease", output: `has joined beside`,
	},
	{
		rule: "A runner starts with a spec that is no older than its claim.", broken: "a kept spec counts while the watch is behind",
		edits: []edit{{"hold.go", "case l.view.rev >= h.epoch || h.specRev != 0:", "default:"}},
		test:  "TestCachedSpecMayBeStale", output: `the removed resource ran 1 times`,
	},
	{
		rule: "The spec cache takes at most 4 MiB.", broken: "all specs are kept",
		edits: []edit{{"view.go", " || c.bytes+len(spec)+specCacheOverhead > specCacheBytes", ""}},
		test:  "TestSpecsAreCachedForATakeover", output: `0 specs of \d+ bytes were read`,
	},
	{
		rule: "A write without a response may have been applied.", broken: "a status is believed not to be stored",
		edits: []edit{{"cluster/status.go", "\t\t\tkey.RecordUnknown()\n", ""}},
		in:    "cluster", test: "TestAWriteWithAnUnknownOutcomeIsRepeated", output: `arrived after 0s`,
	},
	{
		rule: "A write without a response may have been applied.", broken: "a write that arrives late stays",
		edits: []edit{{"internal/base/doubt/doubt.go", "\tif k.NeedsWrite() {\n", "\tif true {\n"}},
		in:    "cluster", test: "TestAWriteWithAnUnknownOutcomeIsRepeated", output: `arrived after 20s`,
	},
	{
		rule: "A write without a response may have been applied.", broken: "a report is believed not to be stored",
		edits: []edit{{"internal/control/reporter.go", "\t\t\te.doubt.RecordUnknown()\n", "\t\t\t_ = e\n"}},
		in:    "internal/control", test: "TestReporterAfterAnUnknownOutcome", output: `after a lost response`,
	},
	{
		rule: "A write without a response may have been applied.", broken: "a marker in doubt uses up the period",
		edits: []edit{{"internal/node/schedule/once_marker.go", "if c.lease != 0 && c.job", "if c.lease < 0 && c.job"}},
		in:    "internal/node/schedule", test: "TestOnceWithLostAnswers", output: `the call skips`,
	},
	{
		rule: "A write without a response may have been applied.", broken: "events that a lost request has deleted are not counted",
		edits: []edit{{"resources/trim/trim.go", " || repeated && result.Read[1].Deleted", ""}},
		in:    "resources/trim", test: "TestADeletionWhoseResponseWasLostIsReported", output: `deleted map`,
	},
	{
		rule: "A write without a response may have been applied.", broken: "a late announcement stays on the lease",
		edits: []edit{{"internal/node/schedule/presence.go", "\t\t\ta.lostAt = time.Now()\n", ""}},
		in:    "internal/node/schedule", test: "TestAnAnnouncementThatArrivesAfterItsDeletionExpires", output: `the announcements are`,
	},
}
