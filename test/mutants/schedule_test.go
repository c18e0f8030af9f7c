package mutants

// TryLock and schedules.
var scheduleMutants = []mutant{
	{
		rule: "A scheduled time runs at most once.", broken: "a time that is not recorded runs",
		edits: []edit{{"internal/schedule/job.go", "if err := write(run); err != nil {", "if err := write(run); false {"}},
		in:    "internal/schedule", test: "TestFaultsWhileRecording", says: `ran \[00:01|without the lock`,
	},
	{
		rule: "A schedule's record is fenced by its lock.", broken: "a former holder records a run",
		edits: []edit{{"internal/control/schedules.go", "{w.record, w.lock}", "{w.record, w.record}"}},
		in:    "internal/schedule", test: "TestFaultsWhileRecording", says: `without the lock`,
	},
	{
		rule: "A fixed time that daylight saving repeats runs once.", broken: "a repeated hour runs twice",
		edits: []edit{{"internal/schedule/expression.go", " || beforeJump.After(earliest)", ""}},
		in:    "internal/schedule", test: "TestNext", says: `want 2025-10-27`,
	},
	{
		rule: "TryLock gets a free lock.", broken: "a loser counts as a holder",
		edits: []edit{{"lockqueue.go", "!value.Tentative && ", ""}},
		test:  "TestTryLockWaitsOutLeftoverKeys", says: `was refused a free lock`,
	},
}
