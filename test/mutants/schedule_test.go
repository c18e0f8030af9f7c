//go:build e2e

package mutants

// scheduleMutants break the rules of scheduled runs.
var scheduleMutants = []mutant{
	{
		rule: "A scheduled time runs at most once.", broken: "a time that is not recorded runs",
		edits: []edit{{"internal/node/schedule/turn.go", "	if err != nil {\n		return err\n	}\n	j.logTurn(t)", "	_ = err\n	j.logTurn(t)"}},
		in:    "internal/node/schedule", test: "TestFaultsWhileRecording", output: `ran \[00:01|without the lock`,
	},
	{
		rule: "A run begins only under its lock.", broken: "a process that was paused starts its run",
		edits: []edit{{"internal/node/schedule/turn.go", " || locked.Err() != nil {", " {"}},
		in:    "internal/node/schedule", test: "TestFaultsWhileRecording", output: `ran \[00:01`,
	},
	{
		rule: "A fixed time that daylight saving repeats runs once.", broken: "a repeated hour runs twice",
		edits: []edit{{"internal/control/cron/expression.go", " || beforeJump.After(earliest)", ""}},
		in:    "internal/control/cron", test: "TestNext", output: `want 2025-10-27`,
	},
	{
		rule: "A new expression runs no past time.", broken: "an edit keeps the old start",
		edits: []edit{{"internal/node/schedule/job.go", "s.Since = times.Later(s.Since, now)", ""}},
		in:    "drmtest", test: "TestEveryDueTimeIsAccountedFor", output: `after an edit`,
	},
	{
		rule: "Every due time is run or recorded as not run.", broken: "an edit forgets the times that were due",
		edits: []edit{{"internal/node/schedule/job.go", "missed = s.Miss(set, now,", "missed = s.Miss(set[:0], now,"}},
		in:    "drmtest", test: "TestEveryDueTimeIsAccountedFor", output: `is reported as ""`,
	},
	{
		rule: "Every due time is run or recorded as not run.", broken: "a catch-up forgets the older times",
		edits: []edit{{"internal/node/schedule/turn.go", "t.missed = s.Miss(all,", "t.missed = s.Miss(nil,"}},
		in:    "drmtest", test: "TestEveryDueTimeIsAccountedFor", output: `is reported as ""`,
	},
	{
		rule: "The times of a pause never run.", broken: "resuming leaves them due",
		edits: []edit{{"internal/control/schedule.go", "s.Miss(set, now,", "s.Miss(set[:0], now,"}},
		in:    "drmtest", test: "TestScheduleIsOperated", output: `03:00 succeeded`,
	},
	{
		rule: "Nobody queues for the lock during a run.", broken: "a standby stays in the queue",
		edits: []edit{{"internal/node/schedule/turn.go", "if changed > rev {", "if changed < 0*rev {"}},
		in:    "drmtest", test: "TestFrozenStandbyDoesNotDelayRuns", output: `while the standby was frozen`,
	},
	{
		rule: "A skipped time doesn't erase a failure.", broken: "skipped times push the last run out",
		edits: []edit{{"internal/control/schedule_record.go", "		oldest--\n", "		oldest -= 0\n"}},
		in:    "internal/control", test: "TestHistoryKeepsTheLastRun", output: `want 20, 30`,
	},
	{
		rule: "A run that drm has stopped is no success.", broken: "exit code 0 after SIGTERM counts",
		edits: []edit{{"internal/cli/command/exec_linux.go", "if e.stopping.Err() != nil || err != nil", "if err != nil"}},
		in:    "test/integration", test: "TestExecCronAfterABadRun", output: `was interrupted`,
	},
	{
		rule: "Thousands of schedules finish at the rate that etcd allows.", broken: "the requests of jobs are not bounded",
		edits: []edit{{"internal/node/schedule/group.go", "maxConcurrent = 32", "maxConcurrent = 3200"}},
		in:    "internal/node/schedule", test: "TestJobsThatAreDueTogetherFinishAtTheStoresRate", output: `logged problems`,
	},
	{
		rule: "Thousands of schedules finish at the rate that etcd allows.", broken: "a job keeps its slot behind a holder",
		edits: []edit{{"internal/node/schedule/turn.go", "err == nil && n > 1 {", "err == nil && n > 100 {"}},
		in:    "internal/node/schedule", test: "TestJobsBehindAHolderDoNotBlockOthers", output: `whose locks are free`,
	},
	{
		rule: "Waiting costs etcd almost nothing.", broken: "every job rechecks once a minute",
		edits: []edit{{"internal/node/schedule/group.go", "p.jobs.Load())*p.spacing", "p.jobs.Load())"}},
		in:    "internal/node/schedule", test: "TestWaitingJobsShareAWatchAndRarelyRead", output: `waiting jobs have made`,
	},
	{
		rule: "A role for single schedules still works.", broken: "a denied watch is only retried",
		edits: []edit{{"internal/node/schedule/watch.go", "\t\t\t\tw.separateWatches(ctx)\n", ""}},
		in:    "internal/node/schedule", test: "TestADeniedWatchIsReplacedByOneForEachRecord", output: `has not received`,
	},
}
