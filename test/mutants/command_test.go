package mutants

var commandMutants = []mutant{
	{
		rule: "The kernel ends a command at the deadline.", broken: "a command has no kill timer",
		edits: []edit{{"internal/supervise/command_linux.go", "c.timer.setArmed(true)", "c.timer.setArmed(false)"}},
		test:  "TestExecBeyondTheTTL/both_frozen", says: `(?i)overlap`, in: "test/integration",
	},
	{
		rule: "The kernel ends a command at the deadline.", broken: "a command has no kill pipe",
		edits: []edit{{"internal/supervise/deadman_linux.go", "unix.F_SETFL, unix.O_ASYNC", "unix.F_SETFL, 0"}},
		test:  "TestExecBeyondTheTTL/both_frozen", says: `(?i)overlap`, in: "test/integration",
	},
	{
		rule: "A claim is released when nothing of its command is left.", broken: "a command ignores orphans of unknown owner",
		edits: []edit{{"internal/supervise/sweep_linux.go", "owner == nil || owner == r", "owner == r"}},
		test:  "TestWorkOrphans", says: `anonymous has the events`, in: "test/integration",
	},
	{
		rule: "A planned stop gets its grace period.", broken: "a command loses its grace at the drain timeout",
		edits: []edit{{"term.go", "l.leaveBy.Add(l.cfg.StopGrace)", "l.leaveBy"}},
		test:  "TestALeavingNodeGivesEveryRunnerItsGrace", says: ` 0 had their grace`,
	},
	{
		rule: "A period of --once-in has one run.", broken: "a command is skipped after a lost answer",
		edits: []edit{{"internal/control/once.go", " || answer.Results[0].Read[0].Lease == op.Lease", ""}},
		test:  "TestMarkOnceHasOneWinnerPerPeriod", says: `first is false`, in: "internal/control",
	},
}
