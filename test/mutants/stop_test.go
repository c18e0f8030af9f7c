package mutants

// stopMutants break the rules on when a claim may be moved, released or revoked.
var stopMutants = []mutant{
	{
		rule: "Hand-off: runner returned, then the claim is put on the target's lease.", broken: "the claim moves before its runner has returned",
		edits: []edit{{"hold.go", "		l.stopRun(h, ErrMoving, now)\n", "		l.stopRun(h, ErrMoving, now)\n		l.handOff(h)\n"}},
		test:  "TestSimulation", output: overlap,
	},
	{
		rule: "Release: runner returned, then the claim is deleted.", broken: "the claim is deleted before its runner has returned",
		edits: []edit{{"hold.go", "		l.stopRun(h, releaseReason, now)\n", "		l.stopRun(h, releaseReason, now)\n		l.releaseClaim(h, releaseReason)\n"}},
		test:  "TestSimulation", output: overlap,
	},
	{
		rule: "At the end of a term: runners returned, then its leases are revoked.", broken: "leases are revoked while runners return",
		edits: []edit{{"loop.go", "		l.running.Wait()\n", ""}},
		test:  "TestSimulation", output: overlap,
	},
	{
		rule: "A lost lease is revoked when its runners have returned.", broken: "a lost lease is revoked under its runners",
		edits: []edit{{"term.go", "if c.retired && !c.revoking && now >= c.revokeAfter && empty {", "if c.retired && !c.revoking && now >= c.revokeAfter {"}},
		test:  "TestSimulation", output: overlap,
	},
	{
		rule: "A hand-off is guarded by the epoch.", broken: "a hand-off is unconditional",
		edits: []edit{{"hold.go", "{{ClaimPath(h.key), h.epoch}, {NodePath(to.id), seen}}", "{{NodePath(to.id), seen}}"}},
		test:  "TestALateHandOff", output: overlap,
	},
	{
		rule: "A hand-off is guarded by the target's node key.", broken: "a hand-off goes to a node that is leaving",
		edits: []edit{{"hold.go", "{{ClaimPath(h.key), h.epoch}, {NodePath(to.id), seen}}", "{{ClaimPath(h.key), h.epoch}}"}},
		test:  "TestHandOffToALeavingNode", output: `which is leaving|on lease`,
	},
	{
		rule: "A rewrite is guarded by the epoch.", broken: "a rewrite is unconditional",
		edits: []edit{{"hold.go", "If: []Guard{{ClaimPath(h.key), h.epoch}}, Path: ClaimPath(h.key), Value: encodeClaim(value), Lease: on.id,", "Path: ClaimPath(h.key), Value: encodeClaim(value), Lease: on.id,"}},
		test:  "TestALateRewrite", output: overlap,
	},
	{
		rule: "A release is guarded by the epoch.", broken: "a release is unconditional",
		edits: []edit{{"hold.go", "op.If, op.Path = []Guard{{ClaimPath(h.key), h.epoch}}, ClaimPath(h.key)", "op.Path = ClaimPath(h.key)"}},
		test:  "TestALateRelease", output: overlap,
	},
	{
		rule: "Nothing runs under a claim that is marked as released.", broken: "a claim released without a response keeps running",
		edits: []edit{{"hold.go", "&& isReleasedClaim(rec.Value) {", "&& false {"}},
		test:  "TestReleaseWithoutAResponse", output: `under a claim that says that it is released`,
	},
	{
		rule: "A leaving node hands everything off before it revokes its leases.", broken: "a leaver ends before its view has passed the mark",
		edits: []edit{{"term.go", "	case draining && !l.leavingSeen():\n		l.updateNodeKey(func(n *Node) { n.Leaving = true })\n	default:", "	default:"}},
		test:  "TestLeavingHandsEverythingOff", output: `were handed off`,
	},
	{
		rule: "A second signal: stop everything now.", broken: "the drain goes on",
		edits: []edit{{"loop.go", "		case <-l.cfg.Abort:\n			l.leaving", "		case <-make(chan struct{}):\n			l.leaving"}},
		test:  "TestAbortEndsADrain", output: `has not left`,
	},
}
