package mutants

// lockMutants break the rules of locks, which mirror those of claims.
var lockMutants = []mutant{
	{
		rule: "A lock's lease is trusted like a claim's.", broken: "a lock is trusted for twice the TTL",
		edits: []edit{{"lock.go", "	t.begin(l, timing)\n", "	timing.window = 2 * timing.ttl\n	t.begin(l, timing)\n"}},
		test:  "TestLockHasOneHolder", output: `two holders`,
	},
	{
		rule: "A lock's function has the margin to stop in.", broken: "a lock is trusted for two seconds more",
		edits: []edit{{"lock.go", "	t.begin(l, timing)\n", "	timing.window += 2 * time.Second\n	t.begin(l, timing)\n"}},
		test:  "TestLocksInSimulation", output: `left on its lease`,
	},
	{
		rule: "Stop first, then release: also at Close.", broken: "Close revokes a lock at once",
		edits: []edit{{"lock.go", "func() { held.lose(ErrLockerClosed) }", "func() { held.lose(ErrLockerClosed); _ = k.revoke(k.releasing, t, l) }"}},
		test:  "TestLockHasOneHolder", output: `two holders`,
	},
	{
		rule: "A lock's function that outlives its trust ends the process.", broken: "the watchdog doesn't know of a lock's function",
		edits: []edit{{"lock.go", "	l.runners.Store(1)\n", ""}},
		test:  "TestMissedLockDeadlineEndsTheProcess", output: `the process has not ended`,
	},
	{
		rule: "The supervisor knows a lock's deadline before the function is called.", broken: "the supervisor learns of a lock with the next renewal",
		edits: []edit{{"lock.go", "	l.term.notifySupervisor()\n", ""}},
		test:  "TestLockDeadline", output: `has no deadline`,
	},
	{
		rule: "A lock's function that outlives its trust ends the process.", broken: "the watchdog rests beyond a deadline",
		edits: []edit{{"trust.go", "		until = min(until, l.deadline().Add(-t.timing.stop))\n", ""}},
		test:  "TestMissedLockDeadlineEndsTheProcess", output: `the process has not ended`,
	},
	{
		rule: "A waiter has no deadline.", broken: "a frozen waiter is killed",
		edits: []edit{{"trust.go", "!l.lost.Load() && t.lockPath == nil)", "!l.lost.Load())"}},
		test:  "TestLockDeadline", output: `a deadline for a waiter`,
	},
	{
		rule: "A lock request that arrives late fails.", broken: "a caller that gives up keeps its lease",
		edits: []edit{{"lock.go", "	defer k.release(ctx, held)\n", "	defer func() {\n		if called {\n			k.release(ctx, held)\n		}\n	}()\n"}},
		test:  "TestLockRequestThatArrivesLate", output: `x is held by ""`,
	},
	{
		rule: "A key that a complete listing lacks counts as deleted.", broken: "a release that was compacted is missed",
		edits: []edit{{"lockqueue.go", "if b.Complete && seenAt < b.Rev {", "if b.Complete && seenAt < b.Rev && key.Path == q.path {"}},
		test:  "TestLockHeldByAKeyPutByHand", output: `x is held by ""`,
	},
	{
		rule: "A holder notices that its key was deleted.", broken: "the holder misses the deletion in a listing",
		edits: []edit{{"lockqueue.go", "if b.Complete && seenAt < b.Rev {", "if b.Complete && seenAt < b.Rev && key.Path != q.path {"}},
		test:  "TestLockHasOneHolder", output: `x is held by "a"`,
	},
	{
		rule: "A holder notices that its key was deleted.", broken: "the holder misses the deletion in the watch",
		edits: []edit{{"lockqueue.go", "if r.Deleted || r.Created != key.Created {", "if false {"}},
		test:  "TestALockWhoseKeyIsDeletedIsLost", output: `has not noticed`, in: "test/library",
	},
	{
		rule: "If an operator deletes the holder's key, the next waiter waits for the holder to stop.", broken: "the next waiter enters immediately",
		edits: []edit{{"lockqueue.go", "	return q.awaitPreviousHolder(ctx)", "	return nil"}},
		test:  "TestLockHasOneHolder", output: `two holders`,
	},
	{
		rule: "If an operator deletes the holder's key, the next waiter waits for the holder to stop.", broken: "a waiter knows only its predecessor",
		edits: []edit{{"lockqueue.go", "q.readPosition(ctx, goneAt, true)", "q.readPosition(ctx, 0, true)"}},
		test:  "TestLockWaitsForAHolderThatItDidNotFollow", output: `two holders`,
	},
	{
		rule: "A waiter whose key was deleted has no turn.", broken: "a waiter doesn't check its own key",
		edits: []edit{{"lockqueue.go", "case err == nil && position.Own.Created != q.epoch:", "case false:"}},
		test:  "TestLockWaiterWhoseKeyIsDeletedQueuesAgain", output: `two holders|held by`,
	},
	{
		rule: "The loss of one lock doesn't affect another.", broken: "a release that fails ends all locks",
		edits: []edit{{"lock.go", "			_ = times.Sleep(ctx, retryInterval)", "			t.cancel(ErrTrustEnded)\n			_ = times.Sleep(ctx, retryInterval)"}},
		test:  "TestLockReleaseThatFails", output: `long is held by ""`,
	},
	{
		rule: "A waiter that loses its place queues again.", broken: "a waiter gives up",
		edits: []edit{{"lock.go", "if called || ", "if called || err != nil || "}},
		test:  "TestLockWaiterQueuesAgain", output: `x is held by ""`,
	},
	{
		rule: "Lock returns when its context ends.", broken: "Lock waits for its release",
		edits: []edit{{"lock.go", "context.WithTimeout(ctx, releaseWait)", "context.WithTimeout(k.releasing, releaseWait)"}},
		test:  "TestLockReturnsWithItsContext", output: `Lock took`,
	},
	{
		rule: "A lock's TTL covers the takeover slack.", broken: "locks ignore the slack",
		edits: []edit{{"lock.go", "return t.silence(c.Slack) <= t.ttl", "return true"}},
		test:  "TestLockIsFreeOnlyAfterTheSlack", output: `x is held by "b"`,
	},
}

// containMutants break the rules that isolate faults in user code and settings, and that record outcomes.
var containMutants = []mutant{
	{
		rule: "A slack that the TTL can't cover is refused.", broken: "every TTL will do",
		edits: []edit{{"takeover.go", "t.silence(slack) <= t.claimTTL", "t.silence(slack) <= 2*t.claimTTL"}},
		test:  "TestTTLForSlack", output: `before the slack is over`,
	},
	{
		rule: "One node's takeover setting doesn't slow the failover of another.", broken: "a node that fails over at expiry monitors no peer",
		edits: []edit{{"takeover.go", "	if m.busy || p == nil", "	if l.cfg.Slack < 0 || m.busy || p == nil"}},
		test:  "TestTakeoverAtExpiry", output: `are not as they should be`,
	},
	{
		rule: "One node's takeover setting doesn't slow the failover of another.", broken: "a node that expires hides the next",
		edits: []edit{
			{"takeover.go", "case p.Silence == 0 || p.id == id:", "case p.id == id:"},
			{"takeover.go", "	if m.busy || p == nil", "	if m.busy || p == nil || p.Silence == 0"},
		},
		test: "TestTakeoverAtExpiry", output: `are not as they should be`,
	},
	{
		rule: "A panic in a callback is an error.", broken: "Check may panic",
		edits: []edit{{"check.go", `callback.Call("Check", func() error { return CheckSpec(runner, spec) })`, `cmp.Or(CheckSpec(runner, spec), callback.Call("", func() error { return nil }))`}},
		test:  "TestACheckThatPanics", output: `panic: a bug in Check`,
	},
	{
		rule: "A slow Check delays one resource.", broken: "checks wait for each other",
		edits: []edit{{"check.go", "				go work()\n", ""}},
		test:  "TestASlowCheck", output: `beside the slow checks`,
	},
	{
		rule: "Verdicts are applied in the order of the specs.", broken: "a fast verdict overtakes a slow one",
		edits: []edit{{"check.go", "append(l.checks.pending[key], c)", "append([]*specCheck{c}, l.checks.pending[key]...)"}},
		test:  "TestVerdictsAreAppliedInOrder", output: `it runs by`,
	},
	{
		rule: "Permanent(nil) is nil.", broken: "Permanent of nil is an error",
		edits: []edit{{"run.go", "	if err == nil {\n		return nil\n	}\n	return permanentError", "	return permanentError"}},
		test:  "TestOddHandlersAreContained", output: `done is`, in: "drmtest",
	},
	{
		rule: "An error while stopping is reported.", broken: "an error joined to the cancellation is not reported",
		edits: []edit{{"run.go", "!onlyCancelled(r.err, cause) {", "!onlyCancelled(r.err, cause) && !errors.Is(r.err, context.Canceled) {"}},
		test:  "TestErrorsWhileStopping", output: `stop 4 was reported with <nil>`,
	},
	{
		rule: "A failing resource is retried forever.", broken: "a resource is quarantined after 50 failures",
		edits: []edit{{"status.go", "	case IsPermanent(r.err):", "	case IsPermanent(r.err) || t.failures >= 50:"}},
		test:  "TestFailingResourceIsRetriedIndefinitely", output: `it was retried 1 times`,
	},
	{
		rule: "Done is recorded immediately, and before a hand-off.", broken: "done is recorded only by the periodic check",
		edits: []edit{{"hold.go", "	case h.outcomeUnrecorded():", "	case false:"}},
		test:  "TestDoneJobsDoNotRunAgain", output: `ran again`,
	},
	{
		rule: "Done is recorded before leases are revoked.", broken: "a term ends without that",
		edits: []edit{{"loop.go", "l.cfg.Store, outcomes)", "l.cfg.Store, outcomes[:0])"}},
		test:  "TestDoneJobsDoNotRunAgain", output: `ran again`,
	},
	{
		rule: "The same spec leaves a job done.", broken: "the holder reruns a finished job",
		edits: []edit{{"hold.go", "h.refused.state == stateDone && h.spec != nil &&", "false &&"}},
		test:  "TestTheSameSpecLeavesAJobDone", output: `put again: it was run 2`,
	},
	{
		rule: "A job that was removed and put again is a new one.", broken: "a recreated job stays done",
		edits: []edit{{"status.go", " && spec.Created <= s.SpecRev", ""}},
		test:  "TestTheSameSpecLeavesAJobDone", output: `removed and put without a holder`,
	},
	{
		rule: "A job that was removed and put again is a new one.", broken: "the holder keeps a recreated job done",
		edits: []edit{{"hold.go", "rec.Created > h.specRev {", "false {"}},
		test:  "TestTheSameSpecLeavesAJobDone", output: `removed and put at once`,
	},
	{
		rule: "An invalid spec leaves a job done.", broken: "the last good spec runs again",
		edits: []edit{{"hold.go", "case h.spec == nil || h.isBlocked():", "case h.spec == nil:"}},
		test:  "TestTheSameSpecLeavesAJobDone", output: `an invalid spec put`,
	},
	{
		rule: "Specs are compared exactly.", broken: "numbers are rounded",
		edits: []edit{{"status.go", "			_ = json.Compact(&work, fields[name])", "			var value any\n			_ = json.Unmarshal(fields[name], &value)\n			fmt.Fprint(&work, value)"}},
		test:  "TestSpecsAreComparedExactly", output: `789.* it was run 1 times`,
	},
	{
		rule: "A receive sink is placed only where there is a Receive.", broken: "a receive sink is placed on any node",
		edits: []edit{{"cluster.go", `		s.Requires[ReceiveLabel] = "true"` + "\n", ""}},
		test:  "TestReceiveBesideANodeWithout", output: `Receive got`, in: "kinds",
	},
}
