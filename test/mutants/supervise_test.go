package mutants

// superviseMutants break the rules of internal/node/supervise.
var superviseMutants = []mutant{
	{
		rule: "The kernel kills a command at the trust deadline.", broken: "a command has no kill timer",
		edits: []edit{{"internal/node/supervise/command_linux.go", "c.timer.setArmed(true)", "c.timer.setArmed(false)"}},
		test:  "TestExecBeyondTheTTL/both_frozen", output: `(?i)overlap`, in: "test/integration",
	},
	{
		rule: "The kernel kills a command at the trust deadline.", broken: "a command has no kill pipe",
		edits: []edit{{"internal/node/supervise/deadman_linux.go", "unix.F_SETFL, unix.O_ASYNC", "unix.F_SETFL, 0"}},
		test:  "TestExecBeyondTheTTL/both_frozen", output: `(?i)overlap`, in: "test/integration",
	},
	{
		rule: "A claim is released only after all processes of its command have exited.", broken: "a command ignores orphans of unknown owner",
		edits: []edit{{"internal/node/supervise/command_linux.go", "owner == nil || owner == r", "owner == r"}},
		test:  "TestWorkOrphans", output: `anonymous has the events`, in: "test/integration",
	},
	{
		rule: "A command whose descendant was cut off has not succeeded.", broken: "every leftover counts as a daemon",
		edits: []edit{{"internal/node/supervise/leftover_linux.go", "Daemon: !attached", "Daemon: attached || true"}},
		test:  "TestExecStopsLeftovers", output: `got code 0`, in: "test/integration",
	},
	{
		rule: "A gap covers the time without a runner.", broken: "a frozen worker ran until it was killed",
		edits: []edit{{"internal/node/supervise/supervisor.go", "		return sinceRenewal\n", "		return sinceExit\n"}},
		test:  "TestAFrozenWorkerLastRanAtItsLastRenewal", output: `last ran`, in: "internal/node/supervise",
	},
	{
		rule: "A crash holds a resource back only from the version that crashed.", broken: "a holder drops the versions",
		edits: []edit{{"cluster/status.go", "s.refusedBy, s.crashed, s.LastLine}", "s.refusedBy, nil, s.LastLine}"}},
		in:    "internal/node/crash", test: "TestHoldBelongsToTheVersionThatCrashed", output: `want v1 to run`,
	},
	{
		rule: "A resource that crashes two versions is held back from both.", broken: "a hold names only the latest",
		edits: []edit{{"internal/node/crash/record.go", "s.Versions[v].NextTry.Before(now)", "v != version"}},
		in:    "internal/node/crash", test: "TestTwoVersionsThatCrashAreBothSpared", output: `want v1 to run`,
	},
}
