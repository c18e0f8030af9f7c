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
		edits: []edit{{"internal/node/schedule/turn.go", "t.missed = j.recordMissed(s, all,", "t.missed = j.recordMissed(s, nil,"}},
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
		edits: []edit{{"internal/control/schedule_record.go", "oldest == slices.IndexFunc(s.Runs, Run.HasBegun) || ", ""}},
		in:    "internal/control", test: "TestHistoryKeepsTheLastRun", output: `want 20, 15`,
	},
	{
		rule: "A run that drm has stopped is no success.", broken: "exit code 0 after SIGTERM counts",
		edits: []edit{{"cmd/drm/internal/command/schedule_linux.go", "if e.stopping.Err() != nil || err != nil", "if err != nil"}},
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
	{
		rule: "A period of --once-in has one run.", broken: "a late caller counts from its arrival",
		edits: []edit{{"internal/node/schedule/once.go", "once.Began.UTC()", "j.Now().UTC()"}},
		in:    "drmtest", test: "TestEveryCrontabTimeIsAccountedFor", output: `has [23] runs`,
	},
	{
		rule: "A period of --once-in has one run.", broken: "a renewed marker takes the next period",
		edits: []edit{{"internal/control/once.go", "if marker.Due.IsZero() ||", "if o.Marker.Lease != 0 ||"}},
		in:    "drmtest", test: "TestEveryCrontabTimeIsAccountedFor", output: `has 0 runs`,
	},
	{
		rule: "A period of --once-in has one run.", broken: "cron's jitter costs a run",
		edits: []edit{{"internal/control/once.go", "c.Period/20,", "0,"}},
		in:    "internal/node/schedule", test: "TestOnceMeasuresThePeriodBetweenCalls", output: `the call skips`,
	},
	{
		rule: "A period of --once-in has one run.", broken: "a chosen call ignores a later run",
		edits: []edit{{"internal/node/schedule/once.go", "c.call, c.lastEpoch)", "c.call, 1<<62)"}},
		in:    "internal/node/schedule", test: "TestOnceChecksAgainUnderTheLock", output: `the call runs`,
	},
	{
		rule: "A period of --once-in has one run.", broken: "a late call runs without the record",
		edits: []edit{{"internal/node/schedule/once_marker.go", "case state.Denied && !marked &&", "case state.Denied && marked &&"}},
		in:    "internal/node/schedule", test: "TestOnceUnderARoleForLocksAndMarkers", output: `the call runs`,
	},
	{
		rule: "A period of --once-in has one run.", broken: "an older version's expired marker counts as deleted",
		edits: []edit{{"internal/node/schedule/legacy.go", "age < c.call.Period", "age > 0"}},
		in:    "internal/node/schedule", test: "TestOnceReadsTheKeysOfOlderVersions", output: `the call runs`,
	},
	{
		rule: "A result outlasts the outage that its run would.", broken: "a call of --once-in gives up after one request",
		edits: []edit{{"internal/node/schedule/once.go", "j.Group.presence.ttl/2", "0"}},
		in:    "internal/node/schedule", test: "TestOnceRecordsItsResultAfterAShortOutage", output: `interrupted`,
	},
	{
		rule: "A run begins on a slow etcd.", broken: "every attempt to record it has the same timeout",
		edits: []edit{{"internal/node/schedule/turn.go", "min(2*timeout,", "min(timeout,"}},
		in:    "internal/node/schedule", test: "TestOnceRunsOnASlowStore", output: `the call fails`,
	},
	{
		rule: "A repeated run keeps its time.", broken: "it takes the next period",
		edits: []edit{{"internal/node/schedule/once_marker.go", "return verdict.Taken,", "return call.Due,"}},
		in:    "internal/node/schedule", test: "TestOnceRepeatsARunOnRequest", output: `the call skips`,
	},
	{
		rule: "A wrong clock doesn't stop a job.", broken: "a time that is ahead overtakes every call",
		edits: []edit{{"internal/control/once.go", " && !ahead {", " {"}},
		in:    "internal/node/schedule", test: "TestOnceOutlivesAWrongClock", output: `the call skips`,
	},
	{
		rule: "Every due time is run or recorded as not run.", broken: "a waiting call is never overdue",
		edits: []edit{{"internal/control/schedule_report.go", "RunWaiting && s.IsOnce()", "RunWaiting && !s.IsOnce()"}},
		in:    "internal/node/schedule", test: "TestOnceReportsACallThatDoesNotGetTheLock", output: `the report is`,
	},
	{
		rule: "A cordoned node leaves scheduled runs to the others.", broken: "a process that was queued ignores the cordon",
		edits: []edit{{"internal/node/schedule/turn.go", "j.checkCordon(locked, j.Group.recording)", "locked.Err()"}},
		in:    "drmtest", test: "TestCordonedNodeLeavesRunsToTheOthers", output: `the runs were on "a`,
	},
	{
		rule: "A cordoned node leaves scheduled runs to the others.", broken: "a call of --once-in doesn't wait",
		edits: []edit{{"internal/node/schedule/once_marker.go", "cordonDelay = 15", "cordonDelay = 0"}},
		in:    "internal/node/schedule", test: "TestOnceOnACordonedNode", output: `the call runs`,
	},
	{
		rule: "A machine without the command takes no run.", broken: "the command is not checked under the lock",
		edits: []edit{{"internal/node/schedule/turn.go", " || j.checkFunc() != \"\"", ""}},
		in:    "internal/node/schedule", test: "TestATimeStaysDueWhileTheJobCannotRun", output: `ran .01:00 02:00`,
	},
	{
		rule: "A missed time has its true cause.", broken: "times with different causes share an entry",
		edits: []edit{{"internal/control/schedule_record.go", " && (why.Result != RunMissed || s.Runs[0].Error == why.Error)", ""}},
		in:    "drmtest", test: "TestMissedTimesHaveTheirCause", output: `the reasons are`,
	},
	{
		rule: "The last failure stays in the report.", broken: "successes push it out",
		edits: []edit{{"internal/control/schedule_record.go", " || oldest == slices.IndexFunc(s.Runs, Run.HasFailed)", ""}},
		in:    "internal/control", test: "TestHistoryKeepsTheLastFailure", output: `the history is`,
	},
	{
		rule: "A drain accounts for the jobs of its machine.", broken: "a drain ends during a run",
		edits: []edit{{"internal/control/drain.go", "done && len(p.Awaited) == 0", "done"}},
		in:    "test/integration", test: "TestDrainWaitsForAScheduledRun", output: `is drained`,
	},
}
